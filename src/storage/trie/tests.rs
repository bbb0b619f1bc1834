//! Property tests of the trie, with a `BTreeMap` as the model.

use super::expiry::Expiry;
use super::handle::Handle;
use super::{LeafRef, Nibbles, Slot, Summary, Trie, node};
use crate::storage::index::walk::KeyWalk;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use proptest::{collection::vec, prelude::*};
use std::collections::BTreeMap;
use std::ops::Bound;

type Model = BTreeMap<Vec<u8>, Slot>;

/// A seeded RNG (splitmix64).
struct SplitMix(u64);

impl SplitMix {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound
    }

    fn slot(&mut self) -> Slot {
        let (a, b) = (self.next(), self.next());
        let [segment, offset] = [(a >> 32) as u32, a as u32];
        Slot {
            hash: self.next(),
            segment,
            offset,
            count: (b >> 32) as u32,
            author: b as u16,
            class: (b >> 16) as u8,
            flags: (b >> 24) as u8,
        }
    }

    /// A random key from the distribution selected by `distribution`.
    fn key(&mut self, distribution: u64) -> Vec<u8> {
        match distribution {
            // Few symbols: much sharing, keys that are prefixes of others, the empty key.
            0 => (0..self.below(10)).map(|_| b"ab"[self.below(2) as usize]).collect(),
            // One or two arbitrary bytes: nodes of every size.
            1 => (0..1 + self.below(2)).map(|_| self.next() as u8).collect(),
            // Long shared prefixes and suffixes of varying length.
            2 => {
                let mut key = vec![b"xy"[self.below(2) as usize]; [5, 8, 20, 61, 62, 130, 4_000][self.below(7) as usize]];
                key.extend((0..self.below(4)).map(|_| b"xy"[self.below(2) as usize]));
                key.extend(vec![b'z'; [0, 1, 7, 8, 15, 16, 23, 24, 39, 40, 71, 72, 90][self.below(13) as usize]]);
                key
            }
            // Realistic keys with numeric ids.
            3 => format!("user:{:05}:{}", self.below(800), ["profile", "name", ""][self.below(3) as usize]).into_bytes(),
            // One varying byte: the fan-out grows and shrinks through every node kind.
            _ => vec![b'k', self.below(256) as u8],
        }
    }
}

fn summary<'a>(slots: impl Iterator<Item = &'a Slot>) -> Summary {
    slots.fold(Summary::default(), |total, slot| total.combine(Summary { count: 1, sum: slot.hash }))
}

/// Dumps the structure: every node's edge, kind, label and summary.
fn shape(trie: &Trie) -> String {
    let mut written = String::new();
    let mut stack = vec![(String::new(), trie.root)];
    while let Some((by, handle)) = stack.pop() {
        let mut label = Vec::new();
        if handle != Handle::NULL {
            trie.slabs.label_append(handle, 0, &mut label);
        }
        written += &format!("{by}:{:?}{label:?}{:?}\n", handle.kind(), trie.slabs.summary(handle));
        if handle.kind().is_inner() {
            let bytes = trie.slabs.get(handle);
            stack.push(("own".to_owned(), node::terminal(bytes)));
            stack.extend(node::each_child(handle.kind(), bytes).map(|(byte, child)| (byte.to_string(), child)));
        }
    }
    written
}

fn build(model: &Model) -> Trie {
    let mut trie = Trie::new();
    for (key, slot) in model {
        assert_eq!(trie.insert(key, *slot), None);
    }
    trie
}

/// Runs a property test with a fixed seed.
fn check_property<S: Strategy>(cases: u32, strategy: &S, test: impl Fn(S::Value) -> Result<(), TestCaseError>) {
    let config = Config { cases, failure_persistence: None, ..Config::default() };
    let mut runner = TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha));
    if let Err(failure) = runner.run(strategy, test) {
        panic!("{failure}");
    }
}

fn keys() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        vec(prop::sample::select(vec![0, 1, b'a', 255]), 0..8),
        vec(any::<u8>(), 0..4),
        (0..130_usize, vec(any::<bool>(), 0..6)).prop_map(|(n, tail)| {
            let mut key = vec![7; n];
            key.extend(tail.into_iter().map(u8::from));
            key
        }),
    ]
}

fn slots() -> impl Strategy<Value = Slot> {
    any::<u64>().prop_map(|seed| SplitMix(seed).slot())
}

