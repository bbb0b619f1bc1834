//! Tracks a peer's unanswered requests, so that the oracles can determine what each response guarantees.

use bytes::Bytes;
use henge::message::{Apply, Message, OperationId, Request};
use henge::ring::MemberId;
use henge::vclock::{Entry, unpack};
use std::collections::{BTreeMap, VecDeque};
use std::slice;

/// A request from another peer.
#[derive(Debug)]
pub enum Asked {
    /// Apply an entry.
    Apply(Bytes, Entry),
    /// Store an entry as a hint for these targets.
    Keep(Bytes, Entry, Vec<MemberId>),
    /// Return the local entry of a key.
    Fetch(Bytes),
    /// Coordinate a forwarded read.
    Get(Bytes),
}

impl Asked {
    /// Removes `to` from the hint targets if its hint was delivered. That can happen while the acknowledgement of the hint is still
    /// waiting for the disk.
    pub fn hand_over(&mut self, to: MemberId, is_owed: impl Fn(&Bytes) -> bool) {
        if let Asked::Keep(key, _, owed) = self
            && !is_owed(key)
        {
            owed.retain(|member| *member != to);
        }
    }
}

/// One peer's unanswered requests.
///
/// An operation can send a member two different requests: a hint for one owner, then for two when another turns out to be down. A
/// peer handles a key's requests in order, so each response matches the oldest one. The response may then be held for the disk for
/// much longer.
#[derive(Default, Debug)]
pub struct Questions(BTreeMap<(MemberId, OperationId), VecDeque<Asked>>);

impl Questions {
    /// Records the requests in an incoming message.
    pub fn ask(&mut self, from: MemberId, message: &Message) {
        let applies = message.applies().iter().filter_map(asked_of);
        // Fire-and-forget requests all use id 0, so their responses cannot be matched.
        for (operation, asked) in applies.chain(asked_by(message)).filter(|(operation, _)| *operation != OperationId(0)) {
            self.0.entry((from, operation)).or_default().push_back(asked);
        }
    }

    /// Removes and returns the requests that an outgoing message responds to.
    pub fn answer(&mut self, to: MemberId, message: &Message) -> Vec<Asked> {
        let operations = match message {
            Message::Applied(applied) => &applied.operations[..],
            Message::Fetched(fetched) => slice::from_ref(&fetched.operation),
            Message::Forwarded(forwarded) => slice::from_ref(&forwarded.operation),
            _ => &[],
        };
        operations.iter().filter_map(|operation| self.answer_one(to, *operation)).collect()
    }

    fn answer_one(&mut self, to: MemberId, operation: OperationId) -> Option<Asked> {
        let waiting = self.0.get_mut(&(to, operation))?;
        let asked = waiting.pop_front();
        if waiting.is_empty() {
            self.0.remove(&(to, operation));
        }
        asked
    }

    /// Discards all requests when the process ends.
    pub fn clear(&mut self) {
        self.0.clear();
    }
}

fn asked_of(apply: &Apply) -> Option<(OperationId, Asked)> {
    let entry = unpack(&apply.entry).ok()?;
    let asked = match apply.owed.is_empty() {
        true => Asked::Apply(apply.key.clone(), entry),
        false => Asked::Keep(apply.key.clone(), entry, apply.owed.clone()),
    };
    Some((apply.operation, asked))
}

/// The request in a message other than an apply, if the oracles check its response.
fn asked_by(message: &Message) -> Option<(OperationId, Asked)> {
    match message {
        Message::Fetch(fetch) => Some((fetch.operation, Asked::Fetch(fetch.key.clone()))),
        Message::Forward(forward) => match &forward.request {
            Request::Get(get) => Some((forward.operation, Asked::Get(get.key.clone()))),
            _ => None,
        },
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use henge::message::{Applied, Naming, SyncMode};
    use henge::vclock::{Dots, pack};

    const KEY: Bytes = Bytes::from_static(b"k");

    fn members(ids: &[u128]) -> Vec<MemberId> {
        ids.iter().map(|id| MemberId(*id)).collect()
    }

    fn keep(operation: u64, owed: &[u128]) -> Message {
        let (operation, entry) = (OperationId(operation), pack(&Entry::default()));
        Message::Apply(Apply { operation, key: KEY, entry, naming: Naming::Nothing, owed: members(owed), relief: false })
    }

    fn taken(operation: u64) -> Message {
        let operations = [OperationId(operation)].into();
        Message::Applied(Applied { operations, sync: SyncMode::Always, uncovered: Dots::new(), refused: None, complete: false })
    }

    fn owed(asked: Vec<Asked>) -> Option<Vec<u128>> {
        match asked.into_iter().next()? {
            Asked::Keep(_, _, owed) => Some(owed.iter().map(|member| member.0).collect()),
            other => panic!("another question: {other:?}"),
        }
    }

    #[test]
    fn response_matches_the_oldest_request() {
        let mut questions = Questions::default();
        let coordinator = MemberId(9);
        for message in [keep(5, &[1]), keep(5, &[1, 2]), keep(6, &[3]), keep(0, &[4])] {
            questions.ask(coordinator, &message);
        }
        assert_eq!(owed(questions.answer(coordinator, &taken(5))), Some(vec![1]), "it has not promised anything to 2 yet");
        assert_eq!(owed(questions.answer(coordinator, &taken(5))), Some(vec![1, 2]));
        assert_eq!(owed(questions.answer(coordinator, &taken(5))), None);
        assert_eq!(owed(questions.answer(MemberId(8), &taken(6))), None, "somebody else asked");
        assert_eq!(owed(questions.answer(coordinator, &taken(0))), None, "nobody waits for that");
        assert_eq!(owed(questions.answer(coordinator, &taken(6))), Some(vec![3]));
    }

    #[test]
    fn hint_delivered_before_its_ack_is_not_tracked() {
        let mut asked = Asked::Keep(KEY, Entry::default(), members(&[1, 2]));
        asked.hand_over(MemberId(1), |_| true);
        assert!(matches!(&asked, Asked::Keep(_, _, owed) if owed.len() == 2), "it owes that member something all the same");
        asked.hand_over(MemberId(1), |_| false);
        assert_eq!(owed(vec![asked]), Some(vec![2]));
    }
}
