//! Reads of a journal whose entries are divided between its keys and a register.

use super::{Journal, Tail};
use crate::message::journal_key::JournalKey;
use crate::message::{DatabaseId, Found, Quorum, Reply, Request, TransactionRequest, TransactionResult, Value};
use crate::ops::Backend;
use crate::ops::testing::{MockBackend, found, run};
use crate::serial::{self, Effect, Head, Record};
use bytes::Bytes;
use std::collections::BTreeMap;

#[derive(Clone)]
struct Keys(BTreeMap<Bytes, Bytes>, MockBackend);

impl Backend for Keys {
    type Runtime = MockBackend;

    async fn call(&self, request: Request) -> Reply {
        let value = self.0.get(request.key().unwrap()).cloned().map(Value::Bytes);
        Reply::Found(Found { value, ..found("", 0) })
    }

    async fn transact(&self, _: TransactionRequest) -> TransactionResult {
        panic!("a salvage uses only plain reads")
    }

    fn runtime(&self) -> &MockBackend {
        &self.1
    }
}

fn entry(position: u64) -> Bytes {
    Record { time_ms: position, effects: vec![Effect::Flush] }.fragments(1_000).into_only().unwrap()
}

fn tail(positions: &[u64]) -> Tail {
    positions.iter().map(|position| (*position, entry(*position))).collect()
}

/// The last position that is read, and whether the copy is whole.
fn salvage(head: u64, stored: &[u64], tail: Option<&Tail>) -> (u64, bool) {
    let database = DatabaseId::default();
    let head = (1..=head).fold(Head::default(), |head, position| head.then(&entry(position)));
    let mut keys = BTreeMap::from([(JournalKey::Head.of(database), serial::encode(&head))]);
    keys.extend(stored.iter().map(|position| (JournalKey::Entry(*position).of(database), entry(*position))));

    let backend = Keys(keys, MockBackend::default());
    let salvage = run(Journal::new(&backend, database).salvage(Quorum::Exactly(1), tail)).unwrap();
    (salvage.copy.position(), salvage.damage.is_none())
}

#[test]
fn the_tail_stands_in_only_for_missing_keys() {
    assert_eq!(salvage(3, &[1, 3], Some(&tail(&[2]))), (3, true));
    assert_eq!(salvage(3, &[1, 3], Some(&tail(&[]))), (1, false));
    assert_eq!(salvage(2, &[1, 2], Some(&Tail::from([(2, entry(9))]))), (2, true));
}

#[test]
fn a_read_with_a_tail_continues_past_the_head_from_both_sources() {
    assert_eq!(salvage(1, &[1, 2, 4], Some(&tail(&[3]))), (4, true));
    assert_eq!(salvage(1, &[1, 2], None), (1, true));
}

#[test]
fn a_tail_beyond_a_hole_is_damage() {
    assert_eq!(salvage(1, &[1], Some(&tail(&[2, 4]))), (2, false));
}