#[test]
fn random_operations_match_an_ordered_map() {
    for distribution in 0..6 {
        let mut rng = SplitMix(distribution);
        let (mut trie, mut model) = (Trie::new(), Model::new());
        for step in 0..12_000 {
            // Grow for a while, shrink for a while.
            let growing = (step / 1_500) % 2 == 0;
            let kind = if distribution == 5 { rng.below(5) } else { distribution };
            let key = rng.key(kind);
            if rng.below(10) < if growing { 7 } else { 2 } {
                let slot = rng.slot();
                assert_eq!(trie.insert(&key, slot), model.insert(key.clone(), slot), "insert {key:?}");
                assert_eq!(trie.get(&key), Some(slot));
            } else {
                assert_eq!(trie.remove(&key), model.remove(&key), "remove {key:?}");
                assert_eq!(trie.get(&key), None);
            }
            let other = rng.key(kind);
            assert_eq!(trie.get(&other), model.get(&other).copied(), "get {other:?}");
            if step % 500 == 0 {
                trie.check().unwrap();
                assert_eq!(trie.len(), model.len() as u64);
                assert_eq!(Summary { count: trie.len(), sum: trie.root_hash() }, summary(model.values()));
                assert!(trie.scan(&[], None).eq(model.iter().map(|(key, slot)| (key.clone(), *slot))));
            }
        }
        assert!(model.len() > 30, "distribution {distribution} has kept only {} keys", model.len());
        assert_eq!(shape(&trie), shape(&build(&model)), "the shape is canonical");
    }
}

#[test]
fn place_is_valid_until_a_key_is_inserted_or_removed() {
    let (mut valid, mut outdated) = (0, 0);
    for distribution in 0..6 {
        let mut rng = SplitMix(100 + distribution);
        let (mut trie, mut model) = (Trie::new(), Model::new());
        let mut leaf_refs: Vec<(Vec<u8>, LeafRef)> = Vec::new();
        for step in 0..6_000 {
            let kind = if distribution == 5 { rng.below(5) } else { distribution };
            let key = rng.key(kind);
            match rng.below(12) {
                0 => assert_eq!(trie.remove(&key), model.remove(&key)),
                1 => {
                    let slot = rng.slot();
                    assert_eq!(trie.insert(&key, slot), model.insert(key, slot));
                }
                2..8 => leaf_refs.extend(trie.look_up(&key).and_then(|(_, leaf_ref)| Some((key, leaf_ref?)))),
                _ => {
                    let Some((key, leaf_ref)) = leaf_refs.pop() else { continue };
                    match trie.at(&leaf_ref) {
                        Some(slot) => {
                            assert_eq!(Some(&slot), model.get(&key));
                            let new = rng.slot();
                            assert_eq!(Some(trie.replace(&leaf_ref, new)), model.insert(key, new));
                            valid += 1;
                        }
                        None => outdated += 1,
                    }
                }
            }
            if step % 500 == 0 {
                trie.check().unwrap();
            }
        }
        let mut next = Trie::new();
        next.supersede(&trie);
        assert!(leaf_refs.iter().all(|(_, leaf_ref)| next.at(leaf_ref).is_none()));
        assert!(trie.scan(&[], None).eq(model.iter().map(|(key, slot)| (key.clone(), *slot))));
    }
    assert!(valid > 500 && outdated > 500, "{valid} valid, {outdated} stale");
}

#[test]
fn shape_is_independent_of_insert_and_delete_order() {
    let entries = prop::collection::btree_map(keys(), slots(), 0..60);
    let cases = (entries, vec((keys(), slots()), 0..60), any::<u64>());
    check_property(400, &cases, |(model, others, seed)| {
        let mut rng = SplitMix(seed);
        let mut todo: Vec<(&Vec<u8>, Slot, bool)> = model.iter().map(|(key, slot)| (key, *slot, true)).collect();
        todo.extend(others.iter().filter(|(key, _)| !model.contains_key(key)).map(|(key, slot)| (key, *slot, false)));
        for last in (1..todo.len()).rev() {
            todo.swap(last, rng.below(last as u64 + 1) as usize);
        }
        let mut trie = Trie::new();
        for (key, slot, _) in &todo {
            trie.insert(key, *slot);
        }
        for (key, _, stays) in todo.iter().rev() {
            if !stays {
                trie.remove(key);
            }
        }
        trie.check().unwrap();
        prop_assert_eq!(shape(&trie), shape(&build(&model)));
        Ok(())
    });
}

