//! Tests of the namespace network with plain sockets. Skipped if the host does not support namespaces.

use super::{Namespaces, address};
use crate::chaos::proxy::Link;
use std::collections::BTreeSet;
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

const PORT: u16 = 7_500;
/// How long to watch for data that must not arrive.
const SILENCE_WINDOW: Duration = Duration::from_millis(300);
/// Timeout for data that must arrive.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

async fn network(peers: usize) -> Option<Namespaces> {
    match Namespaces::open(peers).await {
        Ok(network) => Some(network),
        Err(reason) => {
            // The test runner would capture `println!`. sim/tests/chaos.rs fails in CI if the cause is a missing tool.
            let _ = writeln!(std::io::stderr(), "SKIPPED a test of network namespaces: {reason}");
            None
        }
    }
}

fn links<const COUNT: usize>(links: [(usize, usize); COUNT]) -> BTreeSet<Link> {
    links.map(|(from, to)| Link { from, to }).into()
}

#[tokio::test]
async fn only_cut_links_drop_packets_and_an_ineffective_cut_is_detected() {
    let Some(network) = network(4).await else { return };
    let summary = network.self_test().await.expect("the self-test passes");
    assert!(summary.starts_with("cut verified"), "{summary}");
    let outbound_only = links([(2, 0), (2, 1), (2, 3)]);
    let two_halves = links([(0, 2), (0, 3), (1, 2), (1, 3), (2, 0), (3, 0), (2, 1), (3, 1)]);
    for cut in [outbound_only, two_halves, links([(3, 0)]), links([]), links([(0, 1), (1, 0)])] {
        network.set(cut.clone()).await.expect("the routing rules apply");
        assert_eq!(network.cut(), cut);
        assert_eq!(network.check().await, Ok(()), "{cut:?}");
    }
    network.set(BTreeSet::new()).await.expect("the routing rules apply");
    // Negative control: record a link as cut without cutting it.
    network.state().cut = links([(1, 2)]);
    let error = network.check().await.expect_err("nothing is cut");
    assert!(error.contains("ineffective cut: packets from 10.77.2.2 reach 10.77.3.2"), "{error}");
}

#[tokio::test]
async fn data_sent_during_a_cut_is_retransmitted_after_healing() {
    let Some(network) = network(2).await else { return };
    let listener = network.listen(1, PORT).expect("the port is free");
    let mut client = network.namespace(0).connect(&format!("{}:{PORT}", address(1, 2))).await.expect("nothing is cut");
    let (mut server, from) = listener.accept().await.expect("a connection is pending");
    assert_eq!(from.ip(), address(0, 2), "the source address is preserved");
    // The server's data still arrives, but the ACKs for it are dropped.
    network.set(links([(0, 1)])).await.expect("the routing rules apply");
    client.write_all(b"there").await.expect("a cut is silent");
    server.write_all(b"back").await.expect("a cut is silent");
    assert_eq!(receive(&mut client).await, *b"back ", "the reverse direction is open");
    let mut byte = [0];
    assert!(timeout(SILENCE_WINDOW, server.read(&mut byte)).await.is_err(), "no data, EOF or error arrives");
    network.set(BTreeSet::new()).await.expect("the routing rules apply");
    assert_eq!(receive(&mut server).await, *b"there");
}

/// Reads four or five bytes, padded to five with a space.
async fn receive(stream: &mut TcpStream) -> [u8; 5] {
    let mut received = *b"     ";
    let read =
        timeout(WAIT_TIMEOUT, stream.read(&mut received)).await.expect("the data arrives").expect("the connection stays open");
    assert!(read >= 4, "the data arrives in one read");
    received
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs network namespaces")]
async fn the_network_is_isolated_and_removed_on_drop() {
    let interfaces = || {
        let output = Command::new("ip").args(["-o", "link"]).output().expect("ip runs");
        String::from_utf8_lossy(&output.stdout).lines().filter(|line| line.contains("link-") || line.contains("uplink")).count()
    };
    let current_namespace = || std::fs::read_link("/proc/thread-self/ns/net").expect("the thread has a network namespace");
    let before = current_namespace();
    let Some(network) = network(2).await else { return };
    assert_eq!(interfaces(), 2, "this thread sees the router's interfaces");
    assert_ne!(current_namespace(), before, "this thread is in the router");
    for (host, is_routed) in [("10.77.2.2", true), ("10.77.1.1", true), ("10.78.0.1", false), ("1.1.1.1", false)] {
        let mut route = network.command(0, None, Path::new("ip"));
        route.args(["route", "get", host]);
        assert!(route.stdin(Stdio::null()).output().expect("ip runs").status.success(), "a peer has a default route");
        let mut route = Command::new("ip");
        route.args(["route", "get", host]).stdin(Stdio::null());
        assert_eq!(route.output().expect("ip runs").status.success(), is_routed, "route from the router to {host}");
    }
    drop(network);
    assert_eq!(current_namespace(), before, "this thread is back in its original namespace");
    assert_eq!(interfaces(), 0, "no interface leaks to the host");
}
