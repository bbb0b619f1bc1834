//! Pairs of write commands on one key, run in either order or at once. `races.rs` compares a race with the two orders, and
//! `differential.rs` compares each order with Redis.

use crate::harness::is_long;
use crate::resp_client::{Redis, encoded};
use rand::SeedableRng;
use rand::rngs::ChaCha8Rng;
use rand::seq::SliceRandom;
use std::sync::LazyLock;
use std::time::{SystemTime, UNIX_EPOCH};

/// Scripts that create the key `#`. Each of their commands goes to another peer.
const STARTS: &[&str] = &[
    "",
    "SET # text",
    "SET # 100",
    "SET # 100 EXAT 4000000000",
    "INCRBY # 10; INCRBY # 20; INCRBY # 30; INCRBY # 40",
    "INCRBY # 60; INCRBY # 40; EXPIREAT # 4000000000",
    "SADD # old",
    "SADD # old; SADD # other; EXPIREAT # 4000000000",
    "HSET # old 100",
    "HSET # old 100; HSET # other v; EXPIREAT # 4000000000",
    "ZADD # 100 old; ZADD # 200 other; EXPIREAT # 4000000000",
    r#"JSON.SET # $ {"old":100,"other":{"a":1}}"#,
];

/// Writes to the key `#`. `@` is 1 for one command of a pair and 2 for the other, so that the result shows which came last.
/// Relative expiries are distinct multiples of [`TTL_UNIT_MS`].
#[rustfmt::skip]
const WRITES: &[&str] = &[
    "SET # 1@", "SET # 2@ EX 1@00000", "SET # 3@ KEEPTTL", "SET # 4@ NX", "SET # 5@ XX PXAT 410000000000@", "SET # 6@ GET",
    "SET # 7@ IFEQ 100", "SET # 8@ IFNE 100 KEEPTTL", "SET # 9@ EXAT 1", "SETEX # 2@00000 a@", "PSETEX # 3@00000000 b@", "SETNX # c@",
    "MSET # d@ {#}@ v", "MSETNX # e@ {#}n @", "GETSET # f@", "APPEND # @",
    "DEL #", "UNLINK # {#}@", "GETDEL #", "DELEX #", "DELEX # IFNE text", "DELIFEQ # 100",
    "INCR #", "INCRBY # @000", "DECR #", "DECRBY # @0000",
    "EXPIRE # 4@00000", "EXPIRE # 5@00000 NX", "PEXPIRE # 6@00000000 LT", "PEXPIRE # 0", "EXPIREAT # 420000000@ GT",
    "PEXPIREAT # 430000000000@", "PERSIST #", "GETEX # EX 7@00000", "GETEX # PERSIST",
    "SADD # new own@", "SADD # old", "SREM # old new",
    "HSET # old @ new @", "HMSET # own@ v", "HSETNX # new 1@", "HINCRBY # old @000", "HDEL # old new",
    r#"JSON.SET # $ {"old":@}"#, "JSON.SET # $.new @ NX", "JSON.DEL # $.old", "JSON.DEL #",
    "ZADD # @ old @ new", "ZADD # GT CH @50 old", "ZINCRBY # @000 old", "ZREM # old new", "ZPOPMIN #", "ZPOPMAX # 2",
    "ZMPOP 1 # MIN", "ZREMRANGEBYSCORE # 0 @50", "ZREMRANGEBYRANK # 0 0", "ZREMRANGEBYLEX # - +",
    "INCRBYFLOAT # @.5", "HINCRBYFLOAT # old @.5", "RENAME # {#}@", "RENAMENX # {#}n",
    "MULTI; INCR #; EXPIRE # 8@00000 NX; EXEC", "MULTI; INCR #; EXPIRE # 9@00000; EXEC", "MULTI; DEL #; SADD # block@; EXEC",
    "MULTI; HSET # old 2@; PERSIST #; EXEC", "MULTI; INCR {#}n; TYPE #; SET # g@; EXEC",
];