#[test]
fn scan_matches_an_ordered_map_range() {
    let cases =
        (prop::collection::btree_map(keys(), slots(), 0..60), keys(), prop::option::of(keys()), any::<prop::sample::Index>());
    check_property(2_000, &cases, |(model, mut prefix, mut after, pick)| {
        // In about half the cases, derive the bounds from an existing key.
        if let Some(key) = model.keys().nth(pick.index(model.len().max(1))) {
            match pick.index(8) {
                0..=2 => prefix = key[..pick.index(key.len() + 1)].to_vec(),
                3 => after = Some(key.clone()),
                4 => (prefix, after) = (key[..pick.index(key.len() + 1)].to_vec(), Some(key.clone())),
                _ => {}
            }
        }
        let trie = build(&model);
        let from = after.as_ref().map_or(Bound::Unbounded, |after| Bound::Excluded(after.clone()));
        let range = model.range((from, Bound::Unbounded)).filter(|(key, _)| key.starts_with(&prefix));
        let expected: Vec<(Vec<u8>, Slot)> = range.map(|(key, slot)| (key.clone(), *slot)).collect();
        let scanned: Vec<(Vec<u8>, Slot)> = trie.scan(&prefix, after.as_deref()).collect();
        prop_assert_eq!(&scanned, &expected);
        let mut scan = trie.scan(&prefix, after.as_deref());
        let mut key = b"what was there".to_vec();
        for expected in &expected {
            let slot = scan.next_into(&mut key);
            prop_assert_eq!((&key, slot), (&expected.0, Some(expected.1)));
        }
        prop_assert_eq!((scan.next_into(&mut key), scan.next_into(&mut key)), (None, None));

        let to = after.as_ref().map_or(Bound::Unbounded, |before| Bound::Excluded(before.clone()));
        let range = model.range((Bound::Unbounded, to)).rev().filter(|(key, _)| key.starts_with(&prefix));
        let expected: Vec<(Vec<u8>, Slot)> = range.map(|(key, slot)| (key.clone(), *slot)).collect();
        prop_assert_eq!(Vec::from_iter(trie.scan_in_reverse(&prefix, after.as_deref())), expected);
        Ok(())
    });
}

#[test]
fn prefix_summary_matches_its_keys() {
    let cases = (prop::collection::btree_map(keys(), slots(), 0..60), keys());
    check_property(1_000, &cases, |(model, prefix)| {
        let trie = build(&model);
        let prefixes = model.keys().flat_map(|key| (0..=key.len().min(12)).map(|end| key[..end].to_vec()));
        for prefix in prefixes.chain([prefix]) {
            let keys = model.iter().filter(|(key, _)| key.starts_with(&prefix)).map(|(_, slot)| slot);
            prop_assert_eq!(trie.summary(&prefix), summary(keys));
        }
        Ok(())
    });
}

#[test]
fn the_keys_under_a_prefix_are_found_by_index() {
    check_property(300, &(prop::collection::btree_map(keys(), slots(), 0..60), keys()), |(model, prefix)| {
        let trie = build(&model);
        for prefix in model.keys().map(|key| key[..key.len().min(2)].to_vec()).chain([prefix, Vec::new()]) {
            let found = (0..=model.len() as u64).filter_map(|index| trie.nth_key(&prefix, index));
            prop_assert!(found.eq(model.keys().filter(|key| key.starts_with(&prefix)).cloned()));
        }
        Ok(())
    });
}

