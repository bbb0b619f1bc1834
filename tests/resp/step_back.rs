//! A peer that stutters steps back, its clients move, and it returns once it has recovered.

use crate::harness::http::{self, Request, Response};
use crate::harness::{Cluster, Frontend, Peer, assert_contains, get, henge, machine, until};
use crate::resp_client::Redis;
use rustix::process::{Pid, Signal, kill_process};
use std::io::Write;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

const PORTS: [Frontend; 2] = [Frontend::Resp, Frontend::Serial];

/// Stops a peer for 80 of each 200 ms, until it is dropped.
struct Stutter(Option<(mpsc::Sender<()>, JoinHandle<()>)>);

impl Stutter {
    fn start(peer: &Peer) -> Stutter {
        let process = Pid::from_raw(peer.process_id() as i32).unwrap();
        let (sender, ended) = mpsc::channel();
        let thread = thread::spawn(move || {
            while ended.recv_timeout(Duration::from_millis(120)) == Err(RecvTimeoutError::Timeout) {
                kill_process(process, Signal::STOP).unwrap();
                thread::sleep(Duration::from_millis(80));
                kill_process(process, Signal::CONT).unwrap();
            }
        });
        Stutter(Some((sender, thread)))
    }
}

impl Drop for Stutter {
    fn drop(&mut self) {
        if let Some((sender, thread)) = self.0.take() {
            drop(sender);
            _ = thread.join();
        }
    }
}

/// The index of the peer that Sentinel names at this peer's port.
async fn named_at(peers: &[Peer], index: usize, port: Frontend) -> usize {
    let mut redis = Redis::connect(peers[index].address_of(port)).await;
    let reply = redis.call("SENTINEL get-master-addr-by-name mymaster").await;
    peers.iter().position(|peer| reply == format!("[{}]", peer.address_of(port).replace(':', " "))).expect(&reply)
}

async fn has_stepped_back(peer: &Peer) -> bool {
    peer.http().metrics().await.contains("henge_stepped_back{cause=\"lag\"} 1")
}

#[tokio::test]
async fn a_peer_that_stutters_is_named_and_avoided_until_it_recovers() {
    machine::reserve_a_core();
    let cluster = Cluster::new("step-back", 3).serving(&[Frontend::Http, Frontend::Resp, Frontend::Serial]);
    let cluster = cluster.flags(&["--sync", "never"]).form().await;
    let peers = &cluster.peers;
    let victim = until("the peers name one master", async || {
        let named = named_at(peers, 0, Frontend::Serial).await;
        (named == named_at(peers, 1, Frontend::Serial).await && named == named_at(peers, 2, Frontend::Serial).await)
            .then_some(named)
    })
    .await;
    assert_eq!(named_at(peers, victim, Frontend::Resp).await, victim);

    let slow = &peers[victim];
    let other = &peers[(victim + 1) % 3];
    let mut clients = [Redis::connect(slow.resp()).await, Redis::connect(slow.address_of(Frontend::Serial)).await];
    let mut in_transaction = Redis::connect(slow.address_of(Frontend::Serial)).await;
    assert_eq!(in_transaction.pipeline(&["MULTI", "INCR count"].map(String::from)).await, ["+OK", "+QUEUED"]);
    let mut watching = Redis::connect(slow.address_of(Frontend::Serial)).await;
    assert_eq!(watching.call("WATCH watched").await, "+OK");
    let mut worker = Redis::connect(slow.address_of(Frontend::Serial)).await;
    worker.send(b"LREM active 1 job\r\nBLMOVE waiting active LEFT RIGHT 0\r\n").await;
    let native = cluster.client().await;
    let mut writer = Redis::connect(other.resp()).await;
    let probe = Request::new("GET /healthz").header("Host", "localhost");
    let mut kept_alive = http::begin(&slow.http().0, &probe);
    let stutter = Stutter::start(slow);
    until("the peer steps back, and ends an HTTP connection", async || {
        assert_eq!(writer.call("SET key value").await, "+OK");
        if Response::read(&mut kept_alive).unwrap().header("connection") == Some("close") {
            return Some(());
        }
        kept_alive.write_all(&probe.encode()).unwrap();
        None
    })
    .await;
    assert!(has_stepped_back(slow).await);

    for (client, port) in clients.iter_mut().zip(PORTS) {
        assert_eq!(client.next().await, None, "the connection to {port:?} is closed");
        for index in 0..3 {
            assert_ne!(named_at(peers, index, port).await, victim, "at {port:?} of peer {index}");
        }
    }
    assert_eq!(in_transaction.call("EXEC").await, "[:1]");
    assert_eq!(in_transaction.next().await, None);
    assert_eq!(watching.pipeline(&["MULTI", "INCR watched", "EXEC"].map(String::from)).await, ["+OK", "+QUEUED", "[:1]"]);
    assert_eq!((worker.next().await.as_deref(), worker.next().await), (Some(":0"), None));

    let status = henge(&["status", "--wide", "--peer", &other.address]).await.stdout;
    assert_contains(&status, &[&format!("{} has stepped back, because it responds much later", slow.name)]);
    until("the console shows it", async || {
        let overview = other.http().get("/overview").await.json();
        (overview["peers"][victim]["state"] == "slow" && overview["health"]["level"] == "degraded").then_some(())
    })
    .await;

    // Only a balancer's probe moves clients. It comes last, so the other one has had as much time to take effect.
    let mut observed = Redis::connect(slow.address_of(Frontend::Serial)).await;
    let mut balanced = Redis::connect(slow.resp()).await;
    assert_eq!([observed.call("PING").await, balanced.call("PING").await], ["+PONG", "+PONG"]);
    for (path, headers) in [("/readyz/serial", &[][..]), ("/readyz/sharded", &[("Henge-Balancer", "test")])] {
        let ready = slow.http().request("GET", path, headers, None).await;
        assert_eq!((ready.status, ready.header("henge-slow")), (200, Some("lag")));
    }
    assert_eq!(balanced.next().await, None);
    assert_eq!(observed.call("PING").await, "+PONG");

    // A client learns of it from the peer, at its first request there.
    let reads_at_slow = async || slow.status().await.unwrap().member.requests.gets;
    let read_keys = async || {
        for number in 0..30 {
            native.get(get(&format!("key{number}"))).await.unwrap();
        }
    };
    read_keys().await;
    let before = reads_at_slow().await;
    read_keys().await;
    assert_eq!(reads_at_slow().await, before);

    drop(stutter);
    until("the peer returns", async || (!has_stepped_back(slow).await).then_some(())).await;
    assert_eq!(named_at(peers, victim, Frontend::Resp).await, victim);
    read_keys().await;
    assert!(reads_at_slow().await > before);
}
