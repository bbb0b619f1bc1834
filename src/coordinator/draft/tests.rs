//! Laws of lives and deadlines, on three replicas of one key that exchange their states at random.

mod counter_ttl;
mod marks;

use super::*;
use crate::message::{KeyRead, KeySnapshot};
use crate::vclock::testing::check;
use crate::vclock::{Actor, ExpiresAt, ExpiryOf, IndexedEntry, Selection, Totals, Value, render_with, unpack};
use proptest::prelude::*;

fn value_and_expiry(entry: &Entry, wall_ms: u64) -> Option<(Option<Value>, u64)> {
    render_with(entry, &Path::ROOT, wall_ms, false, ExpiryOf::WholeValue).map(|rendered| (rendered.value, rendered.expiry_ms))
}

/// `None` keeps the key's expiry. Each step has its own time, and each replica is an actor.
fn write(entry: &mut Entry, replica: usize, intent: Intent, wall_ms: u64, expiry_ms: Option<u64>) {
    let actor = Actor(replica as u64);
    let time = Timestamp::from_wall_ms(wall_ms + 50 * replica as u64);
    let view = View { entry, clock: &DotSet::new(), folds: Some(Dot { actor, counter: 0 }), wall_ms, time };

    let read =
        KeyRead { expires_at: value_and_expiry(entry, wall_ms).map(|found| ExpiresAt::from_stored(found.1)), is_majority: false };
    let kept = expiry_ms.is_none().then_some(read);
    let expires_at = expiry_ms.map(ExpiresAt::from_stored).or(read.expires_at).unwrap_or(ExpiresAt::NEVER);
    let lifetime = Lifetime { expires_at, kept, is_cut_off: replica == 2, ..Lifetime::before_plan(false, view) };

    let draft = intent.prepare_in_life(view, None, lifetime).unwrap();
    let (plan, _) = draft.into_plan(Bytes::new(), Dot { actor, counter: 2 * wall_ms }, time, expires_at, false);
    entry.merge(unpack(&plan.entry).unwrap());
}

fn addition(is_counter: bool, member: u64) -> Intent {
    if is_counter {
        return Intent::Increment { path: Path::ROOT, amount: 1, ends: false };
    }
    Intent::Changes(elements(&Path::ROOT, &[member.to_string().into()], &[]).unwrap())
}

fn live_values(entry: &Entry, wall_ms: u64) -> Vec<(Dot, u64)> {
    let expiries = entry.expiries();
    let values = entry.live().iter().filter(|version| version.kind != Kind::Term && !expiries.has_expired(version, wall_ms));
    values.map(|version| (version.dot, expiries.of(version).to_stored())).collect()
}

fn steps() -> impl Strategy<Value = (bool, Vec<(u8, usize, usize, u64)>)> {
    (any::<bool>(), prop::collection::vec((0..10_u8, 0..3_usize, 0..3_usize, 0..8_u64), 1..40))
}

#[test]
fn extensions_cover_every_concurrent_addition() {
    check("extended additions", 300, steps(), |(is_counter, steps)| {
        let mut first = Entry::default();
        write(&mut first, 0, addition(is_counter, 0), 1, None);
        write(&mut first, 0, Intent::Expire { never: false }, 2, Some(1_000));
        let mut replicas = [(); 3].map(|()| first.clone());
        let mut additions = 1;
        let mut last_ms = 1_000;

        for (now_ms, (action, at, other, _)) in (3..).zip(steps) {
            match action {
                0..4 => {
                    write(&mut replicas[at], at, addition(is_counter, now_ms), now_ms, None);
                    additions += 1;
                }
                4..6 => {
                    last_ms += 1;
                    write(&mut replicas[at], at, Intent::Expire { never: false }, now_ms, Some(last_ms));
                }
                _ => replicas[at].merge_with(&replicas[other].clone()),
            }
        }

        let mut merged = Entry::default();
        for replica in replicas {
            merged.merge(replica);
        }
        let count = match value_and_expiry(&merged, last_ms - 1).unwrap().0 {
            Some(Value::Set(members)) => members.iter().count().to_string().into(),
            Some(Value::Counter(digits)) => digits,
            other => panic!("{other:?}"),
        };
        prop_assert_eq!(count, additions.to_string());
        prop_assert_eq!(value_and_expiry(&merged, last_ms), None);
        Ok(())
    });
}

