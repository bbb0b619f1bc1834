//! Pipelines of large commands stay within `--memory`, and leave the peer to other clients in between.

use crate::harness::budget::Budget;
use crate::resp_client::{Redis, encoded};
use futures_util::FutureExt;
use futures_util::future::join_all;
use rustix::process::Signal;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{interval, sleep, timeout};

const MEMBERS: usize = 30_000;
const PIPELINE: usize = 128;

fn members() -> Vec<String> {
    (0..MEMBERS).map(|number| format!("m{number:05}")).collect()
}

/// Adds the members with a command such as `ZADD z`, in which `arguments` gives the words for one of them.
async fn fill(redis: &mut Redis, command: &str, arguments: fn(&str) -> String) {
    for part in members().chunks(2_000) {
        let words = Vec::from_iter(part.iter().map(|member| arguments(member)));
        assert_eq!(redis.call(&format!("{command} {}", words.join(" "))).await, format!(":{}", part.len()));
    }
}

/// Sends commands in one write, and compares each reply with its expected bytes. Parsing them would take longer than the peer does.
///
/// Small replies come first, so that nothing prepares the connection for large ones.
async fn assert_pipeline(address: &str, small: (&str, &[u8]), large: &[(String, &[u8])]) {
    let small = (small.0.to_string(), small.1);
    let exchanges = Vec::from_iter(std::iter::repeat_n(&small, 200).chain(large));
    let commands = exchanges.iter().flat_map(|(command, _)| encoded(&Vec::from_iter(command.split(' '))));

    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(&Vec::from_iter(commands)).await.unwrap();
    for (command, expected) in exchanges {
        let mut reply = vec![0; expected.len()];
        // An error is shorter than the expected reply, whose end would never come.
        let start = stream.read(&mut reply).await.unwrap();
        assert!(reply[0] == expected[0], "{command}: {}", reply[..start.min(200)].escape_ascii());
        stream.read_exact(&mut reply[start..]).await.unwrap();
        assert!(reply == *expected, "{command}: {}", reply[..reply.len().min(200)].escape_ascii());
    }
}

#[tokio::test]
async fn long_ranges_after_small_replies_stay_within_the_memory() {
    let budget = Budget::form("resp-large-ranges", 3, &[]).await;
    fill(&mut budget.redis().await, "ZADD z", |member| format!("0 {member}")).await;

    let reply = encoded(&Vec::from_iter(members().iter().map(String::as_str)));
    let ranges = vec![("ZRANGE z 0 -1".to_string(), &reply[..]); PIPELINE];
    let load = assert_pipeline(budget.cluster.peers[0].resp(), ("ZRANGE z 0 0", b"*1\r\n$6\r\nm00000\r\n"), &ranges);
    budget.run(load).await.assert_interleaved();
}

#[tokio::test]
async fn whole_hashes_stay_within_the_memory_and_in_order_with_writes() {
    let budget = Budget::form("resp-large-hashes", 1, &[]).await;
    fill(&mut budget.redis().await, "HSET h", |member| format!("{member} v")).await;

    let members = members();
    let mut fields = Vec::from_iter(members.iter().flat_map(|member| [member.as_str(), "v"]));
    let before = encoded(&fields);
    fields[1] = "w";
    let after = encoded(&fields);

    let mut commands = vec![("HGETALL h".to_string(), &before[..]); PIPELINE / 2];
    commands.insert(5, ("HGETALL missing".into(), b"*0\r\n"));
    commands.push(("HSET h m00000 w".into(), b":0\r\n"));
    commands.push(("HGETALL h".into(), &after));
    let load = assert_pipeline(budget.cluster.peers[0].resp(), ("HGETALL missing", b"*0\r\n"), &commands);
    budget.run(load).await.assert_interleaved();
}

#[tokio::test]
async fn counts_after_watch_run_one_at_a_time() {
    let budget = Budget::form("resp-large-watched", 1, &[]).await;
    let mut redis = budget.redis().await;
    fill(&mut redis, "ZADD z", |member| format!("0 {member}")).await;
    assert_eq!(redis.call("WATCH z").await, "+OK");

    let load = async { assert_eq!(redis.pipeline(&vec!["ZCARD z".to_string(); 20]).await, vec![format!(":{MEMBERS}"); 20]) };
    budget.run(load).await.assert_interleaved();
}

