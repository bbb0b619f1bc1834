//! Clients at different peers take turns, also while a peer is down or a link is cut.

use crate::harness::relay::Relays;
use crate::harness::{Cluster, Frontend, until};
use crate::resp_client::Redis;
use futures_util::future::join_all;
use std::cell::Cell;
use std::time::Duration;
use tokio::time::Instant;

/// More than two waits of a lock's waiter while a peer is down, since its first attempt may be on a stale copy.
const LONG: Duration = Duration::from_millis(1_000);

/// Repeats a command whose replies count up from 1, and never returns.
async fn count_up(address: &str, command: String, count: &Cell<usize>) {
    let mut redis = Redis::connect(address).await;
    loop {
        assert_eq!(redis.call(&command).await, format!(":{}", count.get() + 1), "{command}");
        count.update(|count| count + 1);
    }
}

/// Waits until every client has had this many more replies. Each turn has its own timeout, so a slow machine passes too.
async fn await_turns(counts: &[Cell<usize>], turns: usize) {
    let before = counts.to_vec();
    for turn in 1..=turns {
        let all_are_served = || counts.iter().zip(&before).all(|(count, before)| count.get() >= before.get() + turn);
        until("a turn of every client", async || all_are_served().then_some(())).await;
    }
}

/// Runs a block with this many scripts that compute, and a write. Returns its time.
async fn run_block(redis: &mut Redis, scripts: usize) -> Duration {
    assert_eq!(redis.pipeline(&["MULTI".into(), "INCR blocks".into()]).await, ["+OK", "+QUEUED"]);
    for _ in 0..scripts {
        assert_eq!(redis.call_args(&["EVAL", "for i = 1, 1000000 do end", "0"]).await, "+QUEUED");
    }

    let began = Instant::now();
    let reply = redis.call("EXEC").await;
    assert!(reply.starts_with("[:"), "{reply}");
    began.elapsed()
}

#[tokio::test]
async fn a_long_block_keeps_its_turn_while_a_peer_is_down() {
    let mut cluster = Cluster::new("fair-block", 3).serving(&[Frontend::Serial]).form_with(&["--partitions", "16"]).await;
    let mut worker = Redis::connect(cluster.peers[2].address_of(Frontend::Serial)).await;
    // The first command also loads the database.
    run_block(&mut worker, 0).await;
    // A waiter that passes over the block needs time for its own commit, which is long on a busy machine.
    let commit = run_block(&mut worker, 0).await;
    let mut scripts = 4;
    while run_block(&mut worker, scripts).await < LONG + 4 * commit.min(LONG / 2) {
        scripts += scripts / 2;
    }

    cluster.peers[0].kill().await;
    cluster.linked().await;

    let pushes = [Cell::new(0)];
    let work = async {
        await_turns(&pushes, 5).await;
        run_block(&mut worker, scripts).await;
        await_turns(&pushes, 5).await;
    };
    tokio::select! {
        () = count_up(cluster.peers[1].address_of(Frontend::Serial), "RPUSH jobs job".into(), &pushes[0]) => {}
        () = work => {}
    }
}

#[tokio::test]
async fn one_cut_link_fails_and_starves_no_client_of_either_port() {
    let mut cluster = Cluster::new("fair-cut", 3).serving(&[Frontend::Resp, Frontend::Serial]);
    let relays = Relays::form(&mut cluster).await;

    let counts = vec![Cell::new(0); 6];
    let mut clients = Vec::new();
    for (peer, counts) in cluster.peers.iter().zip(counts.chunks(2)) {
        clients.push(count_up(peer.address_of(Frontend::Serial), format!("RPUSH {} job", peer.name), &counts[0]));
        clients.push(count_up(peer.resp(), format!("HINCRBY {{busy}}{} field 1", peer.name), &counts[1]));
    }

    // Whichever peer is a partition's first owner, it is an end of one of these links.
    let cuts = async {
        for ends in [[0, 1], [1, 2]] {
            await_turns(&counts, 5).await;
            relays.cut(ends);
            await_turns(&counts, 30).await;
            relays.heal().await;
        }
    };
    tokio::select! {
        _ = join_all(clients) => {}
        () = cuts => {}
    }
    cluster.check_events();
}
