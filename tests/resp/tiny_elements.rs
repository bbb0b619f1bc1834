//! A collection of tiny elements takes several times its size once it is decoded. No command may take its peer beyond `--memory`.
//!
//! The walk takes its commands from the peer's own table, and tries each with every form of arguments.

use super::serial::{connect, integer_reply, start};
use super::{assert_replies, last_reply};
use crate::harness::{Frontend, henge, machine, sized};
use crate::resp_client::{Redis, encoded};
use henge::unstable::limits::MEMORY_BYTES_MIN;
use std::collections::BTreeSet;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

/// Arguments that cover all or most of the key `k`.
const FORMS: &str = "*; k; ENCODING k; k 0 -1; k 1 -2; k 9999999; k -1000000; k 0 COUNT 9999999; k 0 1; k 1 COUNT 0; k to; \
    k -inf +inf; k +inf -inf; k - +; k + -; 1 k; to k; to 1 k; to k 0 -1; k ALPHA; k BY nosort STORE to; \
    1 k LEFT COUNT 9999999; 1 1 k LEFT COUNT 9999999; 1 k MIN COUNT 9999999; 1 1 k MIN COUNT 9999999; \
    k -180 -85 9999 km WITHCOORD; k FROMLONLAT -180 -85 BYRADIUS 9999 km WITHCOORD; \
    STREAMS k 0; GROUP g c STREAMS k >; STREAM k FULL COUNT 0; k MAXLEN 0 ACKED";

/// Fails only in henge, and so undoes its block.
const UNDO: &str = "SETRANGE undo 20000000 x";

struct Shape {
    name: &'static str,
    /// Lua that adds element `i`.
    add: &'static str,
    /// Commands that the walk must see refused.
    refused: &'static [&'static str],
}

const SHAPES: [Shape; 6] = [
    Shape {
        name: "list",
        add: "'RPUSH', 'k', i % 2, i, i % 2, i, i % 2, i, i % 2, i",
        refused: &["lrange", "lpop", "lrem", "copy"],
    },
    Shape { name: "sorted-set", add: "'ZADD', 'k', i, i", refused: &["zunionstore", "zrange", "zpopmin"] },
    Shape { name: "set", add: "'SADD', 'k', i, -i", refused: &["smembers", "sunionstore", "spop"] },
    Shape { name: "hash", add: "'HSET', 'k', i, 1, -i, 1", refused: &["hgetall", "hscan"] },
    Shape { name: "stream", add: "'XADD', 'k', '*', 'f', i", refused: &["xrange", "xreadgroup", "xinfo"] },
    Shape { name: "keys", add: "'MSET', i, 1, -i, 1", refused: &["keys"] },
];

/// Adds the elements from `first` on. False if the database is full.
async fn add_elements(redis: &mut Redis, add: &str, first: usize, count: usize) -> bool {
    let script = format!("for i = {first}, {} do redis.call({add}) end", first + count - 1);
    let reply = redis.call_args(&["EVAL", &script, "0"]).await;
    assert!(reply == "nil" || reply.starts_with("-OOM the serial databases are full"), "{reply}");
    reply == "nil"
}

/// The first line of a command's reply, whose rest is not parsed.
async fn first_line(connection: &mut BufReader<TcpStream>, command: &str) -> String {
    const MARK: &[u8] = b"$3\r\nend\r\n";
    let words = Vec::from_iter(command.split(' '));
    connection.write_all(&[encoded(&words), encoded(&["ECHO", "end"])].concat()).await.unwrap();

    let mut line = String::new();
    connection.read_line(&mut line).await.unwrap();
    let mut rest = Vec::new();
    while !rest.ends_with(MARK) {
        assert!(connection.read_buf(&mut rest).await.unwrap() > 0, "{command}");
    }
    line
}

