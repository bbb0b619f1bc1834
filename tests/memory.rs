//! Peers stay within `--memory`, whatever their clients ask for.

#[cfg(target_os = "linux")]
mod loads;
#[cfg(target_os = "linux")]
mod walk;

use crate::harness::budget::Budget;
use crate::harness::http::{JSON, Request, Response, begin};
use crate::harness::{Cluster, Frontend, Peer, TIMEOUT, get, machine, until_within};
use crate::negotiation::{call, client, frame};
use henge::unstable::message::Reply;
use henge::unstable::wire;

const VALUE_BYTES: usize = 1_000_000;

/// Peers with all frontends and the least `--memory`.
async fn form(name: &str, count: usize) -> Cluster {
    machine::reserve_a_core();
    let cluster = Cluster::new(name, count).serving(&[Frontend::Http, Frontend::Resp, Frontend::Serial, Frontend::S3]);
    cluster.flags(&["--memory", "128MiB", "--sync", "never"]).form_with(&["--partitions", "16"]).await
}

/// Waits until the clients that have left hold nothing in the ledger. Their pipelines still run, which may be gigabytes of reads.
async fn assert_buffers_return(peer: &Peer) {
    until_within(5 * TIMEOUT, "the ledger is empty", async || {
        let metrics = peer.http().metrics().await;
        let mut balances =
            metrics.lines().filter(|line| line.starts_with("henge_buffer_bytes{") && !line.contains("internal")).peekable();
        (balances.peek().is_some() && balances.all(|line| line.ends_with(" 0"))).then_some(())
    })
    .await;
}

/// `logged` is the length of each peer's log before the load.
fn assert_links_kept(cluster: &Cluster, logged: &[usize]) {
    for (peer, start) in cluster.peers.iter().zip(logged) {
        let log = peer.stderr();
        assert!(!log[*start..].contains("closed a link") && !log.contains("panicked"), "{log}");
    }
}

async fn with_large_value(name: &str) -> Budget {
    let budget = Budget::form(name, 1, &[]).await;
    let document = format!("\"{}\"", "x".repeat(VALUE_BYTES));
    budget.cluster.peers[0].http().send_json("PUT", "/kv/k", &document).await.ok();
    budget
}

#[tokio::test]
async fn a_native_client_that_is_late_to_read_holds_few_replies() {
    const READS: u64 = 400;
    let budget = with_large_value("memory-native").await;
    let peer = &budget.cluster.peers[0];
    let read = |id| frame(|out| wire::encode_request(id, &henge::unstable::message::Request::from(get("k")), out));

    let load = async {
        let (mut late, _) = client(peer).await;
        late.send(&Vec::from_iter((1..=READS).flat_map(read))).await;

        let (mut other, _) = client(peer).await;
        assert!(matches!(call(&mut other, &read(1)).await, Reply::Found(_)));

        for _ in 0..READS {
            assert!(matches!(wire::decode_reply(&late.frame().await.unwrap()).unwrap(), Reply::Found(_)));
        }
    };
    budget.run(load).await;
}

#[tokio::test]
async fn large_batch_responses_wait_for_room() {
    const KEYS: usize = 8;
    let budget = with_large_value("memory-batches").await;
    let address = budget.cluster.peers[0].address_of(Frontend::Http);
    let body = serde_json::json!({ "keys": vec!["k"; KEYS] }).to_string();
    let request = Request::new("POST /batch/get").headers(&[JSON]).body(body);

    let load = async {
        std::thread::scope(|scope| {
            for _ in 0..40 {
                scope.spawn(|| {
                    let length = Response::read(&mut begin(address, &request)).unwrap().ok().body.len();
                    assert_eq!(length / VALUE_BYTES, KEYS);
                });
            }
        });
    };
    budget.run(load).await;
}
