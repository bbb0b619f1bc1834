use super::*;
use crate::coordinator::Intent;
use crate::hinted_handoff::without_expired;
use crate::limits::DOCUMENT_LEAVES_MAX;
use crate::message::KeySnapshot;
use crate::vclock::testing::check;
use crate::vclock::{Actor, Dot, Path, Totals, elements, pack, unpack, without_markers};
use bytes::Bytes;
use proptest::prelude::*;
use std::collections::BTreeSet;

fn view(entry: &Entry, wall_ms: u64) -> View<'_> {
    View { entry, clock: const { &DotSet::new() }, folds: None, wall_ms, time: Timestamp::from_wall_ms(wall_ms) }
}

/// Each time is an actor of its own.
fn apply(entry: &mut Entry, draft: Draft, wall_ms: u64, expiry_ms: u64) {
    let plan = draft.plan(Bytes::new(), Dot { actor: Actor(wall_ms), counter: 1 }, Timestamp::from_wall_ms(wall_ms), expiry_ms);
    entry.merge(unpack(&plan.entry).unwrap());
}

fn adding(members: std::ops::Range<usize>) -> Intent {
    Intent::Changes(elements(&Path::ROOT, &Vec::from_iter(members.map(|n| Bytes::from(n.to_string()))), &[]).unwrap())
}

fn write(entry: &mut Entry, intent: Intent, wall_ms: u64, expiry_ms: u64, is_inherited: bool) {
    let draft = intent.draft(view(entry, wall_ms), None).unwrap();
    apply(entry, if is_inherited { draft.with_markers() } else { draft }, wall_ms, expiry_ms);
}

#[test]
fn renewals_end_with_every_member_at_the_last_expiry() {
    let steps = prop::collection::vec((0..4, 0..3_usize, 0..3_usize), 1..40);
    check("renewals", 300, steps, |steps| {
        let mut first = Entry::default();
        write(&mut first, adding(0..1), 1, 1_000, false);
        let (mut replicas, mut members, mut last_ms) = ([(); 3].map(|()| first.clone()), 1, 1_000);
        for (now_ms, (action, at, other)) in (2..).zip(steps) {
            let (other, entry) = (replicas[other].clone(), &mut replicas[at]);
            match action {
                0 => {
                    let kept_ms = Totals::of(entry).last_expiry_ms();
                    write(entry, adding(members..members + 1), now_ms, kept_ms, true);
                    members += 1;
                }
                // Changes of expiry see each other.
                1 => {
                    last_ms += 1;
                    write(&mut replicas[0], Intent::Expire { never: false }, now_ms, last_ms, false);
                }
                2 if let Some(draft) = Draft::renewal(entry) => apply(entry, draft, now_ms, 0),
                _ => entry.merge(other),
            }
        }
        let mut merged = Entry::default();
        replicas.into_iter().for_each(|replica| merged.merge(replica));
        if let Some(draft) = Draft::renewal(&merged) {
            prop_assert!(Totals::of(&merged).may_need_renewal());
            apply(&mut merged, draft, 100, 0);
        }
        prop_assert!(merged.versions().iter().all(|version| version.expiry_ms == last_ms));
        prop_assert_eq!(BTreeSet::from_iter(without_markers(merged.versions()).map(|version| &version.path)).len(), members);
        prop_assert!(Totals::of(&merged).is_uniform() && merged.due_renewal().is_none());
        Ok(())
    });
}

#[test]
fn only_an_inherited_expiry_is_renewed_and_only_by_a_value_from_before_it() {
    for (is_inherited, written_ms, is_due) in [(true, 99, true), (true, 100, false), (false, 99, false)] {
        let mut entry = Entry::default();
        write(&mut entry, adding(0..1), 1, 100, is_inherited);
        write(&mut entry, adding(1..2), written_ms, 0, false);
        assert_eq!(entry.due_renewal().map(|renewal| renewal.expiry_ms), is_due.then_some(0));
    }
}

#[test]
fn markers_do_not_count_towards_the_limits() {
    let (mut entry, max) = (Entry::default(), DOCUMENT_LEAVES_MAX);
    write(&mut entry, adding(1..max), 1, 100, true);
    write(&mut entry, adding(0..1), 2, 100, true);
    assert_eq!(Totals::of(&entry).data_size().leaves, max);
    assert!(adding(max..max + 1).draft(view(&entry, 3), None).is_err());
}

#[test]
fn a_marker_stays_in_hints_and_out_of_backups_and_ends_no_counter() {
    let mut entry = Entry::default();
    write(&mut entry, adding(0..1), 1, 100, true);
    assert_eq!(without_expired(&pack(&entry), u64::MAX), None);
    assert_eq!(KeySnapshot::of(&entry, 2).versions(), &entry.versions()[..1]);
    let path = entry.versions()[0].path.clone();
    write(&mut entry, Intent::Increment { path, amount: 1, ends: false }, 2, 0, false);
    let amount = &entry.versions()[2];
    assert_eq!((amount.kind, entry.expiry_of(amount), entry.expiries().of(amount)), (Kind::Amount, 0, 0));
}
