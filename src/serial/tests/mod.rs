mod defragment;
mod memory;
mod model;

use super::stream::{Cursor, Delivery, History, StreamChange, StreamId};
use super::*;
use crate::vclock::sorted::{Score, Scored};
use bytes::Bytes;
use rand::rngs::ChaCha8Rng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde::Serialize;
use serde::de::DeserializeOwned;

fn words(text: &'static str) -> Vec<Bytes> {
    text.split(' ').map(Bytes::from).collect()
}

fn scored(name: &'static str, score: f64) -> Scored {
    Scored { score: Score::new(score).unwrap(), name: name.into() }
}

fn change(key: &'static str, change: KeyChange) -> Effect {
    Effect::Key(key.into(), change)
}

fn hold(number: u64, key: &'static str, popped: Popped) -> Effect {
    Effect::Hold(HoldId { position: 0, number }, Hold { key: key.into(), expiry_ms: Some(9), popped })
}

fn dataset_of(effects: &[Effect]) -> Dataset {
    let mut dataset = Dataset::default();
    for effect in effects {
        dataset.apply(effect).unwrap();
    }
    dataset
}

/// The effects of the fixture `next-entry`.
fn pops() -> Vec<Effect> {
    let held = Some(HoldId { position: 1, number: 4 });
    vec![
        change("list", KeyChange::Pop { end: End::Right, count: 1, hold: None }),
        change("zset", KeyChange::Pop { end: End::Left, count: 1, hold: held }),
    ]
}

/// The effects of the fixture `third-entry`.
fn notifications() -> Vec<Effect> {
    vec![
        Effect::SetNotifications(Notifications::parse(b"Egx").unwrap()),
        Effect::Notify { event: "del".into(), key: "set".into() },
        hold(5, "set", Popped::SetMembers(words("a"))),
    ]
}

/// The effects of the fixture `entry`: at least one of each other kind.
fn every_effect() -> Vec<Effect> {
    let id = |ms| StreamId { ms, sequence: 1 };
    let cursor = Cursor { last_id: id(3), entries_read: Some(3) };
    let delivery = Delivery { consumer: "c".into(), time_ms: 5, count: 2 };
    let stream = [
        StreamChange::Add(id(1), words("f 1")),
        StreamChange::Add(id(2), words("f 2")),
        StreamChange::Add(id(3), words("f 3")),
        StreamChange::Remove(id(2)),
        StreamChange::Trim(1),
        StreamChange::SetHistory(History { last_id: id(4), max_deleted_id: id(2), entries_added: 7 }),
        StreamChange::SetGroup { group: "g".into(), cursor },
        StreamChange::SetGroup { group: "h".into(), cursor },
        StreamChange::RemoveGroup { group: "h".into() },
        StreamChange::SetConsumer { group: "g".into(), consumer: "c".into(), seen_ms: 5 },
        StreamChange::SetConsumer { group: "g".into(), consumer: "d".into(), seen_ms: 6 },
        StreamChange::RemoveConsumer { group: "g".into(), consumer: "d".into() },
        StreamChange::SetPending { group: "g".into(), id: id(2), delivery: delivery.clone() },
        StreamChange::SetPending { group: "g".into(), id: id(3), delivery },
        StreamChange::RemovePending { group: "g".into(), id: id(2) },
    ];

    let others = [
        Effect::Flush,
        change("old", KeyChange::Put("ab".into())),
        change("old", KeyChange::Patch { offset: 1, bytes: "cd".into() }),
        change("old", KeyChange::Expire(Some(8))),
        change("old", KeyChange::Rename("string".into())),
        change("list", KeyChange::Delete),
        change("hash", KeyChange::SetFields(vec![("f".into(), "v".into())])),
        change("set", KeyChange::AddMembers(words("a b"))),
        change("set", KeyChange::RemoveMembers(words("a"))),
        change("zset", KeyChange::SetScores(vec![scored("m", 1.5)])),
        change("list", KeyChange::Insert { index: 0, elements: words("a b c") }),
        change("list", KeyChange::Remove { index: 1, count: 1 }),
        hold(1, "list", Popped::Elements(End::Left, words("x"))),
        hold(2, "list", Popped::Elements(End::Right, words("y"))),
        hold(3, "zset", Popped::Members(vec![scored("n", 2.0)])),
        Effect::Release(HoldId { position: 0, number: 1 }),
    ];
    others.into_iter().chain(stream.map(|it| change("stream", KeyChange::Stream(it)))).collect()
}

