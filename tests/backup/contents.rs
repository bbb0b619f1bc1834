//! One key of every kind that a backup must preserve. The fixture holds them too, so they must not change.

use crate::harness::values::found;
use crate::harness::{Cluster, bytes, conflict, get, json, put, read};
use henge::client::Client;
use henge::message::{
    Body, Condition, Expire, Get, KeyOperation, Members, PatchBody, Put, TTL_ABSOLUTE, Transaction, Typed, Update, Value,
};
use henge::unstable::client::RawClient;
use henge::unstable::limits::VALUE_BYTES_MAX;
use henge::unstable::message::{Reply, Request};
use henge::{Bytes, Db, ValueReader};
use serde_json::json;
use std::time::Duration;
use tokio::io::AsyncReadExt;

pub const KEYS: u64 = 11;
/// In the year 2100.
const EXPIRY_MS: u64 = 4_102_444_800_000;
const BINARY_KEY: &[u8] = b"\xff\0binary";
const BINARY_MEMBER: &[u8] = b"\xff\xfe";

/// A large object that compresses well.
pub fn object(seed: u8) -> Vec<u8> {
    (0..VALUE_BYTES_MAX + 600_000).map(|index| (index >> 14) as u8 ^ seed).collect()
}

pub async fn connect(cluster: &Cluster) -> Db {
    henge::connect(cluster.addresses().join(",")).await.unwrap()
}

pub async fn read_to_end(mut reader: ValueReader) -> Vec<u8> {
    let mut data = Vec::new();
    reader.read_to_end(&mut data).await.unwrap();
    data
}

fn set(key: &'static str, path: &str, json: &'static str) -> Update {
    Update::of(key.into(), PatchBody::Set { path: path.into(), json: json.into() })
}

/// Writes concurrent values, of which the last is the last writer.
async fn put_siblings(client: &Client, key: &str, bodies: impl IntoIterator<Item = Body>) {
    let context = client.put(put(key, bytes(b"base"))).await.unwrap().context;
    for body in bodies {
        client.put(Put { context: context.clone(), ..put(key, body) }).await.unwrap();
    }
}

