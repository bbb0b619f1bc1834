//! Peer discovery after address changes, and failure detection.

use crate::harness::values::{read_all, write};
use crate::harness::{Cluster, Peer, free_address, until};
use henge::message::{Status, ViewState};
use rustix::process::Signal;

const DOCUMENTS: usize = 50;

#[tokio::test]
async fn moved_peers_reconnect_through_any_peer_that_kept_its_address() {
    let mut cluster = Cluster::formed("gossip-moved", 4).await;
    write(&cluster.client().await, 0..DOCUMENTS).await;

    let bootstrap_address = cluster.peers[1].address.clone();
    // Move two at once. They can find each other only through the two that stayed.
    for index in [1, 2] {
        assert!(cluster.peers[index].stop().await.success());
        cluster.peers[index].address = free_address();
    }
    for index in [2, 1] {
        cluster.peers[index].start().await;
    }
    cluster.linked().await;
    read_all(&cluster.client().await, 0..DOCUMENTS).await;

    // Restart all peers to clear in-memory state. The only one at its old address starts last.
    for peer in &mut cluster.peers {
        assert!(peer.stop().await.success());
    }
    for index in [3, 1, 2] {
        cluster.peers[index].address = free_address();
        cluster.peers[index].start().await;
    }
    cluster.peers[0].start().await;
    cluster.linked().await;
    read_all(&cluster.client().await, 0..DOCUMENTS).await;

    // One peer returns to its bootstrap address while a running peer remembers the later one, and another takes over a third's
    // address. Member IDs tell them apart.
    for index in [0, 1, 3] {
        assert!(cluster.peers[index].stop().await.success());
    }
    cluster.peers[3].address = std::mem::replace(&mut cluster.peers[0].address, free_address());
    cluster.peers[1].address = bootstrap_address;
    for index in [3, 1, 0] {
        cluster.peers[index].start().await;
    }
    cluster.linked().await;
    read_all(&cluster.client().await, 0..DOCUMENTS).await;
    cluster.check_events();
}

/// Stops these peers, changes addresses with `move_all`, and starts them in this order.
async fn restart_moved(cluster: &mut Cluster, order: &[usize], move_all: impl FnOnce(&mut [Peer])) {
    for index in order {
        assert!(cluster.peers[*index].stop().await.success());
    }
    move_all(&mut cluster.peers);
    for index in order {
        cluster.peers[*index].start().await;
    }
    cluster.linked().await;
}

fn swap(peers: &mut [Peer], a: usize, b: usize) {
    let one = std::mem::take(&mut peers[a].address);
    peers[a].address = std::mem::replace(&mut peers[b].address, one);
}

#[tokio::test]
async fn peers_reconnect_from_persisted_addresses_after_a_full_restart() {
    let mut cluster = Cluster::formed("gossip-all-moved", 5).await;
    write(&cluster.client().await, 0..DOCUMENTS).await;
    let reversed = [4, 3, 2, 1, 0];

    // All peers move, one of them to another's bootstrap address.
    restart_moved(&mut cluster, &reversed, |peers| {
        let old = peers[0].address.clone();
        peers.iter_mut().for_each(|peer| peer.address = free_address());
        peers[4].address = old;
    })
    .await;
    // One peer stays at a non-bootstrap address, which the others have persisted.
    restart_moved(&mut cluster, &reversed, |peers| {
        [0, 1, 2, 4].into_iter().for_each(|index| peers[index].address = free_address())
    })
    .await;
    // Two peers swap addresses while the others run.
    restart_moved(&mut cluster, &[1, 2], |peers| swap(peers, 1, 2)).await;
    read_all(&cluster.client().await, 0..DOCUMENTS).await;

    // Two peers swap addresses while the others are down, so each must dial its own previous address.
    for peer in &mut cluster.peers {
        assert!(peer.stop().await.success());
    }
    swap(&mut cluster.peers, 0, 4);
    for index in [4, 0] {
        cluster.peers[index].start().await;
    }
    cluster.linked().await;
    for index in [3, 2, 1] {
        cluster.peers[index].start().await;
    }
    cluster.linked().await;
    read_all(&cluster.client().await, 0..DOCUMENTS).await;
    cluster.check_events();
}

#[tokio::test]
async fn a_paused_peer_is_declared_dead_and_declares_no_others_dead_on_resume() {
    let mut cluster = Cluster::formed("gossip-paused", 4).await;
    let paused = cluster.peers[3].status().await.expect("the peer responds").member.member;
    let state = |status: &Status| status.gossip.others.iter().find(|view| view.member == paused).expect("a member").state;
    cluster.peers[3].signal(Signal::STOP);
    until("all peers to mark it dead", async || {
        for peer in &cluster.peers[..3] {
            (state(&peer.status().await?) == ViewState::Dead).then_some(())?;
        }
        Some(())
    })
    .await;

    cluster.peers[3].signal(Signal::CONT);
    until("all peers to mark it alive", async || {
        for peer in &cluster.peers {
            let status = peer.status().await?;
            status.gossip.others.iter().all(|view| view.state == ViewState::Alive).then_some(())?;
        }
        Some(())
    })
    .await;
    let declared_dead = |peer: &Peer| peer.stderr().contains("member marked dead");
    assert!(cluster.peers[..3].iter().any(declared_dead), "no peer logged the dead member");
    assert!(!declared_dead(&cluster.peers[3]), "{}", cluster.peers[3].stderr());
    let status = cluster.peers[3].status().await.expect("the peer responds");
    assert!(status.gossip.incarnation > 0, "a refutation must raise the incarnation");
    cluster.linked().await;
    cluster.check_events();
}
