//! `henge up --zones`, the delay between zones, and what `status`, the console's data and the metrics report about zones.

use crate::harness::http::Endpoint;
use crate::harness::process::CommandOutput;
use crate::harness::{Cluster, Folder, Frontend, Process, assert_contains, free_base_port, henge, until};
use crate::resp_client::Redis;
use rustix::process::Signal;
use serde_json::{Value, json};

const DELAY_MS: u64 = 30;

/// A directory for `henge up`.
struct Local {
    folder: Folder,
    base_port: u16,
}

impl Local {
    fn new(name: &str) -> Local {
        Local { folder: Folder::new(name), base_port: free_base_port(6) }
    }

    fn arguments(&self, flags: &str) -> Vec<String> {
        let (port, dir) = (self.base_port.to_string(), self.folder.path().join("data").display().to_string());
        ["up", "--partitions", "16", "--base-port", &port, "--dir", &dir]
            .into_iter()
            .chain(flags.split_whitespace())
            .map(Into::into)
            .collect()
    }

    /// Starts `up`, and waits until its output contains `last_words`.
    async fn up(&self, name: &str, flags: &str, last_words: &str) -> Process {
        let mut up = Process::start(self.folder.path(), name, &self.arguments(flags));
        until(last_words, async || {
            assert!(up.exit_status().is_none(), "{}", up.stderr());
            up.stdout().contains(last_words).then_some(())
        })
        .await;
        up
    }

    async fn refused(&self, flags: &str) -> CommandOutput {
        henge(&self.arguments(flags).iter().map(String::as_str).collect::<Vec<_>>()).await
    }

    fn address(&self, offset: u16) -> String {
        format!("127.0.0.1:{}", self.base_port + offset)
    }
}

async fn stop(mut up: Process) {
    up.signal(Signal::TERM);
    assert!(up.wait().await.success());
}

fn json_lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

async fn status(address: &str) -> String {
    henge(&["--peer", address, "status"]).await.stdout
}

/// The lines of `status --json`, once every link has been measured.
async fn measured_status(address: &str) -> Vec<Value> {
    until("a round trip for each link", async || {
        let lines = json_lines(&henge(&["--peer", address, "--json", "status"]).await.stdout);
        let is_measured = |line: &Value| line["links"].as_array().unwrap().iter().all(|link| link["round_trip_ms"].is_u64());
        (!lines.is_empty() && lines.iter().all(is_measured)).then_some(lines)
    })
    .await
}

