//! An indexed entry behaves like the decoded one, whatever has been changed.

use super::*;
use crate::vclock::testing::{check, entry, path};
use crate::vclock::version::Life;
use crate::vclock::{Actor, ExpiresAt, LeafHasher, Timestamp, Value, element_member, element_name, leaf_hash, pack, render};
use proptest::prelude::*;

/// Indexes the first entry and changes it: every version whose counter is a multiple of 3 goes, and those of the others come.
fn changed((base, changes): (Entry, Vec<Entry>)) -> Option<(IndexedEntry, Entry)> {
    let mut indexed = IndexedEntry::new(pack(&base), &base)?;
    let mut expected = base.live().to_vec();
    for change in changes {
        let removed: Vec<Version> = expected.extract_if(.., |version| version.dot.counter.is_multiple_of(3)).collect();
        let is_new = |new: &&Version| expected.iter().all(|old| old.dot != new.dot);
        let added: Vec<Version> = change.live().iter().filter(is_new).cloned().collect();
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
        let Some((mut indexed, expected)) = changed(history) else { return Ok(()) };
        let mut totals = Totals::of(&expected);
        totals.lifetimes.clear_bounds();
        indexed.totals.lifetimes.clear_bounds();
        prop_assert_eq!(&indexed.to_entry(DotSet::new()), &expected);
        prop_assert_eq!(format!("{:?}", indexed.totals()), format!("{totals:?}"));
        let has_rivals_at = |path: Path| {
            crate::vclock::has_rivals(expected.live().iter().filter(|version| path.contains(&version.path)), path.as_bytes().len())
        };
        let mut paths = expected.live().iter().flat_map(|version| version.path.ancestors().chain([version.path.clone()]));
        prop_assert_eq!(indexed.has_rivals, paths.any(has_rivals_at));
        prop_assert_eq!(indexed.totals().size(), Size::measure(expected.live()));
        let first = expected.live().iter().map(|version| expected.expiries().obsolete_at(expected.live(), version)).min();
        let values = expected.live().iter().filter(|version| version.kind != Kind::Term);
        let last = values.map(|version| expected.expiries().of(version)).max();
        prop_assert_eq!(indexed.totals().lifetimes.first_obsolete_at(), first.unwrap_or(ExpiresAt::NEVER));
        prop_assert_eq!(indexed.totals().lifetimes.hidden_at(), last.unwrap_or(ExpiresAt::EARLIEST));
        let dots: DotSet = expected.dots().filter(|dot| dot.counter % 4 != 0).collect();
        let found = Entry::new(indexed.with_dots(&dots), DotSet::new());
        prop_assert!(found.live().iter().eq(expected.live().iter().filter(|version| dots.contains(version.dot))));
        Ok(())
    });
}

