use super::leaf::WEIGHT_MAX;
use super::reclaim::Reclaimer;
use super::tree::Node;
use super::{Packed, Reader, Sequence, Size, Writer};
use bytes::Bytes;
use rand::rngs::ChaCha8Rng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};

/// The lengths around which the encoding of a string or of its record changes.
const EDGE_LENGTHS: [usize; 11] = [0, 30, 31, 126, 127, 128, 129, 511, 512, 513, 3_000];

#[derive(Clone, PartialEq, Debug)]
struct Row {
    name: Bytes,
    values: Vec<Bytes>,
    expiry_ms: Option<u64>,
}

impl Packed for Row {
    fn pack(&self, writer: &mut Writer) {
        writer.name(&self.name);
        self.values.pack(writer);
    }

    fn unpack(reader: &mut Reader<'_>) -> Row {
        Row { name: reader.read(), values: reader.read(), expiry_ms: reader.expiry_ms() }
    }

    fn expiry_ms(&self) -> Option<u64> {
        self.expiry_ms
    }
}

/// A number with padding, so that those of one sort prefix fill several leaves.
struct Padded(u64);

fn prefix_of(number: u64) -> u64 {
    number / 50
}

impl Packed for Padded {
    fn pack(&self, writer: &mut Writer) {
        writer.number(self.0);
        zeros(300).pack(writer);
    }

    fn unpack(reader: &mut Reader<'_>) -> Padded {
        Padded(reader.number())
    }

    fn sort_prefix(mut record: Reader<'_>) -> u64 {
        prefix_of(record.number())
    }
}

fn zeros(len: usize) -> Bytes {
    Bytes::from(vec![0; len])
}

fn short_string(rng: &mut ChaCha8Rng) -> Bytes {
    Bytes::from(vec![rng.random::<u8>(); rng.random_range(0..8)])
}

fn any_string(rng: &mut ChaCha8Rng) -> Bytes {
    if rng.random_bool(0.7) {
        return short_string(rng);
    }
    Bytes::from(vec![rng.random::<u8>(); *EDGE_LENGTHS.choose(rng).unwrap()])
}

fn any_expiry(rng: &mut ChaCha8Rng) -> Option<u64> {
    rng.random_bool(0.3).then(|| rng.random_range(0..1_000))
}

fn any_row(rng: &mut ChaCha8Rng) -> Row {
    let count: usize = *[0, 1, 1, 1, 2, 8, 9].choose(rng).unwrap();
    Row { name: any_string(rng), values: (0..count).map(|_| any_string(rng)).collect(), expiry_ms: any_expiry(rng) }
}

/// Makes one random change to both a sequence and its model. Their length drifts towards `target_len`.
fn edit<T: Packed + Clone + PartialEq + Debug>(
    rng: &mut ChaCha8Rng,
    sequence: &mut Sequence<T>,
    model: &mut Vec<T>,
    target_len: usize,
    new_item: fn(&mut ChaCha8Rng) -> T,
) {
    let place = |rng: &mut ChaCha8Rng, last: usize| match rng.random_range(0..4) {
        0 => 0,
        1 => last,
        _ => rng.random_range(0..=last),
    };
    let count: usize = if rng.random_bool(0.8) { 1 } else { rng.random_range(0..=3 + model.len().max(target_len) / 3) };

    if !model.is_empty() && rng.random_bool(0.2) {
        let index = place(rng, model.len() - 1);
        let item = new_item(rng);
        assert_eq!(sequence.update(sequence.place_of(index), |old| std::mem::replace(old, item.clone())), model[index]);
        model[index] = item;
    } else if rng.random_bool(if model.len() < target_len { 0.9 } else { 0.1 }) {
        let index = place(rng, model.len());
        let items = Vec::from_iter((0..count).map(|_| new_item(rng)));
        match &items[..] {
            [item] => sequence.insert(sequence.place_of(index), item),
            _ => sequence.insert_all(index, items.iter().cloned()),
        }
        model.splice(index..index, items);
    } else {
        let count = count.min(model.len());
        let start = place(rng, model.len() - count);
        sequence.remove(start..start + count);
        model.drain(start..start + count);
    }
    assert_eq!(sequence.len(), model.len());
}

