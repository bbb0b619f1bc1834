//! A command means the same alone, in a block, in a script, on a linearizable key and at the serial port.

use crate::harness::{Cluster, Frontend, bytes, json, put};
use crate::resp_client::Redis;
use henge::message::{PatchBody, Put, Update};
use serde_json::json;

/// Commands that each create one kind of value. In all commands, `#` stands for the key.
const VALUES: &[&str] = &[
    "DEL #",
    "SET # text",
    "SET # 7 EXAT 4000000000",
    "SET # 9223372036854775807",
    "SET # gone PXAT 1",
    "INCRBY # 7",
    "INCRBY # 7; EXPIREAT # 4000000000",
    "INCRBY # 9223372036854775807",
    "SADD # a",
    "SADD # a b; EXPIREAT # 4000000000",
    "HSET # a 9223372036854775807",
    "HSET # a 1 b text; EXPIREAT # 4000000000",
    "ZADD # 1 a",
    "ZADD # 1 a 1 b 3 c; EXPIREAT # 4000000000",
    r#"JSON.SET # $ {"a":1,"b":{"c":[2]}}"#,
    "JSON.SET # $ {}",
    "JSON.SET # $ [1]",
    "JSON.SET # $ 7",
];

const COMMANDS: &[&str] = &[
    "DEL #; DEL # #2; UNLINK #; EXISTS # #2 #; TOUCH #; TYPE #; RENAME # #2; RENAME # #; RENAMENX # #2",
    "TTL #; PTTL #; EXPIRETIME #; PEXPIRETIME #; PERSIST #; EXPIRE # 1000000; EXPIRE # 0; EXPIRE # 9999999999",
    "EXPIRE # 1000000 NX; EXPIRE # 1000000 GT; PEXPIRE # 1000000000 LT; EXPIREAT # 4100000000; EXPIREAT # 1",
    "EXPIREAT # 90000000000; PEXPIREAT # 4100000000000 XX",
    "GET #; MGET # #2; STRLEN #; GETRANGE # 1 2; SUBSTR # 0 -2; GETDEL #; GETSET # v; GETEX #; GETEX # EX 1000000; GETEX # PERSIST",
    "SET # v; SET # v NX; SET # v XX GET; SET # v KEEPTTL; SET # v IFEQ 7; SET # v PXAT 1; SET # v EXAT 90000000000",
    "SETNX # v; SETEX # 1000000 v; PSETEX # 1000000000 v; MSET # v #2 w; MSETNX # v #2 w; APPEND # 0; DELEX # IFEQ 7; DELIFEQ # 7",
    "INCR #; DECR #; INCRBY # 0; DECRBY # -9223372036854775808; INCRBYFLOAT # 0.5",
    "SADD # a z; SREM # a z; SCARD #; SISMEMBER # a; SMISMEMBER # a z; SMEMBERS #; SSCAN # 0",
    "HSET # a 5 z 6; HMSET # z 6; HSETNX # a 5; HDEL # a z; HINCRBY # a 1; HINCRBY # b 1; HINCRBYFLOAT # a 0.5",
    "HGET # a; HMGET # b z; HEXISTS # a; HSTRLEN # b; HLEN #; HKEYS #; HVALS #; HGETALL #; HSCAN # 0",
    "ZADD # 5 a 6 z; ZADD # GT CH 0 a 9 b; ZADD # XX INCR 1 a; ZINCRBY # 0.5 a; ZREM # a z",
    "ZPOPMIN #; ZPOPMAX # 2; ZMPOP 2 #2 # MIN; ZREMRANGEBYRANK # 0 0; ZREMRANGEBYSCORE # 2 3; ZREMRANGEBYLEX # - (b",
    "ZCARD #; ZCOUNT # 1 2; ZLEXCOUNT # - +; ZSCORE # a; ZMSCORE # a z; ZRANK # b; ZREVRANK # a; ZSCAN # 0",
    "ZRANGE # 0 1 WITHSCORES; ZREVRANGE # 0 1; ZRANGEBYSCORE # 1 2; ZREVRANGEBYSCORE # 3 1; ZRANGEBYLEX # - +; ZREVRANGEBYLEX # + -",
    "COPY # #2; COPY #2 # REPLACE; DUMP #; RESTORE # 0 \0\x03r13\n\0yG;_[-d$; MEMORY USAGE #",
    "RESTORE # 1000000000 \x02\x01\x04r360\n\0lH|=\x0b&Rh REPLACE; RESTORE-ASKING # 0 \x02\x01\x04r360\n\0lH|=\x0b&Rh",
    "SETRANGE # 1 x; SETBIT # 7 0; GETBIT # 2; BITCOUNT #; BITPOS # 1; BITOP NOT #2 #; BITFIELD # INCRBY u4 4 1; BITFIELD_RO # GET u8 0",
    "PFADD # a; PFCOUNT # #2; PFMERGE #2 #",
    "SPOP # 9; SRANDMEMBER # 9; HRANDFIELD # 9; ZRANDMEMBER # 9; SMOVE # #2 a; SUNION # #2; SINTER # #; SDIFF # #2; SINTERCARD 1 #",
    "SUNIONSTORE #2 #; SINTERSTORE # # #2; SDIFFSTORE # # #2; ZUNIONSTORE #2 1 #; ZINTERSTORE # 2 # #; ZDIFFSTORE #2 2 # #2",
    "ZUNION 2 # #2; ZINTER 2 # #; ZDIFF 1 #; ZINTERCARD 1 #; ZRANGESTORE #2 # 0 1",
    "MSETEX 2 # v #2 w NX EX 1000000; MSETEX 1 # v XX KEEPTTL; DIGEST #; LCS # # IDX; OBJECT ENCODING #; BITOP ONE #2 # #2",
    "GEOADD # 13 38 a; GEOPOS # a z; GEOHASH # a; GEODIST # a b; GEOSEARCH # FROMMEMBER a BYRADIUS 1 km ASC",
    "GEORADIUS # 13 38 1 km; GEORADIUS_RO # 13 38 1 km; GEORADIUSBYMEMBER # a 1 km STORE #2; GEORADIUSBYMEMBER_RO # a 1 km ASC",
    "GEOSEARCHSTORE #2 # FROMMEMBER a BYBOX 1 1 km",
    "JSON.GET #; JSON.GET # $.a; JSON.SET # $ 1; JSON.SET # $.a 2; JSON.SET # $.z 2 NX; JSON.DEL # $.a; JSON.DEL #",
];

