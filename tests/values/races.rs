//! Writes that race with each other, or with a fault.

use super::Store;
use crate::harness::http::Request;
use crate::harness::{TIMEOUT, sized, until};
use crate::resp_client::Redis;
use rustix::process::Signal;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use tokio::time::timeout;

/// In either order nothing is left: the delete removes the renewed session, or the renewal finds none.
#[tokio::test]
async fn a_delete_that_races_with_a_renewal_leaves_no_session() {
    let store = Store::start("values-logout").await;
    let peers = store.cluster.endpoints();

    for round in 0..sized(90, 900) {
        let path = format!("/doc/session{round}");
        let renewal = format!("{path}?expire=600");
        store.http.call(&format!("PUT {path}?ttl=600&w=all"), r#"{"user":"ada"}"#, 201).await;
        if round % 2 == 1 {
            store.http.call(&format!("POST {path}/visits?w=all"), r#"{"increment":1}"#, 204).await;
        }

        let renew = peers[round % 3].send_json("PATCH", &renewal, r#"{"seen":1}"#);
        let delete = peers[round / 3 % 3].send(Request::new(&format!("DELETE {path}")));
        let (renewed, deleted) = tokio::join!(renew, delete);
        assert!(matches!(renewed.status, 204 | 404), "{renewed:?}");
        deleted.assert_status(204, "");
        store.http.get(&format!("{path}?r=all")).await.assert_status(404, "not-found");
    }
    store.cluster.check_events();
}

#[tokio::test]
async fn pipelined_increments_at_two_peers_repeat_no_number_while_the_third_freezes() {
    // Enough for each peer to be the first owner of some.
    const KEYS: usize = 12;
    const DEPTH: usize = 4;
    let mut store = Store::start("values-frozen").await;
    let addresses = store.cluster.resp_addresses();
    let commands = Vec::from_iter((0..KEYS * DEPTH).map(|index| format!("INCR id{}", index % KEYS)));

    let numbers = RefCell::new(vec![BTreeSet::new(); KEYS]);
    let unknown = RefCell::new([0; KEYS]);
    // For each client, the pipelines that had no error.
    let successes = [Cell::new(0), Cell::new(0)];
    let is_over = Cell::new(false);

    let client = async |peer: usize| {
        let mut redis = Redis::connect(&addresses[peer]).await;
        while !is_over.get() {
            let replies = redis.pipeline(&commands).await;
            for (reply, key) in replies.iter().zip((0..KEYS).cycle()) {
                match reply.strip_prefix(':').map(|digits| digits.parse::<usize>().unwrap()) {
                    Some(number) => assert!(numbers.borrow_mut()[key].insert(number), "id{key} gave {number} twice"),
                    // The frozen peer may have been deciding it.
                    None if reply.starts_with("-UNKNOWN ") => unknown.borrow_mut()[key] += 1,
                    None => assert!(reply.starts_with("-UNAVAILABLE ") || reply.starts_with("-RETRY "), "{reply}"),
                }
            }
            successes[peer].update(|count| count + usize::from(replies.iter().all(|reply| reply.starts_with(':'))));
        }
    };
    let fault = async {
        for signal in [Some(Signal::STOP), Some(Signal::CONT), None] {
            successes.iter().for_each(|count| count.set(0));
            until("progress of both clients", async || successes.iter().all(|count| count.get() >= sized(5, 100)).then_some(()))
                .await;
            match signal {
                Some(signal) => store.cluster.peers[2].signal(signal),
                None => is_over.set(true),
            }
        }
    };
    tokio::join!(client(0), client(1), fault);

    let (numbers, unknown) = (numbers.take(), unknown.take());
    for (key, (numbers, unknown)) in numbers.iter().zip(unknown).enumerate() {
        let count: usize = store.redis.call(&format!("GET id{key}")).await.parse().unwrap();
        assert!((numbers.len()..=numbers.len() + unknown).contains(&count), "id{key} is {count} after {} replies", numbers.len());
    }
    store.cluster.check_events();
}

/// HINCRBY is a transaction, which takes longer than a plain SET.
#[tokio::test]
async fn a_pipelines_set_is_never_seen_before_its_earlier_increments_of_another_key() {
    const INCREMENTS: usize = 10;
    let mut store = Store::start("values-pipeline-order").await;
    let mut writer = Redis::connect(store.cluster.peers[0].resp()).await;

    for round in 0..sized(20, 400) {
        let mut commands = vec![format!("HINCRBY totals{round} n 1"); INCREMENTS];
        commands.push(format!("{} done{round} yes", ["SET", "MSET"][round % 2]));

        // A pause between the reads would let the increments catch up.
        let read = async {
            while store.redis.call(&format!("GET done{round}")).await != "yes" {}
            store.redis.call(&format!("HGET totals{round} n")).await
        };
        let (_, total) = tokio::join!(writer.pipeline(&commands), timeout(TIMEOUT, read));
        assert_eq!(total.expect("the SET is seen"), INCREMENTS.to_string(), "round {round}");
    }
    store.cluster.check_events();
}