#[test]
fn nibble_prefix_queries_match_the_model() {
    let cases = (prop::collection::btree_map(keys(), slots(), 1..60), any::<prop::sample::Index>(), any::<u64>());
    check_property(1_000, &cases, |(model, pick, seed)| {
        let trie = build(&model);
        let key = model.keys().nth(pick.index(model.len())).unwrap();
        let mut prefix = Nibbles::default();
        // Descend to an existing key, then continue with random nibbles.
        let random_suffix = (0..4).map(|shift| (seed >> (4 * shift)) as u8 & 15);
        for nibble in key.iter().flat_map(|byte| [byte >> 4, byte & 15]).chain(random_suffix) {
            let children = trie.children(&prefix);
            let below: Vec<(&Vec<u8>, &Slot)> = model.iter().filter(|(key, _)| prefix.is_prefix_of(key)).collect();
            let itself = (prefix.clone(), &prefix.to_parts());
            let terminal = below.iter().find(|(key, _)| Nibbles::new(key) == itself.0).map(|(_, slot)| slot.hash);
            prop_assert_eq!(children.own, terminal);
            for (branch, found) in (0..16).zip(children.branches) {
                let longer = prefix.with(branch);
                let keys = below.iter().filter(|(key, _)| longer.is_prefix_of(key)).map(|(_, slot)| *slot);
                prop_assert_eq!(found, summary(keys));
            }
            prop_assert_eq!(children.total(), summary(below.iter().map(|(_, slot)| *slot)));
            let listed: Vec<(Vec<u8>, u64)> = below.iter().map(|(key, slot)| ((*key).clone(), slot.hash)).collect();
            prop_assert_eq!(trie.list(&prefix, below.len().saturating_sub(1)).is_some(), below.is_empty());
            prop_assert_eq!(trie.list(&prefix, below.len()), Some(listed));
            let common = trie.common(&prefix);
            prop_assert_eq!(common.is_some(), !below.is_empty());
            if let Some(common) = common {
                prop_assert!(below.iter().all(|(key, _)| common.is_prefix_of(key)) && common.len() >= prefix.len());
                let further = (0..16).any(|nibble| below.iter().all(|(key, _)| common.with(nibble).is_prefix_of(key)));
                prop_assert!(!further, "{:?} is not the longest", common);
            }
            prefix.push(nibble);
        }
        Ok(())
    });
}

#[test]
fn nibbles_round_trip() {
    check_property(500, &(vec(0..16_u8, 0..9), vec(any::<u8>(), 0..5), any::<bool>()), |(nibbles, bytes, odd)| {
        let mut prefix = Nibbles::default();
        nibbles.iter().for_each(|nibble| prefix.push(*nibble));
        let (sent, sent_odd) = prefix.to_parts();
        prop_assert_eq!((prefix.len(), prefix.is_empty()), (nibbles.len(), nibbles.is_empty()));
        prop_assert_eq!(Nibbles::from_parts(&sent, sent_odd), Some(prefix));
        if let Some(received) = Nibbles::from_parts(&bytes, odd) {
            prop_assert_eq!(received.to_parts(), (bytes, odd));
        } else {
            prop_assert!(odd && bytes.last().is_none_or(|last| last & 15 != 0));
        }
        Ok(())
    });
}

#[test]
fn maximum_depth_is_handled_without_recursion() {
    let longest = vec![b'p'; crate::limits::KEY_BYTES_MAX];
    let mut rng = SplitMix(1);
    let mut trie = Trie::new();
    let mut model = Model::new();
    for end in (0..=longest.len()).rev() {
        let slot = rng.slot();
        trie.insert(&longest[..end], slot);
        model.insert(longest[..end].to_vec(), slot);
    }
    trie.check().unwrap();
    assert_eq!(trie.scan(&[], None).count(), longest.len() + 1);
    assert_eq!(trie.scan(&[], Some(&longest[..4_000])).count(), 96);
    assert_eq!(trie.summary(&longest[..4_000]), summary(model.range(longest[..4_000].to_vec()..).map(|(_, slot)| slot)));
    assert_eq!(trie.common(&Nibbles::new(&longest[..9])), Some(Nibbles::new(&longest[..9])));
    for end in (0..=longest.len()).filter(|end| end % 2 == 1) {
        assert_eq!(trie.remove(&longest[..end]), model.remove(&longest[..end]));
    }
    trie.check().unwrap();
    assert_eq!(shape(&trie), shape(&build(&model)));
}

#[test]
fn deleting_all_keys_frees_memory() {
    for distribution in 0..5 {
        let mut rng = SplitMix(9);
        let mut trie = Trie::new();
        let empty = trie.bytes();
        let keys: Vec<Vec<u8>> = (0..5_000).map(|_| rng.key(distribution)).collect();
        for round in 0..3 {
            for key in &keys {
                trie.insert(key, rng.slot());
            }
            assert!(trie.bytes() > empty + 1_000, "distribution {distribution}, round {round}");
            for key in &keys {
                trie.remove(key);
            }
            assert!(trie.is_empty());
            assert!(trie.bytes() <= empty + 2_000, "distribution {distribution}, round {round}: {} bytes are left", trie.bytes());
        }
    }
}

