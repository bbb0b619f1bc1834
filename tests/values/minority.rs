//! With one of a key's three owners, a reply must either say that fallback nodes have counted, or be an error.

use crate::harness::{Cluster, Frontend, assert_contains, henge, until};
use crate::resp_client::Redis;
use henge::Error;
use henge::message::FailureKind;
use henge::unstable::ring::partition_of;

/// The indexes of the peers that own the keys `{k}…`, and of the others.
async fn owners_and_others(cluster: &Cluster) -> (Vec<usize>, Vec<usize>) {
    let ring = cluster.client().await.ring_table().await.unwrap();
    let owners = &ring.owners[usize::from(partition_of(b"k", ring.owners.len() as u16).0)];
    let is_owner =
        |peer: &usize| owners.iter().any(|owner| ring.members[usize::from(*owner)].address == cluster.peers[*peer].address);
    (0..cluster.peers.len()).partition(is_owner)
}

#[tokio::test]
async fn two_of_five_peers_serve_only_the_clients_that_can_learn_of_it_or_have_asked_for_it() {
    let cluster = Cluster::new("values-minority", 5).serving(&[Frontend::Resp, Frontend::Http]).flags(&["--sync", "never"]);
    let mut cluster = cluster.form().await;
    let (owners, others) = owners_and_others(&cluster).await;
    let (owner, fallback) = (owners[0], others[0]);

    let http = cluster.peers[owner].http();
    http.put("/kv/%7Bk%7Dsession?w=all", "ada").await.ok();
    http.call("PUT /doc/%7Bk%7Dhash?w=all&ttl=3600", r#"{"n":"1"}"#, 201).await;

    // The two that remain cannot tell this from a network partition.
    for peer in [owners[1], owners[2], others[1], fallback] {
        assert!(cluster.peers[peer].stop().await.success());
    }
    cluster.peers[fallback].add_flags(&["--resp-r", "1", "--resp-w", "1"]);
    cluster.peers[fallback].start().await;
    cluster.linked().await;

    // For two seconds after its start, a peer waits for the owners instead of using fallback nodes.
    for peer in [owner, fallback] {
        let http = cluster.peers[peer].http();
        let read =
            until("a sloppy read", async || Some(http.get("/kv/%7Bk%7Dsession").await).filter(|read| read.status == 200)).await;
        assert_eq!((read.text().as_str(), read.header("henge-stood-in")), ("ada", Some("1")));
    }

    let mut redis = Redis::connect(cluster.peers[owner].resp()).await;
    let reads = ["GET {k}session", "MGET {k}session {k}missing", "EXISTS {k}session", "HGET {k}hash n", "HLEN {k}hash"];
    let writes = ["SET {k}a 1", "INCR {k}b", "SADD {k}c 1", "HSET {k}d n 1", "DEL {k}e", "EXPIRE {k}hash 60"];
    for command in reads.into_iter().chain(writes) {
        let reply = redis.call(command).await;
        let may_be_stored = writes.contains(&command) && reply.starts_with("-UNKNOWN ");
        assert!(reply.starts_with("-UNAVAILABLE ") || may_be_stored, "{command}: {reply}");
    }

    let mut redis = Redis::connect(cluster.peers[fallback].resp()).await;
    for (command, reply) in [("GET {k}session", "ada"), ("SET {k}local 1", "+OK"), ("INCR {k}count", ":1")] {
        assert_eq!(redis.call(command).await, reply, "{command}");
    }

    let address = &cluster.peers[owner].address;
    let db = henge::connect(address).await.unwrap();
    let refused = db.get("{k}session").await;
    assert!(matches!(&refused, Err(Error::Request(failure)) if failure.kind == FailureKind::Unavailable), "{refused:?}");
    db.put("{k}rust", "1").await.unwrap();
    db.update("{k}rust", |values| [&values[0][..], b"2"].concat()).await.unwrap();
    assert_eq!(db.get("{k}rust").sloppy().await.unwrap().unwrap(), "12");

    assert_eq!(http.put("/kv/%7Bk%7Dhttp", "1").await.ok().header("henge-stood-in"), Some("1"));
    for (line, note) in [("put {k}cli 1 --verbose", "1 fallback node"), ("get {k}cli", "newer versions")] {
        let output = henge(&Vec::from_iter(line.split(' ').chain(["--peer", address.as_str()]))).await;
        assert_eq!(output.code, Some(0), "{output:?}");
        assert_contains(&output.stderr, &[note]);
    }

    // A patch takes the expiry that the one owner has, unless the client insists on that of a majority.
    http.call("PATCH /doc/%7Bk%7Dhash?ttl=keep", r#"{"new":"1"}"#, 503).await;
    http.call("PATCH /doc/%7Bk%7Dhash", r#"{"new":"1"}"#, 204).await;
    assert!(http.get("/doc/%7Bk%7Dhash/new").await.ok().header("henge-ttl").is_some());
    cluster.check_events();
}