/// Checks that a subtree is balanced, and that none of its leaves is empty or overfull.
fn checked_height(node: &Node) -> usize {
    match node {
        Node::Leaf(leaf) => {
            assert_eq!(leaf.records().count(), leaf.len());
            assert!(leaf.len() == 1 || (1..=WEIGHT_MAX).contains(&leaf.weight()), "a leaf weighs {}", leaf.weight());
            1
        }
        Node::Branch(children) => {
            let heights = Vec::from_iter(children.iter().map(|child| checked_height(&child.node)));
            assert!(heights.iter().all(|height| *height == heights[0]), "{heights:?}");
            1 + heights[0]
        }
    }
}

fn assert_reads<T: Packed + PartialEq + Debug>(rng: &mut ChaCha8Rng, sequence: &Sequence<T>, model: &[T]) {
    assert_eq!(Vec::from_iter(sequence.iter()), model);
    if model.is_empty() {
        assert!(sequence.is_one_leaf());
        assert_eq!(sequence.size(), Size::default());
        return;
    }

    for front_share in [0.0, 0.5, 1.0] {
        let start = rng.random_range(0..model.len());
        let end = rng.random_range(start..=model.len());
        assert_eq!(sequence.at(start), model[start]);

        let mut actual = sequence.range(start..end);
        let mut expected = model[start..end].iter();
        for _ in start..end + 2 {
            assert_eq!(actual.len(), expected.len());
            if rng.random_bool(front_share) {
                assert_eq!(actual.next().as_ref(), expected.next());
            } else {
                assert_eq!(actual.next_back().as_ref(), expected.next_back());
            }
        }
    }
}

fn compare_with_vector<T: Packed + Clone + PartialEq + Debug>(seed: u64, peak_len: usize, new_item: fn(&mut ChaCha8Rng) -> T) {
    let rng = &mut ChaCha8Rng::seed_from_u64(seed);
    let mut sequence = Sequence::default();
    let mut model = Vec::new();
    let mut clones = Vec::new();

    for step in 0..600 {
        edit(rng, &mut sequence, &mut model, if step < 250 { peak_len } else { 0 }, new_item);
        if step % 37 == 0 {
            clones.push((sequence.clone(), model.clone()));
        }
    }

    let mut height_max = 0;
    for (sequence, model) in clones {
        assert_reads(rng, &sequence, &model);
        if !model.is_empty() {
            height_max = checked_height(&sequence.tree.clone().into_root().node).max(height_max);
        }
        assert_eq!(sequence.size().data_bytes, Sequence::from_iter(model.iter().cloned()).size().data_bytes, "seed {seed}");
        assert_eq!(Vec::from_iter(sequence.into_items()), model, "seed {seed}");
    }
    assert!(height_max >= 3, "seed {seed} has built no deep tree");
}

#[test]
fn a_sequence_equals_a_vector_and_its_clones_never_change() {
    for seed in 0..3 {
        compare_with_vector(seed, 800, short_string);
        compare_with_vector(seed, 500, any_string);
        compare_with_vector(seed, 200, any_row);
    }
}

