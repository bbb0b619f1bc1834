//! A peer stays within `--memory` while many clients are slow to read large replies.
//!
//! The walk takes its commands from the peer's own table, and tries each with every form of arguments to find its largest reply.

use super::info_number;
use crate::harness::{Cluster, Frontend, Peer, is_long, machine, until};
use crate::resp_client::{Redis, encoded};
use futures_util::future::join_all;
use henge::unstable::limits::MEMORY_BYTES_MIN;
use socket2::SockRef;
use std::collections::BTreeMap;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

const READERS: usize = 40;
const PIPELINE: usize = 8;
const ELEMENT_BYTES: usize = 1_000;
/// The elements of each key while commands are tried.
const FEW: usize = 4;
/// The elements of each key under load. The sharded port takes little more.
const MANY: usize = 700;
/// The same at the serial port, whose databases are full with a copy of such a key for each reader.
const MANY_SERIAL: usize = 850;

/// Arguments for the keys that `fill` writes.
const FORMS: &str = "; *; 0 COUNT 1000; CHANNELS; USAGE string; return(redis.call('GET',KEYS[1])) 1 string; \
    string; string 0; string 0 -1; string v GET; json; missing; missing missing; ENCODING string; \
    hash; hash f; hash 0 COUNT 1000; hash -2 WITHVALUES; hash FIELDS 1 f; \
    set; set 1000; set 0 COUNT 1000; 1 set; \
    zset; zset m; zset 1000; zset 0 -1; zset -inf +inf; zset +inf -inf; zset - +; zset + -; zset 0 COUNT 1000; \
    zset m m; zset m 1 km; zset -180 -85.05 9 km; zset FROMMEMBER m BYRADIUS 1 km; \
    1 zset MIN COUNT 1000; 1 1 zset MIN COUNT 1000; 1 list LEFT; 1 1 list LEFT; \
    list; list list; list 0; list 0 -1; list ALPHA; list list 1; list list LEFT LEFT; list list LEFT LEFT 1; \
    stream; stream g; stream - +; stream + -; STREAMS stream 0; STREAM stream; GROUP g c STREAMS stream 0; stream g c 0 1-1";

/// A command whose reply has a whole key.
#[derive(Debug)]
struct Call {
    text: String,
    writes: bool,
    /// True if the command removes the data that it returns, as a pop does.
    consumes: bool,
}

/// When a call that consumes its key gets new copies of it.
#[derive(Clone, Copy, Debug)]
enum Refill {
    /// All pops start at once.
    InAdvance,
    /// The pops also cause heavy writes, and with them snapshots.
    BeforeEachCall,
}

impl Call {
    /// One reader's pipeline, and the commands that must run first. A call that consumes its key runs on copies of it.
    fn for_reader(&self, reader: usize, port: Frontend, refill: Refill) -> (Vec<u8>, Vec<String>) {
        let words = Vec::from_iter(self.text.split(' '));
        if !self.consumes {
            return (encoded(&words).repeat(PIPELINE), Vec::new());
        }

        let is_key = |word: &&str| ["string", "json", "hash", "set", "zset", "list", "stream"].contains(word);
        let index = words.iter().rposition(is_key).unwrap();
        let key = words[index];
        let call_on = |name: &str| encoded(&[&words[..index], &[name], &words[index + 1..]].concat());
        if let Refill::BeforeEachCall = refill {
            let name = format!("{{{key}}}{reader}");
            return ([encoded(&["COPY", key, &name, "REPLACE"]), call_on(&name)].concat().repeat(PIPELINE), Vec::new());
        }

        // One copy for each reader fills the serial databases.
        let copies = if matches!(port, Frontend::Serial) { 1 } else { PIPELINE / 2 };
        let names = Vec::from_iter((0..copies).map(|copy| format!("{{{key}}}{reader}:{copy}")));
        let pipeline = names.iter().flat_map(|name| call_on(name));
        (pipeline.collect(), names.iter().map(|name| format!("COPY {key} {name}")).collect())
    }
}

