//! The high-level client and the programs in `examples/`, against real peers.

#[allow(dead_code, reason = "`main` only passes its argument to `run`")]
#[path = "../examples/quick_start.rs"]
mod quick_start;
#[allow(dead_code, reason = "`main` only passes its argument to `run`")]
#[path = "../examples/shopping_cart.rs"]
mod shopping_cart;

mod http_examples;

use crate::harness::{Cluster, Folder, Peer, until};
use henge::message::FailureKind;
use henge::{Bytes, CausalContext, Db, Error, Quorum, Scan};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

type TestResult = Result<(), Box<dyn std::error::Error>>;

async fn start(name: &str, peers: usize) -> (Cluster, Db) {
    let cluster = Cluster::formed(name, peers).await;
    let db = henge::connect(cluster.addresses().join(", ")).await.unwrap();
    (cluster, db)
}

#[track_caller]
fn failure<T: std::fmt::Debug>(result: Result<T, Error>) -> FailureKind {
    match result {
        Err(Error::Request(failure)) => failure.kind,
        other => panic!("expected a failed request, got {other:?}"),
    }
}

#[tokio::test]
async fn examples_run() -> TestResult {
    let (cluster, db) = start("client-examples", 3).await;
    quick_start::run(&cluster.peers[0].address).await?;
    assert_eq!(db.get("example:greeting").await?.unwrap(), "hello");
    assert_eq!(db.get_json("example:ada").await?, Some(json!({"name": "Ada", "city": "Ockham"})));
    shopping_cart::run(&cluster.peers[1].address).await?;
    assert_eq!(db.get_json("example:cart").await?, Some(json!({"items": ["bread", "eggs", "milk", "tea"]})));
    Ok(())
}

#[tokio::test]
async fn values_round_trip_and_rejected_writes_change_nothing() -> TestResult {
    let (_cluster, db) = start("client-values", 1).await;
    tokio::spawn(db.put("key", [0, 255]).into_future()).await??;
    assert!(matches!(db.update_json("key", |_| 1).await, Err(Error::Json(_))));
    assert!(matches!(db.put_json("key", &BTreeMap::from([((1, 2), 3)])).await, Err(Error::Json(_))));
    assert!(matches!(db.put("key", "x").ttl(Duration::MAX).await, Err(Error::Request(_))));
    let foreign = db.put("other", "x").returning_context().await?;
    assert_eq!(failure(db.put("key", "x").context(&foreign).await), FailureKind::BadContext);
    assert_eq!(failure(db.get("key").session(&foreign).await), FailureKind::BadContext);
    assert_eq!(db.get("key").timeout(Duration::MAX).await?.unwrap().to_vec(), [0, 255]);
    db.delete("key").await?;
    assert_eq!(db.get("key").await?, None);

    db.put_json("document", &json!({"a": 1, "b": 2})).await?;
    db.delete("document").path("a").await?;
    assert_eq!(db.get("document").await?.unwrap(), r#"{"b":2}"#);
    db.increment("counter", 5).await?;
    db.increment("counter", -2).await?;
    assert_eq!(db.get_json("counter").await?, Some(3));
    db.client().elements("set".into(), "", vec!["x".into()], Vec::new()).await?;
    assert_eq!(db.get_json("set").await?, Some(json!(["x"])));

    db.put("brief", "x").ttl(Duration::ZERO).await?;
    until("expiry", async || db.get("brief").await.unwrap().is_none().then_some(())).await;
    Ok(())
}

#[tokio::test]
async fn siblings_are_reported_until_resolved() -> TestResult {
    let (_cluster, db) = start("client-siblings", 1).await;
    let context = CausalContext::from_bytes(db.put("key", "old").returning_context().await?.as_bytes());
    db.put("key", "a").context(&context).await?;
    db.put("key", "b").context(&context).await?;
    db.delete("key").context(&context).await?;
    assert!(matches!(db.get("key").await, Err(Error::Conflict { key, .. }) if key == "key"));
    assert_eq!(db.get("key").last_writer_wins().await?.unwrap(), "b");
    assert_eq!(db.update("key", |values| values.concat()).await?, "ab");
    assert_eq!(db.get("key").await?.unwrap(), "ab");
    Ok(())
}

#[tokio::test]
async fn update_keeps_a_write_made_after_its_read() -> TestResult {
    let (cluster, db) = start("client-race", 1).await;
    let address = cluster.peers[0].address.clone();
    let rival = move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async { henge::connect(address).await?.put("key", "theirs").await })
    };
    let resolve = |values: Vec<Bytes>| {
        assert!(values.is_empty());
        std::thread::spawn(rival).join().unwrap().unwrap();
        "ours"
    };
    db.update("key", resolve).await?;
    assert_eq!(db.get("key").siblings().await?.values, ["theirs", "ours"]);
    Ok(())
}

