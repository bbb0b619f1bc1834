//! The memory that a dataset accounts for. Branches are narrower in unit tests, so a peer needs a little less.

use crate::serial::stream::{StreamChange, StreamId};
use crate::serial::{Dataset, Effect, KeyChange};
use crate::vclock::sorted::{Score, Scored};
use bytes::Bytes;

const NOW_MS: u64 = 1_800_000_000_000;
/// The keys or elements of each dataset.
const COUNT: usize = 1_000;

fn key(number: usize) -> Bytes {
    format!("key:{number:012}").into()
}

fn word(number: usize) -> Bytes {
    format!("w{number:019}").into()
}

fn filler(len: usize) -> Bytes {
    Bytes::from(vec![b'v'; len])
}

fn scored(number: usize) -> Scored {
    Scored { score: Score::new((number * 7_919 % 1_000_003) as f64).unwrap(), name: word(number) }
}

fn apply(dataset: &mut Dataset, key: Bytes, change: KeyChange) {
    dataset.apply(&Effect::Key(key, change)).unwrap();
}

fn many_keys(changes: &[KeyChange]) -> Dataset {
    let mut dataset = Dataset::default();
    for number in 0..COUNT {
        for change in changes {
            apply(&mut dataset, key(number), change.clone());
        }
    }
    dataset
}

fn one_long_key(change: fn(usize) -> KeyChange) -> Dataset {
    let mut dataset = Dataset::default();
    for number in 0..COUNT {
        apply(&mut dataset, "long".into(), change(number));
    }
    dataset
}

/// Checks the bytes for each key or element, and that the shares of the items add up to the total within 15%.
#[track_caller]
fn assert_bytes_each(bytes_max: usize, dataset: Dataset) {
    let total = dataset.memory_bytes();
    assert!((dataset.size().data_bytes..=bytes_max * COUNT).contains(&total), "{} bytes each", total / COUNT);

    let shares: usize = dataset.keys().iter().map(|(name, item)| item.memory_bytes(&name)).sum();
    assert!(shares.abs_diff(total) <= total * 15 / 100, "the items have {shares} of {total} bytes");
}

#[test]
fn strings_meet_their_memory_targets() {
    assert_bytes_each(170, many_keys(&[KeyChange::Put(filler(100))]));
    assert_bytes_each(190, many_keys(&[KeyChange::Put(filler(100)), KeyChange::Expire(Some(NOW_MS))]));
    assert_bytes_each(1_230, many_keys(&[KeyChange::Put(filler(1_000))]));
    assert_bytes_each(58, many_keys(&[KeyChange::Put("100000".into())]));
}

#[test]
fn collections_of_ten_meet_their_memory_targets() {
    let field = |number: usize| (Bytes::from(format!("field{number:02}")), word(number));
    assert_bytes_each(425, many_keys(&[KeyChange::SetFields((0..10).map(field).collect())]));
    assert_bytes_each(325, many_keys(&[KeyChange::Insert { index: 0, elements: (0..10).map(word).collect() }]));
    assert_bytes_each(455, many_keys(&[KeyChange::SetScores((0..10).map(scored).collect())]));
}

#[test]
fn long_collections_meet_their_memory_targets() {
    let event = |number: usize| {
        let fields = ["event", "completed", "jobId", "1000000"].map(Bytes::from).to_vec();
        KeyChange::Stream(StreamChange::Add(StreamId { ms: NOW_MS, sequence: number as u64 }, fields))
    };
    assert_bytes_each(135, one_long_key(|index| KeyChange::Insert { index, elements: vec![filler(100)] }));
    assert_bytes_each(66, one_long_key(|number| KeyChange::SetFields(vec![(key(number), word(number))])));
    assert_bytes_each(85, one_long_key(|number| KeyChange::SetScores(vec![scored(number)])));
    assert_bytes_each(50, one_long_key(event));
}

