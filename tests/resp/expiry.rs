//! Expiry over RESP where timing matters, which the differential test avoids.

use super::resp_cluster;
use crate::harness::until;
use crate::resp_client::Redis;

#[tokio::test]
async fn pipelined_expiry_is_exact_and_expired_keys_are_absent() {
    let (cluster, addresses) = resp_cluster("resp-expiry", 4, &[]).await;
    let mut redis = Redis::connect(&addresses[0]).await;
    let script = [
        ("SET # v EXAT 1", "+OK"),
        ("GET #", "nil"),
        ("SET # v PXAT 4000000000123", "+OK"),
        ("SET # w KEEPTTL", "+OK"),
        ("PEXPIRETIME #", ":4000000000123"),
        ("EXPIRE # 0", ":1"),
        ("GET #", "nil"),
    ];
    let commands: Vec<String> =
        (0..500).flat_map(|key| script.map(|(command, _)| command.replace('#', &key.to_string()))).collect();
    for replies in redis.pipeline(&commands).await.chunks(script.len()) {
        assert_eq!(replies, script.map(|(_, reply)| reply));
    }
    // Applications redeem a one-time token by the count that DEL returns.
    assert_eq!(redis.call("SET token v PX 1").await, "+OK");
    until("the token expires", async || (redis.call("EXISTS token").await == ":0").then_some(())).await;
    assert_eq!(redis.call("DEL token").await, ":0");
    cluster.check_events();
}
