//! The steps of single updates, with scripted answers.

use super::*;
use crate::vclock::{Contents, ExpiresAt, Outline};

const NOW_MS: u64 = 5_000;

fn start(operation: Operation, isolation: Isolation, w: Quorum) -> UpdateMachine {
    UpdateMachine::new(KeyUpdate { key: "k".into(), operation }, isolation, Quorum::Default, w, NOW_MS)
}

fn found(contents: Contents, expiry_ms: u64) -> Answer {
    let outline = Outline { contents, hidden: 0, dots: Default::default(), expires_at: ExpiresAt::from_stored(expiry_ms) };
    Answer::Found(Box::new(Observed { outline, context: "context".into(), stood_in: 0 }))
}

#[test]
fn only_a_majority_delete_takes_its_versions_from_a_majority_read() {
    for (w, uses_context) in [(Quorum::Default, true), (Quorum::All, false)] {
        let mut machine = start(Operation::Delete, Isolation::Locked, w);
        assert!(matches!(machine.step(), Step::Read(read) if read.wants_context == uses_context));

        assert_eq!(machine.advance(found(Contents::Leaf, 0), NOW_MS), None);
        assert!(matches!(machine.step(), Step::Write(write) if write.context.is_empty() != uses_context));
    }
}

#[test]
fn a_delete_counts_the_value_that_it_read_even_if_its_coordinator_lacks_it() {
    let mut machine = start(Operation::Delete, Isolation::Locked, Quorum::Default);
    assert_eq!(machine.advance(found(Contents::Leaf, 0), NOW_MS), None);

    let reply = machine.advance(Answer::Written { has_replaced: false, is_sloppy: false }, NOW_MS);
    assert_eq!(reply.unwrap().result, Ok(Outcome::Flag(true)));
}

#[test]
fn a_put_keeps_its_absolute_time() {
    for at_ms in [1, 15_000] {
        let put = start(Operation::Put("v".into(), Expiry::At(at_ms)), Isolation::Locked, Quorum::Default);
        assert!(matches!(put.step(), Step::Write(write) if write.expiry == WriteExpiry::At(at_ms)), "{at_ms}");
    }
}

#[test]
fn an_increment_is_a_transaction_unless_its_w_is_not_a_majority() {
    assert!(matches!(start(Operation::Add(1), Isolation::Locked, Quorum::Default).step(), Step::Transact(_)));

    let mut locked = start(Operation::Add(1), Isolation::LockedBeyondMajority, Quorum::All);
    assert_eq!(locked.advance(found(Contents::Leaf, 0), NOW_MS), None);
    assert!(matches!(locked.step(), Step::Transact(_)), "a string needs one all the same");

    let mut unordered = start(Operation::Add(1), Isolation::Unordered, Quorum::Exactly(1));
    assert_eq!(unordered.advance(found(Contents::Leaf, 0), NOW_MS).unwrap().result, Err(OperationError::NeedsTransaction));
}