#[test]
fn a_sorted_set_stores_and_counts_a_long_name_once() {
    let mut dataset = Dataset::default();
    for round in 0..2 {
        let job = |number: usize| Scored { name: format!("{number:01000}").into(), ..scored(number + round) };
        apply(&mut dataset, "jobs".into(), KeyChange::SetScores((0..100).map(job).collect()));
        assert!((100_000..150_000).contains(&dataset.memory_bytes()), "{:?}", dataset.size());

        let item = dataset.get(b"jobs").unwrap();
        let set = item.value.as_sorted_set().unwrap();
        let addresses = Vec::from_iter(set.ranking.iter().map(|member| member.name.as_ptr()));
        assert!(set.scores.iter().all(|(name, _)| addresses.contains(&name.as_ptr())));
    }
}

#[test]
fn a_dataset_keeps_no_slice_of_a_request() {
    let request = filler(1_000);
    for len in [1, 128, 129, 512, 513] {
        let slice = || request.slice(..len);
        let changes: [&dyn Fn() -> KeyChange; 6] = [
            &|| KeyChange::Put(slice()),
            &|| KeyChange::SetFields(vec![(slice(), slice())]),
            &|| KeyChange::AddMembers(vec![slice(), word(0)]),
            &|| KeyChange::SetScores(vec![Scored { name: slice(), ..scored(0) }]),
            &|| KeyChange::Insert { index: 0, elements: vec![slice()] },
            &|| KeyChange::Stream(StreamChange::Add(StreamId::MAX, vec![slice(); 10])),
        ];
        for change in changes {
            let mut dataset = Dataset::default();
            apply(&mut dataset, slice(), change());
            assert!(request.is_unique(), "{:?}", change());
        }
    }
}

#[test]
fn memory_falls_as_keys_are_deleted() {
    let mut dataset = many_keys(&[KeyChange::Put(filler(100))]);
    for remaining in (0..COUNT).rev() {
        apply(&mut dataset, key(remaining), KeyChange::Delete);
        if remaining.is_multiple_of(100) {
            assert!(dataset.memory_bytes() <= 190 * remaining, "{:?} for {remaining} keys", dataset.size());
        }
    }
}

#[track_caller]
fn assert_percent(pinned: usize, total: usize, expected: usize) {
    assert!((100 * pinned / total).abs_diff(expected) <= 10, "{pinned} of {total} bytes are pinned, instead of {expected}%");
}

#[test]
fn a_snapshot_pins_overwritten_keys_until_it_has_encoded_them() {
    let mut dataset = many_keys(&[KeyChange::Put(filler(100))]);
    let total = dataset.memory_bytes();
    let part_count = dataset.to_parts(2_000).count();
    let mut parts = dataset.clone().into_parts(2_000);
    assert_eq!(parts.pinned_bytes(), 0);

    let names = Vec::from_iter(dataset.headers(0..COUNT).map(|(name, _)| Bytes::copy_from_slice(&name)));
    for (half, expected) in names.chunks(COUNT / 2).zip([50, 100]) {
        for name in half {
            apply(&mut dataset, name.clone(), KeyChange::Put(filler(99)));
        }
        assert_percent(parts.pinned_bytes(), total, expected);
    }

    for expected in [50, 0] {
        parts.by_ref().take(part_count.div_ceil(2)).for_each(drop);
        assert_percent(parts.pinned_bytes(), total, expected);
    }
}

#[test]
fn a_snapshot_pins_the_removed_elements_of_a_list_also_while_it_encodes_that() {
    let mut dataset = one_long_key(|index| KeyChange::Insert { index, elements: vec![filler(300)] });
    let total = dataset.memory_bytes();
    let mut parts = dataset.clone().into_parts(2_000);

    apply(&mut dataset, "long".into(), KeyChange::Remove { index: COUNT / 2, count: COUNT / 2 });
    assert_percent(parts.pinned_bytes(), total, 50);
    parts.next().unwrap();
    assert_percent(parts.pinned_bytes(), total, 50);
    apply(&mut dataset, "long".into(), KeyChange::Delete);
    assert_percent(parts.pinned_bytes(), total, 100);
}
