//! BITFIELD on the serial port logs only the bytes that it changes.

use super::servers::Servers;
use crate::harness::Frontend;

#[tokio::test]
async fn the_bytes_between_two_fields_are_not_written() {
    let Some(servers) = Servers::start("bitfield-cost").await else { return };
    let log_bytes = async || servers.cluster.peers[0].status().await.unwrap().member.log_bytes;
    let mut henge = servers.connect(Frontend::Serial).await;

    let before = log_bytes().await;
    for round in 1..=20 {
        assert_eq!(henge.call("BITFIELD b INCRBY u8 4 1 INCRBY u8 #1000000 1").await, format!("[:{round} :{round}]"));
    }

    // The log grows by whole segments.
    let growth = log_bytes().await.saturating_sub(before);
    assert!(growth < 8 << 20, "the log grew by {growth} bytes");
}
