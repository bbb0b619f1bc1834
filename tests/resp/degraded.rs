//! Commands while one of three owners is frozen or dead. Plain ones run unordered, and must stay available and lose nothing.

use super::metered::{Metered, clients, race, sorted_integers};
use crate::harness::until;
use crate::resp_client::Redis;
use rustix::process::Signal;

/// The peer that fails. Clients stay at the two before it.
const FAILING: usize = 2;
const CLIENTS: usize = 4;
const REPEATS: usize = 10;
/// Increments at the failing peer may or may not apply. They are multiples of this, to tell them from the acknowledged ones.
const UNCERTAIN: usize = 1_000_000;

#[tokio::test]
async fn plain_commands_succeed_while_an_owner_is_frozen() {
    let mut peers = Metered::start("resp-frozen", 3, &[]).await;
    let tags = write_through_failure(&mut peers, Signal::STOP).await;
    peers.cluster.peers[FAILING].signal(Signal::CONT);
    check_recovery(&mut peers, &tags).await;
}

#[tokio::test]
async fn plain_commands_succeed_while_an_owner_is_dead() {
    let mut peers = Metered::start("resp-dead", 3, &[]).await;
    let tags = write_through_failure(&mut peers, Signal::KILL).await;
    peers.cluster.peers[FAILING].wait().await;
    peers.cluster.peers[FAILING].start().await;
    check_recovery(&mut peers, &tags).await;
}

/// A command that went to the frozen owner would fail, unless gossip had declared that dead by then.
#[tokio::test]
async fn conditional_commands_avoid_a_frozen_owner_that_no_request_has_revealed() {
    let mut peers = Metered::start("resp-frozen-idle", 3, &[]).await;
    let tag = &tags_by_first_owner(&peers).await[FAILING];
    let mut redis = Redis::connect(&peers.addresses[0]).await;
    assert_eq!(redis.call(&format!("SET {tag}first v GET")).await, "nil");
    peers.cluster.peers[FAILING].signal(Signal::STOP);
    let is_noticed = async || peers.http(0).metrics().await.contains("\nhenge_members_stuck 1").then_some(());
    until("the silence is noticed", is_noticed).await;
    assert_eq!(redis.call(&format!("SET {tag}lock v NX")).await, "+OK");
    assert_eq!(redis.call(&format!("HINCRBY {tag}hash field 2")).await, ":2");
    peers.cluster.peers[FAILING].signal(Signal::CONT);
}

/// For each peer, a hash tag of which it is the first owner.
async fn tags_by_first_owner(peers: &Metered) -> Vec<String> {
    let mut tags = Vec::new();
    for number in 0.. {
        let tag = format!("{{{number}}}");
        if peers.owners(&tag).await[0] == tags.len() {
            tags.push(tag);
        }
        if tags.len() == peers.addresses.len() {
            break;
        }
    }
    tags
}

/// Signals the failing peer while it grants, holds and waits for locks, and then writes some more. Returns the hash tags written.
async fn write_through_failure(peers: &mut Metered, signal: Signal) -> Vec<String> {
    let tags = tags_by_first_owner(peers).await;
    let (mut doomed, mut observer) = (Redis::connect(&peers.addresses[FAILING]).await, Redis::connect(&peers.addresses[0]).await);
    let increments: String = tags.iter().map(|tag| format!("INCRBY {tag}count {UNCERTAIN}\r\n")).collect();
    doomed.send(increments.repeat(200).as_bytes()).await;
    let fail = async {
        until("the first writes", async || (observer.call(&format!("EXISTS {}set", tags[0])).await == ":1").then_some(())).await;
        peers.cluster.peers[FAILING].signal(signal);
    };
    tokio::join!(write(&peers.addresses[..FAILING], &tags, "during"), fail);

    let before = peers.unordered(0..FAILING).await;
    write(&peers.addresses[..FAILING], &tags, "after").await;
    let counted = peers.unordered(0..FAILING).await - before;
    assert!(counted >= (CLIENTS * REPEATS) as u64, "only {counted} commands were counted as unordered");
    assert_nothing_is_lost(&peers.addresses[..FAILING], &tags).await;
    tags
}

async fn write(addresses: &[String], tags: &[String], phase: &str) {
    let script = "INCR #count; SADD #set @; HSET #hash @ v; SET #text v; EXPIRE #text 5000; DEL #text";
    let script = tags.iter().map(|tag| script.replace('#', tag)).collect::<Vec<_>>().join("; ");
    clients(addresses, CLIENTS, |number, mut redis| {
        let script = script.replace('@', &format!("{phase}:{number}:%"));
        async move {
            for repeat in 0..REPEATS {
                let commands: Vec<String> = script.replace('%', &repeat.to_string()).split("; ").map(str::to_string).collect();
                for (command, reply) in commands.iter().zip(redis.pipeline(&commands).await) {
                    assert!(!reply.starts_with('-'), "{command}: {reply}");
                }
            }
        }
    })
    .await;
}

async fn assert_nothing_is_lost(addresses: &[String], tags: &[String]) {
    for address in addresses {
        let mut redis = Redis::connect(address).await;
        for tag in tags {
            let reads = [format!("GET {tag}count"), format!("SCARD {tag}set"), format!("HLEN {tag}hash")];
            let replies = redis.pipeline(&reads).await;
            let counts = replies.iter().map(|reply| reply.trim_start_matches(':').parse::<usize>().expect(reply) % UNCERTAIN);
            assert_eq!(Vec::from_iter(counts), [2 * CLIENTS * REPEATS; 3], "{tag} at {address}");
        }
    }
}

/// Once the peer is back, commands are ordered again.
async fn check_recovery(peers: &mut Metered, tags: &[String]) {
    peers.cluster.linked().await;
    assert_nothing_is_lost(&peers.addresses, tags).await;
    for tag in tags {
        let round = async |attempt| race(&peers.addresses, 6, &format!("{tag}id{attempt}"), &["INCR #"], REPEATS).await.concat();
        assert_eq!(sorted_integers(&peers.while_ordered(round).await), Vec::from_iter(1..=6 * REPEATS));
    }
    peers.cluster.check_events();
}