async fn start(name: &str, memory: &str) -> Cluster {
    machine::reserve_a_core();
    let flags = ["--memory", memory, "--sync", "never", "--resp-allow", "batch-multi"];
    let cluster = Cluster::new(name, 1).serving(&[Frontend::Resp, Frontend::Serial]).flags(&flags);
    cluster.form_with(&["--replicas", "1", "--partitions", "16"]).await
}

/// Distinct long words, each followed by `suffix`.
fn words(count: usize, suffix: &str) -> String {
    Vec::from_iter((0..count).map(|number| format!("{number:0ELEMENT_BYTES$}{suffix}"))).join(" ")
}

/// Writes a key of each type anew, or only those that `command` names.
async fn fill(redis: &mut Redis, port: Frontend, elements: usize, command: Option<&str>) {
    let value = "v".repeat(elements * ELEMENT_BYTES);
    let mut scripts = vec![
        ("missing", "EXISTS missing".to_string()),
        ("string", format!("SET string {value}")),
        ("hash", format!("HSET hash f {value}")),
        ("set", format!("SADD set {}", words(elements, ""))),
        ("zset", format!("ZADD zset 0 {} m", words(elements, " 0"))),
    ];
    if matches!(port, Frontend::Serial) {
        scripts.push(("list", format!("RPUSH list {value}")));
        scripts
            .push(("stream", format!("XADD stream 1-1 f {value}; XGROUP CREATE stream g 0; XCLAIM stream g c 0 1-1 FORCE JUSTID")));
    } else {
        scripts.push(("json", format!("JSON.SET json $ [\"{value}\"]")));
    }

    scripts.retain(|(key, _)| command.is_none_or(|command| command.split(' ').skip(1).any(|word| word == *key)));
    for (key, script) in scripts {
        let commands = Vec::from_iter(format!("DEL {key}; {script}").split("; ").map(String::from));
        for reply in redis.pipeline(&commands).await {
            assert!(!reply.starts_with('-'), "{key}: {reply}");
        }
    }
}

/// Writes all keys, and returns a subscriber of as many channels as each has elements.
async fn populate(peer: &Peer, port: Frontend, elements: usize) -> Redis {
    let mut redis = Redis::connect(peer.address_of(port)).await;
    fill(&mut redis, port, elements, None).await;
    assert_eq!(redis.call(&format!("MSET {}", words(elements, " v"))).await, "+OK");

    redis.call(&format!("SUBSCRIBE {}", words(elements, ""))).await;
    for _ in 1..elements {
        redis.next().await.unwrap();
    }
    redis
}

/// The length of a command's reply; `None` for an error. On the serial port, a block keeps the command from waiting.
async fn reply_bytes(redis: &mut Redis, port: Frontend, command: &str) -> Option<usize> {
    let commands = if matches!(port, Frontend::Serial) { vec!["MULTI", command, "EXEC"] } else { vec![command] };
    let reply = redis.pipeline(&Vec::from_iter(commands.into_iter().map(String::from))).await.pop().unwrap();
    (!reply.trim_start_matches('[').starts_with('-')).then_some(reply.len())
}

/// For each command that can return a whole key, a call that does. `is_wanted` gets the command's `COMMAND INFO`.
async fn find_growing_calls(redis: &mut Redis, port: Frontend, is_wanted: fn(&str) -> bool) -> BTreeMap<String, Call> {
    let mut calls = BTreeMap::new();
    for name in redis.call("COMMAND LIST").await.trim_matches(['[', ']']).split(' ') {
        let info = redis.call(&format!("COMMAND INFO {name}")).await;
        // The commands of the connection read no data.
        if info.contains("+fast") || name.starts_with("flush") || !is_wanted(&info) {
            continue;
        }

        let mut has_run = false;
        for form in FORMS.split("; ") {
            let call = format!("{name} {form}").trim_end().to_string();
            let Some(bytes) = reply_bytes(redis, port, &call).await else { continue };
            has_run = true;

            let grows = bytes >= FEW * ELEMENT_BYTES;
            let consumes = grows && reply_bytes(redis, port, &call).await < Some(FEW * ELEMENT_BYTES);
            let writes = info.contains("+write");
            if writes {
                fill(redis, port, FEW, Some(&call)).await;
            }
            if grows {
                calls.insert(name.to_string(), Call { text: call, writes, consumes });
                break;
            }
        }
        assert!(has_run || !info.contains("+readonly"), "add arguments for {name} to FORMS");
    }
    calls
}