pub async fn fill(cluster: &Cluster) {
    let (client, db) = (cluster.client().await, connect(cluster).await);
    client.put(Put { key: BINARY_KEY.into(), ..put("", bytes(b"")) }).await.unwrap();
    let typed = Body::Typed(Typed::new("image/png", b"\x89PNG").unwrap());
    client.put(Put { ttl_ms: TTL_ABSOLUTE | EXPIRY_MS, ..put("typed", typed) }).await.unwrap();
    put_siblings(&client, "siblings", [json(&json!({ "a": 1 })), bytes(b"z"), bytes(b"m")]).await;
    put_siblings(&client, "huge-siblings", [1, 3, 2].map(|byte| bytes(&vec![byte; VALUE_BYTES_MAX]))).await;

    let context =
        client.put(put("doc", Body::Json(r#"{"n":1.50,"list":[1,{"a":null}],"empty":{},"c":0}"#.into()))).await.unwrap().context;
    for update in [
        Update { context: context.clone(), ..set("doc", "c", "2") },
        Update { context, ..set("doc", "c", "1") },
        Update { ttl_ms: TTL_ABSOLUTE | EXPIRY_MS, ..set("doc", "soon", "true") },
        Update { ttl_ms: TTL_ABSOLUTE | (EXPIRY_MS + 1), ..set("doc", "later", "true") },
        Update::increment("doc".into(), "stats.hits", 5),
        Update::elements("doc".into(), "tags", vec!["a".into(), BINARY_MEMBER.into()], Vec::new()),
        Update::increment("counter".into(), "", 40),
        Update::increment("counter".into(), "", 2),
        Update::increment("expiring-counter".into(), "", 7),
        Update::elements("set".into(), "", vec!["".into(), BINARY_MEMBER.into()], Vec::new()),
    ] {
        client.update(update).await.unwrap();
    }
    let expired = client.request(Request::from(Expire::of("expiring-counter".into(), EXPIRY_MS))).await;
    assert!(matches!(expired, Reply::Written(_)), "{expired:?}");

    db.put_stream("object", &object(1)[..]).content_type("video/mp4").await.unwrap();
    db.put_stream("expiring-object", &object(2)[..]).ttl(Duration::from_secs(50 * 365 * 86_400)).await.unwrap();
    let context = db.put("object-siblings", "base").returning_context().await.unwrap();
    for data in [b"small".to_vec(), object(4), object(3)] {
        db.put_stream("object-siblings", &data[..]).context(&context).await.unwrap();
    }
}

pub async fn check(cluster: &Cluster) {
    let (client, db) = (cluster.client().await, connect(cluster).await);
    let at = async |key: &str, path: &str| found(client.get(Get { path: path.into(), ..get(key) }).await);
    let last_writer = async |key: &str| found(client.get(Get { last_writer_wins: true, ..get(key) }).await);
    let plain = |data: &[u8]| Some(Value::Bytes(Bytes::copy_from_slice(data)));

    assert_eq!(found(client.get(Get { key: BINARY_KEY.into(), ..get("") }).await).value, plain(b""));
    let typed = read(&client, "typed").await;
    assert_eq!((typed.value, typed.expiry_ms), (Some(Value::Typed(Typed::new("image/png", b"\x89PNG").unwrap())), EXPIRY_MS));
    assert_eq!(conflict(&read(&client, "siblings").await, ""), ["m", "z", r#"{"a":1}"#]);
    assert_eq!(last_writer("siblings").await.value, plain(b"m"));
    assert_eq!(read(&client, "huge-siblings").await.dots.len(), 3);
    assert!(last_writer("huge-siblings").await.value == plain(&vec![2; VALUE_BYTES_MAX]));

    assert_eq!(conflict(&read(&client, "doc").await, "c"), ["1", "2"]);
    let document =
        r#"{"c":1,"empty":{},"later":true,"list":[1,{"a":null}],"n":1.50,"soon":true,"stats":{"hits":5},"tags":["a","fffe"]}"#;
    assert_eq!(last_writer("doc").await.value, Some(Value::Json(document.into())));
    for (path, expiry_ms) in [("n", 0), ("soon", EXPIRY_MS), ("later", EXPIRY_MS + 1)] {
        assert_eq!(at("doc", path).await.expiry_ms, expiry_ms, "{path}");
    }
    assert_eq!(at("doc", "tags").await.value, Some(Value::Set(Members::new([b"a", BINARY_MEMBER]))));
    assert_eq!(at("set", "").await.value, Some(Value::Set(Members::new([b"", BINARY_MEMBER]))));
    for (key, path, sum, expiry_ms) in
        [("doc", "stats.hits", "5", 0), ("counter", "", "42", 0), ("expiring-counter", "", "7", EXPIRY_MS)]
    {
        let counter = at(key, path).await;
        assert_eq!((counter.value, counter.expiry_ms), (Some(Value::Counter(sum.into())), expiry_ms), "{key}");
    }

    let reader = db.get_stream("object").await.unwrap().unwrap();
    assert_eq!(reader.content_type(), Some("video/mp4"));
    assert!(read_to_end(reader).await == object(1));
    let expires = KeyOperation::new("expiring-object").when(Condition::Persistent);
    let outcome = client.transact(Transaction::new([expires])).await.unwrap();
    assert!(!outcome.succeeded() && outcome.results[0].previous_etag.is_some());
    let mut siblings = Vec::new();
    for reader in db.get_stream("object-siblings").siblings().await.unwrap().values {
        siblings.push(read_to_end(reader).await);
    }
    siblings.sort();
    assert!(siblings == [object(3), object(4), b"small".to_vec()]);
    assert!(read_to_end(db.get_stream("object-siblings").last_writer_wins().await.unwrap().unwrap()).await == object(3));
}
