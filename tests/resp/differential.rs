//! Sends the same commands to henge and to a real `redis-server` 7.0, and compares replies and resulting state.
//!
//! `HENGE_TEST_SEED` selects another random sequence.

mod serial;

use super::samples::{self, Case, Outcome, Runner, Schedule};
use super::scripts::generated;
use crate::harness::{Cluster, Frontend, free_ports, tools, until};
use crate::resp_client::Redis;
use rand::rngs::ChaCha8Rng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeSet;
use std::process::Stdio;
use std::time::Instant;
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

/// Every intended difference in a supported command: the reason, a script, and how its last reply starts in Redis and in henge.
/// Apart from these, henge may append advice to an error message.
#[rustfmt::skip]
const INTENDED: &[(&str, &str, &str, &str)] = &[
    ("atomic only within a hash tag", "MSETNX a v {g}h v", ":1", "-CROSSSLOT "),
    ("atomic only within a hash tag", "WATCH a {g}h", "+OK", "-CROSSSLOT "),
    ("atomic only within a hash tag", "WATCH a; MULTI; SET {g}h v; EXEC", "[+OK]", "-CROSSSLOT "),
    ("atomic only within a hash tag", "SET a v; RENAME a {g}h", "+OK", "-CROSSSLOT "),
    ("atomic only within a hash tag", "EVAL return(1) 2 a {g}h", ":1", "-CROSSSLOT "),
    ("atomic only within a hash tag", "SADD a m; SUNIONSTORE {g}h a", ":1", "-CROSSSLOT "),
    ("scripts declare their keys", "EVAL return(redis.call('GET','a')) 0", "nil", "-ERR the script accessed the undeclared key"),
    ("scripts lack some libraries", "EVAL return(type(loadstring)) 0", "function", "-ERR user_script:1: Script attempted to access"),
    ("a block has one token", "MULTI; AUTH default x", "+QUEUED", "-ERR Command not allowed inside a transaction"),
    ("watches compare versions", "WATCH a; SET a v; DEL a; MULTI; PING; EXEC", "nil", "[+PONG]"),
    ("hashes are documents", "HSET a f v; GET a", "-WRONGTYPE", "{\"f\":\"v\"}"),
    ("accepted for newer client libraries", "HSET a f v; HSCAN a 0 NOVALUES", "-ERR syntax", "[0 [f]]"),
    ("size limits", "HSET a x#4096 v", ":1", "-ERR a field or member must be"),
    ("size limits", "HSET a f x#600000; HSET a g x#600000", ":1", "-ERR the document would have"),
    ("size limits", "SET a x#1048576; APPEND a x#15728641", ":16777217", "-ERR string exceeds"),
    ("size limits", "SETRANGE a 1048576 x", ":1048577", "-ERR only a string of at most"),
    ("size limits", "GET ''", "nil", "-ERR a key must be 1 to 4096 bytes"),
    ("size limits", "SET x#4097 v", "+OK", "-ERR a key must be 1 to 4096 bytes"),
    ("size limits", "SET a x#16777217", "+OK", "-ERR invalid bulk length"),
    ("size limits", "SADD a x#70000", ":1", "-ERR "),
    ("size limits", "CLIENT SETNAME x#257", "+OK", "-ERR Client names"),
    ("expiry by the year 9999", "SET a v EXAT 999999999999; EXPIRETIME a", ":999999999999", ":253402300799"),
    ("cursors are issued by a peer", "SCAN 12345", "[0 ", "-ERR invalid cursor"),
    ("cursors are issued by a peer", "SSCAN a -1", "[0 ", "-ERR invalid cursor"),
    ("a block has one database", "MULTI; SELECT 1", "+QUEUED", "-ERR a block or script stays in one database"),
    ("a block has one database", "SET a v; COPY a a DB 1", ":1", "-ERR "),
    ("a write has reached a second replica", "SET a v; WAIT 0 0", ":0", ":1"),
    ("sorted sets are documents", "ZADD a 1 m; GET a", "-WRONGTYPE", "{\"m\":1E-0}"),
    ("scores have their shortest digits, as in Redis 7.2", "ZINCRBY a 1.1 m", "1.1000000000000001", "1.1"),
    ("accepted for newer client libraries", "ZRANK a a a", "-ERR wrong number of arguments for 'zrank'", "-ERR syntax"),
    ("accepted for newer client libraries", "ZREVRANK a a a", "-ERR wrong number of arguments for 'zrevrank'", "-ERR syntax"),
    ("every peer is a replica", "READONLY", "-ERR This instance has cluster support disabled", "+OK"),
    ("every peer is a replica", "READWRITE", "-ERR This instance has cluster support disabled", "+OK"),
    ("no runtime configuration", "CONFIG SET timeout 0", "+OK", "-ERR only CONFIG GET"),
    ("few configuration options", "CONFIG GET hz", "[hz ", "[]"),
    ("no control over clients", "CLIENT UNPAUSE", "+OK", "-ERR CLIENT UNPAUSE is not supported"),
    ("accepted for newer client libraries", "CLIENT SETINFO LIB-NAME x", "-ERR unknown subcommand", "+OK"),
    ("accepted for newer client libraries", "CLIENT NO-TOUCH ON", "-ERR unknown subcommand", "+OK"),
    ("usage errors list the subcommands", "CLIENT ID x", "-ERR wrong number", "-ERR unknown subcommand or wrong number"),
    ("no ACLs", "COMMAND LIST FILTERBY ACLCAT set", "[s", "-ERR ACL categories"),
    ("less command metadata", "COMMAND INFO get", "[[get :2 [+readonly +fast]", "[[get :2 [+readonly] :1 :1 :1 []"),
    ("fewer INFO fields", "INFO modules cluster", "# Modules", "# Cluster"),
];

/// Commands that Redis 7.0 lacks. `atomic.rs` tests them, and SET's IFEQ and IFNE; `json.rs` tests those of the RedisJSON module.
/// `newer_servers.rs` tests the rest.
const NEWER: [&str; 10] =
    ["delex", "delifeq", "digest", "json.del", "json.get", "json.set", "msetex", "waitaof", "xackdel", "xdelex"];
