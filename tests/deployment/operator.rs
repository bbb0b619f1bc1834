//! Options that change or differ, the commands that scripts wait with, and the metrics of disks and backups.

use crate::harness::process::CommandOutput;
use crate::harness::{Cluster, Frontend, Peer, assert_contains, henge, until};
use crate::resp_client::Redis;
use rustix::process::Signal;

async fn run(peer: &Peer, command: &str, code: i32) -> CommandOutput {
    let output = henge(&Vec::from_iter(["--peer", &peer.address].into_iter().chain(command.split(' ')))).await;
    assert_eq!(output.code, Some(code), "{command}: {output:?}");
    output
}

async fn gauge(peer: &Peer, name: &str) -> u64 {
    peer.http().metrics().await.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).expect(name)
}

/// Rewrites the configuration file, and returns the log from then until it has this text.
async fn reload(cluster: &mut Cluster, configuration: &str, awaited: &str) -> String {
    std::fs::write(cluster.folder.path().join("henge.toml"), configuration).unwrap();
    let peer = &mut cluster.peers[0];
    let before = peer.stderr().len();
    peer.signal(Signal::HUP);
    until(awaited, async || Some(peer.stderr()[before..].to_string()).filter(|log| log.contains(awaited))).await
}

#[tokio::test]
async fn sighup_applies_the_options_that_can_change_and_names_the_others() {
    let cluster = Cluster::new("operator-reload", 1).serving(&[Frontend::Resp]);
    let file = cluster.folder.path().join("henge.toml");
    std::fs::write(&file, "").unwrap();
    let mut cluster = cluster.flags(&["--config", file.to_str().unwrap(), "--repair-rate", "8MiB"]).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;

    for mistake in ["resp-allow = 'nothing'", "s3 = 'nonsense'", "log-filter = 'warning'", "not TOML"] {
        reload(&mut cluster, &format!("slow-ms = 0\n{mistake}"), "cannot use the configuration").await;
    }
    redis.call("SET unlogged 1").await;

    let changed = "slow-ms = 0\nlog-filter = 'debug'\nrepair-rate = '1GiB'\nunload-after = 5";
    let log = reload(&mut cluster, changed, "need a restart").await;
    assert_contains(&log, &["applied changed options options=log-filter,slow-ms\n", "need a restart options=unload-after\n"]);

    redis.call("SELECT 3").await;
    until("the request is logged as slow", async || {
        redis.call("GET logged").await;
        cluster.peers[0]
            .stderr()
            .lines()
            .any(|line| line.contains("slow request") && line.contains("db=3 key=logged"))
            .then_some(())
    })
    .await;
    let log = cluster.peers[0].stderr();
    assert!(log.contains("request started") && !log.contains("unlogged"), "{log}");

    assert_contains(&reload(&mut cluster, "", "applied").await, &["options=log-filter,slow-ms\n"]);
}

#[tokio::test]
async fn options_that_differ_are_a_warning_which_does_not_hold_up_a_restart() {
    let cluster = Cluster::new("operator-options", 3).serving(&[Frontend::Resp, Frontend::Http]);
    let mut cluster = cluster.flags(&["--resp-allow", "flush"]).form_with(&["--partitions", "8"]).await;

    for (index, name) in ["peer-1", "peer-2", "peer-3"].into_iter().enumerate() {
        run(&cluster.peers[0], &format!("cluster can-stop {} --wait", cluster.peers[index].address), 0).await;
        let peer = &mut cluster.peers[index];
        peer.arguments.extend(["--resp-linearizable", "id:"].map(String::from));
        peer.stop().await;
        peer.start().await;
        cluster.linked().await;

        if name == "peer-1" {
            let warning = "--resp-linearizable must be equal at all peers, but is \"id:\" at peer-1; unset at peer-2, peer-3";
            assert_contains(&run(&cluster.peers[1], "status --wide", 0).await.stdout, &["Health: DEGRADED", warning]);
            assert_contains(&run(&cluster.peers[1], "cluster wait --timeout 1s", 3).await.stderr, &[warning]);
            let overview = async || cluster.peers[2].http().get("/overview").await.text();
            until("the console warns", async || overview().await.contains("unset at peer-2, peer-3").then_some(())).await;
        }
    }
    assert_eq!(run(&cluster.peers[0], "cluster wait", 0).await.stdout, "the cluster is healthy\n");
}

#[tokio::test]
async fn peers_may_differ_in_memory_but_not_in_their_serial_caches() {
    let mut cluster = Cluster::new("operator-serial-options", 2).serving(&[Frontend::Serial]);
    cluster.peers[0].add_flags(&["--memory", "256MiB", "--serial-evict", "0"]);
    cluster.peers[1].add_flags(&["--memory", "512MiB", "--serial-evict", "0:a", "--maxmemory-policy", "volatile-lru"]);
    let cluster = cluster.form_with(&["--replicas", "2", "--partitions", "8"]).await;

    let status = super::status_containing(&cluster.peers[0], "--serial-evict must be equal").await;
    assert!(!status.contains("--serial-memory") && !status.contains("--maxmemory-policy"), "{status}");
}

#[tokio::test]
async fn the_serial_port_reports_the_policy_of_the_selected_database() {
    let cluster = Cluster::new("operator-policy", 1).serving(&[Frontend::Serial]);
    let cluster = cluster.flags(&["--serial-evict", "0:cache:", "--serial-evict", "2", "--maxmemory-policy", "allkeys-lru"]);
    let cluster = cluster.form_with(&["--replicas", "1", "--partitions", "8"]).await;
    let mut redis = Redis::connect(cluster.peers[0].address_of(Frontend::Serial)).await;

    for (database, policy) in ["allkeys-lru", "noeviction", "allkeys-lru"].into_iter().enumerate() {
        assert_eq!(redis.call(&format!("SELECT {database}")).await, "+OK");
        assert_contains(&redis.call("CONFIG GET maxmemory-policy").await, &[policy]);
        assert_contains(&redis.call("INFO memory").await, &[&format!("maxmemory_policy:{policy}")]);
    }
}

