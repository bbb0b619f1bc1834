//! The expected serial databases of the fixture, as written by tests/fixtures/release_serial_files.py.

use crate::resp_client::Redis;
use crate::stored_data::release_0_2::contents::{STAGES, YEAR_2100_MS};

/// Commands and their replies, in which `@` stands for the stage.
const COLLECTIONS: [(&str, &str); 6] = [
    ("HGETALL @:hash", "[kept 1]"),
    ("SMEMBERS @:set", "[member]"),
    ("ZRANGE @:ranking 0 -1 WITHSCORES", "[last -inf ada 1.5]"),
    ("LRANGE @:jobs 0 -1", "[second third]"),
    ("XPENDING @:events workers", "[:1 1-1 1-1 [[ada 1]]]"),
    ("XREADGROUP GROUP workers bob STREAMS @:events >", "[[@:events [[2-2 [f unread]]]]]"),
];

/// Checks every database through the serial port at this address, and appends to each journal.
pub async fn assert_all(address: &str) {
    let mut redis = Redis::connect(address).await;
    assert!(redis.call("GETDEL large").await == "x".repeat(1_500_000));

    for database in [0, 15] {
        assert_eq!(redis.call(&format!("SELECT {database}")).await, "+OK");
        assert_eq!(redis.call("DBSIZE").await, ":12");

        for stage in STAGES {
            assert_eq!(redis.call(&format!("GET {stage}:text")).await, format!("{database}-older"));
            assert_eq!(redis.call(&format!("PEXPIRETIME {stage}:text")).await, format!(":{YEAR_2100_MS}"));
            for (command, reply) in COLLECTIONS {
                assert_eq!(redis.call(&command.replace('@', stage)).await, reply.replace('@', stage), "{command}");
            }
        }
    }
}
