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

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_job_returns_to_its_queue_if_the_packets_of_its_worker_are_lost() {
    use socket2::{SockFilter, SockRef};
    use std::io::{Read, Write};

    /// A BPF program whose only instruction returns 0, which drops each packet before TCP can acknowledge it.
    const DROP_ALL: [SockFilter; 1] = [SockFilter::new(6, 0, 0, 0)];
    /// Longer than the silence that confirms a pop.
    const OUTAGE: std::time::Duration = std::time::Duration::from_millis(2_500);

    let cluster = start("blocked-lost", 1, &[]).await;
    let mut producer = connect(&cluster, 0).await;
    let mut silent = block(&cluster, 0, "BLPOP jobs 0").await;

    let mut unreachable = Vec::new();
    for blocked in 2..4 {
        let mut worker = std::net::TcpStream::connect(cluster.peers[0].address_of(crate::harness::Frontend::Serial)).unwrap();
        worker.write_all(b"BLPOP jobs 0\r\n").unwrap();
        until("the worker blocks", async || (info_number(&mut producer, "blocked_clients").await == blocked).then_some(())).await;
        SockRef::from(&worker).attach_filter(&DROP_ALL).unwrap();
        unreachable.push(worker);
    }

    assert_eq!(producer.call("RPUSH jobs delivered late lost").await, ":3");
    tokio::time::sleep(OUTAGE).await;

    // One worker's network returns, and a retransmission brings its job.
    SockRef::from(&unreachable[0]).detach_filter().unwrap();
    unreachable[0].set_read_timeout(Some(crate::harness::TIMEOUT)).unwrap();
    let mut reply = [0; 24];
    unreachable[0].read_exact(&mut reply).unwrap();
    assert_eq!(&reply, b"*2\r\n$4\r\njobs\r\n$4\r\nlate\r\n");

    until("the job returns", async || (producer.call("LLEN jobs").await != ":0").then_some(())).await;
    assert_eq!(silent.next().await.unwrap(), "[jobs delivered]");
    assert_eq!(silent.call("LRANGE jobs 0 -1").await, "[lost]");
}
