//! Sorted sets that are large enough to be indexed. `differential.rs` compares small ones with Redis.

use super::assert_replies;
use crate::harness::{Cluster, Frontend};
use crate::resp_client::Redis;

#[tokio::test]
async fn a_large_set_keeps_its_order_while_clients_pop_and_after_a_restart() {
    let mut cluster = Cluster::new("resp-sorted", 4).serving(&[Frontend::Resp]).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    let pairs = String::from_iter((0..20_000).map(|number| format!(" {number} m{number}")));
    assert_replies(&mut redis, &[(&format!("ZADD z{pairs}"), ":20000"), ("EXPIREAT z 4000000000", ":1")]).await;

    let pop = async |peer: usize| {
        let mut redis = Redis::connect(cluster.peers[peer].resp()).await;
        let mut popped = Vec::new();
        for _ in 0..25 {
            popped.push(redis.call("ZPOPMIN z").await);
            assert_replies(&mut redis, &[("ZREVRANK z m19990", ":9"), ("ZRANGEBYSCORE z (500 502", "[m501 m502]")]).await;
        }
        popped
    };
    let mut popped = <[_; 4]>::from(tokio::join!(pop(0), pop(1), pop(2), pop(3))).concat();
    popped.sort_by_key(|reply| (reply.len(), reply.clone()));
    assert_eq!(popped, Vec::from_iter((0..100).map(|number| format!("[m{number} {number}]"))));

    assert_replies(&mut redis, &[("ZINCRBY z -7000.5 m7000", "-0.5"), ("ZREMRANGEBYSCORE z 10000 +inf", ":10000")]).await;
    cluster.restart_all().await;
    for peer in &cluster.peers {
        let expected = [
            ("ZCARD z", ":9900"),
            ("ZRANK z m7000 WITHSCORE", "[:0 -0.5]"),
            ("ZRANGE z -2 -1", "[m9998 m9999]"),
            ("TYPE z", "+zset"),
            ("EXPIRETIME z", ":4000000000"),
        ];
        assert_replies(&mut Redis::connect(peer.resp()).await, &expected).await;
    }
}
