//! An indexed entry behaves like the decoded one, whatever has been changed.

use super::*;
use crate::vclock::testing::{check, entry, path};
use crate::vclock::{pack, render};
use proptest::prelude::*;

/// Indexes the first entry and changes it: every version whose counter is a multiple of 3 goes, and those of the others come.
fn changed((base, changes): (Entry, Vec<Entry>)) -> Option<(IndexedEntry, Entry)> {
    let mut indexed = IndexedEntry::new(pack(&base), &base)?;
    let mut expected = base.versions().to_vec();
    for change in changes {
        let removed: Vec<Version> = expected.extract_if(.., |version| version.dot.counter.is_multiple_of(3)).collect();
        let is_new = |new: &&Version| expected.iter().all(|old| old.dot != new.dot);
        let added: Vec<Version> = change.versions().iter().filter(is_new).cloned().collect();
        indexed.change(&removed, &added);
        expected.extend(added);
    }
    Some((indexed, Entry::new(expected, DotSet::new())))
}

fn history() -> impl Strategy<Value = (Entry, Vec<Entry>)> {
    (entry(), prop::collection::vec(entry(), 0..3))
}

#[test]
fn versions_totals_and_lookups_by_dot_match_the_decoded_entry() {
    check("indexed entries", 300, history(), |history| {
        let Some((indexed, expected)) = changed(history) else { return Ok(()) };
        prop_assert_eq!(&indexed.to_entry(DotSet::new()), &expected);
        prop_assert_eq!(format!("{:?}", indexed.totals()), format!("{:?}", Totals::of(&expected)));
        prop_assert_eq!(indexed.totals().size(), Size::of(expected.versions()));
        let first_ms = expected.versions().iter().map(|version| version.expiry_ms).filter(|expiry_ms| *expiry_ms != 0).min();
        let values = expected.versions().iter().filter(|version| version.kind != Kind::Term);
        // Wrapping makes 0, for never, the latest.
        let last_ms = values.map(|version| expected.expiry_of(version)).max_by_key(|expiry_ms| expiry_ms.wrapping_sub(1));
        prop_assert_eq!(indexed.totals().expiry_ms(), first_ms.map(|first_ms| (first_ms, last_ms.unwrap_or(1))));
        let dots: DotSet = expected.dots().filter(|dot| dot.counter % 4 != 0).collect();
        let found = Entry::new(indexed.with_dots(&dots), DotSet::new());
        prop_assert!(found.versions().iter().eq(expected.versions().iter().filter(|version| dots.contains(version.dot))));
        Ok(())
    });
}

#[test]
fn a_selection_has_every_covered_version_and_a_witness_for_each_object() {
    check("selections", 300, (history(), path(), path()), |(history, read, object)| {
        let Some((indexed, whole)) = changed(history) else { return Ok(()) };
        let mut selection = Selection::of(&read);
        selection.add_object(&object);
        let Some((versions, omitted)) = indexed.select(&selection) else { return Ok(()) };
        prop_assert_eq!(omitted, Size::of(whole.versions().iter().filter(|version| !versions.contains(version))));
        prop_assert!(whole.versions().iter().all(|version| versions.contains(version) || !selection.covers(&version.path)));
        let is_witness = |version: &Version| object.contains(&version.path) && !selection.covers(&version.path);
        prop_assert_eq!(versions.iter().any(is_witness), whole.versions().iter().any(is_witness));
        prop_assert_eq!(render(&Entry::new(versions, DotSet::new()), &read, 0, false), render(&whole, &read, 0, false));
        Ok(())
    });
}

#[test]
fn a_selection_that_would_decode_the_entry_many_times_gives_up() {
    let parent = Path::parse(&["a"; 60].join(".")).unwrap();
    let version = |counter: u64| {
        let leaf =
            crate::vclock::Leaf { path: parent.push(&counter.to_string()).unwrap(), kind: Kind::Element, value: Bytes::new() };
        leaf.into_version(Dot { actor: crate::vclock::Actor(1), counter }, crate::vclock::Timestamp(1), 0)
    };
    let entry = Entry::new((1..=2_000).map(version).collect::<Vec<_>>(), DotSet::new());
    let indexed = IndexedEntry::new(pack(&entry), &entry).unwrap();
    let mut selection = Selection::of(&parent);
    parent.ancestors().for_each(|ancestor| selection.add_object(&ancestor));
    assert!(indexed.select(&selection).is_none());
    assert!(indexed.take_decoded() < DECODED_SLACK + 5 * 2_000);
}
