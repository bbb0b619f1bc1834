//! The expected databases and sorted sets of the fixture, as a Redis client sees them.

use crate::resp_client::Redis;
use crate::stored_data::release_0_2::contents::{GROUPS, STAGES, YEAR_2100_MS};

/// Checks every database through the Redis listener at this address.
pub async fn assert_all(address: &str) {
    let mut redis = Redis::connect(address).await;
    for database in ["0", "1", "15"] {
        assert_eq!(redis.call(&format!("SELECT {database}")).await, "+OK");
        for at in GROUPS.iter().flat_map(|group| STAGES.map(|stage| format!("{group}{stage}:"))) {
            assert_eq!(redis.call(&format!("GET {at}database")).await, database);
            assert_sorted_sets(&mut redis, &at).await;
        }
    }

    let keys = GROUPS.len() * STAGES.len() * 3;
    assert_eq!(redis.call("KEYS *").await.split(' ').count(), keys);
}

async fn assert_sorted_sets(redis: &mut Redis, at: &str) {
    assert_eq!(redis.call(&format!("TYPE {at}ranking")).await, "+zset");
    assert_eq!(redis.call(&format!("ZRANGE {at}ranking 0 -1 WITHSCORES")).await, "[last -inf bob 2 ada 2.5]");
    assert_eq!(redis.call(&format!("PEXPIRETIME {at}ranking")).await, format!(":{YEAR_2100_MS}"));

    let members: Vec<String> = (2..150).chain([1]).map(|number| format!("member-{number:03}-{}", "x".repeat(20))).collect();
    assert_eq!(redis.call(&format!("ZRANGE {at}large-ranking 0 -1")).await, format!("[{}]", members.join(" ")));
}
