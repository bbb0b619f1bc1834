//! The TTLs of hash fields at the serial port.

use super::serial::{connect, fill, integer_reply, start};
use super::valkey::Valkey;
use super::{assert_replies, last_reply};
use crate::harness::{Frontend, assert_contains, get, until};
use crate::resp_client::Redis;
use henge::client::{Client, Read};
use henge::message::{Get, Value};
use henge::unstable::message::INTERNAL_PREFIX;
use rand::SeedableRng;
use rand::rngs::ChaCha8Rng;
use rand::seq::IndexedRandom;

const FILL: &str = "DEL h missing; SET string v; HSET h a 1 b 2 t 3; HPEXPIREAT h 4000000000499 FIELDS 1 t";
const STATE: &str = "HMGET h a b t new; HPEXPIRETIME h FIELDS 4 a b t new; EXISTS h missing; PEXPIRETIME h";

/// `X|Y` is either, `_` is nothing, and a comma is a space. The times are absolute or have passed, so both servers agree on them.
const TEMPLATES: [&str; 7] = [
    "HPEXPIREAT h|h|h|missing|string 1|4000000000000|4000000000499|4000000000500 _|NX|xx|GT|LT|XX,LT FIELDS 1,t|2,a,a|4,a,b,t,new",
    "HEXPIRE|HPEXPIRE|HEXPIREAT h|missing|string 0|0|-1|x _|NX|XX|GT|LT|NX,GT|GT,LT|what FIELDS 1,a|3,t,t,b|2,a|0,a|x,a",
    "HPERSIST|HGETDEL|HEXPIRETIME|HPEXPIRETIME h|h|missing|string fields 1,a|3,t,t,new|3,a,b,t|2,a|0,a|-1,a|x,a",
    "HGETEX h|h|missing|string _|PERSIST|EXAT,4000000001|PX,0|PXAT,1|EX,-1|EX,x|KEEPTTL|NX|PERSIST,EX,0 FIELDS 1,a|3,t,t,new|2,a",
    "HSETEX h|h|missing _|_|NX|XX _|_|FNX|FXX _|KEEPTTL|PXAT,4000000000001|EX,0 FIELDS 1,new,5|2,t,6,a,7|3,a,1,b,2,t,3|2,t,8,t,9",
    "HSETEX h|string _|NX,XX|FNX,FXX|PERSIST|KEEPTTL,EX,1|EX,0,PX,0|EX,-1|EXAT,x|EX FIELDS 1,a,5|2,a,5|1,a,5,b|0,a,5|x,a,5",
    "HSET|HSETNX|HINCRBY|HINCRBYFLOAT|HDEL h t|a 2",
];

const SCRIPTS: [&str; 6] = [
    "HEXPIRE h 9999 FIELDS 2 a new; HGETEX h PX 9999999 FIELDS 1 b; HSETEX h EX 9999 FIELDS 1 t 1; HPERSIST h FIELDS 3 a b t",
    "HTTL h FIELDS 2 a new; HPTTL missing FIELDS 1 a; HTTL string FIELDS 1 a; HPTTL h FIELDS 2 a; HTTL h FIELDS 1",
    "HEXPIRE h 9223372036854775807 FIELDS 1 a; HPEXPIRE h 9223372036854775807 FIELDS 1 a; HEXPIRE h 1 NX 1 a; HGETEX h EX 1 FIELDS",
    "HPEXPIREAT h 9223372036854775807 FIELDS 1 a; HEXPIREAT h 4000000002 FIELDS 1 b; HEXPIREAT h 9223372036854776 FIELDS 1 b",
    "PEXPIREAT h 4000000000900; COPY h missing; DEL h; RENAME missing h; PEXPIRETIME h; PEXPIREAT h 4000000000001",
    "MULTI; HSETEX h PXAT 4000000000007 FIELDS 1 a 1; PERSIST h; EXEC; EVAL return(redis.call('HGETDEL','h','FIELDS',2,'b','c')) 0",
];

/// A client of a server, and a subscriber to its events.
struct Observed {
    client: Redis,
    subscriber: Redis,
}

