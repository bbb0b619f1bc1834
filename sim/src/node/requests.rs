//! Tracks a peer's unanswered requests, so that the oracles can determine what each response guarantees.

use crate::replication::applies;
use crate::request::read_key;
use bytes::Bytes;
use henge::message::MemberId;
use henge::unstable::message::ForwardBody;
use henge::unstable::message::{Apply, OperationId};
use henge::unstable::peer_message::PeerMessage;
use henge::unstable::vclock::{Entry, unpack};
use std::collections::{BTreeMap, VecDeque};
use std::slice;

/// A request from another peer.
#[derive(Debug)]
pub enum PeerRequest {
    /// Apply an entry.
    Apply(Bytes, Entry),
    /// Store an entry as a hint for these targets.
    StoreHint(Bytes, Entry, Vec<MemberId>),
    /// Return the local entry of a key.
    Fetch(Bytes),
    /// Coordinate a forwarded read.
    Get(Bytes),
}

impl PeerRequest {
    /// Removes `to` from the hint targets if its hint was delivered. That can happen while the acknowledgement of the hint is still
    /// waiting for the disk.
    pub fn mark_delivered(&mut self, to: MemberId, is_pending: impl Fn(&Bytes) -> bool) {
        if let PeerRequest::StoreHint(key, _, targets) = self
            && !is_pending(key)
        {
            targets.retain(|member| *member != to);
        }
    }
}

/// One peer's unanswered requests.
///
/// An operation can send a member two different requests: a hint for one owner, then for two when another turns out to be down. A
/// peer handles a key's requests in order, so each response matches the oldest one. The response may then be held for the disk for
/// much longer.
#[derive(Default, Debug)]
pub struct PendingRequests(BTreeMap<(MemberId, OperationId), VecDeque<PeerRequest>>);

impl PendingRequests {
    /// Records the requests in an incoming message.
    pub fn record(&mut self, from: MemberId, message: &PeerMessage) {
        let writes = applies(message).into_iter().filter_map(apply_request);
        // Fire-and-forget requests all use id 0, so their responses cannot be matched.
        for (operation, request) in writes.chain(read_request(message)).filter(|(operation, _)| *operation != OperationId(0)) {
            self.0.entry((from, operation)).or_default().push_back(request);
        }
    }

    /// Removes and returns the requests that an outgoing message responds to.
    pub fn resolve(&mut self, to: MemberId, message: &PeerMessage) -> Vec<PeerRequest> {
        let operations = match message {
            PeerMessage::Applied(applied) => &applied.operations[..],
            PeerMessage::Fetched(fetched) => slice::from_ref(&fetched.operation),
            PeerMessage::Refusal(refusal) => slice::from_ref(&refusal.operation),
            PeerMessage::Forwarding(forward) if let ForwardBody::Reply(_) = &forward.body => slice::from_ref(&forward.id),
            _ => &[],
        };
        operations.iter().filter_map(|operation| self.resolve_one(to, *operation)).collect()
    }

    fn resolve_one(&mut self, to: MemberId, operation: OperationId) -> Option<PeerRequest> {
        let waiting = self.0.get_mut(&(to, operation))?;
        let request = waiting.pop_front();
        if waiting.is_empty() {
            self.0.remove(&(to, operation));
        }
        request
    }

    /// Discards all requests when the process ends.
    pub fn clear(&mut self) {
        self.0.clear();
    }
}

fn apply_request(apply: &Apply) -> Option<(OperationId, PeerRequest)> {
    let entry = unpack(&apply.entry).ok()?;
    let request = match apply.hint_targets.is_empty() {
        true => PeerRequest::Apply(apply.key.clone(), entry),
        false => PeerRequest::StoreHint(apply.key.clone(), entry, apply.hint_targets.clone()),
    };
    Some((apply.operation, request))
}

/// The request in a message other than an apply, if the oracles check its response.
fn read_request(message: &PeerMessage) -> Option<(OperationId, PeerRequest)> {
    match message {
        PeerMessage::Fetch(fetch) => Some((fetch.operation, PeerRequest::Fetch(fetch.key.clone()))),
        PeerMessage::Forwarding(forward) if let ForwardBody::Request(request, _) = &forward.body => {
            Some((forward.id, PeerRequest::Get(read_key(request)?)))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use henge::message::SyncMode;
    use henge::unstable::message::{Applied, DotReport};
    use henge::unstable::vclock::{Dots, pack};

    const KEY: Bytes = Bytes::from_static(b"k");

    fn members(ids: &[u128]) -> Vec<MemberId> {
        ids.iter().map(|id| MemberId(*id)).collect()
    }

    fn hint(operation: u64, targets: &[u128]) -> PeerMessage {
        let (operation, entry) = (OperationId(operation), pack(&Entry::default()));
        PeerMessage::Apply(Apply {
            operation,
            key: KEY,
            entry,
            report: DotReport::Nothing,
            hint_targets: members(targets),
            needs_sync: false,
        })
    }

    fn ack(operation: u64) -> PeerMessage {
        let operations = [OperationId(operation)].into();
        PeerMessage::Applied(Applied { operations, sync: SyncMode::Always, unsuperseded: Dots::new(), complete: false })
    }

    fn hint_targets(request: Vec<PeerRequest>) -> Option<Vec<u128>> {
        match request.into_iter().next()? {
            PeerRequest::StoreHint(_, _, targets) => Some(targets.iter().map(|member| member.0).collect()),
            other => panic!("unexpected request: {other:?}"),
        }
    }

    #[test]
    fn response_matches_the_oldest_request() {
        let mut pending = PendingRequests::default();
        let coordinator = MemberId(9);
        for message in [hint(5, &[1]), hint(5, &[1, 2]), hint(6, &[3]), hint(0, &[4])] {
            pending.record(coordinator, &message);
        }
        assert_eq!(hint_targets(pending.resolve(coordinator, &ack(5))), Some(vec![1]), "the hint for 2 is not acknowledged yet");
        assert_eq!(hint_targets(pending.resolve(coordinator, &ack(5))), Some(vec![1, 2]));
        assert_eq!(hint_targets(pending.resolve(coordinator, &ack(5))), None);
        assert_eq!(hint_targets(pending.resolve(MemberId(8), &ack(6))), None, "the request came from another peer");
        assert_eq!(hint_targets(pending.resolve(coordinator, &ack(0))), None, "id 0 is not tracked");
        assert_eq!(hint_targets(pending.resolve(coordinator, &ack(6))), Some(vec![3]));
    }

    #[test]
    fn hint_delivered_before_its_ack_is_not_tracked() {
        let mut request = PeerRequest::StoreHint(KEY, Entry::default(), members(&[1, 2]));
        request.mark_delivered(MemberId(1), |_| true);
        assert!(matches!(&request, PeerRequest::StoreHint(_, _, targets) if targets.len() == 2), "the hint is still pending");
        request.mark_delivered(MemberId(1), |_| false);
        assert_eq!(hint_targets(vec![request]), Some(vec![2]));
    }
}