#[tokio::test]
async fn memory_that_is_set_aside_is_not_shown_as_held() {
    let cluster = Cluster::new("operator-memory", 1).serving(&[Frontend::Serial, Frontend::Http]);
    let cluster = cluster.flags(&["--memory", "1GiB", "--serial-memory", "256MiB", "--evict", "cache:"]);
    let cluster = cluster.form_with(&["--replicas", "1", "--partitions", "8"]).await;
    let peer = &cluster.peers[0];
    assert_eq!(Redis::connect(peer.address_of(Frontend::Serial)).await.call("SET k v").await, "+OK");

    until("the memory is set aside", async || (gauge(peer, "henge_memory_committed_bytes").await > 256 << 20).then_some(())).await;
    for held in [gauge(peer, "henge_memory_held_bytes").await, peer.status().await.unwrap().member.memory_held_bytes] {
        assert!(held < 48 << 20, "{held} bytes");
    }
}

#[tokio::test]
async fn a_peer_can_be_stopped_only_if_every_partition_keeps_a_majority() {
    let mut cluster = Cluster::new("operator-can-stop", 3).form_with(&["--partitions", "8"]).await;
    run(&cluster.peers[0], "cluster can-stop nobody", 2).await;
    cluster.peers[2].kill().await;
    cluster.linked().await;

    let refusal = run(&cluster.peers[0], "cluster can-stop peer-2 --json", 3).await;
    assert_contains(&refusal.stdout, &[r#""ok":false"#, "peer-3 is down", "8 of 8 partitions would have no majority"]);
    run(&cluster.peers[0], "cluster can-stop peer-3", 0).await;
    run(&cluster.peers[2], "cluster wait --timeout 1s", 3).await;

    // The peer that is left cannot tell this from being cut off.
    cluster.peers[1].kill().await;
    cluster.linked().await;
    run(&cluster.peers[0], "cluster can-stop peer-3", 3).await;
    cluster.peers[1].start().await;

    let [first, _, third] = &mut cluster.peers[..] else { unreachable!() };
    tokio::join!(run(first, "cluster can-stop peer-2 --wait", 0), third.start());
}

#[tokio::test]
async fn metrics_have_the_free_disk_space_and_the_time_of_the_last_complete_backup() {
    const LAST_BACKUP: &str = "henge_last_backup_timestamp_seconds ";
    let mut cluster = Cluster::new("operator-metrics", 2).serving(&[Frontend::Http]).form_with(&["--partitions", "8"]).await;
    let file = cluster.folder.path().join("backup").display().to_string();
    run(&cluster.peers[0], "put key value", 0).await;
    assert_contains(&run(&cluster.peers[0], "cluster can-stop peer-1 --wait", 4).await.stderr, &["fewer than three replicas"]);
    assert!(gauge(&cluster.peers[0], "henge_disk_free_bytes ").await > 0);

    run(&cluster.peers[0], &format!("backup {file} --prefix key"), 0).await;
    assert_eq!(gauge(&cluster.peers[1], LAST_BACKUP).await, 0);

    let started = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
    run(&cluster.peers[0], &format!("backup {file} --overwrite"), 0).await;
    let completed = gauge(&cluster.peers[1], LAST_BACKUP).await;
    assert!(completed >= started);

    cluster.peers[1].stop().await;
    cluster.peers[1].start().await;
    assert_eq!(gauge(&cluster.peers[1], LAST_BACKUP).await, completed);
}

#[tokio::test]
async fn the_commands_on_keys_reach_every_database() {
    let cluster = Cluster::new("operator-databases", 1).serving(&[Frontend::Resp]).form().await;
    let peer = &cluster.peers[0];
    let mut redis = Redis::connect(peer.resp()).await;
    redis.pipeline(&["SET doc other", "SELECT 7", "SET a.b text"].map(String::from)).await;

    for command in [r#"put doc {"n":1}"#, "patch doc.m 2", "update doc -- cat", "incr count 5", "del doc.n", "expire doc 1h"] {
        run(peer, &command.replacen(' ', " --db 7 ", 1), 0).await;
    }
    assert_eq!(redis.pipeline(&["MGET doc count", "PERSIST doc"].map(String::from)).await, [r#"[{"m":2} 5]"#, ":1"]);

    for (command, expected) in [
        ("get a.b --db 7", "text"),
        ("get doc", "other"),
        ("query doc.m --db 7", "2"),
        ("why doc --db 7", "doc in database 7 is in partition"),
        ("why doc --db 7", "the hash of the key is"),
        ("why doc --db 7 --json", r#""key":"doc""#),
        ("put doc 1 --db 7 --json", r#""key":"doc""#),
    ] {
        assert_contains(&run(peer, command, 0).await.stdout, &[expected]);
    }
    assert_contains(&run(peer, "del a.b --db 7", 2).await.stderr, &["but the key a.b does", r#"write "a\\.b""#]);
    for command in ["get doc", "why doc", "put doc 2", "put new 2 --if-absent", "incr count", "expire doc 1h", "del doc"] {
        assert_contains(&run(peer, &format!("{command} --db 7 --json"), 0).await.stdout, &[r#""db":7"#]);
    }
    assert_contains(&run(peer, "get doc --db 7", 1).await.stderr, &["doc in database 7 not found"]);
    run(peer, "get count", 1).await;
    run(peer, "get count --db 16", 2).await;
}