/// Reads all that a command may have changed.
const STATE: &str = "TYPE #; GET #; SMEMBERS #; HGETALL #; ZRANGE # 0 -1 WITHSCORES; TTL #";

#[derive(Clone, Copy, PartialEq, Debug)]
enum Mode {
    Alone,
    Block,
    Script,
    Linearizable,
}

fn commands() -> impl Iterator<Item = &'static str> {
    COMMANDS.iter().flat_map(|line| line.split("; "))
}

/// For each command, its reply and then the state of its keys.
async fn run(redis: &mut Redis, mode: Mode, value: usize) -> Vec<Vec<String>> {
    // MEMORY USAGE counts the name, so all have one length.
    let prefix = format!("{:_<13}", format!("{mode:?}:"));
    let mut pipeline = Vec::new();
    let mut results = Vec::new();
    for (index, command) in commands().enumerate() {
        let key = format!("{prefix}{{{value}-{index}}}");
        let mut push = |lines: &str| {
            pipeline.extend(lines.replace('#', &key).split("; ").map(String::from));
            pipeline.len()
        };

        push(VALUES[value]);
        let state = push(&match mode {
            Mode::Alone | Mode::Linearizable => command.to_string(),
            Mode::Block => format!("MULTI; {command}; EXEC"),
            Mode::Script => format!("EVAL return(redis.pcall(unpack(ARGV))) 2 # #2 {command}"),
        });
        if command.contains("#2") {
            push(&STATE.replace('#', "#2"));
        }
        results.push(state - 1..push(STATE));
    }

    let replies = redis.pipeline(&pipeline).await;
    let normalize = |at: usize| {
        let mut reply = replies[at].as_str();
        if pipeline[at] == "EXEC" {
            reply = reply.strip_prefix('[').and_then(|items| items.strip_suffix(']')).unwrap_or(reply);
        }
        reply.replace(&prefix, "")
    };
    results.into_iter().map(|range| range.map(normalize).collect()).collect()
}

/// A TTL runs down between the modes. As in Redis, Lua rounds the largest integers to 2^63, which then wraps around. Stored numbers
/// are read as text, and must be equal.
fn is_same(a: &str, b: &str) -> bool {
    let number = |reply: &str| reply.strip_prefix(':')?.parse::<i64>().ok();
    a == b || number(a).zip(number(b)).is_some_and(|(a, b)| a.wrapping_sub(b).unsigned_abs() <= a.unsigned_abs() / 5_000)
}

