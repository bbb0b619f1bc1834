//! The same comparison for the serial port, where commands and blocks take any keys.

use super::{ALGEBRA_TEMPLATES, BIT_TEMPLATES, CLUSTER_ONLY, HASH_TEMPLATES, KEYS, Pair, SCRIPTS, SORTED_TEMPLATES, TEMPLATES};
use crate::harness::Frontend;
use rand::SeedableRng;
use rand::rngs::ChaCha8Rng;

#[rustfmt::skip]
const LIST_TEMPLATES: &[&str] = &[
    "LPUSH|RPUSH $key m|n m|o $member", "LPUSH|RPUSH|LPUSHX|RPUSHX $key m|n", "LPOP|RPOP|LLEN|TYPE $key", "LPOP|RPOP $key 0|1|3|-1|x",
    "LRANGE $key $integer $integer", "LTRIM $key 0|1|-3|9 -1|-2|3|-9", "LINDEX $key $integer", "LSET $key 0|1|-1|-9|9|x p",
    "LINSERT $key BEFORE|after|x m|n q", "LREM $key 0|1|-1|-2|x m|n", "LPOS $key m RANK 1|2|-1|-2 COUNT|MAXLEN 0|2|-1",
    "LMOVE $key $key LEFT|right|x LEFT|RIGHT", "RPOPLPUSH|RENAME|RENAMENX $key $key", "LMPOP 2|2|1|0 $key $key LEFT|RIGHT COUNT 1|2|0",
    "BLPOP|BRPOP|BRPOPLPUSH|BZPOPMIN|BZPOPMAX $key $key 0.01|0.01|-1|x", "PEXPIREAT $key $millis", "DEL|DEL|GET|INCR $key",
];

#[rustfmt::skip]
const STREAM_TEMPLATES: &[&str] = &[
    "XADD $key 1-*|2-*|3-*|1|2-5|x f $value", "XADD $key 3-*|4-* f v g w", "XADD $key MAXLEN|MINID 2|3 4-* f v", "XLEN|TYPE $key",
    "XADD $key NOMKSTREAM 4-* f v", "XRANGE|XREVRANGE $key -|+|1|(2-0|3 +|-|3|(3-1 COUNT 0|2|9", "XDEL $key $id $id",
    "XTRIM $key MAXLEN|MINID 0|2|3", "XREAD COUNT 0|1 STREAMS $key $key 0|$|2 $id", "XGROUP CREATE $key g 0|0|$|2-0 MKSTREAM",
    "XGROUP CREATE|SETID $key g 0|$|2", "XGROUP CREATECONSUMER|DELCONSUMER $key g c|d", "XACK $key g $id $id", "XPENDING $key g",
    "XREADGROUP GROUP g c|d COUNT 1|2|0 STREAMS $key >|>|0|2", "XREADGROUP GROUP g c NOACK COUNT 1 STREAMS $key >",
    "XCLAIM $key g c|d 0|9999999 $id $id JUSTID|FORCE", "XAUTOCLAIM $key g c|d 0|9999999 0|2 COUNT 1|5", "XINFO GROUPS $key",
    "XGROUP CREATE|SETID $key g|h -|+|$|MKSTREAM|1 MKSTREAM|ENTRIESREAD MKSTREAM|1|-1|-2", "XGROUP CREATE $key h -|+|MKSTREAM|1",
    "XSETID $key 2|4-9 MAXDELETEDID 0|1|5 ENTRIESADDED 1|50|-1",
];

/// The commands that explain some errors in other words, so only the code is compared.
pub const REWORDED: [&str; 3] = ["xgroup", "xreadgroup", "xinfo"];