/// A pipeline of all commands that read a whole key, after those keys have been filled.
pub async fn growing_reads(peer: &Peer, port: Frontend) -> Vec<u8> {
    let mut redis = Redis::connect(peer.address_of(port)).await;
    fill(&mut redis, port, FEW, None).await;
    let calls = find_growing_calls(&mut redis, port, |info| info.contains("+readonly")).await;
    fill(&mut redis, port, MANY, None).await;
    calls.values().flat_map(|call| encoded(&Vec::from_iter(call.text.split(' ')))).collect()
}

/// Connects clients that send `input` and read nothing. Returns once the peer has done all that it will for them.
async fn stall(peer: &Peer, port: Frontend, input: impl Fn(usize) -> Vec<u8>) -> Vec<TcpStream> {
    let mut streams = Vec::new();
    for reader in 0..READERS {
        let socket = TcpSocket::new_v4().unwrap();
        // With its usual buffers, the kernel would take megabytes from the peer for each reader.
        SockRef::from(&socket).set_tcp_mss(1 << 10).unwrap();
        socket.set_recv_buffer_size(4 << 10).unwrap();
        let mut stream = socket.connect(peer.address_of(port).parse().unwrap()).await.unwrap();
        stream.write_all(&input(reader)).await.unwrap();
        streams.push(stream);
    }
    peer.until_idle().await;
    streams
}

async fn walk(name: &str, port: Frontend, known: &[&str]) {
    let cluster = start(name, "128MiB").await;
    let peer = &cluster.peers[0];
    let mut redis = Redis::connect(peer.address_of(port)).await;

    let _subscriber = populate(peer, port, FEW).await;
    let calls = find_growing_calls(&mut redis, port, |_| true).await;
    assert!(known.iter().all(|name| calls.contains_key(*name)), "{calls:?}");

    // A minute after a burst of writes, their journal is trimmed. Only the long run adds that memory to another command's.
    let shares_peer = |call: &Call| !call.consumes && (!call.writes || matches!(port, Frontend::Resp) || is_long());
    load(peer, port, Refill::InAdvance, calls.values().filter(|call| shares_peer(call))).await;

    for (command, call) in calls.iter().filter(|(_, call)| !shares_peer(call)) {
        // The copies take seconds for each command.
        if call.consumes && !is_long() && !known.contains(&command.as_str()) {
            continue;
        }
        for refill in [Refill::InAdvance].into_iter().chain(call.consumes.then_some(Refill::BeforeEachCall)) {
            let cluster = start(&format!("{name}-{command}-{refill:?}"), "128MiB").await;
            load(&cluster.peers[0], port, refill, [call]).await;
        }
    }
}

/// Sends each call from many slow readers, and checks the peer's peak.
async fn load(peer: &Peer, port: Frontend, refill: Refill, calls: impl IntoIterator<Item = &Call>) {
    let mut redis = Redis::connect(peer.address_of(port)).await;
    let elements = if matches!(port, Frontend::Serial) { MANY_SERIAL } else { MANY };
    let _subscriber = populate(peer, port, elements).await;
    for call in calls {
        for copy in (0..READERS).flat_map(|reader| call.for_reader(reader, port, refill).1) {
            let reply = redis.call(&copy).await;
            assert!(reply == ":1" || reply.starts_with("-OOM the serial databases are full"), "{copy}: {reply}");
        }

        let _readers = stall(peer, port, |reader| call.for_reader(reader, port, refill).0).await;
        assert_eq!(redis.call("GET missing").await, "nil");
        println!("{}: {:?}", call.text, peer.process_status().lines().find(|line| line.starts_with("VmHWM")));

        assert!(redis.call("CLIENT KILL TYPE normal").await.starts_with(':'));
        until("the budget is free", async || (info_number(&mut redis, "used_memory_buffers").await < 1_000).then_some(())).await;
    }

    // The pops that nobody has read return to their keys.
    peer.until_idle().await;
    peer.assert_peak_memory_below(MEMORY_BYTES_MIN);
}