/// More writes. They run on a copy of their keys like the blocks above, so each meets only itself and [`PARTNERS`].
#[rustfmt::skip]
const WRITES_ON_COPY: &[&str] = &[
    "SETRANGE # 1 @", "SETBIT # 2@ 1", "BITFIELD # INCRBY u4 4 @", "BITOP OR # # {#}n", "PFADD # @", "PFMERGE # {#}n",
    "COPY # {#}n", "RESTORE # 0 \0\x03r13\n\0yG;_[-d$", "RESTORE-ASKING # 0 \x02\x01\x04r360\n\0lH|=\x0b&Rh REPLACE",
    "SPOP # 9", "SMOVE # {#}n old", "SUNIONSTORE # # {#}n", "SINTERSTORE # # {#}n", "SDIFFSTORE # # {#}n",
    "ZUNIONSTORE # 2 # #", "ZINTERSTORE # 1 # WEIGHTS 1@", "ZDIFFSTORE # 2 # {#}n", "ZRANGESTORE # # 0 0",
    "MSETEX 2 # m@ {#}n @ NX EXAT 440000000@", "GEOADD # 1@ 1@ old", "GEORADIUS # 11 11 1@ km STORE #",
    "GEORADIUSBYMEMBER # old 1@ km STORE #", "GEOSEARCHSTORE # # FROMMEMBER old BYRADIUS 1@ km",
];
const PARTNERS: [&str; 7] =
    ["SET # 1@", "DEL #", "INCR #", "EXPIRE # 4@00000", "SADD # new own@", "SREM # old new", "ZADD # @ old @ new"];

/// Writes to all keys.
const FLUSHES: &[&str] = &["FLUSHDB", "FLUSHALL"];

/// Stands for `LARGE` in a script and in an outcome. A string of this length is stored as an object.
static LARGE: LazyLock<String> = LazyLock::new(|| "x".repeat((1 << 20) + 1));

/// Relative expiries are rounded to this, which is far longer than a test runs.
const TTL_UNIT_MS: u64 = 100_000_000;
/// Later expiries were given as absolute times, and are compared exactly.
const ABSOLUTE_MS_MIN: u64 = 4_000_000_000_000;
/// Cases in one pipeline. Longer ones are faster, but fewer of their commands overlap.
const BATCH_LEN: usize = 64;

