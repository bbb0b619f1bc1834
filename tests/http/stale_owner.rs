//! Every frontend, while the only reachable owner of some keys has missed their latest writes.

use crate::harness::http::{Endpoint, JSON};
use crate::harness::{Cluster, Frontend, assert_contains, bytes, henge, json, put, until};
use crate::resp_client::Redis;
use henge::message::{Expire, Put, Quorum, Update};
use serde_json::json;

/// Makes the first owner of the keys `{k}…` stale, and stops the other two. Returns the HTTP and RESP addresses of a non-owner.
async fn with_one_stale_owner() -> (Cluster, [usize; 3], Endpoint, String) {
    let mut cluster = Cluster::new("stale-owner", 5).serving(&[Frontend::Http, Frontend::Resp]).form().await;
    let client = cluster.client().await;
    let ring = client.ring_table().await.unwrap();
    let partition = henge::unstable::ring::partition_of(b"k", ring.owners.len() as u16);
    let position = |owner: &u16| cluster.peers.iter().position(|peer| peer.address == ring.members[usize::from(*owner)].address);
    let owners: [usize; 3] =
        ring.owners[usize::from(partition.0)].iter().filter_map(position).collect::<Vec<_>>().try_into().unwrap();
    let non_owner = &cluster.peers[(0..5).find(|peer| !owners.contains(peer)).unwrap()];
    let endpoint = non_owner.http();
    let resp = non_owner.resp().to_string();

    let members = |key: &'static str, name: &'static str| Update::elements(key.into(), "", vec![name.into()], Vec::new());
    for key in ["{k}doc", "{k}hash", "{k}text"] {
        client.put(Put { w: Quorum::All, ..put(key, json(&json!({"old": "1"}))) }).await.unwrap();
    }
    client.update(Update { w: Quorum::All, ttl_ms: 3_600_000, ..members("{k}set", "old") }).await.unwrap();
    // Without fallback nodes, the writes leave no hints.
    let absent = Vec::from_iter((0..5).filter(|peer| !owners[1..].contains(peer)));
    for peer in &absent {
        cluster.peers[*peer].stop().await;
    }
    cluster.linked().await;
    let client = cluster.client().await;
    for (key, body) in
        [("{k}doc", json(&json!({"tags": [{"a": 1}]}))), ("{k}hash", json(&json!({"new": "1"}))), ("{k}text", bytes(b"new"))]
    {
        client.put(Put { strict: true, ..put(key, body) }).await.unwrap();
    }
    client.update(Update { strict: true, ..members("{k}set", "new") }).await.unwrap();
    client.expire(Expire { strict: true, ..Expire::of("{k}set".into(), 0) }).await.unwrap();
    for owner in &owners[1..] {
        cluster.peers[*owner].stop().await;
    }
    for peer in absent {
        cluster.peers[peer].start().await;
    }
    cluster.linked().await;
    // For two seconds after its start, a peer waits for the other owners instead of using fallback nodes.
    until("a stale read", async || (endpoint.get("/kv/%7Bk%7Ddoc").await.status == 200).then_some(())).await;
    (cluster, owners, endpoint, resp)
}

#[tokio::test]
async fn stale_reads_are_recognizable_and_decide_no_write() {
    let (mut cluster, owners, http, resp) = with_one_stale_owner().await;
    let stale = http.get("/doc/%7Bk%7Ddoc").await;
    assert_eq!((stale.json(), stale.header("henge-stood-in")), (json!({"old": "1"}), Some("1")));
    let batch = async |query: &str| http.send_json("POST", &format!("/batch/get{query}"), r#"{"keys":["{k}doc"]}"#).await.json();
    assert_eq!(batch("").await["results"][0]["stood_in"], 1);
    for query in ["?r=all", "?strict"] {
        http.get(&format!("/kv/%7Bk%7Ddoc{query}")).await.assert_status(503, "unavailable");
        assert_eq!(batch(query).await["results"][0]["status"], 503);
    }
    for path in ["tags/0", "tags/0?strict&w=1", "tags/name?strict&w=1"] {
        http.request("PATCH", &format!("/doc/%7Bk%7Ddoc/{path}"), &[JSON], Some(br#"{"b":2}"#))
            .await
            .assert_status(503, "unavailable");
    }

    let address = cluster.peers[owners[0]].address.clone();
    let db = henge::connect(&address).await.unwrap();
    assert!(db.get("{k}doc").sloppy().await.is_ok());
    assert!(db.get("{k}doc").await.is_err() && db.get("{k}doc").quorum(Quorum::All).await.is_err());
    let warned = henge(&["--peer", &address, "get", "{k}doc"]).await;
    assert_contains(&warned.stderr, &["newer versions may exist"]);
    assert_contains(&henge(&["--peer", &address, "get", "{k}doc", "--strict"]).await.stderr, &["may be stale"]);
    assert_eq!(henge(&["--peer", &address, "patch", "{k}text", "name", "1"]).await.code, Some(0));

    let mut redis = Redis::connect(&resp).await;
    for command in
        ["SREM {k}set new", "SADD {k}set more", "HDEL {k}hash new", "PERSIST {k}hash", "SET {k}set v KEEPTTL", "DEL {k}set {k}doc"]
    {
        let reply = redis.call(command).await;
        assert!(reply.starts_with("-UNAVAILABLE "), "{command}: {reply}");
    }
    let others: String = (0..50).map(|number| format!(" other{number}")).collect();
    let partial = redis.call(&format!("DEL {{k}}set{others}")).await;
    assert!(partial.starts_with("-UNKNOWN the command may have applied in part"), "{partial}");

    for owner in &owners[1..] {
        cluster.peers[*owner].start().await;
    }
    cluster.linked().await;
    assert_eq!(http.get("/doc/%7Bk%7Ddoc?r=all").await.assert_status(200, "").json(), json!({"tags": [{"a": 1}]}));
    let siblings = http.get("/kv/%7Bk%7Dtext?r=all").await.assert_status(300, "").json();
    assert!(siblings["conflicts"][0]["values"].as_array().unwrap().contains(&json!({"text": "new"})), "{siblings}");
    assert_eq!(redis.call("SMEMBERS {k}set").await, "[new old]");
    cluster.check_events();
}