#[tokio::test]
async fn large_strings_stay_within_the_memory_with_many_clients() {
    let budget = Budget::form("resp-large-strings", 1, &["--sync", "never"]).await;
    let address = budget.cluster.peers[0].resp();
    let value = "x".repeat(512 << 10);
    let reply = format!("${}\r\n{value}\r\n", value.len());
    let reads = Vec::from_iter((0..PIPELINE).map(|number| (format!("GET k{number}"), reply.as_bytes())));

    let load = async {
        let mut redis = budget.redis().await;
        for number in 0..PIPELINE {
            assert_eq!(redis.call_args(&["SET", &format!("k{number}"), &value]).await, "+OK");
        }
        assert!(redis.call("MGET k0 missing k1").await == format!("[{value} nil {value}]"));

        let pipeline = || assert_pipeline(address, ("GET missing", b"$-1\r\n"), &reads);
        tokio::join!(pipeline(), pipeline(), pipeline(), pipeline(), pipeline(), pipeline());

        // Each of these replies is built whole before it is sent.
        let keys = Vec::from_iter((0..PIPELINE / 2).map(|number| format!("k{number}")));
        let values = encoded(&vec![value.as_str(); keys.len()]);
        let all = [(format!("MGET {}", keys.join(" ")), &values[..])];
        let mget = || assert_pipeline(address, ("GET missing", b"$-1\r\n"), &all);
        tokio::join!(mget(), mget(), mget(), mget(), mget(), mget(), mget(), mget(), mget(), mget());
    };
    budget.run(load).await;
}

/// Stores `count` large strings under one hash tag. Returns their keys and their value.
async fn store_strings(budget: &Budget, count: usize) -> (Vec<String>, String) {
    let keys = Vec::from_iter((0..count).map(|number| format!("{{t}}{number}")));
    let value = "x".repeat(1_000_000);
    let mut redis = budget.redis().await;
    for key in &keys {
        assert_eq!(redis.call_args(&["SET", key, &value]).await, "+OK");
    }
    (keys, value)
}

/// Runs the same pipeline on several connections at once.
async fn assert_pipelines(address: &str, connections: usize, large: &[(String, &[u8])]) {
    join_all((0..connections).map(|_| assert_pipeline(address, ("GET missing", b"$-1\r\n"), large))).await;
}

/// The exchanges of a MULTI block.
fn block(commands: impl Iterator<Item = String>, reply: &[u8]) -> Vec<(String, &[u8])> {
    let mut exchanges = vec![("MULTI".to_string(), &b"+OK\r\n"[..])];
    exchanges.extend(commands.map(|command| (command, &b"+QUEUED\r\n"[..])));
    exchanges.push(("EXEC".to_string(), reply));
    exchanges
}

#[tokio::test]
async fn blocks_with_large_replies_wait_for_room_and_write_once() {
    const READS: usize = 40;
    let budget = Budget::form("resp-large-blocks", 1, &["--resp-allow", "scripts,batch-multi"]).await;
    let address = budget.cluster.peers[0].resp();
    let (_, value) = store_strings(&budget, 1).await;
    let mut values = vec![value.as_str(); READS];
    let reads = || std::iter::repeat_n("GET {t}0".to_string(), READS);

    let load = async {
        assert_pipelines(address, 8, &block(reads(), &encoded(&values))).await;

        // A block that takes locks, one with a script, and a batch. The last command of each returns an empty string.
        values.push("");
        let reply = encoded(&values);
        let mut redis = budget.redis().await;
        for last in ["GETSET {t}empty ", "EVAL redis.call('INCR',KEYS[1]);return'' 1 {t}count", "GETRANGE other 0 1"] {
            assert_eq!(redis.call_args(&["SET", "{t}empty", ""]).await, "+OK");
            assert_pipelines(address, 6, &block(reads().chain([last.to_string()]), &reply)).await;
        }
        assert_eq!(redis.call("GET {t}count").await, "6");

        let replies = redis.pipeline(&["MULTI", "INCR {t}count", "GET {t}0", "EXEC", "GET {t}count"].map(String::from)).await;
        assert!(replies[3..] == [format!("[:7 {value}]"), "7".to_string()]);
    };
    budget.run(load).await;
}

#[tokio::test]
async fn writes_that_return_large_values_wait_for_room() {
    let budget = Budget::form("resp-large-exchanges", 1, &["--sync", "never"]).await;
    let (keys, value) = store_strings(&budget, 40).await;
    let reply = format!("${}\r\n{value}\r\n", value.len());

    let commands = Vec::from_iter(keys.iter().map(|key| (format!("SET {key} new NX GET"), reply.as_bytes())));
    budget.run(assert_pipelines(budget.cluster.peers[0].resp(), 12, &commands)).await;
}

