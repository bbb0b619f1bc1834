//! Walks and reads with the small steps and replies of a test build.

use super::*;
use crate::message::browse::join_pieces;
use crate::ops::redis::backend::Authority;
use crate::serial::Value;

const NOW_MS: u64 = 1_000;

/// A user who may read the keys that end with 0.
struct Limited;

impl Authority for Limited {
    fn authorize(&self, _: Action<'_>) -> Result<(), Failure> {
        unreachable!("hiding a key is no refusal")
    }

    fn may(&self, action: Action<'_>) -> bool {
        matches!(action, Action::Read(key) if key.ends_with(b"0"))
    }

    fn user(&self) -> &str {
        "limited"
    }
}

fn name(number: u64) -> Bytes {
    format!("{number:03}").into()
}

#[test]
fn a_walk_lists_each_visible_key_once_and_its_cursors_reveal_no_other() {
    let mut dataset = Dataset::default();
    for number in 0..1_000 {
        dataset.insert(&name(number), Item { value: Value::String("v".into()), expiry_ms: Some(NOW_MS + number % 3) });
    }
    let view =
        DatabaseView { database: DatabaseId::DEFAULT, dataset, time: CheckedTime::of_only_clock(NOW_MS), user: Arc::new(Limited) };
    let (visible, hidden): (Vec<u64>, Vec<u64>) =
        (0..1_000).partition(|number: &u64| number.is_multiple_of(10) && !number.is_multiple_of(3));

    for limit in [0, 1, 3, u64::MAX] {
        let mut listed = Vec::new();
        let mut next = Some(0);
        while let Some(cursor) = next {
            assert!(hidden.iter().all(|number| member_position(&name(*number)).abs_diff(cursor) > 1));
            let BrowseReply::Keys(keys, end) = view.keys(&KeySearch { prefix: Bytes::new(), cursor, limit }) else {
                panic!("no keys")
            };
            listed.extend(keys.into_iter().map(|key| key.name));
            next = end;
        }
        listed.sort();
        assert_eq!(listed, Vec::from_iter(visible.iter().copied().map(name)));
    }

    let search = |cursor| view.keys(&KeySearch { prefix: "none".into(), cursor, limit: 1 });
    assert!(matches!(search(0), BrowseReply::Keys(_, Some(_))), "a step ends even if nothing matches");
    assert_eq!(search(u64::MAX), BrowseReply::Keys(Vec::new(), None));
}

#[test]
fn the_parts_of_a_value_are_bounded_and_join_to_its_elements() {
    let strings = Vec::from_iter((0..100).map(|count| Bytes::from("€".repeat(count))));
    let mut reader = Some(ValueReader::new(Value::List(strings.iter().cloned().collect()), 0, u64::MAX));
    let mut pieces = Vec::new();
    while let Some((part, rest)) = reader.map(ValueReader::next_part) {
        assert!(part.pieces.iter().map(|piece| piece.bytes.len()).sum::<usize>() <= REPLY_BYTES + 3);
        pieces.extend(part.pieces);
        reader = rest;
    }

    assert!(pieces.iter().all(|piece| std::str::from_utf8(&piece.bytes).is_ok()));
    assert_eq!(join_pieces(&pieces), Vec::from_iter(strings.iter().map(|string| vec![string.to_vec()])));
}

#[test]
fn a_reader_pins_memory_only_once_its_value_is_deleted() {
    let value = Value::List((0..10_000).map(|number| Bytes::from(format!("{number:0100}"))).collect());
    let mut dataset = Dataset::default();
    dataset.insert(&name(0), Item { value, expiry_ms: None });

    let reader = ValueReader::new(dataset.get(&name(0)).unwrap().value, 0, u64::MAX);
    assert_eq!(reader.pinned_bytes(), 0);

    drop(dataset);
    assert!(reader.pinned_bytes() > 900_000, "{}", reader.pinned_bytes());
}