#[tokio::test]
async fn no_command_on_a_database_full_of_tiny_elements_exceeds_the_memory_at_scale() {
    machine::reserve_a_core();
    for shape in &SHAPES[..sized(2, SHAPES.len())] {
        let cluster = start(&format!("tiny-{}", shape.name), 1, &["--memory", "128MiB", "--sync", "never"]).await;
        let mut redis = connect(&cluster, 0).await;
        let mut first = 1;
        while add_elements(&mut redis, shape.add, first, 10_000).await {
            first += 10_000;
        }
        redis.call("XGROUP CREATE k g 0").await;

        let address = cluster.peers[0].address_of(Frontend::Serial);
        let mut reader = BufReader::new(TcpStream::connect(address).await.unwrap());
        let mut refused = BTreeSet::new();
        for name in redis.call("COMMAND LIST").await.trim_matches(['[', ']']).split(' ') {
            let info = redis.call(&format!("COMMAND INFO {name}")).await;
            for command in FORMS.split("; ").map(|form| format!("{name} {form}")) {
                let reply = if info.contains("+write") {
                    last_reply(&mut redis, &format!("MULTI; {command}; {UNDO}; EXEC")).await
                } else if info.contains("+readonly") {
                    first_line(&mut reader, &command).await
                } else {
                    break;
                };
                if reply.starts_with("-OOM the request needs more") {
                    refused.insert(name.to_string());
                }
            }
            println!("after {name} on the {}", shape.name);
            cluster.peers[0].assert_peak_memory_below(MEMORY_BYTES_MIN);
        }

        assert!(!refused.contains("object"), "it copies nothing");
        assert!(shape.refused.iter().all(|name| refused.contains(*name)), "{}: {refused:?}", shape.name);
    }
}

#[tokio::test]
async fn a_large_result_that_fits_waits_for_its_memory_and_runs_once() {
    const MEMBERS: usize = 150_000;
    let cluster = start("tiny-fits", 1, &["--memory", "256MiB", "--sync", "never"]).await;
    let mut redis = connect(&cluster, 0).await;
    assert!(add_elements(&mut redis, "'ZADD', 'k', i, i", 1, MEMBERS).await);

    assert_eq!(last_reply(&mut redis, "MULTI; INCR runs; ZUNIONSTORE to 1 k; EXEC").await, format!("[:1 :{MEMBERS}]"));
    // A script must not be able to catch the lack of a reservation.
    let script = "redis.call('INCR', 'runs') return redis.pcall('ZRANGESTORE', 'to', 'k', 1, -1)";
    assert_eq!(redis.call_args(&["EVAL", script, "0"]).await, format!(":{}", MEMBERS - 1));
    assert_replies(&mut redis, &[("GET runs", "2"), ("ZRANGE to 4095 4096", "[4097 4098]")]).await;
    assert!(!henge(&["status", "--wide", "--peer", &cluster.peers[0].address]).await.stdout.contains("aborted"));

    let removals = [("ZREMRANGEBYSCORE k -inf 100000", ":100000"), ("ZREMRANGEBYSCORE k 140001 +inf", ":10000")];
    assert_replies(&mut redis, &removals).await;
    assert_replies(&mut redis, &[("ZRANK k 100001", ":0"), ("ZREVRANK k 140000", ":0"), ("ZSCORE k 7", "nil")]).await;
}

#[tokio::test]
async fn the_restore_of_a_large_hash_stays_within_the_memory_at_scale() {
    let (mebibytes, fields) = sized((128, 380_000), (160, 500_000));
    machine::reserve_a_core();
    let source = start("tiny-dump", 1, &["--sync", "never"]).await;
    let mut writer = connect(&source, 0).await;
    for first in (1..=fields).step_by(20_000) {
        assert!(add_elements(&mut writer, "'HSET', 'k', 'f' .. i, 'v' .. i", first, 20_000).await);
    }

    let address = source.peers[0].address_of(Frontend::Serial);
    let mut dump = BufReader::new(TcpStream::connect(address).await.unwrap());
    dump.write_all(b"DUMP k\r\n").await.unwrap();
    let mut header = String::new();
    dump.read_line(&mut header).await.unwrap();
    let mut payload = vec![0; header[1..].trim().parse::<usize>().unwrap() + 2];
    dump.read_exact(&mut payload).await.unwrap();

    let target = start("tiny-restore", 1, &["--memory", &format!("{mebibytes}MiB"), "--sync", "never"]).await;
    let mut redis = connect(&target, 0).await;
    redis.send(&[b"*4\r\n$7\r\nRESTORE\r\n$1\r\nk\r\n$1\r\n0\r\n", header.as_bytes(), &payload].concat()).await;
    assert_eq!(redis.next().await.unwrap(), "+OK");
    assert_eq!(integer_reply(&mut redis, "HLEN k").await, fields);
    assert_eq!(redis.call("HGET k f4097").await, "v4097");
    target.peers[0].assert_peak_memory_below(mebibytes << 20);
}