/// Load can only lengthen a round trip, so the lower bound holds on any machine.
#[tokio::test]
async fn up_delays_the_links_between_zones() {
    let local = Local::new("zones-delay");
    let up = local.up("up", &format!("--zones 3 --zone-delay {DELAY_MS}ms"), "Ctrl-C").await;
    let [sharded_port, serial_port] = [206, 406].map(|offset| (local.base_port + offset).to_string());
    assert_contains(&up.stdout(), &["formed: 6 peers in 3 zones", "delayed by 30 ms", "zone-3", &sharded_port, &serial_port]);
    let serial = format!("unchanged Redis application at the serial port: redis://{}", local.address(401));
    let sharded = format!("sharded port has the same keys as the henge command and HTTP: redis://{}", local.address(201));
    assert_contains(&up.stdout(), &[&serial, &sharded]);

    let first = local.address(1);
    assert_eq!(henge(&["--peer", &first, "put", "-w", "all", "key", "value"]).await.code, Some(0));

    // Both clocks count whole milliseconds.
    let least_ms = 2 * DELAY_MS - 2;
    for (index, line) in measured_status(&first).await.iter().enumerate() {
        assert_eq!(line["zone"], format!("zone-{}", index % 3 + 1));
        let (zone, round_trips) = (&line["zone_status"], line["zone_status"]["round_trips"].as_array().unwrap());
        assert_eq!((&zone["members"], &zone["survives_loss"], round_trips.len()), (&json!(2), &json!(true), 2));
        assert!(round_trips.iter().all(|other| other["ms"].as_u64().unwrap() >= least_ms), "{zone}");
    }
    assert_contains(&status(&first).await, &["Zones: the cluster survives the loss of any one zone", " ms to zone-3"]);
    let metrics = Endpoint(local.address(101)).metrics().await;
    let gauge = metrics.lines().find_map(|line| line.strip_prefix(r#"henge_link_round_trip_seconds{member="peer-2"} "#));
    assert!(gauge.unwrap().parse::<f64>().unwrap() >= least_ms as f64 / 1e3, "{gauge:?}");

    let pid = std::fs::read_to_string(local.folder.path().join("data/peer-5/LOCK")).unwrap();
    crate::harness::process::kill_grandchild(pid.trim().parse().unwrap(), up.id());
    until("the restart command", async || up.stderr().contains("--zone zone-2 --zone-delay 30ms").then_some(())).await;
    stop(up).await;
}

/// Among the six peers are a key's lock server, distant owners, and distant peers that are no owners.
#[tokio::test]
async fn redis_writes_follow_each_other_through_every_peer() {
    let local = Local::new("zones-redis");
    let up = local.up("up", &format!("--zones 3 --zone-delay {DELAY_MS}ms"), "Ctrl-C").await;
    measured_status(&local.address(1)).await;
    for peer in 1..=6 {
        let mut redis = Redis::connect(&local.address(200 + peer)).await;
        for (command, reply) in [("SET k 1 NX", "+OK"), ("SET k 2", "+OK"), ("SET k 3 NX", "nil"), ("GET k", "2"), ("DEL k", ":1")]
        {
            assert_eq!(redis.call(command).await, reply, "{command} at peer {peer}");
        }
    }
    stop(up).await;
}

#[tokio::test]
async fn a_directory_keeps_its_zones_and_added_peers_continue_them() {
    let local = Local::new("zones-again");
    let refusals = [
        ("--zones 3 --peers 2", "needs at least 3 peers"),
        ("--zones 0", "--zones"),
        ("--zones 3 --zone-delay 150ms", "from 0ms to 140ms"),
        ("--zones 3 --zone-delay 30", "such as 30ms"),
    ];
    for (flags, reason) in refusals {
        let refused = local.refused(flags).await;
        assert!(refused.code == Some(2) && refused.stderr.contains(reason), "{flags}: {refused:?}");
    }
    stop(local.up("first", "--zones 2 --peers 2", "2 peers in 2 zones").await).await;
    let other = local.refused("--zones 3").await;
    assert!(other.code == Some(4) && other.stderr.contains("was formed with 2 zones"), "{other:?}");

    let grown = local.up("grown", "--peers 4 --json", "peer-4").await;
    let zones: Vec<Value> = json_lines(&grown.stdout()).iter().map(|line| line["zone"].clone()).collect();
    assert_eq!(zones, ["zone-1", "zone-2", "zone-1", "zone-2"]);
    stop(grown).await;
    stop(local.up("same", "--zones 2", "back: 4 peers in 2 zones").await).await;
}

#[tokio::test]
async fn a_cluster_without_zones_shows_none() {
    let local = Local::new("zones-none");
    let up = local.up("up", "--peers 2 --zone-delay 30ms", "Ctrl-C").await;
    assert_contains(&up.stderr(), &["--zone-delay has no effect"]);
    let text = status(&local.address(1)).await;
    assert!(text.starts_with("Health") && !text.to_lowercase().contains("zone"), "{text}");
    assert!(measured_status(&local.address(1)).await.iter().all(|line| line["zone_status"].is_null()));
    stop(up).await;
    let zoned = local.refused("--zones 2").await;
    assert!(zoned.code == Some(4) && zoned.stderr.contains("was formed with no --zones"), "{zoned:?}");
}

#[tokio::test]
async fn status_and_the_console_count_the_members_that_are_down() {
    let odd = format!("<b>\u{202e}{}", "x ".repeat(29));
    let mut cluster = Cluster::new("zones-loss", 3);
    for (peer, zone) in cluster.peers.iter_mut().zip(["east", "west", &odd]) {
        peer.add_flags(&["--zone", zone]);
    }
    cluster.peers[0].serve(&[Frontend::Http]);
    let mut cluster = cluster.form().await;

    let first = cluster.peers[0].address.clone();
    assert_eq!(measured_status(&first).await[2]["zone"], odd);
    cluster.peers[2].kill().await;

    let summary = "with 1 peer down, the cluster does not survive the loss of east or west";
    let text = status(&first).await;
    assert_contains(&text, &[summary]);
    assert!(text.ends_with("2 of 3 peers are up\n") && !text.contains('\u{202e}'), "{text}");
    assert!(text.lines().all(|line| line.chars().count() <= 100), "{text}");
    let lines = json_lines(&henge(&["--peer", &first, "--json", "status"]).await.stdout);
    let loss = json!({ "partitions_without_majority": 256, "partitions_without_replica": 0, "stops_ring_changes": true });
    assert_eq!(lines[0]["zone_status"]["loss"], loss);
    assert_eq!((&lines[2]["zone_status"]["up"], &lines[2]["zone_status"]["survives_loss"]), (&json!(0), &json!(true)));

    let overview = cluster.peers[0].http().get("/overview").await.ok().json();
    let east = &overview["zones"]["zones"][0];
    assert_eq!((&overview["zones"]["summary"], &east["loss"]), (&json!(summary), &loss));
    assert_eq!(east["round_trips"][0]["zone"], "west");
}