/// Compares the serial port with the sharded port's results for commands that run alone. The serial port has no JSON commands.
async fn differences_at_serial_port(serial: &mut Redis, value: usize, sharded: &[Vec<String>]) -> Vec<String> {
    let setup = VALUES[value];
    let mut differences = Vec::new();
    for mode in [Mode::Alone, Mode::Block, Mode::Script] {
        for ((command, expected), actual) in commands().zip(sharded).zip(run(serial, mode, value).await) {
            if !command.starts_with("JSON") && !ports_agree(command, expected, &actual) {
                differences.push(format!("{setup}; {command}: {expected:?} sharded, {actual:?} serial as {mode:?}"));
            }
        }
    }
    differences
}

/// Compares the results of [`run`] for one command, and allows only the intended differences between the ports.
fn ports_agree(command: &str, sharded: &[String], serial: &[String]) -> bool {
    // Only the sharded port reads a hash or sorted set as JSON text.
    let is_document = |type_reply: &str| matches!(type_reply, "+hash" | "+zset");
    let has_document = sharded.iter().any(|reply| is_document(reply));

    let replies_agree = match command {
        "GET #" | "GETEX #" | "STRLEN #" | "GETRANGE # 1 2" | "SUBSTR # 0 -2" if has_document => {
            serial[0].starts_with("-WRONGTYPE")
        }
        "MGET # #2" if has_document => serial[0] == "[nil nil]",
        "SPOP # 9" | "SRANDMEMBER # 9" | "HRANDFIELD # 9" | "ZRANDMEMBER # 9" => sorted(&sharded[0]) == sorted(&serial[0]),
        "MEMORY USAGE #" if sharded[0].starts_with(':') => serial[0].starts_with(':'),
        _ => is_same(&sharded[0], &serial[0]),
    };

    // In `STATE`, GET follows TYPE.
    let states_agree = (1..sharded.len()).all(|at| {
        let is_get_of_document = at > 1 && is_document(&sharded[at - 1]);
        if is_get_of_document { serial[at].starts_with("-WRONGTYPE") } else { is_same(&sharded[at], &serial[at]) }
    });
    replies_agree && states_agree
}

/// The elements of an array whose order is random.
fn sorted(reply: &str) -> Vec<&str> {
    let mut elements = Vec::from_iter(reply.trim_matches(['[', ']']).split(' '));
    elements.sort_unstable();
    elements
}

