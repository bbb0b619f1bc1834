//! Races every pair of write commands. The replies and the final state must be those of one of the two serial orders.

use super::metered::Metered;
use super::samples::{Case, Runner, Schedule, cases, flush_cases, large_cases};
use crate::harness::{Cluster, Frontend};
use crate::resp_client::Redis;
use std::collections::BTreeSet;

/// Cases that are repeated together after a stall.
const ROUND_LEN: usize = 256;
/// Failures that are shown in full.
const SHOWN_MAX: usize = 20;

#[tokio::test]
async fn every_write_command_has_a_sample() {
    let cluster = Cluster::new("resp-race-samples", 1).serving(&[Frontend::Resp]).form().await;
    let mut redis = Redis::connect(cluster.peers[0].resp()).await;
    let mut writes = BTreeSet::new();
    for name in redis.call("COMMAND LIST").await.trim_matches(['[', ']']).split(' ') {
        if redis.call(&format!("COMMAND INFO {name}")).await.contains("+write") {
            writes.insert(name.to_uppercase());
        }
    }
    let samples = cases().into_iter().chain(flush_cases()).flat_map(|case| case.writes);
    let sampled = samples.filter_map(|script| script.split(' ').next()).filter(|name| *name != "MULTI;");
    assert_eq!(sampled.map(str::to_string).collect::<BTreeSet<_>>(), writes);
    cluster.check_events();
}

#[tokio::test]
async fn racing_writes_end_as_in_one_serial_order() {
    // With four peers, each key has one that is not an owner.
    let peers = Metered::start("resp-races", 4, &[]).await;
    assert_serializable(&peers, &cases(), ROUND_LEN).await;
}

#[tokio::test]
async fn a_flush_and_a_racing_write_end_as_in_one_serial_order() {
    let peers = Metered::start("resp-flush-races", 4, &["--resp-allow", "flush"]).await;
    assert_serializable(&peers, &flush_cases(), ROUND_LEN).await;
}

#[tokio::test]
async fn racing_writes_of_large_strings_end_as_in_one_serial_order() {
    let peers = Metered::start("resp-large-races", 4, &[]).await;
    assert_serializable(&peers, &large_cases(), 2).await;
}

#[tokio::test]
async fn racing_writes_to_linearizable_keys_end_as_in_one_serial_order() {
    let peers = Metered::start("resp-linearizable-races", 4, &["--resp-linearizable", "case:"]).await;
    // These are all transactions, which have tests of their own, so a sample is enough.
    assert_serializable(&peers, &cases()[..2 * ROUND_LEN], ROUND_LEN).await;
}

async fn assert_serializable(peers: &Metered, cases: &[Case], round_len: usize) {
    let mut runner = Runner::connect(&peers.addresses).await;
    let mut run = async |cases: &[Case], schedule| peers.while_ordered(async |_| runner.run(cases, schedule).await).await;
    let (mut failures, mut pairs) = (Vec::new(), BTreeSet::new());
    for round in cases.chunks(round_len) {
        let (raced, forward) = (run(round, Schedule::Race).await, run(round, Schedule::First(0)).await);
        // Most races match the first order, and need no run of the second.
        let others: Vec<usize> = (0..round.len()).filter(|index| raced[*index] != forward[*index]).collect();
        let backward = run(&Vec::from_iter(others.iter().map(|index| round[*index])), Schedule::First(1)).await;
        for (index, backward) in others.into_iter().zip(backward) {
            let (case, raced, forward) = (round[index], &raced[index], &forward[index]);
            if *raced != backward {
                failures.push(format!("{case:?}\n  raced: {raced:?}\n  either: {forward:?}\n  or: {backward:?}"));
                pairs.insert(case.writes);
            }
        }
    }
    let shown = failures[..failures.len().min(SHOWN_MAX)].join("\n");
    assert!(failures.is_empty(), "{} of {} races, of {} pairs, match no order:\n{shown}", failures.len(), cases.len(), pairs.len());
    peers.cluster.check_events();
}
