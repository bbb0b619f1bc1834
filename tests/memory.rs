//! Peers stay within `--memory` under the large reads of native and HTTP clients.

use crate::harness::budget::Budget;
use crate::harness::http::{JSON, Request, Response, begin};
use crate::harness::{Frontend, get};
use crate::negotiation::{call, client, frame};
use henge::unstable::message::Reply;
use henge::unstable::wire;

const VALUE_BYTES: usize = 1_000_000;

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
    const KEYS: usize = 12;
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
