//! Ring changes through the command line.

mod replicas;
mod upgrade;

use crate::harness::process::CommandOutput;
use crate::harness::{
    Cluster, Folder, Peer, Process, assert_contains, connect, free_base_port, free_ports, henge, read_all, until, write,
};
use henge::client::Options;
use henge::unstable::client::Admin;
use henge::unstable::membership::{AdminReply, AdminRequest, Command, Consent, Proposal};
use rustix::process::Signal;
use serde_json::{Value, json};

const DOCUMENTS: usize = 200;

/// Runs a command line against the peer at `address`, and checks its exit code.
async fn run(address: &str, line: &str, code: i32) -> CommandOutput {
    let output = henge(&["--peer", address].into_iter().chain(line.split(' ')).collect::<Vec<_>>()).await;
    assert_eq!(output.code, Some(code), "{line}: {output:?}");
    output
}

fn json_lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).expect("a line of JSON")).collect()
}

async fn membership(address: &str) -> Value {
    json_lines(&run(address, "cluster status --json", 0).await.stdout).remove(0)
}

/// Waits until no change is running and exactly `count` members are up.
async fn settled(address: &str, count: usize) {
    until(&format!("{count} live members"), async || {
        let view = membership(address).await;
        let up = view["members"].as_array()?.iter().filter(|member| member["up"] == true).count();
        (up == count && view["ring_change"].is_null()).then_some(())
    })
    .await;
}

async fn check_documents(address: &str) {
    read_all(&connect(&[address.to_string()]).await, 0..DOCUMENTS).await;
}

/// Starts `members` peers that hold the documents and `spares` that are in no cluster. Also returns all addresses.
async fn start(name: &str, members: usize, spares: usize) -> (Cluster, Vec<String>) {
    let mut cluster = Cluster::new(name, members + spares);
    cluster.start().await;
    let at = cluster.addresses();
    run(&at[0], &format!("form --partitions 16 {}", at[..members].join(" ")), 0).await;
    crate::harness::cluster::linked(&at[..members]).await;
    write(&connect(&at[..1]).await, 0..DOCUMENTS).await;
    (cluster, at)
}

#[tokio::test]
async fn one_peer_grows_to_three_and_shrinks_to_two() {
    let (mut cluster, at) = start("membership-grow", 1, 2).await;
    let events = json_lines(&run(&at[0], &format!("cluster join {} {} --yes --wait --json", at[1], at[2]), 0).await.stdout);
    assert_eq!(events[0]["after"]["replicas"], 3);
    assert_eq!(events[0]["members"][1]["receives"]["keys"], DOCUMENTS);
    assert_eq!(events.last().unwrap()["event"], "finished");
    for peer in &cluster.peers {
        assert_eq!(peer.status().await.unwrap().member.keys, DOCUMENTS as u64);
    }
    assert_eq!(json_lines(&run(&at[0], &format!("form --json {}", at.join(" ")), 0).await.stdout)[0]["peers"], 3);

    run(&at[1], "cluster set peer-2 --weight 2 --zone east --yes --wait", 0).await;
    assert_contains(&run(&at[2], "cluster set peer-2 --weight 2 --zone east", 0).await.stdout, &["nothing to do"]);

    // The command outlives the only peer that it was given.
    let left = run(&at[0], "cluster leave peer-1 --allow-fewer-replicas --yes --wait", 0).await;
    assert_contains(&left.stdout, &["3 -> 2", "tolerate no failure", "The change is complete"]);
    assert!(cluster.peers[0].wait().await.success());
    check_documents(&at[1]).await;
    cluster.check_events();
}

#[tokio::test]
async fn peers_started_together_all_join_and_a_restart_changes_nothing() {
    let folder = Folder::new("membership-auto");
    let mut peers = ["seed", "flag", "variable", "file"].map(|name| Peer::new(folder.path(), name));
    let (seed, file) = (peers[0].address.clone(), folder.path().join("henge.toml"));
    std::fs::write(&file, format!("join = '{seed}'")).unwrap();
    peers[..2].iter_mut().for_each(|peer| peer.arguments = vec!["--join".into(), seed.clone()]);
    peers[2].wrapper = vec!["env".into(), format!("HENGE_JOIN={seed}")];
    peers[3].arguments = vec!["--config".into(), file.display().to_string()];
    for peer in peers.iter_mut().rev() {
        peer.start().await;
        until("a failed attempt", async || peer.stderr().contains("cannot join yet").then_some(())).await;
    }
    run(&seed, &format!("form --partitions 16 {seed}"), 0).await;
    write(&connect(std::slice::from_ref(&seed)).await, 0..DOCUMENTS).await;
    settled(&seed, 4).await;

    let epoch = membership(&seed).await["epoch"].take();
    for peer in &mut peers[..2] {
        peer.stop().await;
        peer.start().await;
    }
    crate::harness::cluster::linked(&peers.each_ref().map(|peer| peer.address.clone())).await;
    check_documents(&seed).await;
    assert_eq!(membership(&seed).await["epoch"], epoch);
}