/// A command of Redis Sentinel, and those with several replies. `sentinel.rs` and `channels.rs` test them.
const SENTINEL: [&str; 8] =
    ["monitor", "psubscribe", "punsubscribe", "sentinel", "ssubscribe", "subscribe", "sunsubscribe", "unsubscribe"];
/// Commands that follow Valkey 9. The tests of their subjects, such as `geo.rs` and `sorting.rs`, compare them with that.
const AS_IN_VALKEY: &str = "acl fcall fcall_ro function geoadd geodist geohash geopos georadius georadius_ro georadiusbymember \
    georadiusbymember_ro geosearch geosearchstore hexpire hexpireat hexpiretime hgetdel hgetex hpersist hpexpire hpexpireat \
    hpexpiretime hpttl hsetex httl lolwut";
/// Commands that Redis runs only in a cluster. `quorums.rs` tests them.
const CLUSTER_ONLY: [&str; 2] = ["readonly", "readwrite"];

const KEYS: [&str; 5] = ["a", "b.c[0]", "d@e/f", "{g}h", "{g}i"];

/// Commands on data. `X|Y` is either; `$name` is one of [`choices`].
#[rustfmt::skip]
const TEMPLATES: &[&str] = &[
    "SET $key $value", "set $key $value KeepTTL", "SET $key $value EX|px $duration", "SET $key $value EXAT $seconds",
    "SET $key $value PXAT $millis", "SET $key $value EX|PX|KEEPTTL $duration EX|PX|x $duration", "SETEX|PSETEX $key $duration $value",
    "MSET $key $value $key $value", "GET|GETEX|STRLEN|TYPE $key", "MGET|EXISTS|TOUCH $key $key $key", "DEL|UNLINK $key $key", "DEL $key",
    "GETRANGE|SUBSTR $key $integer $integer", "INCR|DECR $key", "INCRBY|DECRBY $key $integer", "SADD $key $member $member",
    "SREM|SMISMEMBER $key $member $member", "SISMEMBER $key $member", "SMEMBERS|SCARD $key", "SSCAN $key 0|00|x MATCH $pattern",
    "SSCAN $key 0 COUNT|x 1000|0|-1|x", "EXPIRE|PEXPIRE $key $duration", "EXPIREAT $key $seconds", "PEXPIREAT $key $millis",
    "PERSIST $key", "TTL|PTTL|EXPIRETIME|PEXPIRETIME $key", "KEYS $pattern", "DBSIZE",
    "SCAN 0|+0|-0|''|x MATCH $pattern COUNT 1000|1000|0|01", "SCAN 0 COUNT 1000 TYPE string|SET|hash",
    "SET $key $integer", "SET $key $value NX|xx|GET", "SET $key $value NX|XX|GET NX|XX|get|KEEPTTL",
    "SET $key $value NX|XX|GET EX|PX $duration", "SET $key $value PXAT $millis NX|XX GET", "SETNX|GETSET|APPEND $key $value",
    "APPEND $key $integer", "GETDEL $key", "GETEX $key PERSIST|persist|KEEPTTL|EX", "GETEX $key EX|PX $duration",
    "GETEX $key EXAT $seconds", "MSETNX {g}h $value {g}h|{g}i $value", "EXPIRE|PEXPIRE $key $duration NX|XX",
    "EXPIREAT $key $seconds NX|XX|GT|lt", "PEXPIREAT $key $millis NX|XX|GT|LT XX|GT|LT|x",
    "INCRBYFLOAT $key $float", "RENAME|RENAMENX {g}h|{g}i {g}h|{g}i",
];

/// Commands on hashes, and those of the others that treat a hash as Redis does.
#[rustfmt::skip]
const HASH_TEMPLATES: &[&str] = &[
    "HSET|HMSET|HSETNX $key $member $value", "HSET|HMSET $key $member $value $member $integer", "HSET $key $member $integer",
    "HSET|HMSET $key $member $value $member", "HGET|HEXISTS|HSTRLEN|HDEL $key $member", "HMGET|HDEL $key $member $member $member",
    "HINCRBY $key $member $integer", "HINCRBY $key m 1|-5", "HLEN|TYPE|EXISTS|PERSIST $key", "HGETALL|HKEYS|HVALS $key",
    "HSCAN $key 0|x MATCH $pattern", "HSCAN $key 0 COUNT|x 1000|0|x", "SCAN 0 COUNT 1000 TYPE string|HASH", "DEL|DEL|INCR $key",
    "SET $key $value NX|XX|KEEPTTL", "SADD|SREM|SISMEMBER $key $member", "EXPIRE $key $duration", "PEXPIREAT $key $millis",
    "EXPIREAT $key $seconds NX|GT", "HINCRBYFLOAT $key m $float", "RENAME {g}h|{g}i {g}h|{g}i",
];

/// Commands on sorted sets. Their scores have exact sums, and few digits.
#[rustfmt::skip]
const SORTED_TEMPLATES: &[&str] = &[
    "ZADD $key $score $member", "ZADD $key 1|2|3 $member 1|2.5|-4 $member 0|2|7 $member", "ZADD $key 1|2 $member 3|-1 $member",
    "ZADD $key NX|xx|GT|LT|CH|INCR $score $member", "ZADD $key NX|XX|GT|CH XX|LT|CH|INCR $score $member", "ZINCRBY $key $score $member",
    "ZADD $key CH|GT|INCR 1|2 m 1|3 m|0", "ZREM|ZMSCORE $key $member $member", "ZSCORE|ZRANK|ZREVRANK $key $member",
    "ZCARD|ZPOPMIN|ZPOPMAX|TYPE $key", "ZPOPMIN|ZPOPMAX $key 0|1|2|-1|x", "ZMPOP 2|2|1|0 $key $key MIN|max COUNT 1|2|0",
    "ZRANGE|ZREVRANGE|ZREMRANGEBYRANK $key $integer $integer", "ZRANGE|ZREVRANGE $key 0|1|-2 -1|1|100 WITHSCORES|REV",
    "ZCOUNT|ZRANGEBYSCORE|ZREVRANGEBYSCORE|ZREMRANGEBYSCORE $key $bound $bound", "ZSCAN $key 0 MATCH $pattern",
    "ZRANGE $key $bound $bound BYSCORE REV|WITHSCORES LIMIT 0|1|-1 -1|0|2", "ZRANGEBYSCORE $key -inf $bound WITHSCORES LIMIT 0|1 1|-2",
    "HSET|HSETNX|HINCRBY $key m 1", "HGET|HDEL|SISMEMBER $key m", "DEL|HLEN|PERSIST $key", "PEXPIREAT $key $millis",
    "RENAME {g}h|{g}i {g}h|{g}i",
];

