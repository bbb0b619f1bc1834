//! Clients that count while the first owner of their key restarts, freezes or is killed.

use super::last_reply;
use super::metered::{Metered, clients, sorted_integers};
use crate::harness::stalls::{Pause, StallWatch};
use crate::harness::{Cluster, Frontend, Peer, machine, tools, until};
use crate::resp_client::{Redis, encoded};
use rustix::process::Signal;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::time::sleep;

const RESTARTS: usize = 2;
const TRANSACTIONS: [&str; 2] = ["HINCRBY {n}hash n 1", "MULTI; HINCRBY {n}hash n 1; EXPIRE {n}hash 9000; EXEC"];

/// Runs the scripts at all other peers before, during and after `disturb`. Returns the sorted counts that they got.
async fn count_around(
    peers: &mut Metered,
    victim: usize,
    scripts: &[&'static str],
    disturb: impl AsyncFnOnce(&mut Peer),
) -> Vec<usize> {
    let mut addresses = peers.addresses.clone();
    addresses.remove(victim);
    let is_done = Arc::new(AtomicBool::new(false));
    let (progress, mut replies_so_far) = watch::channel(0);

    let load = clients(&addresses, 9, |number, mut redis| {
        let script = scripts[number / addresses.len() % scripts.len()];
        let is_done = is_done.clone();
        let progress = progress.clone();
        async move {
            let mut replies = Vec::new();
            while !is_done.load(Ordering::Relaxed) {
                replies.push(last_reply(&mut redis, script).await);
                progress.send_modify(|count| *count += 1);
            }
            replies
        }
    });
    let operator = async {
        replies_so_far.wait_for(|count| *count > 50).await.unwrap();
        disturb(&mut peers.cluster.peers[victim]).await;
        let before = *replies_so_far.borrow();
        replies_so_far.wait_for(|count| *count > before + 300).await.unwrap();
        is_done.store(true, Ordering::Relaxed);
    };
    sorted_integers(&tokio::join!(load, operator).0.concat())
}

fn assert_consecutive(counts: &[usize]) {
    assert_eq!(counts.windows(2).find(|pair| pair[1] != pair[0] + 1), None);
}

#[tokio::test]
async fn a_graceful_restart_repeats_no_count_and_fails_no_command() {
    let mut peers = Metered::start("resp-restart", 4, &[]).await;
    let victim = peers.owners("{n}").await[0];
    let others = Vec::from_iter((0..4).filter(|peer| *peer != victim));
    let restart = async |peer: &mut Peer| {
        assert!(peer.stop().await.success());
        peer.start().await;
    };

    let mut excuses = 0;
    let mut ordered_restarts = 0;
    while ordered_restarts < RESTARTS {
        let watch = peers.watch_order(others.clone()).await;
        let counts = count_around(&mut peers, victim, &["INCR {n}", "MULTI; INCR {n}; EXPIRE {n} 9000; EXEC"], restart).await;
        peers.cluster.linked().await;

        if peers.is_excused(watch, excuses).await {
            excuses += 1;
        } else {
            assert_consecutive(&counts);
            ordered_restarts += 1;
        }
    }
}

#[tokio::test]
async fn a_frozen_peer_is_measured_as_paused() {
    let mut peers = Metered::start("resp-stall", 2, &[]).await;
    let watch = StallWatch::start(&peers.cluster.peers[1..]).await;
    peers.cluster.peers[1].signal(Signal::STOP);
    let is_noticed = async || peers.http(0).metrics().await.contains("\nhenge_members_stuck 1\n").then_some(());
    until("the silence to be noticed", is_noticed).await;
    peers.cluster.peers[1].signal(Signal::CONT);

    assert!(!watch.into_pauses().is_empty());
}

#[test]
fn only_a_pause_that_the_machine_caused_is_an_excuse() {
    for (length_ms, withheld_ms, is_excuse) in
        [(400, 0, false), (120, 30, false), (120, 80, true), (400, 150, false), (400, 200, true)]
    {
        let pause = Pause { length: Duration::from_millis(length_ms), withheld: Duration::from_millis(withheld_ms) };
        assert_eq!(pause.is_caused_by_machine(), is_excuse, "{pause:?}");
    }
}

#[tokio::test]
async fn transactions_run_once_when_their_proposer_freezes_or_is_killed() {
    let mut peers = Metered::start("resp-failover", 4, &[]).await;
    let victim = peers.owners("{n}").await[0];

    let mut counts = count_around(&mut peers, victim, &TRANSACTIONS, async |peer| peer.signal(Signal::STOP)).await;
    counts.extend(count_around(&mut peers, victim, &TRANSACTIONS, async |peer| peer.signal(Signal::CONT)).await);
    counts.extend(count_around(&mut peers, victim, &TRANSACTIONS, async |peer| peer.kill().await).await);
    assert_consecutive(&counts);
}

#[tokio::test]
async fn a_command_at_a_restarted_peer_waits_for_its_first_links() {
    /// After this time a peer no longer waits.
    const STARTUP: Duration = Duration::from_secs(2);
    machine::reserve_a_core();
    let mut cluster = Cluster::new("resp-first-links", 3).serving(&[Frontend::Resp]).form().await;
    assert_eq!(Redis::connect(cluster.peers[0].resp()).await.call("SET k v").await, "+OK");
    assert!(cluster.peers[2].stop().await.success());
    cluster.peers[0].signal(Signal::STOP);
    cluster.peers[1].signal(Signal::STOP);

    let started = Instant::now();
    cluster.peers[2].start().await;
    let mut redis = Redis::connect(cluster.peers[2].resp()).await;
    redis.send(&encoded(&["GET", "k"])).await;
    sleep(STARTUP / 20).await;

    // One link makes a majority.
    cluster.peers[0].signal(Signal::CONT);
    let reply = redis.next().await.expect("a reply");
    if reply.starts_with('-') && started.elapsed() >= STARTUP {
        tools::skip_as_too_slow(&format!("the peer may have stopped waiting before it had a link: {reply}"));
        return;
    }
    assert_eq!(reply, "v");
}