#[tokio::test]
async fn a_removed_peer_is_rebuilt_elsewhere_and_cannot_return() {
    let (mut cluster, at) = start("membership-remove", 4, 0).await;
    cluster.peers[3].kill().await;
    cluster.linked().await;
    assert_contains(&run(&at[0], "cluster leave peer-4 --yes", 3).await.stderr, &["cannot reach peer-4", "cluster remove"]);
    assert_contains(&run(&at[0], "cluster recover --force --yes", 4).await.stderr, &["majority"]);
    run(&at[0], "cluster remove peer-4 --yes --wait", 0).await;
    assert_contains(&cluster.peers[3].run_until_exit().await.1, &["no longer a member"]);
    let (code, stderr) = cluster.peers[3].run_until_exit().await;
    assert_eq!(code, Some(4), "{stderr}");
    assert_contains(&stderr, &["was removed from its cluster"]);
    check_documents(&at[0]).await;
    cluster.check_events();
}

#[tokio::test]
async fn a_stalled_join_is_shown_blocks_other_changes_and_can_be_cancelled() {
    let (mut cluster, at) = start("membership-cancel", 1, 1).await;
    let ask =
        async |address: &str, request| Admin::connect(address, &Options::default()).await.unwrap().request(request).await.unwrap();
    let mut target = Vec::new();
    for address in &at {
        let AdminReply::Report(report) = ask(address, AdminRequest::Inspect).await else { panic!("no report from {address}") };
        target.push(report.me);
    }
    // The joiner dies between the plan and its proposal.
    cluster.peers[1].kill().await;
    let proposal = Proposal { epoch: 0, command: Command::Reshape(target), consent: Consent::default() };
    assert_eq!(ask(&at[0], AdminRequest::Propose(proposal)).await, AdminReply::Committed(1));

    assert_contains(&run(&at[0], "status", 0).await.stdout, &["peer-2 joining", "waiting for peer-2 (down)"]);
    assert_eq!(json_lines(&run(&at[0], "status --json", 0).await.stdout)[0]["ring_change"]["waiting_for"], json!(["peer-2"]));
    assert_contains(&run(&at[0], "cluster set peer-1 --weight 2 --yes", 4).await.stderr, &["already running"]);
    let mut waiter =
        Process::start(cluster.folder.path(), "waiter", &["--peer", &at[0], "cluster", "status", "--wait"].map(String::from));
    until("progress", async || waiter.stderr().contains("waiting for peer-2").then_some(())).await;
    run(&at[0], "cluster cancel --yes --wait", 0).await;
    assert_eq!(waiter.wait().await.code(), Some(4));
    assert_contains(&waiter.stderr(), &["was cancelled"]);
    check_documents(&at[0]).await;
}

#[tokio::test]
async fn one_survivor_of_three_recovers_by_force() {
    let (mut cluster, at) = start("membership-recover", 3, 0).await;
    until("a full replica", async || (cluster.peers[0].status().await?.member.keys == DOCUMENTS as u64).then_some(())).await;
    cluster.peers[1].kill().await;
    cluster.peers[2].kill().await;
    cluster.linked().await;
    assert_contains(&run(&at[0], "cluster remove peer-2 peer-3 --yes", 3).await.stderr, &["recover --force"]);
    assert_contains(&run(&at[0], "cluster recover peer-2 --force --yes", 3).await.stderr, &["every survivor", "peer-3"]);
    assert_contains(&run(&at[0], "cluster recover --force --allow-fewer-replicas --yes", 4).await.stderr, &["--accept-loss"]);
    run(&at[0], "cluster recover --force --allow-fewer-replicas --accept-loss --yes --wait", 0).await;
    check_documents(&at[0]).await;
}

#[tokio::test]
async fn a_member_that_joined_later_can_be_replaced() {
    let (mut cluster, at) = start("membership-replace", 2, 1).await;
    run(&at[0], &format!("cluster join {} --yes --wait", at[2]), 0).await;
    let lost = &mut cluster.peers[2];
    lost.kill().await;
    std::fs::remove_dir_all(&lost.dir).unwrap();
    lost.arguments = ["--replace", "peer-3", "--from", &at[0]].map(String::from).into();
    lost.start().await;
    until("the repair", async || (lost.status().await?.member.incomplete_partitions == 0).then_some(())).await;
    run(&at[2], "cluster leave peer-1 peer-2 --allow-fewer-replicas --yes --wait", 0).await;
    check_documents(&at[2]).await;
    cluster.check_events();
}