#[tokio::test]
async fn document_siblings_include_every_conflicting_value() -> TestResult {
    let (_cluster, db) = start("client-documents", 1).await;
    let context = db.get("key").siblings().await?.context;
    for document in [json!({"a": {"x.y": 1}, "b": 1}), json!({"a": {"x.y": 2}, "b": 2}), json!({"a": 3, "c": 0})] {
        db.put_json("key", &document).context(&context).await?;
    }
    assert!(matches!(db.get_json::<Value>("key").await, Err(Error::Conflict { .. })));
    assert_eq!(db.get("key").path("a").siblings().await?.values, [r#"{"x.y":1}"#, r#"{"x.y":2}"#, "3"]);
    let mut expected = vec![r#"{"a":{"x.y":1},"b":1}"#, r#"{"a":{"x.y":2},"b":2}"#, r#"{"a":3,"c":0}"#];
    assert_eq!(db.get("key").siblings().await?.values, expected);

    db.put("key", "{opaque").context(&context).await?;
    expected.push("{opaque");
    assert_eq!(db.get("key").siblings().await?.values, expected);

    let context = db.get("names").siblings().await?.context;
    let documents = [1, 2].map(|n| json!({"": n, "\\": {"": n, "0": [n]}}));
    for document in &documents {
        db.put_json("names", document).context(&context).await?;
    }
    assert_eq!(db.get_json::<Value>("names").siblings().await?.values, documents);
    Ok(())
}

#[tokio::test]
async fn scan_crosses_pages() -> TestResult {
    let (_cluster, db) = start("client-scan", 1).await;
    let collect = async |mut scan: Scan| {
        let mut keys = Vec::new();
        while let Some(key) = scan.next().await.unwrap() {
            keys.push(key);
        }
        assert_eq!(scan.next().await.unwrap(), None);
        keys
    };
    for key in ["a", "k3", "k1", "k4", "k2", "z"] {
        db.put(key, "x").await?;
    }
    for size in 1..=5 {
        assert_eq!(collect(db.scan("k").page_size(size)).await, ["k1", "k2", "k3", "k4"]);
    }
    assert_eq!(collect(db.scan("").after("k3")).await, ["k4", "z"]);
    assert!(matches!(db.scan("k").page_size(0).next().await, Err(Error::Request(_))));
    Ok(())
}

#[tokio::test]
async fn quorums_apply_with_a_peer_down() -> TestResult {
    let (mut cluster, db) = start("client-quorums", 3).await;
    cluster.peers[2].kill().await;
    cluster.linked().await;
    db.put("key", "kept").await?;
    assert_eq!(failure(db.put("key", "x").quorum(Quorum::All).await), FailureKind::Unavailable);
    assert_eq!(failure(db.get("key").quorum(Quorum::All).await), FailureKind::Unavailable);
    assert_eq!(failure(db.update("key", |_| "x").quorum(Quorum::All).await), FailureKind::Unavailable);
    assert_eq!(db.get("key").await?.unwrap(), "kept");
    Ok(())
}

#[tokio::test]
async fn connect_authenticates() -> TestResult {
    const SECRET: &str = "the secret of this test cluster";
    let folder = Folder::new("client-secret");
    let file = folder.path().join("secret");
    std::fs::write(&file, SECRET)?;
    let mut peer = Peer::new(folder.path(), "peer");
    peer.arguments = vec!["--secret-file".into(), file.display().to_string()];
    peer.launch();
    until("a connection", async || henge::connect(&peer.address).secret(SECRET).await.ok()).await;
    assert!(matches!(henge::connect(&peer.address).secret(SECRET.to_uppercase()).await, Err(Error::Connect(_))));
    assert!(matches!(henge::connect(&peer.address).secret("short").await, Err(Error::Secret(_))));
    Ok(())
}

#[tokio::test]
async fn glob_imports_and_inferred_arguments_compile() -> TestResult {
    use henge::client::*;
    use henge::message::*;
    use henge::*;
    let cluster = Cluster::formed("client-globs", 1).await;
    let client = Client::connect(&[cluster.peers[0].address.as_str().into()], Options::default()).await?;
    let written: Result<Receipt, Failure> = client.update(Update::increment("key".into(), "", 1)).await;
    written?;
    assert_eq!(connect(&cluster.peers[0].address).await?.get_json("key").quorum(Quorum::All).await?, Some(1));
    Ok(())
}
