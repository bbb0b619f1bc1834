//! A supervisor restarts a member on an empty disk, with the options of its first start.

use super::{assert_has_key, cli, status_containing};
use crate::harness::{Cluster, Frontend, Peer, assert_contains, henge, until};

/// Three unstarted peers that share a `--join` list. The first is the founder.
fn joining(name: &str) -> Cluster {
    let cluster = Cluster::new(name, 3);
    let join = cluster.addresses().join(",");
    let mut cluster = cluster.flags(&["--join", &join]);
    cluster.peers[0].add_flags(&["--found"]);
    cluster
}

/// Forms a cluster in which `k` is `v`, then kills the first peer and deletes its data.
async fn lose_first_disk(name: &str) -> Cluster {
    let mut cluster = Cluster::new(name, 3).serving(&[Frontend::Http]).form_with(&["--partitions", "8"]).await;
    assert_eq!(cli(&cluster.peers[0], &["put", "k", "v", "-w", "all"]).await.code, Some(0));

    cluster.peers[0].kill().await;
    std::fs::remove_dir_all(&cluster.peers[0].dir).unwrap();
    cluster
}

async fn logged(peer: &Peer, text: &str) {
    until(text, async || peer.stderr().contains(text).then_some(())).await;
}

async fn is_in_cluster(peer: &Peer) -> bool {
    peer.status().await.unwrap().member.cluster.is_some()
}

fn set_environment(peer: &mut Peer, variables: &[&str]) {
    peer.wrapper = ["env"].iter().chain(variables).map(ToString::to_string).collect();
}

#[tokio::test]
async fn a_founder_waits_until_the_other_peers_have_answered() {
    let mut cluster = joining("deploy-founder-waits");
    let [founder, second, third] = &mut cluster.peers[..] else { unreachable!() };
    second.start().await;
    founder.start().await;
    logged(founder, &format!("{} does not respond, and may be in a cluster", third.address)).await;
    assert!(!is_in_cluster(founder).await);

    // Without `--join`, it starts no ring change, which would only take time.
    third.arguments.clear();
    third.start().await;
    logged(founder, "formed a new cluster").await;
    until("the second peer to join", async || is_in_cluster(second).await.then_some(())).await;
}

#[tokio::test]
async fn a_founder_that_has_lost_its_disk_forms_no_second_cluster() {
    let mut cluster = lose_first_disk("deploy-founder-lost").await;
    let addresses = cluster.addresses().join(",");
    let founder = &mut cluster.peers[0];

    founder.add_flags(&["--found", "--join", &addresses]);
    founder.start().await;
    until("the decision", async || founder.stderr().contains("ignoring --found").then_some(())).await;
    assert!(!is_in_cluster(founder).await);
    assert_eq!(cli(founder, &["put", "k", "lost"]).await.code, Some(3));
}

#[tokio::test]
async fn a_second_cluster_at_the_address_of_a_member_is_an_alarm_on_both_sides() {
    let mut cluster = lose_first_disk("deploy-second-cluster").await;
    cluster.peers[0].add_flags(&["--found"]);
    cluster.peers[0].start().await;

    let status = status_containing(&cluster.peers[1], "peer-2: ALARM: a peer of another cluster").await;
    assert_contains(&status, &["Health: ALARM", "peer-1 is down: a different peer", "--replace peer-1", "2 of 3 peers are up"]);
    assert_contains(&cluster.peers[1].http().metrics().await, &["henge_alarms 1\n"]);
    assert_contains(&status_containing(&cluster.peers[0], "it has formed a second cluster").await, &["Health: ALARM"]);

    // The second cluster may have acknowledged writes, so its directory is never discarded.
    let from = cluster.peers[1].address.clone();
    let founder = &mut cluster.peers[0];
    founder.stop().await;
    founder.add_flags(&["--replace", "peer-1", "--from", &from]);
    let (code, stderr) = founder.run_until_exit().await;
    assert_eq!(code, Some(4), "{stderr}");

    std::fs::remove_dir_all(&founder.dir).unwrap();
    founder.start().await;
    status_containing(&cluster.peers[1], "Health: OK (3 peers up)").await;
}

#[tokio::test]
async fn status_advises_replacing_an_empty_member_and_that_works_through_the_environment() {
    let mut cluster = lose_first_disk("deploy-empty-member").await;
    let addresses = cluster.addresses().join(",");
    cluster.peers[0].add_flags(&["--found", "--join", &addresses]);
    cluster.peers[0].start().await;

    let from_member = status_containing(&cluster.peers[1], "peer-1 is down: an empty peer").await;
    let from_itself = status_containing(&cluster.peers[0], "expects a member at this address").await;
    for status in [from_member, from_itself] {
        assert!(status.contains("--replace peer-1 --from ") && !status.contains("henge form"), "{status}");
    }
    assert_contains(&cluster.peers[1].http().get("/overview").await.text(), &["--replace peer-1"]);

    cluster.peers[0].stop().await;
    set_environment(&mut cluster.peers[0], &["HENGE_REPLACE=peer-1"]);
    cluster.peers[0].start().await;
    status_containing(&cluster.peers[0], "Health: OK (3 peers up)").await;

    // A new peer with a copy of these settings must not take the member's place.
    let mut copy = Peer::new(cluster.folder.path(), "copy");
    set_environment(&mut copy, &["HENGE_REPLACE=peer-1", &format!("HENGE_FROM={}", cluster.peers[1].address)]);
    let (code, stderr) = copy.run_until_exit().await;
    assert!(code == Some(4) && stderr.contains("it is running"), "{code:?} {stderr}");

    // The variable stays, through a restart and then a stop of the whole cluster.
    cluster.peers[0].stop().await;
    cluster.peers[0].start().await;
    for peer in &mut cluster.peers {
        peer.kill().await;
    }
    cluster.peers[0].start().await;
    assert_eq!(cli(&cluster.peers[0], &["get", "k", "-r", "1"]).await.stdout, "v\n");
    cluster.check_events();
}

#[tokio::test]
async fn form_says_which_flags_have_no_effect_and_never_takes_an_empty_peer_for_a_member() {
    let mut cluster = lose_first_disk("deploy-form-again").await;
    let again = henge(&["form", &cluster.addresses()[1..].join(","), "--replicas", "2", "--partitions", "16"]).await;
    assert_contains(&again.stderr, &["--replicas has no effect", "--partitions has no effect"]);

    cluster.peers[0].start().await;
    assert_eq!(henge(&["form", &cluster.addresses().join(",")]).await.code, Some(4));
    assert!(!is_in_cluster(&cluster.peers[0]).await);
    assert_has_key(&cluster.peers[1]).await;
}

#[tokio::test]
async fn variables_that_are_left_over_from_a_replacement_keep_no_member_from_starting() {
    let mut cluster = Cluster::formed("deploy-left-over", 2).await;
    let from = format!("HENGE_FROM={}", cluster.peers[1].address);
    let peer = &mut cluster.peers[0];

    for variables in [&["HENGE_FROM="][..], &[&from], &["HENGE_REPLACE=peer-1"], &["HENGE_REPLACE=127.0.0.1:1", &from]] {
        peer.stop().await;
        set_environment(peer, variables);
        peer.start().await;
        assert!(is_in_cluster(peer).await);
    }
}