#[tokio::test]
async fn up_grows_its_cluster_and_follows_changes_made_from_outside() {
    let folder = Folder::new("membership-up");
    let base = free_base_port(5);
    let second = format!("127.0.0.1:{}", base + 2);
    let up = async |name: &str, flags: &[&str], banner: &str| {
        let (base, dir) = (base.to_string(), folder.path().join("data").display().to_string());
        let arguments = [&["up", "--partitions", "16", "--base-port", &base, "--dir", &dir], flags].concat();
        let mut up = Process::start(folder.path(), name, &arguments.into_iter().map(String::from).collect::<Vec<_>>());
        until(banner, async || {
            assert!(up.exit_status().is_none(), "{}", up.stderr());
            up.stdout().contains(banner).then_some(())
        })
        .await;
        up
    };
    let stop = async |mut up: Process| {
        up.signal(Signal::TERM);
        assert!(up.wait().await.success());
    };
    let small = up("small", &["--peers", "2"], "formed: 2 peers").await;
    write(&connect(std::slice::from_ref(&second)).await, 0..DOCUMENTS).await;
    stop(small).await;

    let grown = up("grown", &["--peers", "4"], "back: 4 peers").await;
    run(&second, "cluster leave peer-1 --yes --wait", 0).await;
    until("the departure", async || grown.stderr().contains("peer-1 is no longer a member").then_some(())).await;
    let mut outsider = Peer::new(folder.path(), "outsider");
    outsider.start().await;
    run(&second, &format!("cluster join {} --yes --wait", outsider.address), 0).await;
    run(&second, "cluster set --replicas 4 --yes --wait", 0).await;
    outsider.stop().await;
    stop(grown).await;

    // Only --peers admits an empty directory.
    std::fs::create_dir(folder.path().join("data/peer-5")).unwrap();
    let again = up("again", &[], "back: 3 peers").await;
    assert_contains(&again.stderr(), &["peer-1 is no longer a member", "outsider", "peer-5 is not a member"]);
    assert_eq!(membership(&second).await["replicas"], 4);
    check_documents(&second).await;
    stop(again).await;
}

#[tokio::test]
async fn bad_requests_and_dry_runs_change_nothing() {
    let (cluster, at) = start("membership-refused", 2, 2).await;
    let (spare, foreign) = (&at[2], &at[3]);
    run(foreign, &format!("form {foreign}"), 0).await;
    let mut namesake = Peer::new(cluster.folder.path(), "namesake");
    namesake.arguments = vec!["--name=peer-1".into()];
    namesake.start().await;
    for (line, code, message) in [
        ("leave nobody -y", 2, "nobody matches 0 members"),
        ("leave peer-1 -y", 4, "--allow-fewer-replicas"),
        ("leave peer-1 peer-2 -y --allow-fewer-replicas", 4, "no member"),
        ("remove peer-2 -y", 4, "peer-2 is running"),
        ("set peer-1 -y", 2, "--weight"),
        ("set --weight 2 -y", 2, "<NAME>"),
        ("set peer-1 --replicas 2 -y", 2, "--weight"),
        ("set --replicas 8 -y", 2, "1..=7"),
        ("set --replicas 4 -y", 4, "only 2 of 4 replicas: join a peer first, or pass --allow-fewer-replicas"),
        ("set peer-1 --zone a\tb -y", 4, "control characters"),
        ("cancel -y", 4, "no ring change is running"),
        ("recover -y", 2, "--force"),
        ("recover --force -y", 4, "every member is up"),
        ("join localhost -y", 2, "the port is missing"),
        (&format!("join 127.0.0.1:{} -y", free_ports(1)), 3, "no peer can be reached"),
        (&format!("join {} -y", at[1]), 4, "already a member"),
        (&format!("join {foreign} -y"), 4, "another cluster"),
        (&format!("join {} -y", namesake.address), 4, "the same name"),
        (&format!("join {spare} {spare} -y"), 2, "listed twice"),
        (&format!("join {spare}"), 2, "pass --yes"),
    ] {
        assert_contains(&run(&at[0], &format!("cluster {line}"), code).await.stderr, &[message]);
    }
    assert_contains(&run(spare, "cluster status", 3).await.stderr, &["belongs to no cluster"]);
    assert_contains(&run(&at[0], &format!("cluster join {spare} -y --dry-run"), 0).await.stdout, &["0 -> 16", "Dry run"]);
    assert_eq!(membership(&at[0]).await["epoch"], 0);

    assert_eq!(membership(&at[0]).await["protocol"], henge::unstable::membership::PROTOCOL);
}