impl Observed {
    async fn connect(address: &str) -> Observed {
        let mut client = Redis::connect(address).await;
        let mut subscriber = Redis::connect(address).await;
        assert_eq!(client.call("CONFIG SET notify-keyspace-events EAn").await, "+OK");
        subscriber.call("PSUBSCRIBE __keyevent*").await;
        Observed { client, subscriber }
    }

    /// The replies to a script on the usual keys, their state afterwards, and the events.
    async fn run(&mut self, script: &str) -> (Vec<String>, Vec<String>) {
        let script = format!("{FILL}; {script}; {STATE}; INCR end");
        let replies = self.client.pipeline(&Vec::from_iter(script.split("; ").map(String::from))).await;
        (replies, self.events_until("incrby end").await)
    }

    /// Each event's name and key, up to this one.
    async fn events_until(&mut self, last: &str) -> Vec<String> {
        let mut events: Vec<String> = Vec::new();
        while events.last().is_none_or(|event| event != last) {
            let message = self.subscriber.next().await.expect("the subscriber stays connected");
            events.push(message.trim_end_matches(']').rsplit(':').next().unwrap().to_string());
        }
        events
    }
}

#[tokio::test]
async fn replies_and_events_are_those_of_valkey() {
    let cluster = start("fields-differential", 1, &["--sync", "never"]).await;
    let Some(server) = Valkey::start(&cluster).await else { return };
    let mut valkey = Observed::connect(&server.address).await;
    let mut henge = Observed::connect(cluster.peers[0].address_of(Frontend::Serial)).await;
    let rng = &mut ChaCha8Rng::seed_from_u64(1);
    let mut differences = Vec::new();

    for resp3 in [false, true] {
        for client in [&mut valkey.client, &mut henge.client] {
            client.resp3 = resp3;
            client.call(if resp3 { "HELLO 3" } else { "HELLO 2" }).await;
        }

        let mut scripts = Vec::from(SCRIPTS.map(String::from));
        for template in TEMPLATES.repeat(40) {
            let words = template.split(' ').map(|word| *Vec::from_iter(word.split('|')).choose(rng).unwrap());
            scripts.push(Vec::from_iter(words.filter(|word| *word != "_")).join(" ").replace(',', " "));
        }
        for script in scripts {
            let (theirs, ours) = tokio::join!(valkey.run(&script), henge.run(&script));
            if ours != theirs {
                differences.push(format!("{script}\n  henge:  {ours:?}\n  Valkey: {theirs:?}"));
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// True once the catalog of database 0 names a snapshot with data.
async fn has_snapshot(client: &Client) -> bool {
    let key = [&INTERNAL_PREFIX[..], b"j{s\0}c", &0u64.to_be_bytes()].concat();
    let Ok(Read::Found(found)) = client.get(Get { key: key.into(), ..get("") }).await else { return false };
    let Some(Value::Bytes(encoded)) = found.value else { panic!("a catalog is a byte string") };
    rmp_serde::from_slice::<serde_json::Value>(&encoded[1..]).unwrap()[0][2] != 0
}

#[tokio::test]
async fn fields_expire_at_every_peer_and_their_ttls_survive_a_snapshot_and_a_restart() {
    let mut cluster = start("fields-peers", 3, &[]).await;
    let mut writer = connect(&cluster, 0).await;
    let mut other = Observed::connect(cluster.peers[1].address_of(Frontend::Serial)).await;

    // Nobody reads these fields, and there are more than one batch sweeps.
    let pairs = String::from_iter((0..9_000).map(|number| format!(" {number} v")));
    last_reply(&mut writer, &format!("HSET part kept v; HSETEX part PX 1 FIELDS 1 f v; HSETEX all PX 1 FIELDS 9000{pairs}")).await;
    let events = other.events_until("del all").await;
    assert!(events.contains(&"hexpired all".into()) && !events.contains(&"expired all".into()), "{events:?}");
    assert_replies(&mut connect(&cluster, 2).await, &[("HGETALL part", "[kept v]"), ("KEYS *", "[part]")]).await;

    for (read, reply) in [("EXISTS short", ":0"), ("TYPE short", "+none"), ("KEYS s*", "[]"), ("DBSIZE", ":1")] {
        assert_eq!(writer.call("HSETEX short PX 1 FIELDS 2 f v g v").await, ":1");
        until(read, async || (other.client.call(read).await == reply).then_some(())).await;
    }

    // Either the field is gone before the WATCH, or its expiry aborts the block.
    let watched = last_reply(&mut writer, "HSETEX part PX 300 FIELDS 1 f v; WATCH part; HEXISTS part f").await == ":1";
    until("the field expires", async || (other.client.call("HEXISTS part f").await == ":0").then_some(())).await;
    let block = last_reply(&mut writer, "MULTI; HLEN part; EXEC").await;
    assert!(!watched || block != "[:1]", "{block}");

    let pairs = String::from_iter((0..300).map(|number| format!(" {number} v")));
    let script = format!("HSETEX long PXAT 4000000000000 FIELDS 300{pairs}; HSET long 7 v; PEXPIREAT long 4000000000009");
    last_reply(&mut writer, &script).await;
    writer.pipeline(&vec![format!("SET filler {}", "x".repeat(500_000)); 10]).await;
    let client = cluster.client().await;
    until("there is a snapshot", async || has_snapshot(&client).await.then_some(())).await;
    last_reply(&mut writer, "HEXPIRE long 9999 FIELDS 1 8; HPERSIST long FIELDS 1 9; HPEXPIRE long 200 FIELDS 1 10").await;

    cluster.restart_all().await;
    let mut reader = connect(&cluster, 2).await;
    until("the field has expired", async || (reader.call("HLEN long").await == ":299").then_some(())).await;
    let expiries = [
        ("HPEXPIRETIME long FIELDS 5 0 7 9 10 299", "[:4000000000000 :-1 :-1 :-2 :4000000000000]"),
        ("PEXPIRETIME long", ":4000000000009"),
    ];
    assert_replies(&mut reader, &expiries).await;
    let seconds = integer_reply(&mut reader, "EVAL return(redis.call('HTTL','long','FIELDS',1,8)[1]) 0").await;
    let ms = integer_reply(&mut reader, "EVAL return(redis.call('HPTTL','long','FIELDS',1,8)[1]) 0").await;
    assert!((9_000..=9_999).contains(&seconds) && (9_000_000..=9_999_000).contains(&ms), "{seconds} s, {ms} ms");
}

#[tokio::test]
async fn a_full_database_takes_ttls_and_removals_of_fields() {
    let cluster = start("fields-full", 1, &["--sync", "never", "--serial-memory", "1MiB"]).await;
    let mut redis = connect(&cluster, 0).await;
    let names = String::from_iter((0..40).map(|number| format!(" {number}")));
    let pairs = String::from_iter((0..40).map(|number| format!(" {number} v")));
    for key in 0..20 {
        redis.call(&format!("HSET {key}{pairs}")).await;
    }
    let many_pairs = String::from_iter((0..30_000).map(|number| format!(" {number} v")));
    assert_eq!(redis.call(&format!("HSET many{many_pairs}")).await, ":30000");
    fill(&mut redis, |number| format!("SET large:{number} {}", "x".repeat(2_000))).await;
    fill(&mut redis, |number| format!("SET small:{number} v")).await;

    for key in 0..20 {
        assert_eq!(redis.call(&format!("HEXPIRE {key} 9999 FIELDS 40{names}")).await, format!("[{}]", [":1"; 40].join(" ")));
    }
    let changes = [
        ("EXPIRE 0 9999", ":1"),
        ("HPERSIST 0 FIELDS 1 1", "[:1]"),
        ("HGETEX 0 EX 9999 FIELDS 1 1", "[v]"),
        ("HGETDEL 0 FIELDS 1 2", "[v]"),
    ];
    assert_replies(&mut redis, &changes).await;
    assert_contains(&redis.call(&format!("HSETEX 0 EX 9999 FIELDS 1 new {}", "x".repeat(9_000))).await, &["-OOM"]);

    let many_names = String::from_iter((0..30_000).map(|number| format!(" {number}")));
    assert_contains(&redis.call(&format!("HEXPIRE many 9999 FIELDS 30000{many_names}")).await, &["-OOM"]);
    assert_contains(&redis.call(&format!("HSETEX many EX 9999 FIELDS 30000{many_pairs}")).await, &["-OOM"]);
    assert_replies(&mut redis, &[("HTTL many FIELDS 1 0", "[:-1]"), ("HEXPIRE many 9999 FIELDS 1 0", "[:1]")]).await;
}
