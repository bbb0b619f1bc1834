//! Entries with the marks of earlier releases (see `vclock::legacy`).

use super::*;
use crate::vclock::{EXPIRY_PATH, ExpiresAt, without_markers};
use std::collections::BTreeSet;

fn view(entry: &Entry, wall_ms: u64) -> View<'_> {
    View { entry, clock: const { &DotSet::new() }, folds: None, wall_ms, time: Timestamp::from_wall_ms(wall_ms) }
}

/// Applies a draft to an entry. Each `wall_ms` writes as an actor of its own.
fn apply(entry: &mut Entry, draft: Draft, wall_ms: u64, expiry_ms: u64) {
    let plan = draft
        .into_plan(
            Bytes::new(),
            Dot { actor: Actor(wall_ms), counter: 1 },
            Timestamp::from_wall_ms(wall_ms),
            ExpiresAt::from_stored(expiry_ms),
            true,
        )
        .0;
    entry.merge(unpack(&plan.entry).unwrap());
}

fn adding(members: std::ops::Range<usize>) -> Intent {
    Intent::Changes(elements(&Path::ROOT, &Vec::from_iter(members.map(|n| Bytes::from(n.to_string()))), &[]).unwrap())
}

fn mark(path: &Path) -> Leaf {
    Leaf { path: path.clone(), kind: Kind::Term, value: Bytes::new() }
}

fn write(entry: &mut Entry, intent: Intent, wall_ms: u64, expiry_ms: u64, is_inherited: bool) {
    let mut draft = intent.draft(view(entry, wall_ms), None).unwrap();
    if is_inherited {
        draft.leaves = draft.leaves.iter().flat_map(|leaf| [leaf.clone(), mark(&leaf.path)]).collect();
    }
    apply(entry, draft, wall_ms, expiry_ms);
}

/// Changes the expiry of a live set as 0.3.0 does: it writes each member again, and an extension that continues the last one.
fn extend(entry: &mut Entry, wall_ms: u64, expiry_ms: u64) {
    let mut draft = Draft::new(Leaves::new(), entry.dots().collect());
    for Version { path, kind, value, time, .. } in without_markers(entry.live()).cloned() {
        draft.leaves.push(Leaf { path, kind, value });
        draft.times.push(Some(time));
    }

    draft.leaves.push(mark(&EXPIRY_PATH));
    draft.times.push(entry.live().iter().find(|version| version.is_key_expiry()).map(|extension| extension.time));
    apply(entry, draft, wall_ms, expiry_ms);
}

#[test]
fn every_member_ends_at_the_last_expiry() {
    let steps = prop::collection::vec((0..4, 0..3_usize, 0..3_usize), 1..40);
    check("extensions", 300, steps, |steps| {
        let mut first = Entry::default();
        write(&mut first, adding(0..1), 1, 1_000, false);
        let (mut replicas, mut members, mut last_ms) = ([(); 3].map(|()| first.clone()), 1, 1_000);
        for (now_ms, (action, at, other)) in (2..).zip(steps) {
            let (other, entry) = (replicas[other].clone(), &mut replicas[at]);
            match action {
                0 => {
                    let kept_ms = Totals::of(entry).lifetimes.hidden_at().to_stored();
                    write(entry, adding(members..members + 1), now_ms, kept_ms, true);
                    members += 1;
                }
                // Changes of expiry see each other.
                1 => {
                    last_ms += 1;
                    extend(&mut replicas[0], now_ms, last_ms);
                }
                _ => entry.merge(other),
            }
        }
        let mut merged = Entry::default();
        replicas.into_iter().for_each(|replica| merged.merge(replica));
        for version in merged.live() {
            prop_assert_eq!(merged.expiries().of(version), ExpiresAt::at(last_ms));
            let (part, _) = IndexedEntry::new(pack(&merged), &merged).unwrap().select(&Selection::of(&version.path)).unwrap();
            prop_assert_eq!(Entry::new(part, DotSet::new()).expiries().of(version), ExpiresAt::at(last_ms));
        }
        prop_assert!(KeySnapshot::of(&merged, 100).live().iter().all(|version| version.expires_at == ExpiresAt::at(last_ms)));
        let lifetimes = Totals::of(&merged).lifetimes;
        prop_assert_eq!([lifetimes.first_obsolete_at(), lifetimes.hidden_at()], [ExpiresAt::at(last_ms); 2]);
        prop_assert_eq!(BTreeSet::from_iter(without_markers(merged.live()).map(|version| &version.path)).len(), members);
        prop_assert!(Totals::of(&merged).is_uniform());
        Ok(())
    });
}

#[test]
fn only_an_inherited_expiry_follows_and_only_an_extension_from_before_it() {
    for (is_inherited, extended_ms, expected_ms) in
        [(true, Some(99), 0), (true, Some(100), 100), (true, None, 100), (false, Some(99), 100)]
    {
        let (mut entry, mut other) = (Entry::default(), Entry::default());
        write(&mut entry, adding(0..1), 1, 100, is_inherited);
        write(&mut other, adding(1..2), 2, 200, false);
        if let Some(wall_ms) = extended_ms {
            extend(&mut other, wall_ms, 0);
        }
        entry.merge(other);
        assert_eq!(entry.expiries().of(&entry.live()[0]).to_stored(), expected_ms);
    }
}

#[test]
fn an_extension_is_no_member() {
    let mut entry = Entry::default();
    write(&mut entry, adding(0..1), 1, 100, false);
    extend(&mut entry, 2, 0);
    let mut emptied = entry.clone();
    write(&mut emptied, Intent::Changes(elements(&Path::ROOT, &[], &["0".into()]).unwrap()), 3, 0, false);
    assert!(emptied.has_only_key_expiries());
    let lifetimes = Totals::of(&emptied).lifetimes;
    assert_eq!([lifetimes.first_obsolete_at(), lifetimes.hidden_at()], [ExpiresAt::EARLIEST; 2]);
    write(&mut entry, Intent::remove("0").unwrap(), 3, 0, false);
    assert_eq!(entry.live()[0].kind, Kind::EmptyMap);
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
fn a_marker_stays_out_of_backups_and_ends_no_counter() {
    let mut entry = Entry::default();
    write(&mut entry, adding(0..1), 1, 100, true);
    assert_eq!(KeySnapshot::of(&entry, 2).live(), &entry.live()[..1]);
    let path = entry.live()[0].path.clone();
    apply(&mut entry, Draft::new([Leaf::amount(&path, 1, false)].into(), Dots::new()), 2, 0);
    let amount = &entry.live()[2];
    assert_eq!((amount.kind, entry.expiries().of(amount)), (Kind::Amount, ExpiresAt::NEVER));
}

#[test]
fn an_amount_ends_with_the_first_counter_ttl_that_follows_it_or_has_its_timestamp() {
    for (written_ms, expected_ms) in [(99, 100), (100, 200), (199, 200), (200, 0), (499, 0), (500, 100), (501, 0)] {
        let mut entry = Entry::default();
        let dated = |leaf, ms| Draft { times: vec![Some(Timestamp::from_wall_ms(ms))], ..Draft::new([leaf].into(), Dots::new()) };
        apply(&mut entry, dated(Leaf::amount(&Path::ROOT, 1, false), written_ms), 1, 0);
        apply(&mut entry, dated(mark(&Path::ROOT), 500), 2, 100);
        apply(&mut entry, dated(mark(&Path::ROOT), 150), 3, 200);
        assert_eq!(entry.expiries().of(&entry.live()[0]).to_stored(), expected_ms, "written at {written_ms}");
    }
}
