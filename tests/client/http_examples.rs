//! The shopping carts in Python and JavaScript, and the HTTP clients that they are built on.

use crate::harness::process::{command, run};
use crate::harness::{Cluster, Frontend, Peer, TIMEOUT, tools};
use serde_json::json;
use std::process::Command;
use tokio::io::{AsyncReadExt, copy, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
/// A cart makes a put and two reads before it adds milk. Each request has its own connection.
const REQUESTS_BEFORE_MILK: usize = 3;

#[tokio::test]
async fn python_cart_loses_nothing_when_its_peer_is_killed() {
    if !tools::available("python3", &["--version"]) {
        return;
    }
    let python = |script: &str| {
        let mut python = command("python3");
        python.current_dir(ROOT).env("PYTHONPATH", "examples/python").args(["-B", script]);
        python
    };
    check("example-python", python("examples/python/shopping_cart.py"), python("tests/client/example_client.py")).await;
}

#[tokio::test]
async fn javascript_cart_loses_nothing_when_its_peer_is_killed() {
    if !tools::available("node", &["--version"]) {
        return;
    }
    let node = |script: &str| {
        let mut node = command("node");
        node.current_dir(ROOT).arg(script);
        node
    };
    check("example-javascript", node("examples/javascript/shopping_cart.mjs"), node("tests/client/example_client.mjs")).await;
}

/// Kills the cart's first peer in the middle of a write. Then runs the tests of the client, with that peer still first in its list.
async fn check(name: &str, mut cart: Command, mut client_tests: Command) {
    let mut cluster = Cluster::new(name, 3).serving(&[Frontend::Http]).form().await;
    let endpoints = cluster.endpoints();
    let urls: Vec<String> = endpoints.iter().map(|endpoint| format!("http://{}", endpoint.0)).collect();

    let relay = TcpListener::bind("127.0.0.1:0").await.unwrap();
    cart.arg(format!("http://{}", relay.local_addr().unwrap())).args(&urls[1..]);
    let (output, killed) = tokio::join!(run(&mut cart), timeout(TIMEOUT, kill_during_write(relay, &mut cluster.peers[0])));
    assert!(killed.is_ok() && output.code == Some(0), "{output:?}");
    assert_eq!(output.stdout, "siblings: bread, eggs | bread, milk\nresolved: bread, eggs, milk, tea\n");

    for survivor in &endpoints[1..] {
        let siblings = survivor.get("/doc/example:cart?siblings").await.ok().json();
        assert_eq!(siblings["values"], json!([{"items": ["bread", "eggs", "milk", "tea"]}]));
    }

    cluster.linked().await;
    let output = run(client_tests.args(&urls)).await;
    assert_eq!(output.code, Some(0), "{}{}", output.stdout, output.stderr);
    cluster.check_events();
}

/// Relays the cart's requests to `peer`, and kills that once it has stored the milk. The cart never gets that response.
async fn kill_during_write(relay: TcpListener, peer: &mut Peer) {
    let address = peer.http().0;
    for _ in 0..REQUESTS_BEFORE_MILK {
        let (mut cart, _) = relay.accept().await.unwrap();
        let mut upstream = TcpStream::connect(&address).await.unwrap();
        // The cart may reset a connection once it has the response.
        let _ = copy_bidirectional(&mut cart, &mut upstream).await;
    }

    let (mut cart, _) = relay.accept().await.unwrap();
    let (mut response, mut request) = TcpStream::connect(&address).await.unwrap().into_split();
    let mut status = [0_u8; 12];
    tokio::select! {
        copied = copy(&mut cart, &mut request) => panic!("the cart did not wait for its response: {copied:?}"),
        read = response.read_exact(&mut status) => read.unwrap(),
    };
    assert_eq!(&status, b"HTTP/1.1 201");
    peer.kill().await;
}
