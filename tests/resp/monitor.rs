//! MONITOR.

use super::serial::{connect, run, start};
use super::{info_number, last_reply};
use crate::harness::{Cluster, Frontend, assert_contains, until};
use crate::resp_client::Redis;

/// The next lines, each without its time and its client's port.
async fn lines(monitor: &mut Redis, count: usize) -> Vec<String> {
    let mut lines = Vec::new();
    for _ in 0..count {
        let line = monitor.next().await.expect("the monitor stays connected");
        let (source, command) = line.split_once(" [").and_then(|(_, rest)| rest.split_once("] ")).expect(&line);
        lines.push(format!("{} {}", source.split(':').next().unwrap(), command.replace('"', "")));
    }
    lines
}

#[tokio::test]
async fn an_admin_sees_the_commands_of_all_peers_without_passwords_until_its_token_is_revoked() {
    let cluster = start("monitor", 2, &["--sync", "never"]).await;
    let admin = format!("AUTH {}", run(&cluster, "token create operator --rights admin", 0).await.trim());
    let app = format!("AUTH {}", run(&cluster, "token create app --rights write", 0).await.trim());
    let mut client = connect(&cluster, 1).await;
    until("the token has spread", async || (client.call(&app).await == "+OK").then_some(())).await;
    assert_contains(&client.call("MONITOR").await, &["-NOPERM"]);

    let mut monitor = connect(&cluster, 0).await;
    assert_eq!(monitor.call(&admin).await, "+OK");
    // The ports of a new cluster begin to answer each other a moment after it has formed.
    until("both peers answer", async || monitor.call("CLIENT LIST").await.contains("user=app").then_some(())).await;
    assert_eq!(monitor.call("MONITOR").await, "+OK");

    let hidden = format!("{app}; HELLO 2 AUTH default {0}; AUHT {0}; CONFIG SET requirepass {0}", &app[5..]);
    last_reply(
        &mut client,
        &format!("{hidden}; SELECT 3; MULTI; SET k v; EXEC; EVAL redis.pcall('AUTH',1);redis.call('GET','k') 0"),
    )
    .await;
    let expected = [
        "0 127.0.0.1 AUTH (redacted)",
        "0 127.0.0.1 HELLO 2 AUTH (redacted) (redacted)",
        "0 127.0.0.1 SELECT 3",
        "3 127.0.0.1 MULTI",
        "3 127.0.0.1 SET k v",
        "3 127.0.0.1 EXEC",
        "3 127.0.0.1 EVAL redis.pcall('AUTH',1);redis.call('GET','k') 0",
        "3 lua GET k",
    ];
    assert_eq!(lines(&mut monitor, expected.len()).await, expected);

    run(&cluster, "token revoke operator", 0).await;
    assert_eq!(monitor.next().await, None);
}

#[tokio::test]
async fn a_monitor_that_does_not_read_is_disconnected() {
    let cluster = start("monitor-slow", 1, &["--memory", "128MiB"]).await;
    let mut monitor = connect(&cluster, 0).await;
    assert_eq!(monitor.call("MONITOR").await, "+OK");

    // Each of these bytes takes four in a line.
    let commands = vec![format!("EXISTS {0} {0}", "\x01".repeat(4_000)); 50];
    let mut client = connect(&cluster, 0).await;
    until("the monitor is disconnected", async || {
        assert_eq!(client.pipeline(&commands).await, [":0"; 50]);
        (info_number(&mut client, "connected_clients").await == 1).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_peer_without_a_cluster_says_so() {
    let mut cluster = Cluster::new("monitor-unformed", 1).serving(&[Frontend::Serial]);
    cluster.start().await;
    assert_contains(&connect(&cluster, 0).await.call("MONITOR").await, &["-ERR", "henge form"]);
}