fn fixture(name: &str) -> Bytes {
    Bytes::from_static(match name {
        "catalog" => include_bytes!("../../../tests/fixtures/journal-1/catalog"),
        "entry" => include_bytes!("../../../tests/fixtures/journal-1/entry"),
        "next-entry" => include_bytes!("../../../tests/fixtures/journal-1/next-entry"),
        "third-entry" => include_bytes!("../../../tests/fixtures/journal-1/third-entry"),
        "next-catalog" => include_bytes!("../../../tests/fixtures/journal-1/next-catalog"),
        "floor" => include_bytes!("../../../tests/fixtures/journal-1/floor"),
        "head" => include_bytes!("../../../tests/fixtures/journal-1/head"),
        _ => panic!("there is no fixture {name}"),
    })
}

/// A compare-and-swap encodes the value that it has decoded, so the bytes must be the same too.
fn assert_stored<T: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug>(name: &str, value: T) {
    assert_eq!(encode(&value), fixture(name), "{name}");
    assert_eq!(decode::<T>(&fixture(name)).unwrap(), value);
}

#[test]
fn a_journal_of_format_1_is_read() {
    let mut replay = Replay::default();
    assert_eq!(replay.push(&fixture("entry")).unwrap(), every_effect());
    assert_eq!(replay.dataset.get(b"string"), Some(Item { value: Value::String("acd".into()), expiry_ms: Some(8) }));

    assert_stored("head", replay.head);
    let snapshot = Snapshot { head: replay.head, parts: 2..5, bytes: 900 };
    assert_stored("catalog", Catalog { snapshot: snapshot.clone(), upload: Some(7), written_parts: None });
    assert_stored("next-catalog", Catalog { snapshot, upload: Some(7), written_parts: Some(6) });
    assert_stored("floor", Floor { entry: 1, part: 2 });
    assert!(matches!(decode::<Head>(&[3]), Err(FormatError::Version(3))));

    assert_eq!(replay.push(&fixture("next-entry")).unwrap(), pops());
    let held = replay.dataset.holds().get(&HoldId { position: 1, number: 4 }).map(|hold| hold.popped);
    assert_eq!((replay.dataset.get(b"zset"), held), (None, Some(Popped::Members(vec![scored("m", 1.5)]))));

    assert_eq!(replay.push(&fixture("third-entry")).unwrap(), notifications());
    assert_eq!(replay.dataset.notifications.to_string(), "gxE");
}

#[test]
fn a_journal_of_format_2_is_read_and_only_the_expiries_of_fields_need_it() {
    let entry = Bytes::from_static(include_bytes!("../../../tests/fixtures/journal-2/entry"));
    let effects = [
        KeyChange::SetFields(words("a b c d").into_iter().map(|name| (name, "v".into())).collect()),
        KeyChange::ExpireFields(vec![("a".into(), Some(5)), ("b".into(), Some(9)), ("c".into(), Some(5))]),
        KeyChange::ExpireFields(vec![("c".into(), None)]),
        KeyChange::RemoveExpiredFields { time_ms: 7, count: 100 },
    ];
    let record = Record { time_ms: 7, effects: effects.map(|it| change("hash", it)).into() };
    assert_eq!(record.fragments(usize::MAX).into_only().unwrap(), entry);

    let mut replay = Replay::default();
    assert_eq!(replay.push(&entry).unwrap(), record.effects);
    let item = replay.dataset.get(b"hash").unwrap();
    let expiry_of = |name: &Bytes| item.value.as_hash().unwrap().get_expiring(name).map(|(_, expiry_ms)| expiry_ms);
    assert_eq!(Vec::from_iter(words("a b c d").iter().map(expiry_of)), [None, Some(Some(9)), Some(None), Some(None)]);
    assert_eq!(Item::build(item.changes(), None).unwrap(), item);

    let format = |dataset: &Dataset| dataset.to_parts(1_000).next().unwrap()[1];
    assert_eq!(format(&replay.dataset), 2);
    replay.dataset.apply(&change("hash", KeyChange::ExpireFields(vec![("b".into(), None)]))).unwrap();
    assert_ne!(replay.dataset.get(b"hash").unwrap(), item);
    assert_eq!(format(&replay.dataset), 1);
    assert_eq!(format(&dataset_of(&every_effect())), 1);
}

#[test]
fn a_snapshot_has_the_contents_and_the_size_of_its_dataset() {
    let rng = &mut ChaCha8Rng::seed_from_u64(1);
    let effects = [every_effect(), pops(), notifications()].concat();
    let mut dataset = Dataset::default();

    for step in 0..600 {
        let mut next = dataset.clone();
        if next.apply(effects[usize::from(step % 20 > 0)..].choose(rng).unwrap()).is_ok() {
            dataset = next;
        }

        let reloaded = Dataset::from_parts(dataset.to_parts(1 + step % 200)).unwrap();
        assert_eq!(reloaded, dataset);
        assert_eq!(reloaded.size(), dataset.size());
    }
}