/// Commands on several collections. A random choice is either of none or of all members.
#[rustfmt::skip]
const ALGEBRA_TEMPLATES: &[&str] = &[
    "SADD $key m|n $member", "SADD $key m|n|o", "ZADD $key $score m|n 2 $member", "DEL|TYPE $key", "PEXPIREAT $key $millis",
    "SUNION|SINTER|SDIFF $key $key", "SUNIONSTORE|SINTERSTORE|SDIFFSTORE $key $key $key", "SMOVE $key $key m|n|x",
    "SINTERCARD 2|2|0|3 $key $key LIMIT 0|1|-1", "ZINTERCARD 2|2|0|3 $key $key LIMIT 0|1|-1", "SPOP|SRANDMEMBER|ZRANDMEMBER $key 0|99|x",
    "ZUNION|ZINTER|ZDIFF 2|2|1|0 $key $key WITHSCORES", "ZUNIONSTORE|ZINTERSTORE|ZDIFFSTORE $key 2 $key $key",
    "ZUNION|ZINTER 2 $key $key WEIGHTS $score 2|-1 AGGREGATE SUM|min|MAX|x WITHSCORES", "ZRANGESTORE $key $key 0|1|-2 -1|0|x",
    "ZRANGESTORE $key $key $bound $bound BYSCORE LIMIT 0|1 -1|1", "COPY $key $key REPLACE|REPLACE|x", "COPY $key $key",
];

#[rustfmt::skip]
const BIT_TEMPLATES: &[&str] = &[
    "BITFIELD $key OVERFLOW WRAP|sat|FAIL|x SET|INCRBY u1|u4|i5|u16|i8|u63|i64 0|3|17|-1 0|1|-1|100|-200|70000 GET u8|i64 0|9",
    "BITFIELD|BITFIELD_RO $key GET i3|u63 0|5|200", "STRLEN|BITFIELD|BITCOUNT|DEL $key", "APPEND $key ab", "PEXPIREAT $key $millis",
    "SETBIT $key 0|7|8|100|-1|x 0|1|1|2", "GETBIT $key 0|7|100|9999|-1", "SETRANGE $key 0|1|30|-1|x $value",
    "BITCOUNT $key 0|1|-9|-100 -1|0|13|100 BYTE|bit", "BITPOS $key 0|1|2", "BITPOS $key 0|1 0|1|-1|100",
    "BITPOS $key 0|1 0|3|-9 -1|2|21 BYTE|BIT", "BITOP AND|or|XOR|NOT|x $key $key $key", "BITOP NOT $key $key",
];

/// Replies that list members in no particular order.
const UNORDERED: &str = "keys scan smembers sscan hgetall hkeys hvals hscan zscan sunion sinter sdiff spop srandmember hrandfield \
                         zrandmember";

/// Parts of the templates whose replies are not exact, and so cannot be compared inside the reply of EXEC.
const INEXACT: [&str; 7] = ["TTL|PTTL", "SCAN", "KEYS", "SMEMBERS", "HGETALL", "SDIFF $", "SPOP"];