#[test]
fn a_nested_sequence_equals_a_vector_as_it_moves_in_and_out_of_its_record() {
    let rng = &mut ChaCha8Rng::seed_from_u64(1);
    let mut model: Vec<Vec<Bytes>> = vec![Vec::new(); 8];
    let mut outer = Sequence::from_iter(model.iter().map(|_| Sequence::<Bytes>::default()));
    let mut clones = Vec::new();
    let mut returns = 0;

    // Each read of a sequence inside a record builds a new root.
    let is_inline = |outer: &Sequence<Sequence<Bytes>>, index: usize| {
        !Arc::ptr_eq(&outer.at(index).tree.into_root().node, &outer.at(index).tree.into_root().node)
    };
    for step in 0..3_000 {
        let index = rng.random_range(0..model.len());
        let target_len = if step % 1_000 < 300 { 5 + 8 * index } else { 2 };
        let old_len = model[index].len();
        let old_bytes = outer.size().data_bytes;
        let was_inline = is_inline(&outer, index);

        outer.update(outer.place_of(index), |inner| edit(rng, inner, &mut model[index], target_len, any_string));
        if model[index].len() < old_len {
            assert!(outer.size().data_bytes < old_bytes, "step {step}");
        }
        returns += usize::from(!was_inline && is_inline(&outer, index));
        if step % 61 == 0 {
            clones.push((outer.clone(), model.clone()));
        }
    }

    assert!(returns >= 10, "{returns} returns to a record");
    for (outer, model) in clones {
        for (index, strings) in model.iter().enumerate() {
            assert_reads(rng, &outer.at(index), strings);
        }
    }
}

#[test]
fn a_search_with_colliding_prefixes_finds_what_a_binary_search_does() {
    let rng = &mut ChaCha8Rng::seed_from_u64(1);
    let mut sequence = Sequence::<Padded>::default();
    let mut model: Vec<u64> = Vec::new();

    for step in 0..4_000 {
        let number: u64 = rng.random_range(0..500);
        let place = model.binary_search(&number);
        let (Ok(index) | Err(index)) = place;
        for prefix in [None, Some(prefix_of(number))] {
            assert_eq!(sequence.rank(prefix, &|mut record| record.number() < number), index);
            let found = sequence.find(prefix, &|mut record| record.number() <= number, |mut record| record.number() == number);
            assert_eq!(found.map(|(found, _)| found.index()), place.ok());
            let (found, record) = sequence.search(prefix, |mut record| record.number().cmp(&number));
            assert_eq!((found.index(), record.map(|mut record| record.number())), (index, place.is_ok().then_some(number)));
        }

        let grows = rng.random_bool(if step % 2_000 < 1_000 { 0.9 } else { 0.2 });
        if grows && place.is_err() {
            let (found, _) = sequence.search(Some(prefix_of(number)), |mut record| record.number().cmp(&number));
            sequence.insert(found, &Padded(number));
            model.insert(index, number);
        } else if !grows && index < model.len() {
            sequence.remove_at(sequence.place_of(index));
            model.remove(index);
        }
    }
}

#[test]
fn expired_items_are_found_and_an_expiry_is_no_data() {
    let rng = &mut ChaCha8Rng::seed_from_u64(1);
    let mut sequence = Sequence::<Row>::default();
    let mut model: Vec<Row> = Vec::new();

    for step in 0..600 {
        edit(rng, &mut sequence, &mut model, if step < 300 { 150 } else { 0 }, any_row);
        if !model.is_empty() {
            let index = rng.random_range(0..model.len());
            let old_bytes = sequence.size().data_bytes;
            model[index].expiry_ms = any_expiry(rng);
            sequence.update(sequence.place_of(index), |row| row.expiry_ms = model[index].expiry_ms);
            assert_eq!(sequence.size().data_bytes, old_bytes);
        }

        let earliest_ms = model.iter().filter_map(|row| row.expiry_ms).min().unwrap_or(0);
        for time_ms in [earliest_ms.saturating_sub(1), earliest_ms, rng.random_range(0..1_000)] {
            let expected = Vec::from_iter(model.iter().filter(|row| row.expiry_ms.is_some_and(|expiry_ms| expiry_ms <= time_ms)));
            assert_eq!(sequence.has_expired(time_ms), !expected.is_empty(), "step {step}");

            let count_max = rng.random_range(0..30);
            let found = sequence.expired(time_ms, count_max).into_iter().map(|mut record| record.read::<Row>());
            assert!(found.eq(expected.into_iter().take(count_max).cloned()), "step {step}");
        }
    }
}