#[tokio::test]
async fn every_growing_reply_of_the_sharded_port_stays_within_the_memory_at_scale() {
    walk(
        "slow-sharded",
        Frontend::Resp,
        &["get", "getex", "getdel", "hget", "json.get", "keys", "pubsub", "sunion", "zrange", "eval"],
    )
    .await;
}

#[tokio::test]
async fn every_growing_reply_of_the_serial_port_stays_within_the_memory_at_scale() {
    walk("slow-serial", Frontend::Serial, &["get", "keys", "lrange", "blmove", "brpop", "xread", "xreadgroup", "zunion", "eval"])
        .await;
}

#[tokio::test]
async fn replies_of_many_short_elements_stay_within_the_memory() {
    let cluster = start("slow-ids", "256MiB").await;
    let peer = &cluster.peers[0];
    let mut redis = Redis::connect(peer.address_of(Frontend::Serial)).await;
    let pushes = vec![format!("RPUSH ids{}", " 12345678".repeat(20_000)); 20];
    assert_eq!(redis.pipeline(&pushes).await[19], ":400000");

    let _readers = stall(peer, Frontend::Serial, |_| b"LRANGE ids 0 -1\r\n".to_vec()).await;
    assert_eq!(redis.call("LPOP ids").await, "12345678");
    peer.assert_peak_memory_below(256 << 20);
}

#[tokio::test]
async fn pipelines_that_count_patterns_among_many_channels_stay_within_the_memory() {
    const CHANNELS: usize = 10_000;
    let cluster = start("slow-patterns", "128MiB").await;
    let peer = &cluster.peers[0];
    let mut subscriber = Redis::connect(peer.resp()).await;
    subscriber.call(&format!("SUBSCRIBE{}", String::from_iter((0..CHANNELS).map(|number| format!(" c{number}"))))).await;
    for _ in 1..CHANNELS {
        subscriber.next().await.unwrap();
    }

    let count = async |_| {
        let mut redis = Redis::connect(peer.resp()).await;
        // After small replies, a connection starts a whole pipeline at once.
        redis.pipeline(&vec!["GET missing".into(); 100]).await;
        assert_eq!(redis.pipeline(&vec!["PUBSUB NUMPAT".into(); 128]).await, [":0"; 128]);
    };
    join_all((0..4).map(count)).await;
    peer.assert_peak_memory_below(MEMORY_BYTES_MIN);
}

#[tokio::test]
async fn requests_that_wait_for_memory_run_once_and_in_order() {
    let cluster = start("slow-order", "128MiB").await;
    let address = cluster.peers[0].address_of(Frontend::Serial);
    let value = "v".repeat(3 << 20);
    let bulk = format!("${}\r\n{value}\r\n", value.len());
    let expected = format!(
        "*1\r\n*2\r\n$1\r\ns\r\n*1\r\n*2\r\n$3\r\n1-1\r\n*2\r\n$1\r\nf\r\n{bulk}+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n:1\r\n{bulk}:2\r\n"
    );

    let read = async |number| {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let commands = format!("XREAD BLOCK 0 STREAMS s $\r\nMULTI\r\nINCR {number}\r\nGET k\r\nEXEC\r\nINCR {number}\r\n");
        stream.write_all(commands.as_bytes()).await.unwrap();

        let mut received = vec![0; expected.len()];
        stream.read_exact(&mut received).await.unwrap();
        assert!(received == expected.as_bytes());
    };
    let write = async {
        let mut redis = Redis::connect(address).await;
        until("all wait", async || (info_number(&mut redis, "blocked_clients").await == READERS as u64).then_some(())).await;
        assert_eq!(redis.pipeline(&[format!("SET k {value}"), format!("XADD s 1-1 f {value}")]).await, ["+OK", "1-1"]);
    };
    tokio::join!(join_all((0..READERS).map(read)), write);
    cluster.peers[0].assert_peak_memory_below(MEMORY_BYTES_MIN);
}