/// Times are past or distant, so that no key expires between the two servers' replies.
fn choices(word: &'static str) -> Vec<&'static str> {
    let all = match word {
        "$value" => "v|''|hello-world|{\"a\":1.0}|é\r\n\0|\u{feff}[]",
        "$member" => "m|''|0|00|a.b|a/b|*|\\|\"|é\0",
        "$integer" => "0|1|2|-1|-2|-100|-200|100|9223372036854775807|-9223372036854775808|9223372036854775808|01|-0|+1|1.0|''",
        "$float" => "1|-1|0.1|0.2|-0.7|1e3|2.5E-3|.5|+1.|1e18|123456789.123456789|inf|nan|1e|x|''",
        "$score" => "0|1|2|-1|2.5|-0.25|1e3|+3|inf|-inf|nan|1e999|x|''",
        "$id" => "1|1-1|2|2-1|3|3-1|4|4-1|x",
        "$bound" => "-inf|+inf|-inf|inf|0|1|(1|2|(2|(2.5|(-inf|x|nan",
        "$duration" => "5000000|7000001|9000500|0|-1|-5000|05000000|+5000000|1e9|''|9223372036854775807|-9223372036854775808",
        "$seconds" => "4000000000|4000000001|4100000000|1|1000000000|0|-1|04000000000|9223372036854776|-9223372036854776",
        "$millis" => "4000000000001|4000000000499|4000000000500|1|1000000000000|0|-1|-0|9223372036854775808|-9223372036854775808",
        "$pattern" => "*|?|''|a|a*|*[0]|b.c\\[0]|[a-d]*|[d-a]*|[^a]*|[a-]|[b-]*|[|[]|[^|[a|\\|{g}*|{*|*/?",
        literal => literal,
    };
    all.split('|').collect()
}

/// Cases too specific for the random sequence. Each starts with no keys and a reset connection.
const SCRIPTS: &[&str] = &[
    "PING; PING ''; PING a b; ECHO ''; TIME; INFO cluster; INFO CLUSTER x; INFO x; nothing a b",
    "SELECT 0; SELECT 00; SELECT +0; SELECT -0; SELECT -1; SELECT 99; SELECT x",
    "AUTH x; AUTH default x; AUTH default ''; AUTH Default x; AUTH other x; AUTH a b c",
    "HELLO; HELLO 2 AUTH default x SETNAME n; CLIENT GETNAME; HELLO 2 AUTH other x; HELLO 1; HELLO 02; HELLO x; HELLO 2 AUTH x",
    "CLIENT GETNAME; CLIENT SETNAME n; client getname; CLIENT SETNAME é; CLIENT SETNAME ''; CLIENT GETNAME; CLIENT ID",
    "CLIENT KILL 127.0.0.1:1; CLIENT KILL ID 999999; CLIENT KILL ID 0; CLIENT KILL TYPE x; CLIENT KILL TYPE master SKIPME no",
    "CLIENT KILL ID 1 ADDR; CLIENT KILL x y; CLIENT KILL SKIPME x; CLIENT KILL ADDR x LADDR y; SLOWLOG RESET; SLOWLOG GET 0",
    "SLOWLOG GET -2; SLOWLOG; LATENCY LATEST; LATENCY HISTORY command; LATENCY HISTOGRAM nothing; LATENCY RESET; LATENCY",
    "CLIENT NO-EVICT off; CLIENT REPLY ON; CLIENT TRACKING OFF; CLIENT GETREDIR",
    "CLIENT LIST TYPE pubsub; CLIENT LIST TYPE x; CLIENT LIST ID 999999; CLIENT LIST ID x; CLIENT LIST ID; CLIENT LIST x",
    "ROLE; MULTI; ROLE; EXEC",
    "COMMAND COUNT; COMMAND INFO x; COMMAND DOCS x; COMMAND LIST x; COMMAND LIST FILTERBY PATTERN STRL*; COMMAND LIST FILTERBY MODULE x",
    "CONFIG GET timeout; CONFIG GET x; CONFIG GET maxmemory-pol*",
    "SET a v KEEPTTL KEEPTTL; SET a v EX; EXPIRE a 1 x; MSET a v a; SCAN 0 MATCH",
    "SET a hello; GETRANGE a -100 -200; GETRANGE a -200 -100; GETRANGE a 0 -100; GETRANGE a -1 0; GETRANGE a 5 5",
    "SET a v; PEXPIRE a 0; DEL a; SET a v EXAT 1; DEL a; SET a v PXAT 1; SET a w KEEPTTL",
    "SETNX a 1; SETNX a 2; GETEX a PXAT 4000000000001; INCR a; APPEND a 0; SET a 5 XX KEEPTTL; GETSET a 6; GETDEL a; GETDEL a",
    "SET a 9223372036854775807; INCR a; DECR a; SET a 01; INCR a; SET a -0; INCR a; SET a +1; INCR a; SET a ''; INCR a",
    "INCR a; EXPIRE a 5000 NX; INCR a; EXPIRE a 6000 NX; GETEX a PERSIST; APPEND a 0; INCR a; DEL a; INCR a; GETSET a 0",
    "SADD a m; SET a v NX; SET a v NX GET; GETSET a v; GETDEL a; APPEND a v; GETEX a EX 0; EXPIRE a 5000 LT; SET a v XX",
    "HSET a f v; SET a v NX GET; SET a v GET; GETSET a v; GETDEL a; APPEND a v; GETEX a EX 0; GETEX a PERSIST; SET a v XX",
    "ZADD a 1 m; SET a v NX GET; SET a v GET; GETSET a v; GETDEL a; APPEND a v; GETEX a EX 0; GETEX a EXAT 1; SET a v XX",
    "EXPIRE a 1000000000000; EXPIREAT a 1000000000000; MULTI; EXPIRE a 1000000000000; EXPIREAT a 1000000000000; EXEC",
    "SET a v; EXPIRE a 5000 GT; EXPIRE a 5000 XX LT; EXPIRE a 5000 LT; EXPIRE a 6000 GT; EXPIRE a -1 GT; EXPIRE a -1 LT",
    "SET a v EXAT 4000000000; EXPIREAT a 4000000000 GT; EXPIREAT a 4000000000 LT; EXPIRE a x NX XX; EXPIRE a x GT LT",
    "GETEX a EX 0; APPEND a ''; GETEX a EX 0; GETEX a EX 1 PERSIST; GETEX a EXAT 1; SET a v NX EXAT 1; SET a w NX",
    "MSETNX {g}h 1 {g}h 2; MSETNX {g}i 3 {g}h 4; DEL {g}h; MSETNX {g}i 5 {g}h 6; MSETNX a v a",
    "SET a v PXAT 4000000000001; SET a w KEEPTTL; SET a x",
    "SADD a m; PEXPIREAT a 4000000000001; SADD a n; SREM a m; SREM a n; SADD a o; EXPIRE a 0; SADD a p",
    "INCR a; PEXPIREAT a 4000000000001; INCR a; PERSIST a; INCR a; EXPIRE a 0; INCR a; EXPIREAT a 1; DECR a; INCR a",
    "INCR a; EXPIRE a -1; SADD a m; EXPIRE a -1; INCR a; SET a v EXAT 1; INCR a; EXPIRE a 5000; PERSIST a",
    "HSET a f 1 f 2; PEXPIREAT a 4000000000001; HSET a g v; HSETNX a h v; HINCRBY a i 2; HDEL a f g h; HDEL a i; HSET a f v",
    "HINCRBY a f 9223372036854775807; HINCRBY a f 1; HSET a f 5; HINCRBY a f -7; HSET a f x; HINCRBY a f 1; HSETNX a f y",
    "HSET a f \u{10FFFF}ff \u{10FFFF}61 null a null; HMGET a f \u{10FFFF}61 a; HSTRLEN a f; HKEYS a; HVALS a; HSCAN a 0",
    "EXEC; DISCARD; UNWATCH; MULTI; MULTI; WATCH a; PING; UNWATCH; SELECT 0; EXEC; MULTI; EXEC; MULTI; SET a v; DISCARD",
    "MULTI; SET a v; GET; SET a w; EXEC; MULTI; nothing; EXEC; MULTI; SET a v; EXEC x; EXEC; MULTI; SET a v; RESET; EXEC",
    "MULTI; SADD a m; INCR a; SMEMBERS a; DEL a; HSET a f v; HGETALL a; HSCAN a 0; EXPIRE a 5000; HINCRBY a n 1; EXEC",
    "WATCH a; MULTI; SET a 1; EXEC; WATCH a; SET a 1; WATCH a; MULTI; SET a 2; EXEC; MULTI; SET a 3; EXEC",
    "HSET a f v; WATCH a; HDEL a x; MULTI; HLEN a; EXEC; WATCH a; EXPIRE a 5000; MULTI; EXEC; WATCH a; DEL a; UNWATCH; MULTI; EXEC",
    "INCR {g}h; WATCH {g}h {g}i; INCR {g}h; MULTI; SET {g}i v; EXEC; WATCH {g}h; MULTI; INCR {g}h; SET {g}i v; EXEC",
    "SET a v; SADD {g}h m; FLUSHDB x; FLUSHDB SYNC x; FLUSHDB; DBSIZE; HSET a f v; FLUSHALL async; MULTI; SET a v; FLUSHDB; DBSIZE; EXEC",
    "SCRIPT FLUSH; EVALSHA 01 0; SCRIPT LOAD return; SCRIPT EXISTS 63143b6f8007b98c53ca2149822777b3566f9241 x; SCRIPT FLUSH x",
    "SCRIPT LOAD return; EVALSHA 63143B6F8007B98C53CA2149822777B3566F9241 0; EVALSHA_RO 63143b6f8007b98c53ca2149822777b3566f9241 0",
    "EVAL return -1; EVAL return 2 a; EVAL return x; EVAL_RO return(redis.call('SET',KEYS[1],1)) 1 a; EVAL_RO return(1) 0; SCRIPT KILL",
    "MULTI; SET a 1; EVAL return(redis.call('INCR',KEYS[1])) 1 a; EVAL error('x') 0; EVALSHA 01 0; GET a; EXEC",
    "INCRBYFLOAT a 0.1; INCRBYFLOAT a 0.2; PEXPIREAT a 4000000000001; INCRBYFLOAT a -0.3; INCR a; HINCRBYFLOAT {g}h f 1e2",
    "INCR {g}h; PEXPIREAT {g}h 4000000000001; SADD {g}i m; RENAMENX {g}h {g}i; RENAME {g}h {g}i; RENAMENX {g}i {g}h; INCR {g}h",
    "SADD {g}h m n; SADD {g}i o; PEXPIREAT {g}i 4000000000001; RENAME {g}h {g}i; HSET {g}h f v; RENAME {g}h {g}i; RENAME {g}h {g}i",
    "ZADD a 0 b 0 c 0 d; ZRANGEBYLEX a (b +; ZREVRANGEBYLEX a [c - LIMIT 1 1; ZLEXCOUNT a [b (d; ZLEXCOUNT a b d; ZREMRANGEBYLEX a - [b",
    "ZADD a 1 b 2 c 3 d 4 e; ZCARD a; ZCOUNT a 2 3; ZRANK a c; ZREVRANK a c; ZSCORE a c; ZMSCORE a c x; ZSCAN a 0; INCR a; ZREM a b",
    "ZADD a 1 b 2 c 3 d 4 e; ZREVRANGE a 0 1; ZREVRANGEBYSCORE a 3 (1; ZREMRANGEBYRANK a 0 0; ZREMRANGEBYSCORE a 2 2; ZMPOP 1 a MAX",
    "ZINCRBY a inf m; ZINCRBY a -inf m; ZRANGE a 0 1 LIMIT 0 1; ZRANGE a - + BYLEX WITHSCORES; ZADD a NX 1; ZPOPMIN a; ZPOPMAX a",
    "SET a v; SELECT 15; SADD a m; KEYS *; DBSIZE; EVAL return(KEYS[1]) 1 a; FLUSHDB; GET a; SELECT 0; GET a; SELECT 16",
    "SADD a m; SRANDMEMBER a; SRANDMEMBER a -3; SRANDMEMBER a 1 1; SPOP a -1; SMOVE a a m; RANDOMKEY; SPOP a; SPOP a; RANDOMKEY",
    "HRANDFIELD a; HRANDFIELD a 1; HSET a f v; HRANDFIELD a; HRANDFIELD a -2 WITHVALUES; HRANDFIELD a 5; HRANDFIELD a 1 x; SPOP a",
    "ZRANDMEMBER a; ZADD a 1 m; ZRANDMEMBER a; ZRANDMEMBER a -2 WITHSCORES; ZRANGESTORE a a 0 0; ZINTERCARD 1 a; ZUNION 1 a; ZDIFF 1 a",
    "SADD a m; SADD {g}h m n; SUNION a {g}h; SINTER a {g}h; SDIFF {g}h a; SINTERCARD 2 a {g}h; ZINTER 2 a {g}h WITHSCORES",
    "PFADD {g}h; PFADD {g}h a b; PFADD {g}h a; PFADD {g}i c; PFCOUNT {g}h {g}i; PFMERGE {g}i {g}h; PFMERGE a; SET a v; PFADD a x",
    "SETBIT a 9 1; GETBIT a 9; BITCOUNT a; BITPOS a 1; BITOP NOT a a; SETRANGE a 3 x; BITFIELD_RO a GET u8 0; SETRANGE {g}h 5 ''",
    "DUMP a; MEMORY USAGE a; SET a v; MEMORY USAGE a; MEMORY USAGE a SAMPLES 0; WAIT 0 0; WAIT x 0; WAIT 0 -1; COPY a a",
    "RESTORE a 0 \0\x03r13\n\0yG;_[-d$; RESTORE a 0 \0\x03r13\n\0yG;_[-d$; RESTORE {g}h 0 \0\x03r14\n\0yG;_[-d$; RESTORE {g}h -1 x",
    "SET a v; RESTORE-ASKING a 4000000000001 \x02\x01\x04r360\n\0lH|=\x0b&Rh REPLACE ABSTTL; RESTORE a 0 x OTHER",
    "SADD a m; RESTORE a 1 \0\x03r13\n\0yG;_[-d$ ABSTTL REPLACE",
    "SET a ohmytext; SET {g}h mynewtext; LCS a {g}h; LCS a {g}h IDX; OBJECT ENCODING a; OBJECT REFCOUNT a; SPUBLISH c m",
    "PUBLISH c m; PUBSUB CHANNELS; PUBSUB NUMSUB c d; PUBSUB NUMPAT; MULTI; PUBLISH c m; INCR a; PUBSUB NUMPAT; EXEC",
    "INCRBY a 9223372036854775807; INCR a; DECR a; DECRBY a -9223372036854775808; DEL a; INCRBY a -9223372036854775808; DECR a",
];

/// A connection to each server.
struct Pair {
    redis: Redis,
    henge: Redis,
    /// Names of the commands that have succeeded on both.
    covered: BTreeSet<String>,
    /// The commands since the keys were last cleared.
    history: Vec<String>,
    /// The commands since MULTI, if a block is open.
    block: Option<String>,
    mismatches: Vec<String>,
    redis_address: String,
    henge_addresses: Vec<String>,
    _server: Child,
    cluster: Cluster,
}

impl Pair {
    /// Returns `None` if Redis 7.0 is not installed. Other versions differ from it in some of these cases.
    async fn start(name: &str, arguments: &[&str]) -> Option<Pair> {
        Pair::start_at(name, Frontend::Resp, arguments).await
    }

    async fn start_at(name: &str, port: Frontend, arguments: &[&str]) -> Option<Pair> {
        if !tools::available("sh", &["-c", "redis-server --version | grep -F v=7.0."]) {
            return None;
        }
        // With four peers some keys are coordinated locally and others are forwarded.
        let arguments = [&["--sync", "never", "--resp-allow", "batch-multi,flush,scripts"], arguments].concat();
        let cluster = Cluster::new(name, 4).serving(&[port]).flags(&arguments).form().await;
        let addresses = Vec::from_iter(cluster.peers.iter().map(|peer| peer.address_of(port).to_string()));
        let port = free_ports(1).to_string();
        let mut command = Command::new("redis-server");
        command.args(["--bind", "127.0.0.1", "--port", &port, "--save", ""]).current_dir(cluster.folder.path());
        let _server = command.stdout(Stdio::null()).kill_on_drop(true).spawn().expect("redis-server starts");
        let address = format!("127.0.0.1:{port}");
        until("redis-server listens", async || TcpStream::connect(&address).await.ok()).await;
        let (redis, henge) = (Redis::connect(&address).await, Redis::connect(&addresses[0]).await);
        Some(Pair {
            redis,
            henge,
            covered: BTreeSet::new(),
            history: Vec::new(),
            block: None,
            mismatches: Vec::new(),
            redis_address: address,
            henge_addresses: addresses,
            _server,
            cluster,
        })
    }

    /// The replies of Redis and of henge. In `command`, `''` is an empty word and `x#3` is `xxx`.
    async fn call(&mut self, command: &str) -> (String, String) {
        let expand = |word: &str| match word.split_once('#') {
            Some((text, count)) => text.repeat(count.parse().expect("a count")),
            None => word.replace("''", ""),
        };
        let args: Vec<String> = command.split(' ').map(expand).collect();
        let args: Vec<&str> = args.iter().map(String::as_str).collect();
        tokio::join!(self.redis.call_args(&args), self.henge.call_args(&args))
    }

    /// The commands of henge's port that this comparison must cover.
    async fn comparable_commands(&mut self) -> BTreeSet<String> {
        let is_exempt =
            |name: &&str| NEWER.contains(name) || SENTINEL.contains(name) || AS_IN_VALKEY.split(' ').any(|other| other == *name);
        let listed = self.henge.call("COMMAND LIST").await;
        listed.trim_matches(['[', ']']).split(' ').filter(|name| !is_exempt(name)).map(String::from).collect()
    }

    async fn reset(&mut self, resp3: bool) {
        (self.redis.resp3, self.henge.resp3) = (false, false);
        self.compare("RESET").await;
        self.redis.call("FLUSHALL").await;
        self.henge.call(&format!("DEL {}", KEYS.join(" "))).await;
        self.history.clear();
        self.block = None;
        if resp3 {
            (self.redis.resp3, self.henge.resp3) = (true, true);
            self.compare("HELLO 3").await;
        }
    }

    fn expect(&mut self, holds: bool, command: &str, (redis, henge): (String, String)) {
        if !holds {
            self.mismatches.push(format!("{command:?}: Redis {redis:?}, henge {henge:?}, after {:?}", self.history.join("; ")));
        }
    }

    async fn compare(&mut self, command: &str) {
        let name = command.split(' ').next().expect("a name").to_lowercase();
        let started = Instant::now();
        let (redis, henge) = self.call(command).await;
        let agrees = match name.as_str() {
            name if is_error(&redis) && serial::REWORDED.contains(&name) => redis.split(' ').next() == henge.split(' ').next(),
            _ if is_error(&redis) => {
                henge.starts_with(redis.trim_end_matches('.'))
                    || INTENDED.iter().any(|(_, _, theirs, ours)| redis.starts_with(theirs) && henge.starts_with(ours))
            }
            name if UNORDERED.split(' ').any(|listed| listed == name) => unordered(&redis) == unordered(&henge),
            "xinfo" if self.history.iter().any(|earlier| serial::upsets_lag(earlier)) => {
                serial::without_lag(&redis) == serial::without_lag(&henge)
            }
            "ttl" => are_close(&redis, &henge, started.elapsed().as_secs() + 1),
            "pttl" => are_close(&redis, &henge, slack_ms(started)),
            name if ["hello", "memory", "wait"].contains(&name) || ["TIME", "CLIENT ID", "COMMAND COUNT"].contains(&command) => {
                redis.replace(char::is_numeric, "") == henge.replace(char::is_numeric, "")
            }
            _ => redis == henge,
        };
        if !is_error(&redis) {
            // A read that finds nothing creates its consumer in later versions of Redis, but not in 7.0.
            if let ["XREADGROUP", "GROUP", group, consumer, .., key, ">"] = Vec::from_iter(command.split(' '))[..] {
                self.redis.call(&format!("XGROUP CREATECONSUMER {key} {group} {consumer}")).await;
            }
            self.covered.insert(name);
        }
        self.expect(agrees, command, (redis, henge));
    }

    /// Compares the reply, and then the value and exact expiry of each key named.
    async fn step(&mut self, command: &str) {
        let started = Instant::now();
        self.compare(command).await;
        self.history.push(command.to_string());
        // Probes would be queued in a block, so they wait for its end.
        let command = match (self.block.take(), command.split(' ').next()) {
            (block, Some("EXEC" | "DISCARD" | "RESET")) => block.unwrap_or_default(),
            (Some(block), _) => return self.block = Some(format!("{block} {command}")),
            (None, Some("MULTI")) => return self.block = Some(String::new()),
            (None, _) => command.to_string(),
        };
        let has = |wanted: &&str| command.split(' ').any(|word| word.eq_ignore_ascii_case(wanted));
        for key in KEYS.into_iter().filter(has) {
            let expiry = format!("PEXPIRETIME {key}");
            if ["EX", "PX", "SETEX", "PSETEX", "EXPIRE", "PEXPIRE"].iter().any(has) {
                // Each server read its clock at some point since `started`. Align them, to compare exactly from here on.
                let (redis, henge) = self.call(&expiry).await;
                if redis != henge && are_close(&redis, &henge, slack_ms(started)) {
                    self.redis.call(&format!("PEXPIREAT {key} {}", &henge[1..])).await;
                }
            }
            let read = match self.redis.call(&format!("TYPE {key}")).await.as_str() {
                "+hash" => format!("HGETALL {key}"),
                "+list" => format!("LRANGE {key} 0 -1"),
                "+stream" => format!("XRANGE {key} - +"),
                "+zset" => format!("ZRANGE {key} 0 -1 WITHSCORES"),
                _ => format!("GET {key}"),
            };
            for probe in [expiry, read, format!("SMEMBERS {key}")] {
                self.compare(&probe).await;
            }
        }
    }

    async fn check_intended_differences(&mut self) {
        for (reason, script, theirs, ours) in INTENDED {
            self.reset(false).await;
            let mut last = Default::default();
            for command in script.split("; ") {
                last = self.call(command).await;
            }
            self.expect(last.0.starts_with(theirs) && last.1.starts_with(ours), &format!("{script} ({reason})"), last);
        }
    }

    /// Runs each line of `scripts.txt` on two keys and two arguments. The details of an error that start with `~` may differ.
    async fn check_lua(&mut self, resp3: bool) {
        for line in include_str!("scripts.txt").lines().filter(|line| !line.is_empty() && !line.starts_with("--")) {
            self.reset(resp3).await;
            let source = line.trim_start_matches('~').replace('¶', "\n");
            let args = ["EVAL", &source, "2", "{g}h", "{g}i", "10", "a b"];
            let (redis, henge) = tokio::join!(self.redis.call_args(&args), self.henge.call_args(&args));
            let is_same_kind = line.starts_with('~') && is_error(&redis) && redis.split(' ').next() == henge.split(' ').next();
            self.expect(redis == henge || is_same_kind, line, (redis, henge));
            for probe in ["TYPE {g}h", "MGET {g}h {g}i"].into_iter().take(if line.contains("'hset'") { 1 } else { 2 }) {
                self.compare(probe).await;
            }
        }
    }

    /// Sends one word too few and, if the arity is fixed, one too many.
    async fn check_arity(&mut self, name: &str) {
        let info = self.redis.call(&format!("COMMAND INFO {name}")).await;
        let arity: isize = info.split(' ').nth(1).and_then(|arity| arity[1..].parse().ok()).expect("an arity");
        for arguments in [arity.abs() - 2, arity].into_iter().filter_map(|count| usize::try_from(count).ok()) {
            self.compare(&format!("{name}{}", " a".repeat(arguments))).await;
        }
    }

    /// Runs random commands until the first mismatch, in blocks if `block_len` is not 0.
    async fn run_random(&mut self, rng: &mut ChaCha8Rng, templates: &[&'static str], keys: &[&'static str], block_len: usize) {
        let known = self.mismatches.len();
        let mut templates = templates.to_vec();
        templates.retain(|template| block_len == 0 || !INEXACT.iter().any(|part| template.contains(part)));
        // Most commands use one key, so that it goes through many states.
        let hot = *keys.choose(rng).expect("a key");
        for number in 0..48 {
            if block_len > 0 && number % block_len == 0 {
                self.step("MULTI").await;
            }
            let args = templates.choose(rng).expect("a template").split(' ').map(|word| match word {
                "$key" if rng.random_bool(0.6) => hot,
                "$key" => keys.choose(rng).expect("a key"),
                _ => choices(word).choose(rng).expect("a choice"),
            });
            self.step(&args.collect::<Vec<_>>().join(" ")).await;
            if block_len > 0 && (number + 1) % block_len == 0 {
                self.step("EXEC").await;
            }
            if self.mismatches.len() > known {
                return;
            }
        }
    }

    /// Compares both serial orders of each case that Redis can run.
    async fn check_serial_orders(&mut self, mut cases: Vec<Case>) {
        let is_newer = |word: &str| NEWER.iter().chain(&["ifeq", "ifne"]).any(|newer| word.eq_ignore_ascii_case(newer));
        cases.retain(|case| !case.writes.iter().chain([&case.start]).any(|script| script.split(' ').any(is_newer)));
        let mut redis = Runner::connect(std::slice::from_ref(&self.redis_address)).await;
        let mut henge = Runner::connect(&self.henge_addresses).await;
        for first in [0, 1] {
            let (theirs, ours) = tokio::join!(redis.run(&cases, Schedule::First(first)), henge.run(&cases, Schedule::First(first)));
            for ((case, redis), henge) in cases.iter().zip(theirs).zip(ours) {
                if redis != henge && !reads_a_hash_as_a_string(case, first, &redis) {
                    self.mismatches.push(format!("{case:?}, write {first} first: Redis {redis:?}, henge {henge:?}"));
                }
            }
        }
    }
}

/// Whether a case meets the difference "hashes are documents" or "sorted sets are documents" of [`INTENDED`].
fn reads_a_hash_as_a_string(case: &Case, first: usize, redis: &Outcome) -> bool {
    let has = |script: &str, names: &[&str]| script.split(' ').any(|word| names.contains(&word));
    let makes_a_hash = |script| has(script, &["HSET", "HMSET", "HSETNX", "HINCRBY", "HINCRBYFLOAT", "ZADD", "ZINCRBY"]);
    (0..2).any(|side| {
        let may_be_a_hash = makes_a_hash(case.start) || (side != first && makes_a_hash(case.writes[first]));
        let reads_a_string = has(case.writes[side], &["GET", "GETSET", "GETDEL", "GETEX", "APPEND"]);
        may_be_a_hash && reads_a_string && redis.replies[side].starts_with("-WRONGTYPE")
    })
}

fn is_error(reply: &str) -> bool {
    reply.strip_prefix('-').is_some_and(|rest| rest.starts_with(char::is_uppercase))
}

fn unordered(reply: &str) -> Vec<&str> {
    let mut items: Vec<&str> = reply.split([' ', '[', ']']).collect();
    items.sort_unstable();
    items
}

/// How far apart two millisecond clocks can be that were both read since `started`.
fn slack_ms(started: Instant) -> u64 {
    started.elapsed().as_millis() as u64 + 2
}

fn are_close(redis: &str, henge: &str, slack: u64) -> bool {
    let time = |reply: &str| reply.strip_prefix(':')?.parse::<u64>().ok();
    time(redis).zip(time(henge)).map_or(redis == henge, |(redis, henge)| redis.abs_diff(henge) <= slack)
}

#[tokio::test]
async fn every_supported_command_behaves_as_in_redis() {
    if let Some(pair) = Pair::start("resp-differential", &[]).await {
        check_every_command(pair).await;
    }
}

#[tokio::test]
async fn every_supported_command_behaves_as_in_redis_on_linearizable_keys() {
    if let Some(pair) = Pair::start("resp-differential-linearizable", &["--resp-linearizable", ""]).await {
        check_every_command(pair).await;
    }
}

#[tokio::test]
async fn scripts_convert_format_and_fail_as_in_redis() {
    let Some(mut pair) = Pair::start("resp-differential-lua", &[]).await else { return };
    pair.check_lua(false).await;
    pair.check_lua(true).await;
    assert!(pair.mismatches.is_empty(), "{}", pair.mismatches.join("\n"));
}

#[tokio::test]
async fn generated_expressions_and_calls_of_every_lua_function_give_the_results_of_redis() {
    let Some(mut pair) = Pair::start("resp-differential-generated", &[]).await else { return };
    let seed = std::env::var("HENGE_TEST_SEED").map_or(1, |seed| seed.parse().expect("HENGE_TEST_SEED is a number"));
    let rng = &mut ChaCha8Rng::seed_from_u64(seed);

    let mut scripts = Vec::from_iter((0..800).map(|_| generated::expression_script(rng)));
    let mut covered = BTreeSet::new();
    for (functions, kinds) in generated::FUNCTIONS {
        for function in functions.split(' ') {
            scripts.extend((0..4 + 12 * kinds.len()).map(|_| generated::call_script(rng, function, kinds)));
            covered.insert(function);
        }
    }
    let listed = pair.henge.call_args(&["EVAL", generated::LIST_FUNCTIONS, "0"]).await;
    assert_eq!(covered, listed.trim_matches(['[', ']']).split(' ').collect(), "every function needs its kinds of arguments");

    let mut errors = 0;
    for script in &scripts {
        let args = ["EVAL", script, "0"];
        let (redis, henge) = tokio::join!(pair.redis.call_args(&args), pair.henge.call_args(&args));
        errors += usize::from(redis == "\"caught\"");
        pair.expect(redis == henge && !is_error(&redis), script.lines().last().expect("a line"), (redis, henge));
    }
    assert!(pair.mismatches.is_empty(), "seed {seed}:\n{}", pair.mismatches.join("\n"));
    assert!((1..scripts.len() / 3).contains(&errors), "{errors} of {} scripts fail", scripts.len());
}

#[tokio::test]
async fn the_serial_orders_of_raced_writes_end_as_in_redis() {
    let Some(mut pair) = Pair::start("resp-differential-orders", &[]).await else { return };
    // The flushes come first, while there are few keys to delete.
    pair.check_serial_orders([samples::flush_cases(), samples::cases()].concat()).await;
    let count = pair.mismatches.len();
    assert!(count == 0, "{count} differences, such as:\n{}", pair.mismatches[..count.min(20)].join("\n"));
    pair.cluster.check_events();
}

async fn check_every_command(mut pair: Pair) {
    let seed = std::env::var("HENGE_TEST_SEED").map_or(1, |seed| seed.parse().expect("HENGE_TEST_SEED is a number"));
    let supported = pair.comparable_commands().await;
    for name in &supported {
        pair.check_arity(name).await;
    }
    pair.check_intended_differences().await;
    for script in SCRIPTS {
        pair.reset(false).await;
        for command in script.split("; ") {
            pair.step(command).await;
        }
    }
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    for round in 0..28 {
        pair.reset(round % 3 == 1).await;
        pair.run_random(&mut rng, if round % 4 < 3 { TEMPLATES } else { HASH_TEMPLATES }, &KEYS, 0).await;
    }
    for round in 0..16 {
        pair.reset(round % 3 == 1).await;
        // Blocks are atomic on the keys with a hash tag, and batches otherwise.
        let keys = if round < 14 { &KEYS[3..] } else { &KEYS[..] };
        pair.run_random(&mut rng, [TEMPLATES, HASH_TEMPLATES][round % 2], keys, [2, 3, 6][round % 3]).await;
    }
    for round in 0..20 {
        pair.reset(round % 3 == 1).await;
        pair.run_random(&mut rng, SORTED_TEMPLATES, &KEYS[3..], [0, 0, 0, 3][round % 4]).await;
    }
    for round in 0..12 {
        pair.reset(round % 3 == 1).await;
        pair.run_random(&mut rng, if round < 8 { ALGEBRA_TEMPLATES } else { BIT_TEMPLATES }, &KEYS[3..], [0, 0, 0, 3][round % 4])
            .await;
    }
    pair.compare("QUIT").await;
    assert!(pair.mismatches.is_empty(), "seed {seed}:\n{}", pair.mismatches.join("\n"));
    pair.covered.extend(CLUSTER_ONLY.map(String::from));
    assert_eq!(pair.covered, supported, "every supported command needs a template or a script");
    pair.cluster.check_events();
}
