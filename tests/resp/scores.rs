//! The text of scores, which clients parse as integers if they have stored integers.

use crate::harness::{Cluster, Frontend};
use crate::resp_client::Redis;

/// The texts are those of Valkey 9.1.
#[tokio::test]
async fn scores_are_printed_as_in_valkey() {
    let cluster = Cluster::new("resp-scores", 1).serving(&[Frontend::Resp]).flags(&["--resp-allow", "scripts"]).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    for (given, printed) in [
        ("1800000000000000000", "1800000000000000000"),
        ("-1234567890123456789", "-1234567890123456768"),
        ("4611686018427387904", "4611686018427387904"),
        ("4611686018427388928", "4611686018427389000"),
        ("5e18", "5e+18"),
        ("1.2345678901234567e22", "12345678901234568000000"),
        ("1.2345678901234567e24", "1.2345678901234568e+24"),
        ("0.000001", "0.000001"),
        ("1e-7", "1e-7"),
        ("0.000123456789", "1.23456789e-4"),
        ("1234.5678901", "1234.5678901"),
        ("12345.6789012", "1.23456789012e+4"),
        ("1792345678.123456", "1792345678.123456"),
        ("-inf", "-inf"),
    ] {
        redis.call(&format!("ZADD z {given} m")).await;
        assert_eq!(redis.call("ZSCORE z m").await, printed);
        assert_eq!(redis.call("EVAL return(redis.call('ZSCORE',KEYS[1],'m')) 1 z").await, printed);
    }
}
