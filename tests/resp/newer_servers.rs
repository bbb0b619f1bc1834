//! Behaviour that the comparison with Redis 7.0 cannot judge, since it has come or changed with later servers.

use super::servers::Servers;
use super::{assert_replies, last_reply};
use crate::harness::{Cluster, Frontend, assert_contains};
use crate::resp_client::Redis;

#[tokio::test]
async fn waitaof_counts_only_synced_copies() {
    let cluster = Cluster::new("waitaof", 3).serving(&[Frontend::Resp, Frontend::Serial]).form().await;
    for port in [Frontend::Resp, Frontend::Serial] {
        let mut redis = Redis::connect(cluster.peers[0].address_of(port)).await;
        assert_replies(&mut redis, &[("WAITAOF 0 0 0", "[:1 :1]"), ("SET a 1", "+OK"), ("WAITAOF 1 1 100", "[:1 :1]")]).await;
        assert_eq!(last_reply(&mut redis, "MULTI; WAITAOF 0 0 0; EXEC").await, "[[:1 :1]]");
        for invalid in ["2 0 0", "0 -1 0", "0 0 -1", "0 0 x", "0 0"] {
            assert_contains(&redis.call(&format!("WAITAOF {invalid}")).await, &["-ERR"]);
        }
    }

    let unsynced = Cluster::new("waitaof-unsynced", 1).serving(&[Frontend::Resp]).flags(&["--sync", "never"]).form().await;
    let mut redis = Redis::connect(unsynced.peers[0].resp()).await;
    assert_eq!(redis.call("WAITAOF 0 0 0").await, "[:0 :0]");
    assert_contains(&redis.call("WAITAOF 1 0 0").await, &["-ERR", "--sync always"]);
}

/// The expected numbers are those of Redis 8.8.
#[tokio::test]
async fn the_lag_of_a_group_leaves_out_removed_entries() {
    let Some(servers) = Servers::start("stream-lag").await else { return };
    let mut henge = servers.connect(Frontend::Serial).await;
    let fill = "DEL s; XADD s 1 f v; XADD s 2 f v; XADD s 3 f v; XGROUP CREATE s g 0; XREADGROUP GROUP g c COUNT 1 STREAMS s >";

    for (removal, before, after) in [
        ("XTRIM s MAXLEN 1", "entries-read :1 lag :1", "entries-read :3 lag :0"),
        ("XTRIM s MAXLEN 0", "entries-read :1 lag :0", "entries-read :1 lag :0"),
        ("XDEL s 1", "entries-read :1 lag :2", "entries-read :3 lag :0"),
        ("XDEL s 2", "entries-read :1 lag nil", "entries-read :3 lag :0"),
    ] {
        assert_contains(&last_reply(&mut henge, &format!("{fill}; {removal}; XINFO GROUPS s")).await, &[before]);
        assert_contains(&last_reply(&mut henge, "XREADGROUP GROUP g c STREAMS s >; XINFO GROUPS s").await, &[after]);
    }
}

#[tokio::test]
async fn a_stream_is_not_dumped_if_some_servers_would_abort_on_it() {
    let Some(mut servers) = Servers::start("stream-dump").await else { return };
    let mut henge = servers.connect(Frontend::Serial).await;
    let entry = |bytes: usize| format!("{bytes} f {}", "x".repeat(bytes));

    for bytes in [122, 123, 16_377, 16_379] {
        henge.call(&format!("XADD s {}", entry(bytes))).await;
    }
    let address = servers.cluster.peers[0].address_of(Frontend::Serial);
    servers.shell(&format!("redis-cli -u redis://{address} DUMP s | head -c -1 | redis -e -x RESTORE s 0"), 0).await;
    assert_eq!(servers.redis.call("XREVRANGE s + -").await, henge.call("XREVRANGE s + -").await);

    for bytes in [2_097_146, 16_378] {
        let refusal = last_reply(&mut henge, &format!("DEL s; XADD s {}; DUMP s", entry(bytes))).await;
        assert_contains(&refusal, &["-ERR", &format!("entry {bytes}-0"), "henge export --serial --format resp"]);
    }
    servers.shell("henge export --serial --format resp | redis --pipe", 0).await;
    assert_eq!(servers.redis.call("XRANGE s - +").await, henge.call("XRANGE s - +").await);
}

