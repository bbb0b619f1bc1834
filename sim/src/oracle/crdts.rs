//! CRDT oracle: no acknowledged increment is lost or counted twice, and a set member is present from its addition to its removal.

use super::Violation;
use crate::history::crdt::{CLIENTS, CrdtHistory, CrdtOp, CrdtRead, CrdtValue, CrdtWrite, SET};
use crate::history::{History, KeyId, Outcome};

/// The guarantees that apply to a run.
#[derive(Clone, Copy, Debug)]
pub struct Guarantees {
    /// Replication factor (N).
    pub replicas: usize,
    /// Writes that fewer owners have acknowledged may be missing.
    pub min_acks: usize,
    /// True if no disk was lost. A lost disk may have held the only record of which amounts a counter compaction absorbed.
    pub no_disk_lost: bool,
    /// Whether reads must see every previously acknowledged write.
    pub reads_are_regular: bool,
}

/// Checks the final value of a key.
pub fn check_final(
    history: &History,
    crdts: &CrdtHistory,
    guarantees: Guarantees,
    key: KeyId,
    shown: &CrdtValue,
) -> Vec<Violation> {
    let observed =
        CrdtRead { key, r: guarantees.replicas, invoked: u64::MAX, ended: u64::MAX, own_increments: (0, 0), shown: shown.clone() };
    check(history, crdts, guarantees, &observed, "after healing")
}

/// Checks all reads.
pub fn check_reads(history: &History, crdts: &CrdtHistory, guarantees: Guarantees) -> Vec<Violation> {
    let when = |observed: &CrdtRead| format!("read at {} ms with R={}", observed.invoked / 1_000, observed.r);
    crdts.reads.iter().flat_map(|observed| check(history, crdts, guarantees, observed, &when(observed))).collect()
}

/// The visibility of a write to a read.
struct Visibility {
    /// The write has to be seen.
    must: bool,
    /// The write may be seen.
    may: bool,
}

fn visibility(history: &History, guarantees: Guarantees, observed: &CrdtRead, update: &CrdtWrite) -> Visibility {
    let write = history.write(update.write);
    let must = match write.outcome {
        Outcome::Acked { at, w } => {
            let is_guaranteed = guarantees.reads_are_regular || observed.ended == u64::MAX;
            at < observed.invoked && w >= guarantees.min_acks && w + observed.r > guarantees.replicas && is_guaranteed
        }
        _ => false,
    };
    Visibility { must, may: write.outcome != Outcome::Refused && write.invoked <= observed.ended }
}