/// Two writes, and the state of their key before them.
#[derive(Clone, Copy, Debug)]
pub struct Case {
    pub start: &'static str,
    pub writes: [&'static str; 2],
}

/// Every pair, from each of its [starts](with_starts). They are shuffled, so that each pair meets many combinations of peers.
pub fn cases() -> Vec<Case> {
    let pairs = WRITES.iter().enumerate().flat_map(|(index, first)| WRITES[index..].iter().map(|second| [*first, *second]));
    let on_copy = WRITES_ON_COPY.iter().flat_map(|write| PARTNERS.iter().chain([write]).map(|partner| [*write, *partner]));
    let mut cases: Vec<Case> = with_starts(pairs.chain(on_copy));
    cases.shuffle(&mut ChaCha8Rng::seed_from_u64(1));
    cases
}

/// Every pair with a flush, from each of its [starts](with_starts). Each is slower, the more keys there are.
pub fn flush_cases() -> Vec<Case> {
    let pairs = FLUSHES.iter().flat_map(|flush| WRITES.iter().chain(FLUSHES).map(|write| [*flush, *write]));
    with_starts(pairs)
}

/// Writes that store or rewrite a large string, paired with each other and with plain writes.
pub fn large_cases() -> Vec<Case> {
    let large = [("SET # 100 EXAT 4000000000", "SET # LARGE@ KEEPTTL"), ("SET # LARGE EXAT 4000000000", "APPEND # @")];
    let others = ["SET # LARGE@", "APPEND # @", "SET # 1@", "DEL #", "INCR #", "PERSIST #"];
    large.into_iter().flat_map(|(start, write)| others.map(|other| Case { start, writes: [write, other] })).collect()
}

fn expand(script: &str, key: &str, side: usize) -> String {
    let script = script.replace('#', key).replace('@', ["1", "2"][side]);
    if script.contains("LARGE") { script.replace("LARGE", &LARGE) } else { script }
}

/// A write that is paired with itself gets all starts, since it may contend in only one, such as a pop in a sorted set. So does
/// every pair if `HENGE_LONG` is set. Otherwise a pair gets two starts, and successive pairs get different ones.
fn with_starts(pairs: impl Iterator<Item = [&'static str; 2]>) -> Vec<Case> {
    let mut cases = Vec::new();
    for (index, writes) in pairs.enumerate() {
        let stride = if is_long() || writes[0] == writes[1] { 1 } else { STARTS.len() / 2 };
        cases.extend(STARTS.iter().skip(index % stride).step_by(stride).map(|start| Case { start, writes }));
    }
    cases
}

/// When the two writes of a case are sent.
#[derive(Clone, Copy, Debug)]
pub enum Schedule {
    /// The write with this index is answered before the other is sent.
    First(usize),
    Race,
}

/// The result of a case.
#[derive(PartialEq, Debug)]
pub struct Outcome {
    /// In the order of [`Case::writes`]. For a block, the reply of EXEC.
    pub replies: [String; 2],
    /// Type, value and expiry.
    pub state: String,
}

/// Runs cases on fresh keys, with two connections to each of some servers.
pub struct Runner {
    connections: [Vec<Redis>; 2],
    batches: usize,
}

impl Runner {
    pub async fn connect(addresses: &[String]) -> Runner {
        let mut connections = [Vec::new(), Vec::new()];
        for side in &mut connections {
            for address in addresses {
                side.push(Redis::connect(address).await);
            }
        }
        Runner { connections, batches: 0 }
    }

    pub async fn run(&mut self, cases: &[Case], schedule: Schedule) -> Vec<Outcome> {
        let mut outcomes = Vec::new();
        // A flush also writes to the keys of the other cases, so all in a batch must have the same flushes.
        let flushes = |case: &Case| case.writes.map(|write| FLUSHES.contains(&write).then_some(write));
        for batch in cases.chunk_by(|a, b| flushes(a) == flushes(b)).flat_map(|alike| alike.chunks(BATCH_LEN)) {
            outcomes.extend(self.run_batch(batch, schedule).await);
        }
        outcomes
    }

    async fn run_batch(&mut self, cases: &[Case], schedule: Schedule) -> Vec<Outcome> {
        self.batches += 1;
        let (batch, servers) = (self.batches, self.connections[0].len());
        let keys: Vec<String> = (0..cases.len()).map(|index| format!("case:{batch}:{index}")).collect();
        for step in 0.. {
            let command = |(case, key): (&Case, &String)| Some(expand(case.start.split_terminator("; ").nth(step)?, key, 0));
            let commands: Vec<String> = cases.iter().zip(&keys).filter_map(command).collect();
            if commands.is_empty() {
                break;
            }
            let replies = self.connections[0][(batch / 3 + step) % servers].pipeline(&commands).await;
            assert!(!replies.iter().any(|reply| reply.starts_with('-')), "step {step} of {cases:?}: {replies:?}");
        }

        // Successive batches go through all pairs of servers, including a server with itself.
        let [left, right] = &mut self.connections;
        let connections = [&mut left[batch % servers], &mut right[batch / servers % servers]];
        let pipelines = [0, 1].map(|side| Pipeline::new(cases, &keys, side));
        let first = match schedule {
            Schedule::First(side) => side,
            Schedule::Race => batch / (servers * servers) % 2,
        };
        let mut replies = [Vec::new(), Vec::new()];
        for side in [first, 1 - first] {
            connections[side].send(&pipelines[side].bytes).await;
            if let Schedule::First(_) = schedule {
                replies[side] = pipelines[side].replies(connections[side]).await;
            }
        }
        if let Schedule::Race = schedule {
            for side in [0, 1] {
                replies[side] = pipelines[side].replies(connections[side]).await;
            }
        }

        let states = states(&mut self.connections[0][batch / 5 % servers], &keys).await;
        let [left, right] = [0, 1].map(|side| {
            Vec::from_iter(replies[side].iter().zip(cases).zip(&keys).map(|((reply, case), key)| match case.writes[side] {
                write if write.starts_with("SPOP") && reply.starts_with('[') => canonical("+set", reply),
                // ZMPOP replies with its key, which differs between runs.
                _ => reply.replace(key, "#"),
            }))
        });
        left.into_iter().zip(right).zip(states).map(|(replies, state)| Outcome { replies: replies.into(), state }).collect()
    }
}

/// One of the two writes of each case in a batch.
struct Pipeline {
    bytes: Vec<u8>,
    /// For each case, the index of its reply.
    positions: Vec<usize>,
}

impl Pipeline {
    fn new(cases: &[Case], keys: &[String], side: usize) -> Pipeline {
        let (mut commands, mut positions) = (Vec::<String>::new(), Vec::new());
        for (case, key) in cases.iter().zip(keys) {
            let script = expand(case.writes[side], key, side);
            // One flush serves all keys. A second would be a third write to each.
            if !FLUSHES.contains(&case.writes[side]) || commands.last() != Some(&script) {
                commands.extend(script.split("; ").map(str::to_string));
            }
            positions.push(commands.len() - 1);
        }
        Pipeline {
            bytes: commands.iter().flat_map(|command| encoded(&command.split(' ').collect::<Vec<_>>())).collect(),
            positions,
        }
    }

    async fn replies(&self, redis: &mut Redis) -> Vec<String> {
        let mut replies = Vec::new();
        for _ in 0..=*self.positions.last().expect("a case") {
            replies.push(redis.next().await.expect("a response"));
        }
        self.positions.iter().map(|position| replies[*position].clone()).collect()
    }
}

/// The type, value and expiry of each key, in a form that does not depend on the server or the time.
async fn states(redis: &mut Redis, keys: &[String]) -> Vec<String> {
    let kinds = redis.pipeline(&keys.iter().map(|key| format!("TYPE {key}")).collect::<Vec<_>>()).await;
    let reads = keys.iter().zip(&kinds).flat_map(|(key, kind)| {
        let read = match kind.as_str() {
            "+set" => "SMEMBERS #",
            "+hash" => "HGETALL #",
            "+zset" => "ZRANGE # 0 -1 WITHSCORES",
            _ => "GET #",
        };
        [read.replace('#', key), format!("PEXPIRETIME {key}")]
    });
    let replies = redis.pipeline(&reads.collect::<Vec<_>>()).await;
    kinds
        .iter()
        .zip(replies.chunks(2))
        .map(|(kind, read)| format!("{kind} {} {}", canonical(kind, &read[0]), expiry(&read[1])))
        .collect()
}

fn canonical(kind: &str, value: &str) -> String {
    if let Some(rest) = value.strip_prefix(LARGE.as_str()) {
        return format!("LARGE{rest}");
    }
    let words: Vec<&str> = value.trim_matches(['[', ']']).split(' ').collect();
    let mut members: Vec<String> =
        words.chunks(if matches!(kind, "+hash" | "+zset") { 2 } else { 1 }).map(|member| member.join("=")).collect();
    members.sort();
    members.join(",")
}

fn expiry(reply: &str) -> String {
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).expect("a time after 1970").as_millis() as u64;
    match reply[1..].parse::<u64>() {
        Ok(ms) if ms < ABSOLUTE_MS_MIN => format!("in {}", (ms + TTL_UNIT_MS / 2).saturating_sub(now_ms) / TTL_UNIT_MS),
        _ => reply.to_string(),
    }
}
