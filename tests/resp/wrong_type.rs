//! String writes on keys of other types.

use super::{WRONG_TYPE, assert_replies, last_reply};
use crate::harness::{Cluster, Frontend};
use crate::resp_client::Redis;

const WRITES: [&str; 12] = [
    "APPEND # x",
    "GETDEL #",
    "GETSET # x",
    "SET # x GET",
    "SET # x XX GET",
    "SET # x NX GET",
    "SET # x IFNE y",
    r#"SET # x IFEQ {"a":"1"}"#,
    r#"DELIFEQ # {"a":1E-0}"#,
    "GETEX # EXAT 1",
    "INCR #",
    "INCRBYFLOAT # 1",
];

#[tokio::test]
async fn string_writes_leave_a_collection_alone_on_every_path() {
    let flags = ["--sync", "never", "--resp-allow", "scripts", "--resp-linearizable", "linearizable:"];
    let cluster = Cluster::new("resp-wrong-type", 1).serving(&[Frontend::Resp]).flags(&flags).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    let large = "x".repeat(1_100_000);

    for key in ["plain", "linearizable:key"] {
        for (create, read) in [("HSET # a 1", "HKEYS #"), ("ZADD # 1 a", "ZRANGE # 0 -1"), ("SADD # a", "SMEMBERS #")] {
            assert_eq!(last_reply(&mut redis, &format!("DEL #; {create}").replace('#', key)).await, ":1");

            for write in WRITES.map(|write| write.replace('#', key)) {
                assert_eq!(redis.call(&write).await, WRONG_TYPE, "{write}");
                assert_eq!(last_reply(&mut redis, &format!("MULTI; {write}; EXEC")).await, format!("[{WRONG_TYPE}]"), "{write}");

                let mut script = vec!["EVAL", "return redis.pcall(unpack(ARGV))", "1", key];
                script.extend(write.split(' '));
                assert_eq!(redis.call_args(&script).await, WRONG_TYPE, "{write}");
            }
            for name in ["APPEND", "GETSET"] {
                assert_eq!(redis.call_args(&[name, key, &large]).await, WRONG_TYPE, "a large {name}");
            }

            let refused = "-ERR Key should be of string type if conditions are specified";
            assert_replies(&mut redis, &[(&format!("DELEX {key} IFNE x"), refused), (&read.replace('#', key), "[a]")]).await;
        }
    }

    // Any other document is a string.
    let document = (r#"JSON.SET d $ {"a":1}"#, "+OK");
    assert_replies(&mut redis, &[document, ("GETDEL d", r#"{"a":1}"#), document, ("APPEND d x", ":8")]).await;
    cluster.check_events();
}