#[test]
fn a_new_base_is_the_encoding_of_the_decoded_entry() {
    check("rebased entries", 300, (history(), entry()), |(history, other)| {
        let Some((mut indexed, expected)) = changed(history).filter(|(_, entry)| entry.live().len() > 1) else { return Ok(()) };
        let expected = Entry::new(expected.split().0, other.context().clone());
        let mut hasher = LeafHasher::new(b"key", &[7; 16]);
        prop_assert_eq!(indexed.rebase(expected.context(), &mut hasher), pack(&expected));
        prop_assert_eq!(hasher.finish(), leaf_hash(b"key", &expected, &[7; 16]));
        let fresh = IndexedEntry::new(pack(&expected), &expected).unwrap();
        prop_assert_eq!((&indexed.base_dots, &indexed.live), (&fresh.base_dots, &fresh.live));
        prop_assert_eq!(indexed.to_entry(expected.context().clone()), expected);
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
        prop_assert_eq!(omitted, Size::measure(whole.live().iter().filter(|version| !versions.contains(version))));
        prop_assert!(whole.live().iter().all(|version| versions.contains(version) || !selection.covers(&version.path)));
        let is_witness = |version: &Version| object.contains(&version.path) && !selection.covers(&version.path);
        prop_assert_eq!(versions.iter().any(is_witness), whole.live().iter().any(is_witness));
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
        leaf.stamp(Dot { actor: crate::vclock::Actor(1), counter }, crate::vclock::Timestamp(1), ExpiresAt::NEVER)
    };
    let entry = Entry::new((1..=2_000).map(version).collect::<Vec<_>>(), DotSet::new());
    let indexed = IndexedEntry::new(pack(&entry), &entry).unwrap();
    let mut selection = Selection::of(&parent);
    parent.ancestors().for_each(|ancestor| selection.add_object(&ancestor));
    assert!(indexed.select(&selection).is_none());
    assert!(indexed.take_decoded() < DECODED_SLACK + 5 * 2_000);
}

/// The members of a value, as a client sees them.
fn members_of(versions: Vec<Version>) -> BTreeMap<Bytes, serde_json::Value> {
    match render(&Entry::new(versions, DotSet::new()), &Path::ROOT, 0, true).and_then(|rendered| rendered.value) {
        Some(Value::Set(members)) => members.iter().map(|member| (member, serde_json::Value::Null)).collect(),
        Some(Value::Json(json)) => {
            let object: BTreeMap<String, serde_json::Value> = serde_json::from_slice(&json).unwrap();
            object.into_iter().map(|(name, value)| (element_member(&name), value)).collect()
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_cardinality_and_its_pages_match_the_rendered_value_after_every_change() {
    let leaf = (0..40_u8, 0..12_u8, 0..50_u64);
    check(
        "cardinalities",
        200,
        (0..3_u8, 1..6_u32, prop::collection::vec(prop::collection::vec(leaf, 2..40), 1..5)),
        |(shape, size, steps)| {
            let mut counter = 0;
            let mut version = |(name, form, time): (u8, u8, u64)| {
                counter += 1;
                let member = Path::ROOT.push(&element_name(&[name.wrapping_mul(32) + name / 8])).unwrap();
                let (path, kind, value) = match (shape, form) {
                    (0, _) => (member, Kind::Element, ""),
                    (2, 0..3) => (member.push(&form.to_string()).unwrap(), Kind::Scalar, "\"deep\""),
                    (2, 3) => (member, Kind::EmptyMap, ""),
                    (2, 4) => (member, Kind::Scalar, "1"),
                    _ => (member, Kind::Scalar, "\"text\""),
                };
                Version {
                    dot: Dot { actor: Actor(1), counter },
                    path,
                    kind,
                    value: value.into(),
                    time: Timestamp(time),
                    expires_at: ExpiresAt::NEVER,
                    life: Life::OWN,
                    whole: Default::default(),
                }
            };
            let mut steps = steps.into_iter().map(|leaves| Vec::from_iter(leaves.into_iter().map(&mut version)));
            let base = Entry::new(steps.next().unwrap(), DotSet::new());
            let (mut indexed, mut live) = (IndexedEntry::new(pack(&base), &base).unwrap(), base.live().to_vec());
            for added in steps {
                let removed = Vec::from_iter(live.extract_if(.., |version| version.time.0 % 3 == added.len() as u64 % 3));
                indexed.change(&removed, &added);
                live.extend(added);
                let (expected, mut listed, mut from) = (members_of(live.clone()), BTreeMap::new(), Some(0));
                while let Some(start) = from
                    && let Some((cardinality, sample)) = indexed.cardinality(PageRequest { from: start, members: size })
                {
                    prop_assert_eq!(cardinality.members as usize, expected.len());
                    prop_assert_eq!(cardinality.has_only_strings, expected.values().all(serde_json::Value::is_string));
                    let mut page = members_of(sample);
                    page.retain(|name, _| (start..=cardinality.page_end).contains(&member_position(name)));
                    from = cardinality.page_end.checked_add(1);
                    prop_assert!(page.len() == size as usize || (from.is_none() && (1..size as usize).contains(&page.len())));
                    listed.extend(page);
                }
                prop_assert!(listed == expected || (listed.is_empty() && shape == 2));
            }
            Ok(())
        },
    );
}
