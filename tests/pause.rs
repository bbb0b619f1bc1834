//! Peers paused with SIGSTOP. Requests route around one paused peer of five; two of three block all writes.

use crate::harness::values::{bytes, found, get, json, put, value};
use crate::harness::{Cluster, TIMEOUT, until};
use henge::client::Options;
use henge::message::{Failure, FailureKind, Put};
use henge::unstable::client::Connection;
use henge::unstable::limits::{CLIENT_IN_FLIGHT_MAX, REQUEST_DEADLINE_MS_MAX, REQUESTS_IN_FLIGHT_MAX, SLOW_MS_MAX};
use henge::unstable::message::{Reply, Request};
use rustix::process::Signal;
use serde_json::json as text;
use std::time::Duration;
use tokio::time::timeout;

const KEYS: usize = 200;

#[tokio::test]
async fn reads_and_writes_succeed_while_a_peer_is_paused() {
    let mut cluster = Cluster::formed("pause", 5).await;
    let client = cluster.client().await;
    for n in 0..KEYS {
        client.put(put(&format!("key{n}"), json(&text!({ "n": n })))).await.expect("the write succeeds");
    }
    cluster.peers[2].signal(Signal::STOP);
    let mut read = 0;
    for round in 0..3 {
        for n in 0..KEYS {
            // The first read sent to the paused peer is hedged to another owner.
            let found = found(client.get(get(&format!("key{n}"))).await);
            assert_eq!(value(&found)["n"], text!(n), "round {round}");
            read += 1;
        }
    }
    // After this delay the peer is marked slow and gets no new requests.
    tokio::time::sleep(Duration::from_millis(SLOW_MS_MAX)).await;
    for n in 0..KEYS {
        let written = client.put(put(&format!("key{n}"), json(&text!({ "n": n, "again": true })))).await;
        written.expect("another owner coordinates it, and W of them acknowledge it");
    }
    cluster.peers[2].signal(Signal::CONT);
    assert_eq!(read, 3 * KEYS);
    cluster.linked().await;
    for n in 0..KEYS {
        assert_eq!(value(&found(client.get(get(&format!("key{n}"))).await))["n"], text!(n));
    }
    cluster.check_events();
}

#[tokio::test]
async fn an_overloaded_peer_rejects_new_requests_and_completes_accepted_ones() {
    let mut cluster = Cluster::formed("busy", 3).await;
    let address = cluster.peers[0].address.clone();
    // With W=2, no write can complete while both are paused.
    cluster.peers[1..].iter_mut().for_each(|peer| peer.signal(Signal::STOP));
    let options = Options::default();
    let open = || Connection::open(&address, &options);
    let put_with_max_timeout =
        |key: &str| Request::from(Put { deadline_ms: REQUEST_DEADLINE_MS_MAX as u32, ..put(key, bytes(b"value")) });
    let mut connections = Vec::new();
    for number in 0..REQUESTS_IN_FLIGHT_MAX / CLIENT_IN_FLIGHT_MAX {
        let mut connection = open().await.expect("the peer accepts connections");
        for n in 0..CLIENT_IN_FLIGHT_MAX {
            connection.send(&put_with_max_timeout(&format!("key{number}-{n}"))).expect("the message fits a frame");
        }
        connection.flush().await.expect("the requests are sent");
        connections.push(connection);
    }
    until("the in-flight limit", async || {
        let status = cluster.peers[0].status().await?;
        (status.member.in_flight as usize >= REQUESTS_IN_FLIGHT_MAX).then_some(())
    })
    .await;
    let refused = open().await.expect("an overloaded peer accepts connections").request(&put_with_max_timeout("one more")).await;
    assert!(
        matches!(&refused, Ok(Reply::Failed(Failure { kind: FailureKind::Overloaded, retry_after_ms: 1.., .. }))),
        "{refused:?}"
    );
    cluster.peers[1..].iter_mut().for_each(|peer| peer.signal(Signal::CONT));
    for connection in &mut connections {
        for _ in 0..CLIENT_IN_FLIGHT_MAX {
            let reply = timeout(TIMEOUT, connection.recv()).await.expect("a response before the timeout");
            assert!(matches!(reply, Ok((_, Reply::Written(_)))), "{reply:?}");
        }
    }
    let written = open().await.expect("the peer accepts connections").request(&put_with_max_timeout("one more")).await;
    assert!(matches!(written, Ok(Reply::Written(_))), "{written:?}");
    cluster.check_events();
}