fn check(history: &History, crdts: &CrdtHistory, guarantees: Guarantees, observed: &CrdtRead, when: &str) -> Vec<Violation> {
    let of_key = || crdts.writes.iter().filter(|update| update.key == observed.key);
    let mut errors = Vec::new();
    match &observed.shown {
        CrdtValue::Digits(digits) => {
            // A read may miss a compaction whose quorum it does not overlap, or that is acknowledged during the read. It can then
            // count the absorbed amounts alongside a later compaction, so the upper bound does not apply.
            let overlaps = |update: &CrdtWrite| {
                let write = history.write(update.write);
                match write.outcome {
                    _ if write.invoked > observed.ended => true,
                    Outcome::Acked { at, w } => at < observed.invoked && w + observed.r > guarantees.replicas,
                    Outcome::Unknown => write.until < observed.invoked,
                    Outcome::Refused => true,
                }
            };
            let is_bounded = guarantees.no_disk_lost && (observed.ended == u64::MAX || of_key().all(overlaps));
            for (digit, shown) in (0..CLIENTS as usize).zip(digits) {
                let writes: Vec<Visibility> = of_key()
                    .filter(|update| update.digit == digit)
                    .map(|update| visibility(history, guarantees, observed, update))
                    .collect();
                let min_count = writes.iter().filter(|visibility| visibility.must).count() as u64;
                let max_count = writes.iter().filter(|visibility| visibility.may).count() as u64;
                if *shown < min_count {
                    errors.push(format!("{shown} increments of client {digit}, of which {min_count} were acknowledged"));
                }
                if *shown > max_count && is_bounded {
                    errors.push(format!("{shown} increments of client {digit}, which sent only {max_count}"));
                }
            }
            let (digit, own_increments) = observed.own_increments;
            // A session may have seen increments held only by a disk that is now lost.
            let is_kept = |update: &&CrdtWrite| {
                let outcome = history.write(update.write).outcome;
                matches!(outcome, Outcome::Acked { w, .. } if w >= guarantees.min_acks)
            };
            let has_begun = |update: &&CrdtWrite| update.digit == digit && history.write(update.write).invoked <= observed.ended;
            let may_be_lost = if guarantees.no_disk_lost {
                0
            } else {
                of_key().filter(has_begun).filter(|update| !is_kept(update)).count() as u64
            };
            if digits[digit] + may_be_lost < own_increments {
                errors.push(format!("{} increments of client {digit}, whose session has seen {own_increments}", digits[digit]));
            }
        }
        CrdtValue::Members(members) => {
            let updates_of = |member: u64| {
                let visibility_of = |op: CrdtOp| {
                    of_key().find(|update| update.op == op).map(|update| visibility(history, guarantees, observed, update))
                };
                (visibility_of(CrdtOp::Insert(member)), visibility_of(CrdtOp::Remove(member)))
            };
            for update in of_key() {
                let CrdtOp::Insert(member) = update.op else { continue };
                let (put, removed) = updates_of(member);
                let is_put = put.is_some_and(|put| put.must);
                if is_put && !removed.as_ref().is_some_and(|removed| removed.may) && !members.contains(&member) {
                    errors.push(format!("no member {member}, although it was added"));
                }
                // A removal affects only what W owners hold. It may miss an addition that is unknown or still in hints.
                let quorums_overlap = of_key().find(|other| other.op == CrdtOp::Remove(member)).is_some_and(|removal| {
                    let by_owners = |update: &CrdtWrite| match history.write(update.write).outcome {
                        Outcome::Acked { w, .. } => w,
                        _ => 0,
                    };
                    by_owners(update) >= guarantees.min_acks && by_owners(update) + by_owners(removal) > guarantees.replicas
                });
                if quorums_overlap && removed.is_some_and(|removed| removed.must) && members.contains(&member) {
                    errors.push(format!("the member {member}, which was removed"));
                }
            }
            let is_phantom = |member: &&u64| !updates_of(**member).0.is_some_and(|put| put.may);
            errors.extend(members.iter().find(is_phantom).map(|member| format!("the member {member}, which was never added")));
        }
    }
    let kind = if observed.key == SET { "set" } else { "counter" };
    let violation = |what| Violation::new("crdt", format!("the {kind} of key {} has {what} ({when})", observed.key.0));
    errors.into_iter().map(violation).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::crdt::{PLAIN, may_count_twice, read};
    use crate::history::{Expiry, Scope, Values, Write};
    use henge::message::{Members, Value};
    use henge::unstable::vclock::{Actor, Dot, Generation};
    use std::collections::BTreeSet;

    const GUARANTEES: Guarantees = Guarantees { replicas: 3, min_acks: 1, no_disk_lost: true, reads_are_regular: true };

    #[derive(Default)]
    struct Fixture {
        history: History,
        crdts: CrdtHistory,
    }

    impl Fixture {
        fn write(&mut self, key: KeyId, op: CrdtOp, outcome: Outcome) {
            let invoked = 10 * self.history.writes().len() as u64;
            let write = self.history.invoke(Write {
                client: 1,
                key,
                scope: Scope::Paths(Vec::new()),
                values: Vec::new(),
                context: None,
                expiry: Expiry::default(),
                invoked,
                until: invoked,
                is_retried: false,
                outcome,
                covered: Values::new(),
            });
            self.crdts.writes.push(CrdtWrite { write, digit: 1, key, op });
        }

        fn errors(&self, key: KeyId, shown: &CrdtValue) -> usize {
            check_final(&self.history, &self.crdts, GUARANTEES, key, shown).len()
        }
    }

    fn acked(at: u64) -> Outcome {
        Outcome::Acked { at, w: 2 }
    }

    fn digits(n: u64) -> CrdtValue {
        CrdtValue::Digits([0, n, 0])
    }

    #[test]
    fn counter_must_include_acked_and_may_include_unknown_increments() {
        let mut fixture = Fixture::default();
        for outcome in [acked(5), acked(15), Outcome::Unknown, Outcome::Refused] {
            fixture.write(PLAIN, CrdtOp::Increment, outcome);
        }
        let found = [1, 2, 3, 4].map(|n| fixture.errors(PLAIN, &digits(n)));
        assert_eq!(found, [1, 0, 0, 1]);
        assert_eq!(fixture.errors(PLAIN, &CrdtValue::Digits([1, 2, 0])), 1, "an increment of another client");
    }

    #[test]
    fn a_read_sees_what_was_acknowledged_before_it_and_what_its_session_has_seen() {
        let mut fixture = Fixture::default();
        fixture.write(PLAIN, CrdtOp::Increment, acked(5));
        fixture.write(PLAIN, CrdtOp::Increment, acked(15));
        let observed = |r, invoked, own_increments, shown| CrdtRead {
            key: PLAIN,
            r,
            invoked,
            ended: invoked + 1,
            own_increments: (1, own_increments),
            shown: digits(shown),
        };
        for (case, errors) in [
            (observed(2, 10, 0, 1), 0),
            (observed(2, 10, 0, 0), 1),
            (observed(1, 10, 0, 0), 0),
            (observed(1, 10, 1, 0), 1),
            (observed(2, 7, 0, 2), 1),
        ] {
            fixture.crdts.reads = vec![case.clone()];
            assert_eq!(check_reads(&fixture.history, &fixture.crdts, GUARANTEES).len(), errors, "{case:?}");
        }
    }

    #[test]
    fn overcount_is_allowed_only_if_the_read_may_miss_a_compaction() {
        let observed = |invoked, ended, r| CrdtRead { key: PLAIN, r, invoked, ended, own_increments: (1, 0), shown: digits(3) };
        for (case, errors) in [(observed(30, 31, 2), 1), (observed(14, 31, 3), 0), (observed(30, 31, 1), 0), (observed(6, 8, 2), 1)]
        {
            let mut fixture = Fixture::default();
            fixture.write(PLAIN, CrdtOp::Increment, acked(5));
            fixture.write(PLAIN, CrdtOp::Increment, acked(15));
            fixture.crdts.reads = vec![case.clone()];
            assert_eq!(check_reads(&fixture.history, &fixture.crdts, GUARANTEES).len(), errors, "{case:?}");
        }
    }

    #[test]
    fn session_check_exempts_increments_held_solely_by_a_lost_disk() {
        let mut fixture = Fixture::default();
        for outcome in [acked(5), Outcome::Unknown, Outcome::Acked { at: 25, w: 1 }] {
            fixture.write(PLAIN, CrdtOp::Increment, outcome);
        }
        let observed = |shown, own_increments| CrdtRead {
            key: PLAIN,
            r: 1,
            invoked: 30,
            ended: 31,
            own_increments: (1, own_increments),
            shown: digits(shown),
        };
        let lossy = Guarantees { min_acks: 2, no_disk_lost: false, ..GUARANTEES };
        for (guarantees, shown, own_increments, errors) in
            [(GUARANTEES, 1, 3, 1), (lossy, 1, 3, 0), (lossy, 0, 3, 1), (lossy, 0, 2, 0)]
        {
            fixture.crdts.reads = vec![observed(shown, own_increments)];
            assert_eq!(check_reads(&fixture.history, &fixture.crdts, guarantees).len(), errors, "{shown} of {own_increments}");
        }
    }

    #[test]
    fn removed_member_must_be_absent_if_write_quorums_overlap() {
        for (put, removed, errors) in [(2, 2, 1), (1, 2, 0), (1, 3, 1), (2, 1, 0)] {
            let mut fixture = Fixture::default();
            fixture.write(SET, CrdtOp::Insert(1), Outcome::Acked { at: 5, w: put });
            fixture.write(SET, CrdtOp::Remove(1), Outcome::Acked { at: 15, w: removed });
            assert_eq!(fixture.errors(SET, &CrdtValue::Members(BTreeSet::from([1]))), errors, "{put} {removed}");
        }
    }

    #[test]
    fn set_contains_added_but_not_removed_members() {
        let mut fixture = Fixture::default();
        fixture.write(SET, CrdtOp::Insert(1), acked(5));
        fixture.write(SET, CrdtOp::Insert(2), acked(15));
        fixture.write(SET, CrdtOp::Remove(2), acked(25));
        fixture.write(SET, CrdtOp::Insert(3), Outcome::Unknown);
        let members = |members: &[u64]| CrdtValue::Members(BTreeSet::from_iter(members.iter().copied()));
        for (shown, errors) in [(&[1][..], 0), (&[1, 3], 0), (&[], 1), (&[1, 2], 1), (&[1, 9], 1)] {
            assert_eq!(fixture.errors(SET, &members(shown)), errors, "{shown:?}");
        }
    }

    #[test]
    fn double_counting_requires_two_amounts_of_one_actor() {
        let dot = |(actor, start, n)| Dot { actor: Actor(actor), counter: Generation(start).base() + n };
        for (dots, may) in [(&[][..], false), (&[(1, 1, 1), (2, 1, 1)], false), (&[(1, 1, 1), (2, 1, 1), (1, 2, 9)], true)] {
            assert_eq!(may_count_twice(&dots.iter().copied().map(dot).collect::<Vec<_>>()), may, "{dots:?}");
        }
    }

    #[test]
    fn decoding_rejects_values_the_workload_cannot_produce() {
        let counter = |sum: i128| Value::Counter(sum.to_string().into());
        assert_eq!(read(PLAIN, Some(&counter(3 << 20 | 1))), Ok(CrdtValue::Digits([1, 3, 0])));
        assert_eq!(read(PLAIN, None), Ok(digits(0)));
        assert!(read(PLAIN, Some(&counter(-1))).is_err() && read(PLAIN, Some(&counter(1 << 60))).is_err());
        assert!(read(PLAIN, Some(&Value::Set(Members::default()))).is_err());
        assert!(read(SET, Some(&Value::Set(Members::new([b"x"])))).is_err());
    }
}
