//! The commands that choose members or keys at random. Each bound fails by chance less than once in a billion runs.

use crate::harness::{Cluster, Frontend};
use crate::resp_client::Redis;
use std::collections::{BTreeMap, BTreeSet};

fn names(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("m{number}")).collect()
}

/// How often each word occurs in the replies to a repeated command.
async fn draw(redis: &mut Redis, command: &str, times: usize) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for reply in redis.pipeline(&vec![command.to_string(); times]).await {
        for word in reply.trim_matches(['[', ']']).split_whitespace() {
            *counts.entry(word.to_string()).or_default() += 1;
        }
    }
    counts
}

#[tokio::test]
async fn every_member_and_key_has_its_chance() {
    let cluster = Cluster::new("resp-random", 1).serving(&[Frontend::Resp, Frontend::Serial]).flags(&["--sync", "never"]);
    let cluster = cluster.form_with(&["--replicas", "1", "--partitions", "16"]).await;

    for port in [Frontend::Resp, Frontend::Serial] {
        let mut redis = Redis::connect(cluster.peers[0].address_of(port)).await;
        let members = names(4);
        let pairs = format!("1 {}", members.join(" 1 "));
        let fill = [format!("SADD m0 {}", members.join(" ")), format!("ZADD m1 {pairs}"), format!("HSET m2 {} 1", &pairs[2..])];
        redis.pipeline(&[&fill[..], &["SET m3 v".to_string()]].concat()).await;

        for command in ["SRANDMEMBER m0", "SRANDMEMBER m0 1", "ZRANDMEMBER m1 -1", "HRANDFIELD m2", "RANDOMKEY"] {
            let counts = draw(&mut redis, command, 600).await;
            assert!(counts.keys().eq(&members) && counts.values().all(|count| *count > 80), "{port:?}, {command}: {counts:?}");
        }

        // The sharded port reads only a part of such a set.
        let large = names(1_000);
        redis.call(&format!("SADD large {}", large.join(" "))).await;
        assert!(draw(&mut redis, "SRANDMEMBER large 10", 200).await.len() > 750, "{port:?}");

        let popped = draw(&mut redis, "SPOP large 7", 150).await;
        assert!(popped.keys().eq(BTreeSet::from_iter(&large)) && popped.values().all(|count| *count == 1), "{port:?}");
    }
}