#[test]
fn each_write_has_its_effect_in_any_state_and_every_form_of_the_entry_agrees() {
    check("lives", 500, steps(), |(is_counter, steps)| {
        let mut replicas = [(); 3].map(|()| Entry::default());
        for (now_ms, (action, at, other, ttl_ms)) in (1..).zip(steps) {
            let expiry_ms = if ttl_ms == 0 { 0 } else { now_ms + ttl_ms };
            let other = replicas[other].clone();
            let before = replicas[at].clone();
            let entry = &mut replicas[at];
            let new_expiry = |entry: &Entry| live_values(entry, now_ms).iter().find(|new| !before.has_seen(new.0)).map(|new| new.1);

            match action {
                0..3 => {
                    write(entry, at, addition(is_counter, now_ms), now_ms, None);
                    prop_assert_eq!(new_expiry(entry), Some(value_and_expiry(&before, now_ms).map_or(0, |found| found.1)));
                }
                3 => {
                    let timed = Intent::Increment { path: Path::ROOT, amount: 1, ends: true };
                    write(entry, at, if is_counter { timed } else { addition(false, now_ms) }, now_ms, Some(now_ms + ttl_ms + 1));
                    prop_assert_eq!(new_expiry(entry), Some(now_ms + ttl_ms + 1));
                    prop_assert!(live_values(entry, now_ms).len() <= live_values(&before, now_ms).len() + 1);
                }
                4..6 => {
                    write(entry, at, Intent::Expire { never: ttl_ms == 0 }, now_ms, Some(expiry_ms));
                    let expected = Vec::from_iter(live_values(&before, now_ms).into_iter().map(|(dot, _)| (dot, expiry_ms)));
                    prop_assert_eq!(live_values(entry, now_ms), expected);
                }
                6 => write(entry, at, Intent::remove("").unwrap(), now_ms, Some(0)),
                _ => entry.merge(other),
            }
            check_forms(&before, entry, now_ms)?;
        }
        Ok(())
    });
}

/// The encoding, the snapshot, and the index after this change.
fn check_forms(before: &Entry, entry: &Entry, now_ms: u64) -> Result<(), TestCaseError> {
    prop_assert_eq!(&unpack(&pack(entry)).unwrap(), entry);

    let snapshot = KeySnapshot::of(entry, now_ms);
    prop_assert!(snapshot.validate().is_ok() && !snapshot.entry().has_lives());
    prop_assert_eq!(value_and_expiry(snapshot.entry(), now_ms), value_and_expiry(entry, now_ms));

    let Some(mut indexed) = IndexedEntry::new(pack(before), before) else { return Ok(()) };
    let only_in = |a: &Entry, b: &Entry| Vec::from_iter(a.live().iter().filter(|version| !b.is_live(version.dot)).cloned());
    indexed.change(&only_in(before, entry), &only_in(entry, before));
    let expected = Totals::of(entry).lifetimes;
    prop_assert_eq!(indexed.totals().lifetimes.first_obsolete_at(), expected.first_obsolete_at());
    prop_assert_eq!(indexed.totals().lifetimes.hidden_at(), expected.hidden_at());

    if let Some((summary, _)) = indexed.select(&Selection::summary()) {
        let expiry_of = |entry: &Entry| value_and_expiry(entry, now_ms).map(|found| found.1);
        prop_assert_eq!(expiry_of(&Entry::new(summary, DotSet::new())), expiry_of(entry));
    }
    Ok(())
}