#[tokio::test]
async fn large_reads_at_peers_that_do_not_own_the_keys_stay_within_the_memory() {
    let budget = Budget::form("resp-large-forwarded", 5, &["--sync", "never"]).await;
    let (keys, value) = store_strings(&budget, 24).await;
    let reply = format!("${}\r\n{value}\r\n", value.len());
    let reads = Vec::from_iter(keys.iter().map(|key| (format!("GET {key}"), reply.as_bytes())));

    let load = async {
        let mut visited = 0;
        for peer in &budget.cluster.peers {
            if peer.http().metrics().await.contains("\nhenge_keys 0\n") {
                assert_pipelines(peer.resp(), 8, &reads).await;
                visited += 1;
            }
        }
        assert_eq!(visited, 2);
    };
    budget.run(load).await;
}

/// Five peers with the least memory, and `count` large strings from `k0` on. Returns the reply to a read of one.
async fn spread_strings(name: &str, count: usize) -> (Budget, String) {
    let budget = Budget::form_with_least_memory(name, 5, &["--sync", "never"]).await;
    let value = "x".repeat(900_000);
    let mut redis = budget.redis().await;
    for number in 0..count {
        assert_eq!(redis.call_args(&["SET", &format!("k{number}"), &value]).await, "+OK");
    }
    (budget, format!("${}\r\n{value}\r\n", value.len()))
}

#[tokio::test]
async fn large_reads_from_several_owners_stay_within_the_memory_also_while_one_is_frozen() {
    const KEYS: usize = 20;
    let (mut budget, reply) = spread_strings("resp-large-spread", KEYS).await;
    let reads = Vec::from_iter((0..KEYS).map(|number| (format!("GET k{number}"), reply.as_bytes())));
    budget.run(assert_pipelines(budget.cluster.peers[0].resp(), 24, &reads)).await;

    budget.cluster.peers[4].signal(Signal::STOP);
    budget.run(assert_pipelines(budget.cluster.peers[0].resp(), 24, &reads)).await;
}

#[tokio::test]
async fn large_writes_stay_within_the_least_memory_while_a_peer_is_frozen() {
    const KEYS: usize = 20;
    let mut budget = Budget::form_with_least_memory("resp-large-frozen", 3, &["--sync", "never"]).await;
    let value = "y".repeat(900_000);

    let write_all = async |mut redis: Redis| {
        for number in 0..KEYS {
            assert_eq!(redis.call_args(&["SET", &format!("k{number}"), &value]).await, "+OK");
        }
    };
    budget.cluster.peers[2].signal(Signal::STOP);
    let clients = join_all((0..12).map(|_| budget.redis())).await;
    budget.run(join_all(clients.into_iter().map(write_all)).map(drop)).await;
}

#[tokio::test]
async fn contended_changes_of_the_expiry_of_large_strings_are_slowed_and_not_refused() {
    const KEYS: usize = 24;
    let (budget, reply) = spread_strings("resp-large-getex", KEYS).await;
    let commands = Vec::from_iter((0..KEYS).map(|number| (format!("GETEX k{number} EX 1000"), reply.as_bytes())));

    let load = async {
        join_all(budget.cluster.peers.iter().map(|peer| assert_pipelines(peer.resp(), 1, &commands))).await;
    };
    budget.run(load).await;
}

/// More than twice the buffer budget, in values of 1 MB.
const UNREAD_VALUES: usize = 45;

/// Returns a connection whose unread reply fills the peer's buffers.
async fn leave_reply_unread(budget: &Budget, key: &str) -> TcpStream {
    let mut stuck = TcpStream::connect(budget.cluster.peers[0].resp()).await.unwrap();
    stuck.write_all(&encoded(&[&["MGET"][..], &[key; UNREAD_VALUES]].concat())).await.unwrap();
    stuck.peek(&mut [0]).await.unwrap();
    stuck
}

