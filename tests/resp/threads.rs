//! Frontend threads, and the batches in which their calls reach the core. The harness gives every peer three threads.

use super::metered::Metered;
use super::{assert_replies, info_number};
use crate::harness::process::{PROGRAM, command, run};
use crate::harness::{Cluster, Folder, Frontend, assert_contains, bytes, connect, get, put, until};
use crate::resp_client::Redis;
use std::collections::BTreeSet;
use tokio::task::JoinSet;

/// More than the threads of a peer, so that each thread gets some.
const CONNECTIONS: usize = 6;

async fn connections(address: &str) -> Vec<Redis> {
    let mut all = Vec::new();
    for _ in 0..CONNECTIONS {
        all.push(Redis::connect(address).await);
        assert_eq!(all.last_mut().unwrap().call("PING").await, "+PONG");
    }
    all
}

/// The voluntary context switches of each frontend thread, which grow whenever it has had work.
#[cfg(target_os = "linux")]
fn frontend_switches(process: u64) -> Vec<u64> {
    let tasks = std::fs::read_dir(format!("/proc/{process}/task")).unwrap();
    let statuses = tasks.filter_map(|task| std::fs::read_to_string(task.ok()?.path().join("status")).ok());
    let switches =
        |status: String| status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:")?.trim().parse().ok());
    statuses.filter(|status| status.starts_with("Name:\thenge-frontend\n")).filter_map(switches).collect()
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn the_flag_sets_the_number_of_threads_and_each_serves_connections() {
    for count in [0, 1, 4] {
        let cluster = Cluster::new(&format!("threads-{count}"), 1)
            .serving(&[Frontend::Resp])
            .flags(&["--frontend-threads", &count.to_string()])
            .form()
            .await;
        let mut all = connections(cluster.peers[0].resp()).await;
        let process = info_number(&mut all[0], "process_id").await;
        let before = frontend_switches(process);
        assert_eq!(before.len(), count);
        for redis in &mut all {
            assert_replies(redis, &[("SET k v", "+OK"), ("MGET k none", "[v nil]")]).await;
        }
        let have_worked = || frontend_switches(process).iter().zip(&before).all(|(after, before)| after > before);
        until("work on every thread", async || have_worked().then_some(())).await;
    }
}

#[tokio::test]
async fn too_many_threads_are_refused_from_every_source() {
    let folder = Folder::new("threads-refused");
    std::fs::write(folder.path().join("henge.toml"), "dir = \"data\"\nfrontend-threads = 300\n").unwrap();
    for (line, variable) in [("serve --frontend-threads 17", "1"), ("serve", "-1"), ("config check henge.toml", "1")] {
        let mut henge = command(PROGRAM);
        let output = run(henge.current_dir(folder.path()).env("HENGE_FRONTEND_THREADS", variable).args(line.split(' '))).await;
        assert_eq!(output.code, Some(2), "{output:?}");
        assert_contains(&output.stderr, &["frontend-threads", "16"]);
    }
}

#[tokio::test]
async fn clients_statistics_and_cursors_are_those_of_the_whole_peer() {
    let cluster = Cluster::new("threads-shared", 1).serving(&[Frontend::Resp]).form().await;
    let mut all = connections(cluster.peers[0].resp()).await;
    for (number, redis) in all.iter_mut().enumerate() {
        assert_replies(redis, &[(&format!("CLIENT SETNAME c{number}"), "+OK"), (&format!("SET key{number} v"), "+OK")]).await;
    }
    let list = all[0].call("CLIENT LIST").await;
    let fields = |name: &str| BTreeSet::from_iter(list.split_whitespace().filter(|field| field.starts_with(name)));
    assert_eq!((fields("id=").len(), fields("name=c").len()), (CONNECTIONS, CONNECTIONS), "{list}");
    assert_eq!(fields("cmd="), ["cmd=client", "cmd=set"].into());
    assert_eq!(info_number(&mut all[1], "total_commands_processed").await, 3 * CONNECTIONS as u64 + 2);
    assert_eq!(info_number(&mut all[2], "connected_clients").await, CONNECTIONS as u64);
    let (mut cursor, mut keys) = ("0".to_string(), 0);
    for index in (0..CONNECTIONS).cycle() {
        let page = all[index].call(&format!("SCAN {cursor} COUNT 1")).await;
        (cursor, keys) = (page[1..].split(' ').next().unwrap().to_string(), keys + page.matches("key").count());
        if cursor == "0" {
            break;
        }
        assert!(page.starts_with('['), "{page}");
    }
    assert_eq!(keys, CONNECTIONS);
}

#[tokio::test]
async fn pipelines_keep_their_order_and_a_hot_key_stays_exact_across_threads() {
    const ROUNDS: usize = 150;
    for threads in ["0", "3"] {
        let metered = Metered::start(&format!("threads-order-{threads}"), 4, &["--frontend-threads", threads]).await;
        let round = async |attempt: usize| {
            let mut clients = JoinSet::new();
            for (client, mut redis) in connections(&metered.addresses[0]).await.into_iter().enumerate() {
                clients.spawn(async move {
                    let (own, counter) = (format!("own{client}"), format!("counter{attempt}"));
                    let commands =
                        |n| [format!("SET {own} {n}"), "GET none".into(), format!("GET {own}"), format!("INCR {counter}")];
                    let replies = redis.pipeline(&Vec::from_iter((0..ROUNDS).flat_map(commands))).await;
                    for (n, replies) in replies.chunks(4).enumerate() {
                        assert_eq!(replies[..3], ["+OK", "nil", &n.to_string()]);
                    }
                    Vec::from_iter(replies.into_iter().skip(3).step_by(4))
                });
            }
            BTreeSet::from_iter(clients.join_all().await.concat())
        };
        let sums = metered.while_ordered(round).await;
        assert_eq!(sums, (1..=CONNECTIONS * ROUNDS).map(|sum| format!(":{sum}")).collect());
    }
}

#[tokio::test]
async fn each_get_of_a_pipeline_has_its_own_reply_or_error() {
    let cluster = Cluster::new("threads-gets", 1).serving(&[Frontend::Resp]).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    let large = "x".repeat(2 << 20);
    assert_eq!(redis.call_args(&["SET", "large", &large]).await, "+OK");
    assert_replies(&mut redis, &[("SET text v", "+OK"), ("SADD set a", ":1"), ("INCR counter", ":1")]).await;
    let keys = ["text", "set", "large", "none", &"k".repeat(5_000), "counter", "large", "text"];
    let replies = redis.pipeline(&keys.map(|key| format!("GET {key}"))).await;
    let too_long = "-ERR a key must be 1 to 4096 bytes, got 5000";
    assert!(replies == ["v", super::WRONG_TYPE, &large, "nil", too_long, "1", &large, "v"]);
}

/// Without a cautious start, each connection would hold 128 values.
#[tokio::test]
async fn clients_that_do_not_read_large_values_hold_a_bounded_number_of_them() {
    let cluster = Cluster::new("threads-unread", 1).serving(&[Frontend::Resp]).flags(&["--memory", "128MiB"]).form().await;
    let mut all = connections(cluster.peers[0].resp()).await;
    let (mut observer, value) = (all.remove(0), "x".repeat(1_000_000));
    assert_eq!(observer.call_args(&["SET", "k", &value]).await, "+OK");
    for redis in &mut all {
        redis.send("GET k\r\n".repeat(200).as_bytes()).await;
    }
    until("full buffers", async || (info_number(&mut observer, "used_memory_buffers").await > 8 << 20).then_some(())).await;
    for redis in &mut all {
        assert!(redis.next().await.as_ref() == Some(&value));
        assert!(info_number(&mut observer, "used_memory_buffers").await < CONNECTIONS as u64 * (20 << 20));
    }
}

/// One request at a time would take at least a step each. The margin is for timers, and for input that arrives in pieces.
#[tokio::test]
async fn many_reads_take_few_steps_of_the_core_from_every_frontend() {
    const READS: usize = 1_000;
    let metered = Metered::start("threads-batches", 1, &[]).await;
    let (mut redis, client) = (Redis::connect(&metered.addresses[0]).await, connect(&metered.cluster.addresses()).await);
    client.put(put("key", bytes(b"v"))).await.unwrap();
    let steps = async || {
        let metrics = metered.http(0).metrics().await;
        metrics.lines().find_map(|line| line.strip_prefix("henge_step_seconds_count ")?.parse::<usize>().ok()).unwrap()
    };
    let mut counts = vec![steps().await];
    assert_eq!(redis.pipeline(&vec!["GET key".to_string(); READS]).await, ["v"; READS]);
    counts.push(steps().await);
    assert_eq!(redis.call(&format!("MGET{}", " key".repeat(READS))).await.matches('v').count(), READS);
    counts.push(steps().await);
    let body = serde_json::json!({ "keys": vec!["key"; READS] }).to_string();
    let response = metered.http(0).call("POST /batch/get", &body, 200).await;
    assert_eq!(response.matches(r#""status":200"#).count(), READS, "{response}");
    counts.push(steps().await);
    let read = |client: henge::client::Client| async move { client.get(get("key")).await.is_ok() };
    assert_eq!(JoinSet::from_iter((0..READS).map(|_| read(client.clone()))).join_all().await, [true; READS]);
    counts.push(steps().await);
    assert!(counts.windows(2).all(|pair| pair[1] - pair[0] < READS / 5), "{counts:?}");
}