#[test]
fn only_long_strings_keep_their_own_allocation() {
    for (name_len, value_len, is_kept) in [(128, 512, false), (129, 513, true)] {
        let row = Row { name: zeros(name_len), values: vec![zeros(value_len)], expiry_ms: None };
        let stored = Sequence::from_iter([row.clone()]).at(0);
        assert_eq!(stored.name.as_ptr() == row.name.as_ptr(), is_kept);
        assert_eq!(stored.values[0].as_ptr() == row.values[0].as_ptr(), is_kept);
    }
}

#[test]
fn an_update_owns_a_long_string_unless_a_clone_has_it() {
    let mut outer = Sequence::from_iter([1, 100].map(|len| Sequence::from_iter((0..len).map(|_| zeros(600)))));
    for index in 0..2 {
        let clone = outer.clone();
        assert!(!outer.update(outer.place_of(index), |inner| inner.update(inner.place_of(0), |string| string.is_unique())));
        drop(clone);
        assert!(outer.update(outer.place_of(index), |inner| inner.update(inner.place_of(0), |string| string.is_unique())));
    }
}

#[test]
fn a_leaf_changes_in_place_unless_a_clone_or_a_string_shares_it() {
    let filled = |byte: u8| Bytes::from(vec![byte; 100]);
    let mut sequence = Sequence::from_iter((0..11).map(filled));
    let address = sequence.at(0).as_ptr();
    sequence.insert(sequence.place_of(5), &filled(20));
    assert_eq!(sequence.at(0).as_ptr(), address);
    sequence.remove(0..1);
    assert_eq!(sequence.at(0).as_ptr(), address);

    let string = sequence.at(0);
    sequence.overwrite(sequence.place_of(0), &filled(21));
    let clone = sequence.clone();
    sequence.overwrite(sequence.place_of(0), &filled(22));
    assert_eq!([string, clone.at(0), sequence.at(0)], [1, 21, 22].map(filled));
}

#[test]
fn the_longest_records_can_be_skipped_and_read() {
    let row = Row { name: zeros(128), values: vec![zeros(512); 8], expiry_ms: Some(1) };
    let mut sequence = Sequence::from_iter([row.clone()]);
    sequence.insert(sequence.place_of(0), &row);
    assert_eq!(Vec::from_iter(sequence.iter()), vec![row; 2]);
}

#[test]
fn growth_at_either_end_leaves_full_leaves() {
    for is_at_start in [true, false] {
        let mut sequence = Sequence::<Bytes>::default();
        for len in 0..1_000 {
            sequence.insert(sequence.place_of(if is_at_start { 0 } else { len }), &zeros(100));
        }
        assert!(sequence.size().memory_bytes <= 122_000, "{:?}", sequence.size());
    }
}

#[test]
fn memory_falls_with_scattered_removals() {
    let rng = &mut ChaCha8Rng::seed_from_u64(1);
    let mut sequence = Sequence::from_iter((0..2_000).map(|_| zeros(100)));
    let full = sequence.size();

    while sequence.len() > 100 {
        let index = rng.random_range(0..sequence.len());
        sequence.remove(index..index + 1);
    }
    assert_eq!(sequence.size().data_bytes, full.data_bytes / 20);
    assert!(sequence.size().memory_bytes < full.memory_bytes / 14, "{:?} of {full:?}", sequence.size());
}

#[test]
fn unshared_bytes_follow_the_overwrites_of_a_clone() {
    for len in [100, 20_000] {
        let mut indexes = Vec::from_iter(0..800);
        // A short string is copied with its neighbours, but a long one stays shared until it is overwritten itself.
        if len > 512 {
            indexes.shuffle(&mut ChaCha8Rng::seed_from_u64(1));
        }

        let original = Sequence::from_iter(indexes.iter().map(|_| zeros(len)));
        let mut clone = original.clone();
        assert_eq!(original.unshared_bytes(), 0);

        for (quarter, expected) in indexes.chunks(200).zip([25, 50, 75, 100]) {
            for index in quarter {
                clone.update(clone.place_of(*index), |string| *string = Bytes::from(vec![1; len]));
            }
            let percent = 100 * original.unshared_bytes() / original.size().memory_bytes;
            assert!(percent.abs_diff(expected) <= 10, "{percent}% instead of {expected}% with strings of {len} bytes");
        }
    }
}