#[tokio::test]
async fn a_client_that_takes_no_reply_holds_up_no_smaller_mget_or_block() {
    let budget = Budget::form("resp-large-stuck", 1, &[]).await;
    let mut redis = budget.redis().await;
    let large = "x".repeat(1_000_000);
    let medium = "y".repeat(200_000);
    for (key, value) in [("large", &large), ("u", &medium), ("v", &medium)] {
        assert_eq!(redis.call(&format!("SET {key} {value}")).await, "+OK");
    }

    let mut stuck = leave_reply_unread(&budget, "large").await;
    assert!(redis.call("MGET u v").await == format!("[{medium} {medium}]"));
    let reads = std::iter::repeat_n("GET large".to_string(), 5);
    assert_pipelines(budget.cluster.peers[0].resp(), 2, &block(reads, &encoded(&[large.as_str(); 5]))).await;

    // Had the other client waited for this one to be disconnected, the reply would be cut short.
    let expected = encoded(&[large.as_str(); UNREAD_VALUES]);
    let mut reply = vec![0; expected.len()];
    stuck.read_exact(&mut reply).await.unwrap();
    assert!(reply == expected);
}

/// More than the overdraft that blocks share, in values of 1 MB.
const LONG_BLOCK_VALUES: usize = 20;

#[tokio::test]
async fn a_client_that_takes_no_reply_is_disconnected_if_another_needs_the_memory() {
    let budget = Budget::form("resp-large-displaced", 1, &[]).await;
    let peer = &budget.cluster.peers[0];
    let (keys, value) = store_strings(&budget, 1).await;
    let mut stuck = leave_reply_unread(&budget, &keys[0]).await;

    let reads = std::iter::repeat_n(format!("GET {}", keys[0]), LONG_BLOCK_VALUES);
    budget.run(assert_pipelines(peer.resp(), 1, &block(reads, &encoded(&[value.as_str(); LONG_BLOCK_VALUES])))).await;

    assert!(stuck.read_to_end(&mut Vec::new()).await.unwrap() < UNREAD_VALUES * value.len());
    assert!(peer.stderr().contains("closed a Redis client that held up others"), "it has only timed out");
}

#[tokio::test]
async fn a_slow_client_keeps_its_reply_although_another_needs_the_memory() {
    let budget = Budget::form("resp-large-slow", 1, &[]).await;
    let (keys, value) = store_strings(&budget, 1).await;
    let mut slow = leave_reply_unread(&budget, &keys[0]).await;

    let read = async {
        // At 400 kB a second, for twice as long as a client may read nothing.
        const PIECE_BYTES: usize = 20_000;
        const SLOW_BYTES: usize = 80 * PIECE_BYTES;
        let expected = encoded(&[value.as_str(); UNREAD_VALUES]);
        let mut reply = vec![0; expected.len()];
        let mut ticks = interval(Duration::from_millis(50));
        for piece in reply[..SLOW_BYTES].chunks_mut(PIECE_BYTES) {
            ticks.tick().await;
            slow.read_exact(piece).await.unwrap();
        }
        slow.read_exact(&mut reply[SLOW_BYTES..]).await.unwrap();
        assert!(reply == expected);
    };

    let values = encoded(&[value.as_str(); LONG_BLOCK_VALUES]);
    let waiting = block(std::iter::repeat_n(format!("GET {}", keys[0]), LONG_BLOCK_VALUES), &values);
    tokio::join!(read, assert_pipelines(budget.cluster.peers[0].resp(), 1, &waiting));
}

/// Takes at most 10 MB of replies a second.
async fn read_slowly(mut stream: TcpStream) {
    let mut piece = vec![0; 200_000];
    while stream.read_exact(&mut piece).await.is_ok() {
        sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn a_block_that_waits_for_room_does_not_run_once_its_client_has_given_up() {
    const CLIENT_TIMEOUT: Duration = Duration::from_secs(1);
    let budget = Budget::form("resp-large-abandoned", 1, &[]).await;
    let mut redis = budget.redis().await;
    assert_eq!(redis.call(&format!("SET {{a}}large {}", "x".repeat(1_000_000))).await, "+OK");

    let mut impatient = budget.redis().await;
    assert_eq!(impatient.call("MULTI").await, "+OK");
    for command in std::iter::repeat_n("GET {a}large", LONG_BLOCK_VALUES).chain(["SET {a}k old"]) {
        assert_eq!(impatient.call(command).await, "+QUEUED");
    }
    let slow = tokio::spawn(read_slowly(leave_reply_unread(&budget, "{a}large").await));
    impatient.send(&encoded(&["EXEC"])).await;
    assert!(timeout(CLIENT_TIMEOUT, impatient.next()).await.is_err(), "the block did not have to wait");
    impatient.finish().await;

    assert_eq!(redis.call("SET {a}k new").await, "+OK");
    slow.abort();
    let reply = impatient.next().await.expect("a reply");
    assert!(reply.starts_with("-UNAVAILABLE "), "{reply:.100}");
    assert_eq!(redis.call("GET {a}k").await, "new");
}