#[tokio::test]
async fn every_command_has_one_reply_and_one_effect_in_all_modes() {
    let flags = ["--sync", "never", "--resp-allow", "scripts", "--resp-linearizable", "Linearizable:"];
    let cluster = Cluster::new("resp-modes", 1).serving(&[Frontend::Resp, Frontend::Serial]).flags(&flags).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    let mut serial = Redis::connect(cluster.peers[0].address_of(Frontend::Serial)).await;
    assert_all_commands_are_listed(&mut redis).await;

    let mut differences = Vec::new();
    for (value, setup) in VALUES.iter().enumerate() {
        let alone = run(&mut redis, Mode::Alone, value).await;
        for mode in [Mode::Block, Mode::Script, Mode::Linearizable] {
            for ((command, expected), actual) in commands().zip(&alone).zip(run(&mut redis, mode, value).await) {
                if let Some((expected, actual)) = expected.iter().zip(&actual).find(|(a, b)| !is_same(a, b)) {
                    differences.push(format!("{setup}; {command}: {expected} alone, {actual} as {mode:?}"));
                }
            }
        }
        if !setup.starts_with("JSON") {
            differences.extend(differences_at_serial_port(&mut serial, value, &alone).await);
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[tokio::test]
async fn a_command_neither_sees_nor_revives_the_sibling_that_get_hides() {
    // With four peers, some writes are forwarded.
    let cluster = Cluster::new("resp-modes-siblings", 4).serving(&[Frontend::Resp]).form().await;
    let client = cluster.client().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;

    let objects = [json!({"b": {"c": 1}}), json!({"b": "3"})];
    let array_and_hash = [json!([1, 2]), json!({"a": "1"})];
    let string_and_hash = [json!("old"), json!({"a": "1"})];
    let nested = [json!({"b": 7}), json!({"b": {"c": 1}})];
    let numbers = [json!({"n": 1}), json!({"n": 2})];
    let cases = [
        (&string_and_hash, "HDEL # a", ":1", "nil"),
        (&array_and_hash, "HDEL # a", ":1", "nil"),
        (&array_and_hash, "HINCRBY # a 1", ":2", r#"{"a":"2"}"#),
        (&array_and_hash, "JSON.SET # $.a 3", "+OK", r#"{"a":3}"#),
        (&array_and_hash, "JSON.GET # $[0]", "[]", r#"{"a":"1"}"#),
        (&nested, "JSON.DEL # $.b.c", ":1", r#"{"b":{}}"#),
        (&numbers, "HINCRBYFLOAT # n 0.5", "2.5", r#"{"n":2.5}"#),
        (&objects, "JSON.GET # $.b.c", "[]", r#"{"b":"3"}"#),
        (&objects, "JSON.DEL # $.b.c", ":0", r#"{"b":"3"}"#),
        (&objects, "JSON.SET # $.b.c 3 XX", "nil", r#"{"b":"3"}"#),
        (&array_and_hash, "HSETNX # 0 5", ":1", r#"{"0":"5","a":"1"}"#),
        (&array_and_hash, "HINCRBYFLOAT # 0 0.5", "0.5", r#"{"0":"0.5","a":"1"}"#),
    ];
    for (index, (siblings, command, reply, value)) in cases.into_iter().enumerate() {
        for (mode, lines, reply) in [
            (Mode::Alone, command.to_string(), reply.to_string()),
            (Mode::Block, format!("MULTI; {command}; EXEC"), format!("[{reply}]")),
        ] {
            let key = format!("{mode:?}{index}");
            let context = client.put(put(&key, bytes(b"first"))).await.unwrap().context;
            for sibling in siblings {
                client.put(Put { context: context.clone(), ..put(&key, json(sibling)) }).await.unwrap();
            }

            let pipeline = Vec::from_iter(format!("{lines}; GET #").replace('#', &key).split("; ").map(String::from));
            let replies = redis.pipeline(&pipeline).await;
            assert_eq!(replies[replies.len() - 2..], [reply.as_str(), value], "{command} as {mode:?}");
        }
    }
}

async fn assert_all_commands_are_listed(redis: &mut Redis) {
    let names = redis.call("COMMAND LIST").await;
    let mut untested = Vec::new();
    for name in names.trim_matches(['[', ']']).split(' ') {
        let info = redis.call(&format!("COMMAND INFO {name}")).await;
        let uses_data = info.contains("[+write") || info.contains("[+readonly");
        if uses_data && !commands().any(|command| command.starts_with(&format!("{} ", name.to_uppercase()))) {
            untested.push(name);
        }
    }
    assert_eq!(
        untested,
        ["dbsize", "flushall", "flushdb", "keys", "lolwut", "randomkey", "scan"],
        "only commands without a key are left out"
    );
}

#[tokio::test]
async fn a_field_that_a_block_adds_after_a_removal_gets_the_expiry_that_the_block_saw() {
    let cluster = Cluster::new("resp-modes-pinned", 1).serving(&[Frontend::Resp]).form().await;
    let client = cluster.client().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;

    for command in ["HSET", "HINCRBY", "HINCRBYFLOAT"] {
        let pipeline = |lines: &str| Vec::from_iter(lines.replace('#', command).split("; ").map(String::from));
        assert_eq!(redis.pipeline(&pipeline("HSET # a 1; EXPIRE # 1000")).await, [":1", ":1"]);
        let patch = PatchBody::Merge { json: r#"{"permanent":"2"}"#.into() };
        client.update(Update { ttl_ms: henge::message::TTL_NEVER, ..Update::of(command.into(), patch) }).await.unwrap();

        let replies = redis.pipeline(&pipeline("MULTI; HDEL # permanent; # # c 1; EXEC; HGET # c; TTL #")).await;
        assert_eq!(replies[4..], ["1", ":-1"], "{command}");
    }
}

#[tokio::test]
async fn getex_persist_of_a_permanent_string_writes_nothing() {
    let cluster = Cluster::new("resp-modes-persist", 1).serving(&[Frontend::Resp]).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    let commands = ["SET k v", "WATCH k", "GETEX k PERSIST", "MULTI", "SET k w", "EXEC"].map(String::from);
    assert_eq!(redis.pipeline(&commands).await, ["+OK", "+OK", "v", "+OK", "+QUEUED", "[+OK]"]);
}
