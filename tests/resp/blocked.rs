//! Clients that wait at the serial port: many at once, for short-lived entries, or behind a failed network.

use super::info_number;
use super::serial::{block, connect, start};
use crate::harness::until;

#[tokio::test]
async fn a_reader_gets_an_entry_that_another_peer_deletes_at_once_unless_one_block_does_both() {
    let cluster = start("blocked-deleted", 3, &[]).await;
    let mut producer = connect(&cluster, 0).await;

    for removal in ["DEL log", "XDEL log 2-2", "XTRIM log MAXLEN 0", "RENAME log other", "FLUSHDB"] {
        let mut reader = block(&cluster, 1, "XREAD BLOCK 0 STREAMS idle log 9-9 $").await;
        let commands = ["MULTI", "XADD log 1-1 f hidden", "DEL log", "EXEC", "XADD log 2-2 f v", removal, "DEL log"];
        producer.pipeline(&commands.map(String::from)).await;

        assert_eq!(reader.next().await.unwrap(), "[[log [[2-2 [f v]]]]]", "{removal}");
        assert_eq!(reader.call("EXISTS log").await, ":0");
    }
}

/// A consumer that ran again would be created again, so its absence shows that it has cost nothing.
#[tokio::test]
async fn an_entry_runs_only_the_blocked_consumer_that_gets_it() {
    let cluster = start("blocked-group", 1, &[]).await;
    let mut producer = connect(&cluster, 0).await;
    assert_eq!(producer.call("XGROUP CREATE log g $ MKSTREAM").await, "+OK");

    let mut consumers = Vec::new();
    for name in ["first", "second", "third"] {
        consumers.push(block(&cluster, 0, &format!("XREADGROUP GROUP g {name} BLOCK 0 STREAMS log >")).await);
    }
    assert_eq!(producer.call("XGROUP DELCONSUMER log g third").await, ":0");

    for (consumer, id) in consumers.iter_mut().zip(["1-1", "2-2"]) {
        assert_eq!(producer.call(&format!("XADD log {id} f v")).await, id);
        assert_eq!(consumer.next().await.unwrap(), format!("[[log [[{id} [f v]]]]]"));
    }
    assert!(!producer.call("XINFO CONSUMERS log g").await.contains("third"));

    assert_eq!(producer.call("XGROUP DESTROY log g").await, ":1");
    assert!(consumers[2].next().await.unwrap().starts_with("-NOGROUP"));
    until("no client waits", async || (info_number(&mut producer, "blocked_clients").await == 0).then_some(())).await;
}