const SERIAL_SCRIPTS: &[&str] = &[
    "RPUSH a 1 2 3 4 5 6 7; BLPOP x a 0; BRPOP a 0; BLMPOP 0 2 x a RIGHT COUNT 2; BLMOVE a a LEFT RIGHT 0; BRPOPLPUSH a {g}h 0",
    "XADD a 1 f v; XADD a 2 f v; XGROUP CREATE a g 0; XINFO GROUPS a; XREADGROUP GROUP g c COUNT 1 STREAMS a >; XINFO GROUPS a",
    "RPUSH a 3 1 2; SORT a DESC STORE {g}h; SORT_RO {g}h LIMIT 1 5",
    "SET a value; SUBSTR a 1 2; PTTL a",
    "ZADD a 1 b 2 c 3 d 4 e; BZPOPMIN x a 0; BZPOPMAX a 0; BZMPOP 0 1 a MIN COUNT 5; BZMPOP 0.01 1 a MAX",
    "MULTI; BLPOP a 0; BLMOVE a a LEFT LEFT 0; BZPOPMIN a 0; XREAD BLOCK 0 STREAMS a 0; EXEC; XREAD BLOCK 5 STREAMS a $",
    "RPUSH a x; PEXPIREAT a 4000000000001; LSET a 0 y; LMOVE a a LEFT LEFT; RPOPLPUSH a a; LPUSHX a z; RPUSHX a z; LINSERT a AFTER y w",
    "XADD a 0-0 f v; XADD a 5 f; XADD a 5 f v; XSETID a 4; XSETID a 9 ENTRIESADDED 3; XADD a 9-* f v; XTRIM a MAXLEN ~ 1",
    "XADD a 1 f v; XGROUP CREATE a g 0; XREADGROUP GROUP g c STREAMS a >; XCLAIM a g d 0 1; XDEL a 1; XREADGROUP GROUP g d STREAMS a 0",
    "XGROUP CREATE a g $ MKSTREAM; XPENDING a g - + 9; XAUTOCLAIM a g c 0 0; XGROUP DESTROY a g; XGROUP DESTROY a g",
    "XADD a 1 f v; EVAL return(redis.call('XREAD','STREAMS','a',0)) 0; EVAL return(redis.call('KEYS','*')) 1 ''",
    "MSETNX a v {g}h v; WATCH a {g}i; MULTI; RENAME a d@e/f; DEL {g}h; EXEC; WATCH a; SET a v; DEL a; MULTI; PING; EXEC",
    "SET '' v; GET ''; KEYS *; DEL ''; HSET a x#5000 x#1100000; HSTRLEN a x#5000; GET a; ZADD {g}h 1 x#5000; ZRANK {g}h x#5000",
];

/// True if Redis 7.0 may miscount a group's entries after this command. `newer_servers.rs` has the counts of later servers.
pub fn upsets_lag(command: &str) -> bool {
    command.split(' ').any(|word| ["XDEL", "MAXLEN", "MINID", "XSETID", "ENTRIESREAD"].contains(&word))
}

/// The words of a reply of XINFO GROUPS, except for those counts.
pub fn without_lag(reply: &str) -> Vec<&str> {
    let words = Vec::from_iter(reply.split([' ', '=']));
    let is_count = |index: usize| index > 0 && ["entries-read", "lag"].contains(&words[index - 1]);
    (0..words.len()).filter(|index| !is_count(*index)).map(|index| words[index]).collect()
}

#[tokio::test]
async fn every_command_of_the_serial_port_behaves_as_in_redis() {
    let Some(mut pair) = Pair::start_at("resp-differential-serial", Frontend::Serial, &[]).await else { return };
    let seed = std::env::var("HENGE_TEST_SEED").map_or(1, |seed| seed.parse().expect("HENGE_TEST_SEED is a number"));
    let supported = pair.comparable_commands().await;
    for name in &supported {
        pair.check_arity(name).await;
    }

    for script in SCRIPTS.iter().chain(SERIAL_SCRIPTS) {
        pair.reset(false).await;
        for command in script.split("; ") {
            pair.step(command).await;
        }
    }

    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let groups = [
        (TEMPLATES, 12),
        (HASH_TEMPLATES, 4),
        (SORTED_TEMPLATES, 4),
        (LIST_TEMPLATES, 8),
        (BIT_TEMPLATES, 4),
        (ALGEBRA_TEMPLATES, 8),
    ];
    for (templates, rounds) in groups {
        for round in 0..rounds {
            pair.reset(round % 3 == 1).await;
            pair.run_random(&mut rng, templates, &KEYS, if round % 4 == 3 { 3 } else { 0 }).await;
        }
    }
    for round in 0..8 {
        pair.reset(round % 3 == 1).await;
        pair.run_random(&mut rng, STREAM_TEMPLATES, &KEYS[..2], 0).await;
    }

    pair.compare("QUIT").await;
    assert!(pair.mismatches.is_empty(), "seed {seed}:\n{}", pair.mismatches.join("\n"));
    pair.covered.extend(CLUSTER_ONLY.map(String::from));
    assert_eq!(Vec::from_iter(supported.difference(&pair.covered)), [""; 0], "every command needs a template or a script");
    pair.cluster.check_events();
}
