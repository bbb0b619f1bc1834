//! The memory of requests for changes. The simulator covers the feed's rules.

use crate::abandonment::{ConnectionWatch, Interruptions};
use crate::message::FailureKind;
use crate::message::changes::{ChangesRequest, Subject};
use crate::peer::testing::*;
use crate::storage::StoreBounds;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

#[test]
fn requests_whose_client_has_left_make_room_at_once() {
    let mut cluster = TestCluster::new(1);
    cluster.peer_mut(0).replica.store_mut().set_bounds(StoreBounds { memory_bytes: 128 << 20, ..StoreBounds::default() });
    let is_closed = Arc::new(AtomicBool::new(false));
    let probe = is_closed.clone();
    let client = ConnectionWatch::new(Arc::new(Interruptions::new(0)), move || probe.load(Ordering::Relaxed));
    let request = ChangesRequest {
        subject: Subject::Key("k".into()),
        cursor: vec![0; 1 << 20].into(),
        limit: 1,
        wait_ms: 60_000,
        refresh: Vec::new(),
        last_writer_wins: false,
        from_now: false,
        takes_partial_resets: false,
        takes_snapshots: false,
        partition_of: None,
    };

    // The batch never ends, so no request runs.
    let mut is_refused = |number| {
        let (now, from, mut outbox) = (cluster.now, Origin { client: 1, request: number }, Vec::new());
        let mut event = Event::Call { from, call: Call::Changes(Box::new(request.clone())) };
        cluster.peer_mut(0).set_requester(from, client.clone());
        cluster.peer_mut(0).handle_event(now, &mut event, &mut LookupHints::default(), &mut outbox);
        cluster.now.monotonic_ms += 10;
        outbox.iter().any(|effect| {
            let Effect::Respond { response: Response::Changes(result), .. } = effect else { return false };
            matches!(&**result, Err(failure) if failure.kind == FailureKind::Overloaded)
        })
    };
    let admitted = (0..1_000).position(&mut is_refused).expect("their memory is limited");
    assert!(admitted > 0 && is_refused(1_000));

    is_closed.store(true, Ordering::Relaxed);
    assert!(!is_refused(1_001));
}