/// Changes of one key, which often empty it. Some of them do not fit its value.
fn run_of_changes(rng: &mut ChaCha8Rng, position: u64) -> Vec<Effect> {
    let key = *["a", "b", "c"].choose(rng).unwrap();
    let any_change = |number| match rng.random_range(0..100) {
        0 => KeyChange::Delete,
        1 => KeyChange::Rename("a".into()),
        2..10 => KeyChange::Expire(Some(number)),
        10..20 => KeyChange::SetScores(vec![scored("job", number as f64)]),
        20..55 => KeyChange::Insert { index: 0, elements: vec![format!("{number:0100}").into()] },
        _ => KeyChange::Pop { end: End::Right, count: 1, hold: Some(HoldId { position, number }) },
    };
    (0..40).map(any_change).map(|next| change(key, next)).collect()
}

#[test]
fn a_record_has_the_result_of_its_effects_one_by_one() {
    let rng = &mut ChaCha8Rng::seed_from_u64(1);
    let mut expected = Dataset::default();
    let mut actual = Dataset::default();

    for round in 0..50 {
        // The releases skip some holds, and repeat others.
        let mut effects = Vec::new();
        for id in expected.holds().keys().rev() {
            effects.extend(vec![Effect::Release(id); *[0, 1, 1, 1, 1, 2].choose(rng).unwrap()]);
        }
        effects.extend((0..4).flat_map(|run| run_of_changes(rng, 4 * round + run)));
        effects.retain(|effect| expected.clone().apply(effect).is_ok() && expected.apply(effect).is_ok());

        actual.apply_all(&effects).unwrap();
        assert_eq!(actual, expected, "round {round}");
    }
}

#[test]
fn a_rename_drops_the_holds_of_its_target_only_if_that_exists() {
    let push = |key, element| change(key, KeyChange::Insert { index: 0, elements: words(element) });
    let rename = [
        hold(1, "jobs", Popped::Elements(End::Left, words("held"))),
        push("new", "a"),
        change("new", KeyChange::Rename("jobs".into())),
    ];

    assert_eq!(dataset_of(&rename).extract(b""), dataset_of(&[push("jobs", "held a")]));
    assert_eq!(dataset_of(&[&[push("jobs", "b")], &rename[..]].concat()).extract(b""), dataset_of(&[push("jobs", "a")]));
}

/// A hold is read from the journal, so it need not fit its key.
#[test]
fn any_hold_can_be_undone_on_any_value() {
    let all_popped = [
        Popped::Elements(End::Left, Vec::new()),
        Popped::Elements(End::Right, words("x x")),
        Popped::Members(Vec::new()),
        Popped::SetMembers(Vec::new()),
        Popped::SetMembers(words("b z")),
        Popped::Members(vec![scored("m", 1.0), scored("m", 2.0)]),
    ];
    for key in ["missing", "string", "hash", "set", "zset", "list", "stream"] {
        for popped in &all_popped {
            let before = dataset_of(&every_effect());
            let after = dataset_of(&[every_effect(), vec![hold(9, key, popped.clone())]].concat()).extract(b"");

            let type_in = |dataset: &Dataset| dataset.get(key.as_bytes()).map(|item| item.value.type_name());
            assert!(after.holds().is_empty());
            assert!(key == "missing" || type_in(&after) == type_in(&before), "{key}, {popped:?}");
        }
    }
}

#[test]
fn returned_pops_keep_their_order_and_expiry_and_replace_nothing_newer() {
    let newer = [change("zset", KeyChange::SetScores(vec![scored("m", 5.0)])), change("string", KeyChange::Put("v".into()))];
    let holds = [
        hold(1, "list", Popped::Elements(End::Right, words("c d"))),
        hold(2, "list", Popped::Elements(End::Left, words("a"))),
        hold(3, "list", Popped::Elements(End::Right, words("b"))),
        hold(4, "zset", Popped::Members(vec![scored("m", 1.0), scored("n", 2.0)])),
        hold(5, "string", Popped::Elements(End::Left, words("x"))),
    ];
    let returned = [
        change("list", KeyChange::Insert { index: 0, elements: words("a b c d") }),
        change("list", KeyChange::Expire(Some(9))),
        change("zset", KeyChange::SetScores(vec![scored("n", 2.0)])),
    ];
    assert_eq!(dataset_of(&[&newer[..], &holds].concat()).extract(b""), dataset_of(&[&newer[..], &returned].concat()));
}
