//! Overload, where every response is late but few messages are lost.

use super::*;
use crate::limits::{RESEND_BURST, RESEND_PERCENT};

const REQUESTS: usize = 3_000;

/// The number of replicated writes sent since the last call.
fn sent(cluster: &mut TestCluster) -> usize {
    cluster.take_sent().iter().map(|(_, message)| message.applies().len()).sum()
}

#[test]
fn retransmissions_stay_within_budget_until_a_link_reconnects() {
    let mut cluster = TestCluster::new(3);
    cluster.sent_log = Some(Vec::new());
    // Simulates messages stuck in long queues.
    cluster.filter = Box::new(|to, message| to == 0 || !message.is_write());
    let ids: Vec<u64> = (0..REQUESTS).map(|n| cluster.begin(0, put(&format!("k{n}"), "1", &NONE))).collect();
    assert_eq!(sent(&mut cluster), 2 * REQUESTS);
    cluster.wait(1_000);
    let resent = sent(&mut cluster);
    let max = RESEND_BURST as usize + REQUESTS * RESEND_PERCENT as usize / 100;
    assert!((1..=2 * max).contains(&resent), "{resent} retransmissions for {REQUESTS} writes");
    assert!(cluster.replies.is_empty(), "no write has reached its quorum");
    // Reconnecting resends everything, because the old link may have lost messages.
    cluster.filter = Box::new(|_, _| true);
    cluster.connect(0);
    let done = ids.iter().filter(|id| matches!(cluster.replies.get(id), Some(Reply::Written(_)))).count();
    assert_eq!(done, REQUESTS);
}