#[derive(Default)]
struct WakeFlag(AtomicBool);

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Long strings, each of which becomes unique when the leaf that has its clone is freed.
fn new_witnesses() -> Vec<Bytes> {
    (0..1_500).map(|_| zeros(600)).collect()
}

fn count_freed(witnesses: &[Bytes]) -> usize {
    witnesses.iter().filter(|witness| witness.is_unique()).count()
}

/// The padding leaves room for only three witnesses in a leaf.
fn tree_of(witnesses: &[Bytes]) -> Sequence<(Bytes, Bytes)> {
    witnesses.iter().map(|witness| (witness.clone(), zeros(500))).collect()
}

#[track_caller]
fn assert_freed_in_steps<T>(sequence: Sequence<T>, witnesses: &[Bytes]) {
    let flag = Arc::new(WakeFlag::default());
    let waker = Waker::from(flag.clone());
    let context = &mut Context::from_waker(&waker);
    let reclaimer = Reclaimer::for_this_thread();
    assert!(reclaimer.poll_step(context).is_pending());

    drop(sequence);
    assert!(flag.0.load(Ordering::Relaxed));
    let mut freed = vec![0, count_freed(witnesses)];
    while reclaimer.poll_step(context).is_ready() {
        freed.push(count_freed(witnesses));
        assert!(freed.len() < witnesses.len(), "the backlog does not shrink");
    }

    assert!(freed.windows(2).all(|pair| pair[1] - pair[0] <= witnesses.len() / 4), "{freed:?}");
    assert_eq!(count_freed(witnesses), witnesses.len());
}

#[test]
fn a_reclaimer_frees_a_large_tree_in_several_steps() {
    let witnesses = new_witnesses();
    assert_freed_in_steps(tree_of(&witnesses), &witnesses);
}

#[test]
fn a_reclaimer_frees_nested_trees_in_several_steps() {
    let witnesses = new_witnesses();
    assert_freed_in_steps(Sequence::from_iter(witnesses.chunks(10).map(tree_of)), &witnesses);

    for neighbours in [0, 200] {
        let mut outer = Sequence::from_iter((0..neighbours).map(|_| tree_of(&[])));
        outer.insert(outer.place_of(0), &tree_of(&witnesses));
        assert_freed_in_steps(outer, &witnesses);
    }
}

#[test]
fn a_reclaimer_spares_what_a_clone_shares() {
    let witnesses = new_witnesses();
    let original = tree_of(&witnesses);
    let mut clone = original.clone();
    clone.remove(0..1_000);

    assert_freed_in_steps(original, &witnesses[..1_000]);
    assert_eq!(count_freed(&witnesses[1_000..]), 0);
    assert_eq!(clone.iter().count(), 500);
}

#[test]
fn a_writer_that_leaves_the_reclaimer_no_turn_frees_the_backlog_itself() {
    let _reclaimer = Reclaimer::for_this_thread();
    let original = tree_of(&new_witnesses());
    let build = || tree_of(&new_witnesses());
    let copy = || {
        let mut clone = original.clone();
        (0..750).for_each(|index| clone.remove(index..index + 1));
        clone
    };

    for write in [&build as &dyn Fn() -> _, &copy] {
        let witnesses = new_witnesses();
        drop(tree_of(&witnesses));
        assert!(count_freed(&witnesses) < witnesses.len() / 4);
        let _written = write();
        assert_eq!(count_freed(&witnesses), witnesses.len());
    }
}

#[test]
fn no_tree_outlasts_the_reclaimer() {
    let witnesses = new_witnesses();
    let reclaimer = Reclaimer::for_this_thread();
    drop(tree_of(&witnesses));
    assert!(count_freed(&witnesses) < witnesses.len());

    drop(reclaimer);
    assert_eq!(count_freed(&witnesses), witnesses.len());
    drop(tree_of(&witnesses));
    assert_eq!(count_freed(&witnesses), witnesses.len());
}