#[test]
fn partial_delete_frees_chunks_and_reuses_slots() {
    let mut rng = SplitMix(5);
    let mut trie = Trie::new();
    let keys: Vec<[u8; 8]> = (0..50_000_u64).map(|number| number.to_be_bytes()).collect();
    keys.iter().for_each(|key| assert_eq!(trie.insert(key, rng.slot()), None));
    let full = trie.bytes();
    keys.iter().filter(|key| key[6] >= 64).for_each(|key| assert!(trie.remove(key).is_some()));
    trie.check().unwrap();
    assert!(trie.bytes() < full / 2, "{} of {full} bytes are left for a quarter of the keys", trie.bytes());
    keys.iter().filter(|key| key[6] >= 64).for_each(|key| assert_eq!(trie.insert(key, rng.slot()), None));
    trie.check().unwrap();
    assert!(trie.bytes() <= full + full / 20, "{} bytes instead of {full}", trie.bytes());
}

#[test]
fn per_key_memory_overhead_is_bounded() {
    let mut rng = SplitMix(3);
    let mut trie = Trie::new();
    assert!(trie.bytes() < 500, "an empty trie takes {} bytes", trie.bytes());
    for bound in [10_u64, 1_000, 40_000] {
        while trie.len() < bound {
            trie.insert(&u128::from(rng.next()).rotate_left(64).to_be_bytes(), rng.slot());
        }
        let beyond = trie.bytes() as u64 / bound - 16;
        let at_most = if bound == 10 { 500 } else { 50 };
        assert!(beyond <= at_most, "{beyond} bytes of overhead per key with {bound} keys");
    }
}

#[test]
fn check_detects_wrong_summaries_and_leaked_slots() {
    let mut rng = SplitMix(2);
    let mut trie = Trie::new();
    for number in 0..300_u16 {
        trie.insert(&number.to_be_bytes(), rng.slot());
    }
    trie.check().unwrap();
    let mut wrong = trie.clone();
    wrong.slabs.node_adjust(wrong.root, 0, 1);
    assert!(wrong.check().is_err());
    let mut wrong = trie.clone();
    let child = node::child(wrong.root.kind(), wrong.slabs.get(wrong.root), 0);
    wrong.slabs.node_adjust(child, 1, 0);
    assert!(wrong.check().is_err());
    let mut wrong = trie.clone();
    wrong.slabs.leaf_new(b"nothing leads here", rng.slot());
    assert!(wrong.check().is_err());
    let mut wrong = trie;
    wrong.slabs.label_replace(child, b"longer");
    assert!(wrong.check().is_ok() && wrong.get(&[0, 7]).is_none(), "a changed label renames keys but violates no invariant");
}

/// Runs a search in steps of `budget`. Returns the keys and the number of steps.
fn search(trie: &mut Trie, by_ms: u64, budget: usize) -> (Vec<(Vec<u8>, Expiry)>, usize) {
    let mut walk = KeyWalk::default();
    let mut found = Vec::new();
    let mut steps = 1;
    while !walk.advance_expiring(trie, by_ms, |_| true, &mut { budget }, |key, expiry| found.push((key.to_vec(), expiry))) {
        steps += 1;
    }
    (found, steps)
}

#[test]
fn expiries_follow_their_keys_and_a_search_finds_exactly_those_that_are_due() {
    for distribution in 0..5 {
        let mut rng = SplitMix(distribution);
        let mut trie = Trie::new();
        let mut model = BTreeMap::new();
        for step in 0..6_000 {
            let key = rng.key(distribution);
            if rng.below(10) < [8, 2][step / 1_000 % 2] {
                let leaf_ref = trie.look_up(&key).and_then(|(_, leaf_ref)| leaf_ref);
                trie.insert(&key, rng.slot());
                let first_ms = 1 + rng.below(50);
                let expiry = (rng.below(3) > 0).then(|| Expiry { first_ms, hidden_ms: first_ms * rng.below(3) });
                assert_eq!(trie.set_expiry(&key, leaf_ref.as_ref(), expiry), model.remove(&key));
                model.extend(expiry.map(|expiry| (key.clone(), expiry)));
            } else {
                trie.remove(&key);
                model.remove(&key);
            }
            assert_eq!((trie.expiry(&key), trie.expiring()), (model.get(&key).copied(), model.len() as u64));

            if step % 100 == 0 {
                trie.check().unwrap();
                let by_ms = rng.below(60);
                let due: Vec<_> = model.clone().into_iter().filter(|(_, expiry)| expiry.first_ms <= by_ms).collect();
                assert_eq!(search(&mut trie, by_ms, 1 + rng.below(9) as usize).0, due);
            }
        }
    }
}

