//! SORT, LCS, OBJECT and the other commands on strings that are compared with Valkey 9, with their limits and rights.

use super::serial::{connect, run, start};
use super::valkey::Valkey;
use super::{assert_replies, last_reply};
use crate::harness::{Cluster, assert_contains};
use crate::resp_client::{Redis, encoded};
use henge::unstable::message::INTERNAL_PREFIX;
use rand::rngs::ChaCha8Rng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeSet;

/// The commands of Valkey that administer a server or span databases.
const REFUSED: &str = "asking bgrewriteaof bgsave cluster clusterscan commandlog debug failover lastsave migrate module move \
    pfdebug pfselftest psync replconf replicaof save shutdown slaveof swapdb sync";

/// The texts of `w:*` and `h:*->f` are distinct, and only one element lacks them, since Valkey leaves the order of equal texts open.
const FILL: &str = "FLUSHALL; RPUSH list 3 10 -2.5 1e1 7; SADD set 3 10 -2.5 1e1 7; ZADD zset 1 7 2 3 3 1e1 4 10 5 -2.5; \
    RPUSH words b a c; SET string v; MSET w:3 5 w:10 5.0 w:-2.5 -1 w:1e1 inf w:a 2 w:b x; SADD w:7 m; \
    HSET h:3 f 2; HSET h:10 f 1 g v; HSET h:7 f 03; HSET h:1e1 f 3; HSET h:a f 9; HSET h:b f 8; SET h:3-> arrow";

/// `X|Y` is either, and `_` is nothing.
const SORTS: [&str; 3] = [
    "SORT|SORT_RO list|set|zset|words|string|missing _|ASC|desc _|ALPHA _|BY,w:*|by,h:*->f _|LIMIT,1,2|LIMIT,-1,-1|LIMIT,9,1|LIMIT,2,0",
    "SORT|SORT_RO list|zset BY nosort|# _|DESC _|LIMIT,1,2|LIMIT,3,9|LIMIT,x,1 _|GET,#|GET,w:*|GET,h:*-> _|GET,h:*->g|GET,string|GET",
    "SORT list|set|zset|missing _|BY,nosort|BY,w:* _|DESC _|LIMIT,1,3|LIMIT,0,0 _|GET,w:*|GET,h:*->f,GET,# _|STORE,other STORE stored",
];

const SCRIPTS: [&str; 9] = [
    "SET stored v EX 100; SORT list STORE stored; TTL stored; SORT list DESC STORE list; LRANGE list 0 -1; SORT list STORE",
    "MULTI; SET w:7 -9; SORT list BY w:*; EXEC; EVAL return(redis.call('SORT','set','BY','nosort','GET','w:*')) 0",
    "SELECT 3; RPUSH list 3 7; SET w:3 here; SORT list GET w:*; SELECT 0; RPUSH n ; SORT n; RPUSH huge 1e999; SORT huge",
    "LCS string list; LCS string string LEN IDX; LCS string missing; LCS missing missing IDX; LCS string string MINMATCHLEN",
    "OBJECT ENCODING list; OBJECT ENCODING set; OBJECT ENCODING zset; OBJECT ENCODING h:3; OBJECT ENCODING string; OBJECT ENCODING w:3",
    "SADD ints 1 2; OBJECT ENCODING ints; OBJECT REFCOUNT list; OBJECT FREQ x; OBJECT IDLETIME x; OBJECT ENCODING; OBJECT what x",
    "MSETEX 2 a 1 string 2 NX; MSETEX 2 a 1 list 2 XX; MSETEX 2 a 1 list 2 EXAT 4000000000; MSETEX 1 a 2 XX KEEPTTL; EXPIRETIME a",
    "MSETEX 0 a 1; MSETEX 2 a 1; MSETEX 1 a 1 NX XX; MSETEX 1 a 1 EX 0; MSETEX 1 a 1 GET; MSETEX 2 a 1 a 2; GET a; BITCOUNT a 0",
    "XADD s 1 f v; XADD s 2 f v; XREAD STREAMS s missing + +; ZADD z 1 m; ZSCAN z 0 NOSCORES; OBJECT ENCODING s",
];

struct Pair {
    valkey: Redis,
    henge: Redis,
    cluster: Cluster,
    _server: Valkey,
}

impl Pair {
    /// Returns `None` if Valkey 9 is not installed.
    async fn start(name: &str) -> Option<Pair> {
        let cluster = start(name, 1, &["--sync", "never"]).await;
        let server = Valkey::start(&cluster).await?;
        Some(Pair { valkey: server.connect().await, henge: connect(&cluster, 0).await, cluster, _server: server })
    }

    async fn compare(&mut self, script: &str) {
        let commands = Vec::from_iter(script.split("; ").map(String::from));
        let (theirs, ours) = tokio::join!(self.valkey.pipeline(&commands), self.henge.pipeline(&commands));
        for ((command, theirs), ours) in commands.iter().zip(theirs).zip(ours) {
            assert_eq!(ours, theirs, "{command}");
        }
    }

    async fn compare_sorts(&mut self, rng: &mut ChaCha8Rng) {
        self.compare(FILL).await;
        for template in SORTS.repeat(100) {
            let words = template.split(' ').map(|word| *Vec::from_iter(word.split('|')).choose(rng).unwrap());
            let command = Vec::from_iter(words.filter(|word| *word != "_")).join(" ").replace(',', " ");
            self.compare(&format!("{command}; LRANGE stored 0 -1; EXISTS stored other")).await;
        }
    }

