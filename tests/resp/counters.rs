//! The range of counters, and the compaction of their amounts.

use super::assert_replies;
use crate::harness::{Cluster, Frontend, connect};
use crate::resp_client::Redis;
use henge::message::{Quorum, Update};
use henge::unstable::client::RawClient;
use henge::unstable::message::{Reply, Request, Why};
use std::cell::Cell;

#[tokio::test]
async fn a_counter_out_of_range_can_be_brought_back() {
    let mut cluster = Cluster::new("resp-range", 2).serving(&[Frontend::Resp]).form().await;
    // Each peer accepts an increment while the other is down. Only their sum is out of range.
    cluster.peers[1].stop().await;
    for (index, amount) in [(0, i64::MAX), (1, 2)] {
        let client = connect(&cluster.addresses()[index..=index]).await;
        client.update(Update { w: Quorum::Exactly(1), ..Update::increment("n".into(), "", amount) }).await.expect("written");
        if index == 0 {
            cluster.peers[0].stop().await;
        }
        cluster.peers[1 - index].start().await;
    }
    cluster.linked().await;

    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    assert_eq!(redis.call("GET n").await, "9223372036854775809");
    let refused = ("INCR n", "-ERR increment or decrement would overflow");
    assert_replies(&mut redis, &[refused, ("DECR n", "9223372036854775808"), ("DECR n", ":9223372036854775807"), refused]).await;
    cluster.check_events();
}

#[tokio::test]
async fn patches_of_another_field_do_not_keep_a_counter_from_being_compacted() {
    const INCREMENTS: usize = 600;
    let cluster = Cluster::new("resp-counter-patched", 3).serving(&[Frontend::Http]).flags(&["--sync", "never"]).form().await;
    let client = cluster.client().await;
    let is_over = Cell::new(false);

    let increments = async {
        for _ in 0..INCREMENTS {
            client.update(Update::increment("page".into(), "views", 1)).await.unwrap();
        }
        is_over.set(true);
    };
    let patches = async |peer: usize| {
        while !is_over.get() {
            cluster.peers[peer].http().send_json("PATCH", "/doc/page", r#"{"seen":1}"#).await.ok();
        }
    };
    tokio::join!(increments, patches(0), patches(1), patches(2));

    let why = Request::Why(Why { key: "page".into(), path: "views".into(), deadline_ms: 0 });
    let Reply::Explained(explained) = client.request(why).await else { panic!("expected an explanation") };
    assert!(explained.versions.len() <= 10, "{} amounts", explained.versions.len());
}
