//! RESP connections: foreign protocols, oversized commands, blocked pipelines and connection slots.

use super::info_number;
use crate::harness::process::run;
use crate::harness::{Cluster, Folder, Frontend, Peer, tools, until};
use crate::resp_client::{Redis, encoded};
use std::process::Command;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

#[tokio::test]
async fn an_http_request_closes_the_connection_before_its_body_runs() {
    let cluster = Cluster::new("resp-http", 1).serving(&[Frontend::Resp]).form().await;
    for (head, errors) in
        [("POST / HTTP/1.0", 0), ("PUT / HTTP/1.1\r\nHost: localhost", 1), ("GET / HTTP/1.1\r\nhost:localhost", 1)]
    {
        let mut browser = Redis::connect(cluster.peers[0].resp()).await;
        browser.send(format!("{head}\r\n\r\nSET x 1\r\n").as_bytes()).await;
        for _ in 0..errors {
            assert!(browser.next().await.is_some_and(|reply| reply.starts_with("-ERR")));
        }
        assert_eq!(browser.next().await, None, "{head}");
    }
    assert_eq!(Redis::connect(cluster.peers[0].resp()).await.call("MGET x POST Host:").await, "[nil nil nil]");
    assert_eq!(cluster.peers[0].stderr().matches("sent HTTP to the RESP port").count(), 1);
}

#[tokio::test]
async fn a_command_over_a_limit_changes_nothing_and_keeps_the_connection() {
    // The buffer budget, 8 MiB, is smaller than the largest command.
    let cluster = Cluster::new("resp-oversized", 1).serving(&[Frontend::Resp]).flags(&["--memory", "128MiB"]).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    assert_eq!(redis.call("SET k kept").await, "+OK");
    let (commands, largest) = ("DEL k\r\n".repeat(2_400_000), "x".repeat(1 << 20));
    for (command, error) in [
        (vec!["SET", "k", &commands, "EX", "100"], "at most 16777216 bytes"),
        (vec!["KEYS", &commands[..2 << 20]], "at most 1048576 bytes"),
        ([vec!["MSET"], ["k", &largest].repeat(17)].concat(), "more than 16777216 bytes"),
        ([vec!["DEL"], vec!["k"; 131_072]].concat(), "at most 131072 arguments"),
        (vec!["MSET", "k", "lost", "", "v"], "a key must be 1 to 4096 bytes"),
        (vec!["DEL", "k", &largest], "a key must be 1 to 4096 bytes"),
    ] {
        let reply = redis.call_args(&command).await;
        assert!(reply.starts_with("-ERR ") && reply.contains(error), "{reply}");
        assert_eq!(redis.call("GET k").await, "kept");
    }
    cluster.check_events();
}

#[tokio::test]
async fn partial_commands_that_fill_the_budget_all_complete() {
    let cluster = Cluster::new("resp-crowded", 1).serving(&[Frontend::Resp]).flags(&["--memory", "128MiB"]).form().await;
    let command = encoded(&["SISMEMBER", "k", &"x".repeat(1 << 20)]);
    let (resume, resumed) = tokio::sync::watch::channel(false);
    let mut clients = JoinSet::new();
    for _ in 0..12 {
        let mut redis = Redis::connect(cluster.peers[0].resp()).await;
        let command = command.clone();
        let mut resumed = resumed.clone();
        clients.spawn(async move {
            redis.send(&command[..800_000]).await;
            resumed.changed().await.expect("the signal");
            redis.send(&command[800_000..]).await;
            redis.next().await
        });
    }
    let mut observer = Redis::connect(cluster.peers[0].resp()).await;
    until("full buffers", async || (info_number(&mut observer, "used_memory_buffers").await > 8 << 20).then_some(())).await;
    resume.send_replace(true);
    assert_eq!(clients.join_all().await, vec![Some(":0".to_string()); 12]);
}

#[tokio::test]
async fn a_pipeline_past_the_budget_reports_exactly_which_commands_ran() {
    let cluster = Cluster::new("resp-rejected", 1).serving(&[Frontend::Resp]).flags(&["--memory", "128MiB"]).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    let mut observer = Redis::connect(cluster.peers[0].resp()).await;
    let value = "x".repeat(100_000);
    redis.send(&[encoded(&["INCR", "n"]), encoded(&["ECHO", &value])].concat().repeat(1_000)).await;
    // The budget plus the commands in flight.
    assert!(info_number(&mut observer, "used_memory_buffers").await < (8 + 16) << 20);
    let mut replies = Vec::new();
    for _ in 0..2_000 {
        replies.push(redis.next().await.expect("a reply"));
    }
    let is_rejected = |reply: &String| reply.starts_with("-ERR not executed");
    assert!(replies[1] == value && replies.iter().any(is_rejected));
    let increments = replies.iter().step_by(2).filter(|reply| !is_rejected(reply)).count();
    assert_eq!(redis.call("GET n").await, increments.to_string());
    cluster.check_events();
}

#[tokio::test]
async fn resp_and_http_connections_have_tcp_keepalive() {
    if !tools::available("ss", &["--version"]) {
        return;
    }
    let cluster = Cluster::new("resp-keepalive", 1).serving(&[Frontend::Resp, Frontend::Http]).form().await;
    for address in [Frontend::Resp, Frontend::Http].map(|frontend| cluster.peers[0].address_of(frontend)) {
        let _idle = TcpStream::connect(address).await.expect("the listener accepts");
        until("a keepalive timer on the server's socket", async || {
            run(Command::new("ss").args(["-tno", "src", address])).await.stdout.contains("keepalive").then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn a_client_past_the_connection_limit_gets_an_error() {
    let folder = Folder::new("resp-busy");
    let mut peer = Peer::new(folder.path(), "peer");
    peer.serve(&[Frontend::Resp]);
    peer.wrapper = ["sh", "-c", "ulimit -n 256 && exec \"$@\"", "sh"].map(Into::into).into();
    peer.start().await;
    let mut clients = vec![Redis::connect(peer.resp()).await];
    for _ in 1..info_number(&mut clients[0], "maxclients").await {
        clients.push(Redis::connect(peer.resp()).await);
    }
    assert_eq!(Redis::connect(peer.resp()).await.next().await.as_deref(), Some("-ERR max number of clients reached"));
}