/// Keys like those of a session store, with their trie.
fn sessions(count: usize) -> (Vec<Vec<u8>>, Trie) {
    let mut rng = SplitMix(1);
    let keys: Vec<_> = (0..count).map(|_| format!("session:{:016x}{:016x}", rng.next(), rng.next()).into_bytes()).collect();
    let trie = build(&keys.iter().map(|key| (key.clone(), rng.slot())).collect());
    (keys, trie)
}

#[test]
fn extended_ttls_are_searched_once_in_steps_and_take_little_memory() {
    let (keys, mut trie) = sessions(10_000);
    let permanent_bytes = trie.bytes();
    for expiry_ms in [10, 20] {
        for key in &keys {
            trie.set_expiry(key, None, Expiry::from_plain(expiry_ms));
        }
    }
    assert!(trie.bytes() - permanent_bytes < 13 * keys.len(), "{} and {permanent_bytes}", trie.bytes());

    let (found, steps) = search(&mut trie, 15, 100);
    assert!(found.is_empty() && steps > 10);
    assert_eq!(trie.earliest_ms(), Some(20));

    trie.set_expiry(&keys[7], None, Expiry::from_plain(15));
    assert_eq!(search(&mut trie, 15, 2), (vec![(keys[7].clone(), Expiry { first_ms: 15, hidden_ms: 15 })], 1));
}

#[test]
fn one_pass_frees_the_memory_of_removed_keys_and_changes_no_other() {
    for distribution in 0..5 {
        let mut rng = SplitMix(distribution);
        let mut trie = Trie::new();
        let mut model = Model::new();
        for _ in 0..6_000 {
            let mut key = [vec![rng.below(40) as u8], rng.key(distribution)].concat();
            key.truncate(200);
            model.insert(key.clone(), rng.slot());
            trie.insert(&key, model[&key]);
            trie.set_expiry(&key, None, Some(Expiry { first_ms: 1 + rng.below(9), hidden_ms: rng.below(9) }));
        }
        model.retain(|key, _| rng.below(3) == 0 || trie.remove(key).is_none());

        let mut before = trie.clone();
        let leaf_ref = model.keys().find_map(|key| trie.look_up(key)?.1).unwrap();
        for key in model.keys() {
            trie.defragment(key);
        }

        trie.check().unwrap();
        assert_eq!((trie.reclaimable_bytes(), trie.at(&leaf_ref)), (0, None));
        assert!(trie.bytes() < before.bytes() * 3 / 4, "{} of {}", trie.bytes(), before.bytes());
        assert!(round_trip(&trie).scan(&[], None).eq(model));
        assert_eq!(search(&mut trie, 5, 100), search(&mut before, 5, 100));
    }
}

/// Round-trips a trie through its checkpoint encoding.
fn round_trip(trie: &Trie) -> Trie {
    let mut out = bytes::BytesMut::new();
    let mut copy = trie.clone();
    copy.begin_snapshot();
    while copy.has_snapshot() {
        copy.put_snapshot_chunk(&mut out);
    }
    let mut decoder = super::TrieDecoder::new();
    let mut reader = crate::storage::io::fields::Reader::new(&out);
    while !reader.is_empty() {
        decoder.decode_chunk(&mut reader).unwrap();
    }
    decoder.check(trie.root_bits(), |_| {}).unwrap();
    decoder.finish()
}

#[test]
fn serialized_trie_round_trips_and_stays_usable() {
    for distribution in 0..5 {
        let mut rng = SplitMix(distribution);
        let (mut trie, mut model) = (Trie::new(), Model::new());
        for round in 0..24 {
            for _ in 0..rng.below(400) {
                let key = rng.key(distribution);
                // Alternate growth and shrinkage, so that chunks are allocated and freed.
                if rng.below(10) < [8, 2, 5][round % 3] {
                    let slot = rng.slot();
                    assert_eq!(trie.insert(&key, slot), model.insert(key, slot));
                } else {
                    assert_eq!(trie.remove(&key), model.remove(&key));
                }
            }
            let decoded = round_trip(&trie);
            decoded.check().unwrap();
            assert_eq!(shape(&decoded), shape(&trie));
            assert!(decoded.scan(&[], None).eq(model.iter().map(|(key, slot)| (key.clone(), *slot))));
            assert_eq!(decoded.bytes().abs_diff(trie.bytes()) / 4_096, 0, "memory use differs only in table capacity");
            trie = decoded;
        }
    }
}