/// The expected replies are those of Redis 8.8.
#[tokio::test]
async fn digests_bit_operators_and_references_of_groups_work_as_in_redis_8() {
    let cluster = Cluster::new("redis-8", 1).serving(&[Frontend::Serial]).flags(&["--sync", "never"]).form().await;
    let mut redis = Redis::connect(cluster.peers[0].address_of(Frontend::Serial)).await;

    // Group g has 1 to 3 pending and has not read 4. Group h has only 2 pending, and has read all.
    let fill = "FLUSHDB; MSET a hello x 0 y 5 z 66; XADD s 1 f v; XADD s 2 f v; XADD s 3 f v; XADD s 4 f v; XGROUP CREATE s g 0; \
        XGROUP CREATE s h $; XREADGROUP GROUP g c COUNT 3 STREAMS s >; XCLAIM s h c 0 2 FORCE";
    for (script, expected) in [
        ("DIGEST a", "9555e8555c62dcfd"),
        ("SET a new IFDEQ 9555E8555C62DCFD", "+OK"),
        ("SET a new IFDEQ 0000000000000000", "nil"),
        ("SET a new IFDNE 9555e8555c62dcfd GET; GET a", "hello"),
        ("SET missing new IFDEQ 9555e8555c62dcfd", "nil"),
        ("SET missing new IFDNE 9555e8555c62dcfd", "+OK"),
        ("SET a new IFDEQ 1", "-ERR must be exactly 16 hexadecimal characters"),
        ("DELEX a IFDEQ 9555e8555c62dcfd", ":1"),
        ("DELEX a IFDNE 9555e8555c62dcfd", ":0"),
        ("BITOP DIFF r y x z; BITFIELD r GET u8 0 GET u8 8", "[:1 :0]"),
        ("BITOP DIFF1 r x y z; BITFIELD r GET u8 0 GET u8 8", "[:7 :54]"),
        ("BITOP ANDOR r y x z; BITFIELD r GET u8 0 GET u8 8", "[:52 :0]"),
        ("BITOP ONE r x y z; BITFIELD r GET u8 0 GET u8 8", "[:3 :54]"),
        ("BITOP DIFF r x", "-ERR BITOP DIFF must be called with at least two source keys."),
        ("XDEL s 4; XREAD STREAMS s +", "[[s [[3-0 [f v]]]]]"),
        ("XDELEX s IDS 3 2 2 9", "[:1 :-1 :-1]"),
        ("XDELEX s IDS 1 2; XPENDING s h", "[:1 2-0 2-0 [[c 1]]]"),
        ("XDELEX s DELREF IDS 1 2; XPENDING s h", "[:0 nil nil nil]"),
        ("XACK s g 1 2; XDELEX s ACKED IDS 4 1 2 3 4", "[:1 :2 :2 :2]"),
        ("XACKDEL s g ACKED IDS 3 1 2 4", "[:1 :2 :-1]"),
        ("XDELEX s IDS 2 1", "-ERR The `numids` parameter must match the number of arguments"),
        ("XACK s g 1 2 3; XTRIM s MAXLEN 0 ACKED; XRANGE s - +", "[[2-0 [f v]] [4-0 [f v]]]"),
        ("XADD s DELREF MAXLEN 3 5 f v; XPENDING s g", "[:1 3-0 3-0 [[c 1]]]"),
    ] {
        assert_eq!(last_reply(&mut redis, &format!("{fill}; {script}")).await, expected, "{script}");
    }
    cluster.check_events();
}