    /// The strings are long enough for rows of several words.
    async fn compare_subsequences(&mut self, rng: &mut ChaCha8Rng) {
        for letters in (2..6).cycle().take(40) {
            let mut string =
                || String::from_iter((0..rng.random_range(1..200)).map(|_| char::from(b'a' + rng.random_range(0..letters))));
            let reads = "LCS a b; LCS b a LEN; LCS a b IDX; LCS b a IDX MINMATCHLEN 3 WITHMATCHLEN";
            self.compare(&format!("MSET a {} b {}; {reads}", string(), string())).await;
        }
    }
}

#[tokio::test]
async fn replies_are_those_of_valkey_and_only_its_administration_is_refused() {
    let Some(mut pair) = Pair::start("sorting-differential").await else { return };
    let rng = &mut ChaCha8Rng::seed_from_u64(1);

    let theirs = pair.valkey.call("COMMAND LIST").await;
    let ours = pair.henge.call("COMMAND LIST").await;
    let names = |list: &str| BTreeSet::from_iter(list.split([' ', '[', ']']).filter(|name| !name.contains('|')).map(String::from));
    assert_eq!(Vec::from_iter(&names(&theirs) - &names(&ours)).join(" "), REFUSED);
    for name in REFUSED.split(' ') {
        let reply = pair.henge.call(name).await;
        assert!(reply.starts_with("-ERR") && !reply.contains("unknown command"), "{name} needs a row with a reason: {reply}");
    }

    for resp3 in [false, true] {
        for redis in [&mut pair.valkey, &mut pair.henge] {
            redis.resp3 = resp3;
            redis.call(if resp3 { "HELLO 3" } else { "HELLO 2" }).await;
        }
        pair.compare_sorts(rng).await;
        pair.compare_subsequences(rng).await;
        for script in SCRIPTS {
            pair.compare(&format!("{FILL}; {script}")).await;
        }

        let long = "x".repeat(9_000);
        pair.compare(&format!("SET string {long}; RPUSH list a {long}; SADD set {long}; ZADD zset 1 {long}; HSET h:3 f {long}"))
            .await;
        pair.compare(SCRIPTS[4]).await;
    }
    pair.cluster.check_events();
}

#[tokio::test]
async fn sort_reaches_only_the_keys_of_its_token_and_refuses_too_much_work() {
    let cluster = start("sorting-limits", 1, &["--sync", "never"]).await;
    let mut redis = connect(&cluster, 0).await;

    // The second half of the prefix comes from an element, and the first from the pattern.
    let (head, tail) = INTERNAL_PREFIX.split_at(1);
    redis.send(&[format!("*3\r\n$5\r\nRPUSH\r\n$5\r\ntails\r\n${}\r\n", tail.len()).as_bytes(), tail, b"\r\n"].concat()).await;
    redis.send(&[&b"*4\r\n$4\r\nSORT\r\n$5\r\ntails\r\n$2\r\nBY\r\n$2\r\n"[..], head, b"*\r\n"].concat()).await;
    assert_eq!(redis.next().await.unwrap(), ":1");
    assert_contains(&redis.next().await.unwrap(), &["-ERR", "reserved"]);

    let megabyte = "x".repeat(1 << 20);
    last_reply(&mut redis, &format!("RPUSH ones{}; SET big:1 {megabyte}", " 1".repeat(1_000))).await;
    for (command, limit) in [
        (format!("SORT ones{}", " GET #".repeat(501)), "500000 values"),
        (format!("SORT ones BY w*{}", " GET w*".repeat(200)), "200000 other keys"),
        ("SORT ones BY big:* ALPHA".into(), "67108864 bytes"),
        ("SORT ones GET big:* STORE ones".into(), "67108864 bytes"),
        (format!("SORT ones GET *{megabyte}"), "67108864 bytes"),
        ("LCS big:1 big:1 LEN".into(), "too long for LCS"),
        ("OBJECT IDLETIME ones".into(), "not tracked"),
        ("OBJECT FREQ ones".into(), "not tracked"),
    ] {
        assert_contains(&redis.call(&command).await, &["-ERR", limit]);
    }
    assert_eq!(redis.call("LLEN ones").await, ":1000");

    last_reply(&mut redis, "SET app:w:1 other; SELECT 2; RPUSH app:ids 1 2; RPUSH app:names app:w:1 secret").await;
    assert_eq!(redis.call("MSET app:w:1 9 app:w:2 8 secret 1 secret:1 1").await, "+OK");
    for (rights, command) in [("read", "SORT_RO"), ("write", "SORT")] {
        let token = run(&cluster, &format!("token create {rights}er --rights {rights} --db 2 --prefix app:"), 0).await;
        redis.send(&encoded(&["AUTH", token.trim()])).await;
        assert_eq!(redis.next().await.unwrap(), "+OK");
        assert_eq!(redis.call(&format!("{command} app:ids BY app:w:* GET app:w:*")).await, "[8 9]");

        for denied in ["app:ids BY secret:*", "app:ids GET missing:*->f", "app:names ALPHA GET *", "secret"] {
            assert_contains(&redis.call(&format!("{command} {denied}")).await, &["-NOPERM"]);
        }
        for denied in ["SORT app:ids STORE secret", "SORT app:ids GET secret:* STORE app:ids"] {
            assert_contains(&redis.call(denied).await, &["-NOPERM"]);
        }
    }

    let script = "EVAL redis.call('DEL','app:w:1');return(redis.pcall('SORT','app:ids','GET','secret:*')) 0";
    for denied in [script, "MULTI; DEL app:w:1; SORT app:ids GET secret:*; EXEC"] {
        assert_contains(&last_reply(&mut redis, denied).await, &["NOPERM"]);
    }
    assert_replies(&mut redis, &[("GET app:w:1", "9"), ("LRANGE app:ids 0 -1", "[1 2]")]).await;
    cluster.check_events();
}
