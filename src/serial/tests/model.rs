//! Compares a dataset with a model made of standard collections. Each `change_*` function changes the model at random, and returns
//! the same change for the dataset.

use crate::serial::stream::{Cursor, Delivery, Group, History, StreamChange, StreamId};
use crate::serial::{Dataset, Effect, End, Hold, HoldId, KeyChange, Kind, MemberValue, Members, Popped, Value};
use crate::vclock::sorted::{Boundary, RankQuery, Score, Scored, Span};
use crate::vclock::{PageRequest, member_position};
use bytes::Bytes;
use rand::rngs::ChaCha8Rng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

const NOW_MS: u64 = 1_800_000_000_000;
const SCORES: [f64; 9] = [f64::NEG_INFINITY, f64::MIN, -2.5, -5e-324, -0.0, 0.0, 5e-324, f64::MAX, f64::INFINITY];

/// The value and the expiry of each field.
type PlainHash = BTreeMap<Bytes, (Bytes, Option<u64>)>;

#[derive(Clone, Default)]
struct Model {
    keys: BTreeMap<Bytes, (Plain, Option<u64>)>,
    holds: BTreeMap<HoldId, Hold>,
}

#[derive(Clone, PartialEq, Debug)]
enum Plain {
    String(Vec<u8>),
    Hash(PlainHash),
    Set(BTreeSet<Bytes>),
    SortedSet(BTreeMap<Bytes, Score>),
    List(Vec<Bytes>),
    Stream(PlainStream),
}

#[derive(Clone, PartialEq, Default, Debug)]
struct PlainStream {
    entries: BTreeMap<StreamId, Vec<Bytes>>,
    history: History,
    groups: BTreeMap<Bytes, PlainGroup>,
}

#[derive(Clone, PartialEq, Default, Debug)]
struct PlainGroup {
    cursor: Cursor,
    pending: BTreeMap<StreamId, Delivery>,
    /// The time at which each consumer was last seen.
    consumers: BTreeMap<Bytes, u64>,
}

/// A distinct string for each number. The first is empty, and some are just short or just long enough to change their encoding.
fn word(number: usize) -> Bytes {
    let width: usize = match number % 32 {
        2 => 129,
        3 => 513,
        4 => 128,
        5 => 512,
        _ => 1,
    };
    if number == 0 { Bytes::new() } else { format!("{number:0width$}").into() }
}

fn any_word(rng: &mut ChaCha8Rng) -> Bytes {
    word(rng.random_range(0..200))
}

fn any_count(rng: &mut ChaCha8Rng) -> usize {
    if rng.random_bool(0.85) { rng.random_range(1..4) } else { rng.random_range(4..40) }
}

fn any_words(rng: &mut ChaCha8Rng) -> Vec<Bytes> {
    (0..any_count(rng)).map(|_| any_word(rng)).collect()
}

fn any_score(rng: &mut ChaCha8Rng) -> Score {
    let number: f64 = if rng.random_bool(0.5) { *SCORES.choose(rng).unwrap() } else { rng.random_range(-9.0..9.0) };
    Score::new(number).unwrap()
}

fn pick<'a, T: Clone + 'a>(rng: &mut ChaCha8Rng, mut items: impl ExactSizeIterator<Item = &'a T>) -> Option<T> {
    let index = rng.random_range(0..items.len().max(1));
    items.nth(index).cloned()
}

fn ranked(scores: &BTreeMap<Bytes, Score>) -> Vec<Scored> {
    let mut members = Vec::from_iter(scores.iter().map(|(name, score)| Scored { score: *score, name: name.clone() }));
    members.sort();
    members
}

impl Plain {
    fn empty(kind: Kind) -> Plain {
        match kind {
            Kind::String => Plain::String(Vec::new()),
            Kind::Hash => Plain::Hash(BTreeMap::new()),
            Kind::Set => Plain::Set(BTreeSet::new()),
            Kind::SortedSet => Plain::SortedSet(BTreeMap::new()),
            Kind::List => Plain::List(Vec::new()),
            Kind::Stream => Plain::Stream(PlainStream::default()),
        }
    }

    fn of(value: &Value) -> Plain {
        let plain_group = |group: Group| PlainGroup {
            cursor: group.cursor,
            pending: group.pending.iter().collect(),
            consumers: group.consumers.iter().map(|(name, consumer)| (name, consumer.seen_ms)).collect(),
        };
        match value {
            Value::String(string) => Plain::String(string.to_vec()),
            Value::Hash(fields) => Plain::Hash(fields.expiring_fields().map(|(name, value, ms)| (name, (value, ms))).collect()),
            Value::Set(members) => Plain::Set(members.iter().map(|(name, ())| name).collect()),
            Value::SortedSet(set) => Plain::SortedSet(set.scores.iter().collect()),
            Value::List(list) => Plain::List(list.iter().collect()),
            Value::Stream(stream) => Plain::Stream(PlainStream {
                entries: stream.entries.iter().collect(),
                history: stream.history,
                groups: stream.groups.iter().map(|(name, group)| (name, plain_group(group))).collect(),
            }),
        }
    }

    /// `None` for the types that are not deleted with their last element.
    fn elements(&self) -> Option<usize> {
        match self {
            Plain::String(_) | Plain::Stream(_) => None,
            Plain::Hash(fields) => Some(fields.len()),
            Plain::Set(members) => Some(members.len()),
            Plain::SortedSet(scores) => Some(scores.len()),
            Plain::List(list) => Some(list.len()),
        }
    }

    fn earliest_field_expiry_ms(&self) -> Option<u64> {
        let Plain::Hash(hash) = self else { return None };
        hash.values().filter_map(|(_, expiry_ms)| *expiry_ms).min()
    }

    /// `None` unless the value is a list or a sorted set.
    fn pop(&mut self, end: End, count: usize) -> Option<Popped> {
        let len = self.elements()?;
        let indexes = if end == End::Left { 0..count } else { len - count..len };
        match self {
            Plain::List(list) => Some(Popped::Elements(end, list.drain(indexes).collect())),
            Plain::SortedSet(scores) => {
                let members = ranked(scores)[indexes].to_vec();
                for member in &members {
                    scores.remove(&member.name);
                }
                Some(Popped::Members(members))
            }
            _ => None,
        }
    }
}

fn change_string(rng: &mut ChaCha8Rng, string: &mut Vec<u8>) -> KeyChange {
    let bytes = any_word(rng);
    if rng.random_bool(0.5) {
        *string = bytes.to_vec();
        return KeyChange::Put(bytes);
    }

    let offset: usize = rng.random_range(0..600);
    let end = offset + bytes.len();
    string.resize(string.len().max(end), 0);
    string[offset..end].copy_from_slice(&bytes);
    KeyChange::Patch { offset, bytes }
}

/// `take` removes a member from the model, if there is one.
fn remove_members(count: usize, take: impl FnMut() -> Option<Bytes>) -> KeyChange {
    KeyChange::RemoveMembers(std::iter::from_fn(take).take(count).collect())
}

fn change_field_expiries(rng: &mut ChaCha8Rng, hash: &mut PlainHash, count: usize) -> KeyChange {
    if rng.random_bool(0.3) {
        let expired = hash.iter().filter(|(_, (_, expiry_ms))| expiry_ms.is_some_and(|expiry_ms| expiry_ms <= NOW_MS));
        let ordered = BTreeSet::from_iter(expired.map(|(name, _)| (member_position(name), name.clone())));
        for (_, name) in ordered.iter().take(count) {
            hash.remove(name);
        }
        return KeyChange::RemoveExpiredFields { time_ms: NOW_MS, count };
    }

    let mut expiries = Vec::new();
    for _ in 0..count {
        let name = pick(rng, hash.keys()).unwrap();
        let expiry_ms = rng.random_bool(0.8).then(|| rng.random_range(NOW_MS - 5..NOW_MS + 5));
        hash.get_mut(&name).unwrap().1 = expiry_ms;
        expiries.push((name, expiry_ms));
    }
    KeyChange::ExpireFields(expiries)
}

fn change_value(rng: &mut ChaCha8Rng, value: &mut Plain, grows: bool) -> KeyChange {
    let count = any_count(rng);
    match value {
        Plain::String(string) => change_string(rng, string),
        Plain::Hash(hash) if !hash.is_empty() && rng.random_bool(0.4) => change_field_expiries(rng, hash, count),
        Plain::Hash(hash) if grows => {
            let fields = Vec::from_iter((0..count).map(|_| (any_word(rng), any_word(rng))));
            hash.extend(fields.iter().map(|(name, value)| (name.clone(), (value.clone(), None))));
            KeyChange::SetFields(fields)
        }
        Plain::Set(set) if grows => {
            let names = any_words(rng);
            set.extend(names.iter().cloned());
            KeyChange::AddMembers(names)
        }
        Plain::SortedSet(scores) if grows => {
            let members = Vec::from_iter((0..count).map(|_| Scored { score: any_score(rng), name: any_word(rng) }));
            scores.extend(members.iter().map(|member| (member.name.clone(), member.score)));
            KeyChange::SetScores(members)
        }
        Plain::List(list) if grows => {
            let index = rng.random_range(0..=list.len());
            let elements = any_words(rng);
            list.splice(index..index, elements.iter().cloned());
            KeyChange::Insert { index, elements }
        }
        Plain::Hash(hash) => remove_members(count, || pick(rng, hash.keys()).inspect(|name| _ = hash.remove(name))),
        Plain::Set(set) => remove_members(count, || pick(rng, set.iter()).inspect(|name| _ = set.remove(name))),
        Plain::SortedSet(scores) => remove_members(count, || pick(rng, scores.keys()).inspect(|name| _ = scores.remove(name))),
        Plain::List(list) => {
            let count = count.min(list.len());
            let index = rng.random_range(0..=list.len() - count);
            list.drain(index..index + count);
            KeyChange::Remove { index, count }
        }
        Plain::Stream(stream) if rng.random_bool(0.3) => KeyChange::Stream(change_entries(rng, stream, grows)),
        Plain::Stream(stream) => KeyChange::Stream(change_groups(rng, &mut stream.groups, grows)),
    }
}

fn change_entries(rng: &mut ChaCha8Rng, stream: &mut PlainStream, grows: bool) -> StreamChange {
    if grows {
        let id = StreamId { ms: NOW_MS + stream.history.entries_added / 3, sequence: stream.history.entries_added % 3 };
        let fields = any_words(rng);
        stream.entries.insert(id, fields.clone());
        stream.history.last_id = id;
        stream.history.entries_added += 1;
        return StreamChange::Add(id, fields);
    }

    if rng.random_bool(0.7)
        && let Some(id) = pick(rng, stream.entries.keys())
    {
        stream.entries.remove(&id);
        stream.history.max_deleted_id = stream.history.max_deleted_id.max(id);
        return StreamChange::Remove(id);
    }

    let count = any_count(rng);
    for _ in 0..count {
        stream.entries.pop_first();
    }
    StreamChange::Trim(count)
}

fn change_groups(rng: &mut ChaCha8Rng, groups: &mut BTreeMap<Bytes, PlainGroup>, grows: bool) -> StreamChange {
    let group = word(*[0, 1, 1, 1, 1, 3].choose(rng).unwrap());
    let consumer = word(*[0, 1, 1, 1, 1, 1, 2, 3].choose(rng).unwrap());
    let time_ms = rng.random_range(NOW_MS..NOW_MS + 200);
    let id = StreamId { ms: time_ms, sequence: 0 };

    if !groups.contains_key(&group) || rng.random_bool(0.05) {
        let cursor = Cursor { last_id: id, entries_read: rng.random_bool(0.5).then_some(time_ms % 3) };
        groups.entry(group.clone()).or_default().cursor = cursor;
        return StreamChange::SetGroup { group, cursor };
    }

    let state = groups.get_mut(&group).unwrap();
    if !state.consumers.contains_key(&consumer) || rng.random_bool(0.05) {
        state.consumers.insert(consumer.clone(), time_ms);
        StreamChange::SetConsumer { group, consumer, seen_ms: time_ms }
    } else if grows {
        let delivery = Delivery { consumer, time_ms, count: rng.random_range(0..300) };
        state.pending.insert(id, delivery.clone());
        StreamChange::SetPending { group, id, delivery }
    } else if rng.random_bool(0.03) {
        state.consumers.remove(&consumer);
        state.pending.retain(|_, delivery| delivery.consumer != consumer);
        StreamChange::RemoveConsumer { group, consumer }
    } else if let Some(id) = pick(rng, state.pending.keys()) {
        state.pending.remove(&id);
        StreamChange::RemovePending { group, id }
    } else {
        groups.remove(&group);
        StreamChange::RemoveGroup { group }
    }
}

impl Model {
    /// A missing key is created with this kind.
    fn change_contents(&mut self, rng: &mut ChaCha8Rng, key: &Bytes, kind: Kind, grows: bool) -> KeyChange {
        let grows = grows || !self.keys.contains_key(key);
        let (value, expiry_ms) = self.keys.entry(key.clone()).or_insert_with(|| (Plain::empty(kind), None));
        let end = *[End::Left, End::Right].choose(rng).unwrap();
        let count = any_count(rng).min(value.elements().unwrap_or(0));

        let popped = if !grows && rng.random_bool(0.5) { value.pop(end, count) } else { None };
        let change = match popped {
            Some(popped) if rng.random_bool(0.7) => {
                let id = HoldId { position: 1, number: rng.random() };
                self.holds.insert(id, Hold { key: key.clone(), expiry_ms: *expiry_ms, popped });
                KeyChange::Pop { end, count, hold: Some(id) }
            }
            Some(_) => KeyChange::Pop { end, count, hold: None },
            None => change_value(rng, value, grows),
        };

        if value.elements() == Some(0) {
            self.keys.remove(key);
        }
        change
    }

    /// Changes the expiry of a key, renames it to `target`, or deletes it.
    fn change_key(&mut self, rng: &mut ChaCha8Rng, key: &Bytes, target: Bytes) -> KeyChange {
        match self.keys.remove(key) {
            Some((value, _)) if rng.random_bool(0.8) => {
                let expiry_ms = rng.random_bool(0.7).then(|| rng.random_range(NOW_MS - 5..NOW_MS + 5));
                self.keys.insert(key.clone(), (value, expiry_ms));
                KeyChange::Expire(expiry_ms)
            }
            Some(item) if rng.random_bool(0.6) => {
                if self.keys.insert(target.clone(), item).is_some() {
                    self.holds.retain(|_, hold| hold.key != target);
                }
                for hold in self.holds.values_mut().filter(|hold| hold.key == key) {
                    hold.key = target.clone();
                }
                KeyChange::Rename(target)
            }
            _ => {
                self.holds.retain(|_, hold| hold.key != key);
                KeyChange::Delete
            }
        }
    }

    fn change_holds(&mut self, rng: &mut ChaCha8Rng, key: Bytes) -> Effect {
        if rng.random_bool(0.5)
            && let Some(id) = pick(rng, self.holds.keys())
        {
            self.holds.remove(&id);
            return Effect::Release(id);
        }

        let id = HoldId { position: rng.random_range(0..3), number: rng.random() };
        let hold = Hold { key, expiry_ms: None, popped: Popped::SetMembers(any_words(rng)) };
        self.holds.insert(id, hold.clone());
        Effect::Hold(id, hold)
    }
}

/// True for the changes that must work in a full database.
fn adds_no_data(change: &KeyChange) -> bool {
    use StreamChange::{Remove, RemoveConsumer, RemoveGroup, RemovePending, Trim};
    matches!(
        change,
        KeyChange::Delete
            | KeyChange::Expire(_)
            | KeyChange::RemoveMembers(_)
            | KeyChange::Remove { .. }
            | KeyChange::Pop { .. }
            | KeyChange::Stream(Remove(_) | Trim(_) | RemoveGroup { .. } | RemoveConsumer { .. } | RemovePending { .. })
    )
}

/// Checks that the pages of a scan are full, and have each of the names once, in the order of their positions.
fn assert_scan(mut names: Vec<Bytes>, page_of: impl Fn(PageRequest) -> (Vec<Bytes>, u64)) {
    names.sort_by_cached_key(|name| member_position(name));
    let mut from = 0;
    for expected in names.chunks(17) {
        let (page, last) = page_of(PageRequest { from, members: 17 });
        assert_eq!(page, expected);
        assert_eq!(last == u64::MAX, expected.last() == names.last());
        from = last.saturating_add(1);
    }
    assert!(page_of(PageRequest { from, members: 17 }).0.is_empty());
}

fn assert_lookups<V: MemberValue + PartialEq + Debug>(members: &Members<V>) {
    let expected = BTreeMap::from_iter(members.iter());
    assert_eq!(members.len(), expected.len());
    for name in expected.keys().cloned().chain((0..4).map(word)) {
        assert_eq!(members.get(&name).as_ref(), expected.get(&name));
    }

    assert_scan(expected.into_keys().collect(), |request| {
        let (page, last) = members.page(request);
        (page.into_iter().map(|(name, _)| name).collect(), last)
    });
}

/// Checks that the searches and indexes of a value agree with its iteration, which is compared with the model.
fn assert_indexes(value: &Value) {
    match value {
        Value::String(_) | Value::List(_) => {}
        Value::Hash(fields) => assert_lookups(fields),
        Value::Set(members) => assert_lookups(members),
        Value::SortedSet(set) => {
            assert_lookups(&set.scores);
            let members = ranked(&set.scores.iter().collect());
            assert_eq!(Vec::from_iter(set.ranking.iter()), members);

            for score in SCORES.into_iter().filter_map(Score::new) {
                let query = RankQuery::of(Span::Between(Boundary::BeforeScore(score), Boundary::AfterScore(score)));
                let found = query.evaluate(&set.ranking, |_| None).members;
                assert!(found.iter().eq(members.iter().filter(|member| member.score == score)), "score {score}");
            }
        }
        Value::Stream(stream) => {
            assert!(stream.entries.keys().is_sorted_by(|left, right| left < right));
            assert_eq!(stream.newest_entry(), stream.entries.keys().max());
            for (_, group) in stream.groups.iter() {
                assert_pending(&group);
            }
        }
    }
}

fn assert_pending(group: &Group) {
    let [first, last] = [50, 150].map(|ms: u64| StreamId { ms: NOW_MS + ms, sequence: 0 });
    let is_between = |(id, _): &(StreamId, Delivery)| (first..=last).contains(id);
    assert!(group.pending.between(first, last).eq(group.pending.iter().filter(is_between)));
    assert_eq!(group.pending.between(last, first).next(), None);

    for (name, consumer) in group.consumers.iter() {
        let own = Vec::from_iter(group.pending.iter().filter(|(_, delivery)| delivery.consumer == name));
        assert!(consumer.pending.keys().eq(own.iter().map(|(id, _)| *id)));
        assert!(group.pending_of(&name, first, last).eq(own.into_iter().filter(is_between)));
    }
}

fn assert_key(dataset: &Dataset, model: &Model, key: &Bytes) {
    let actual = dataset.get(key).map(|item| (Plain::of(&item.value), item.expiry_ms));
    assert_eq!(actual.as_ref(), model.keys.get(key), "key {key:?}");
}

fn assert_dataset(dataset: &Dataset, model: &Model) {
    assert_scan(model.keys.keys().cloned().collect(), |request| {
        let (page, last) = dataset.page(request);
        (page.map(|(name, _)| name).collect(), last)
    });
    for (key, header) in dataset.headers(0..model.keys.len()) {
        assert_key(dataset, model, &key);
        let item = dataset.get(&key).unwrap();
        assert_eq!((header.kind, header.expiry_ms), (item.value.kind(), item.expiry_ms));
        assert_indexes(&item.value);

        let mut live = model.keys[&key].0.clone();
        assert_eq!(header.has_expiring_fields, live.earliest_field_expiry_ms().is_some());
        if let Plain::Hash(hash) = &mut live {
            hash.retain(|_, (_, expiry_ms)| expiry_ms.is_none_or(|expiry_ms| expiry_ms > NOW_MS));
        }
        let exists = !header.has_expired(NOW_MS) && live.elements() != Some(0);
        assert_eq!(item.at(NOW_MS).map(|item| Plain::of(&item.value)), exists.then_some(live));
    }
    assert_eq!(Vec::from_iter(dataset.holds().iter()), Vec::from_iter(model.holds.clone()));

    assert_eq!(dataset.expiring_keys(), model.keys.values().filter(|(_, expiry_ms)| expiry_ms.is_some()).count());
    let earliest =
        |(value, expiry_ms): &(Plain, Option<u64>)| expiry_ms.iter().copied().chain(value.earliest_field_expiry_ms()).min();
    let mut expiries = BTreeMap::from_iter(model.keys.iter().filter_map(|(key, item)| Some((key.clone(), earliest(item)?))));
    expiries.retain(|_, expiry_ms| *expiry_ms <= NOW_MS);
    assert_eq!(dataset.has_expired_keys(NOW_MS), !expiries.is_empty());

    let mut expired = dataset.expired_keys(NOW_MS, usize::MAX);
    assert!(expired.iter().map(|key| expiries.get(key)).is_sorted());
    expired.sort();
    assert!(expired.iter().eq(expiries.keys()));
}

/// Grows and then shrinks this many keys. `key_change_share` is the share of expiries, renames and deletions.
fn compare_with_model(seed: u64, kinds: &[Kind], keys: usize, key_change_share: f64) {
    let rng = &mut ChaCha8Rng::seed_from_u64(seed);
    let mut dataset = Dataset::default();
    let mut model = Model::default();
    let mut clones = Vec::new();

    for step in 1..=800 {
        let number = rng.random_range(0..keys);
        let key = word(number);
        let effect = if rng.random_bool(0.05) {
            model.change_holds(rng, key)
        } else if rng.random_bool(key_change_share) {
            let target = word(rng.random_range(0..keys));
            Effect::Key(key.clone(), model.change_key(rng, &key, target))
        } else {
            let grows = rng.random_bool(if step <= 400 { 0.85 } else { 0.15 });
            Effect::Key(key.clone(), model.change_contents(rng, &key, kinds[number % kinds.len()], grows))
        };

        let old_bytes = dataset.size().data_bytes;
        dataset.apply(&effect).unwrap();
        if let Effect::Key(key, change) = &effect {
            assert_key(&dataset, &model, key);
            // The expiries of fields count as data once their hash is small enough to move into its key's record.
            let has_expiring_fields = dataset.get(key).is_some_and(|item| item.header().has_expiring_fields);
            let may_grow = !adds_no_data(change) || (has_expiring_fields && !effect.may_add_data());
            assert!(may_grow || dataset.size().data_bytes <= old_bytes, "seed {seed}, step {step}: {change:?}");
        }
        if step % 200 == 0 {
            clones.push((dataset.clone(), model.clone()));
        }
    }

    for (dataset, model) in clones {
        let reloaded = Dataset::from_parts(dataset.to_parts(rng.random_range(100..10_000))).unwrap();
        assert_dataset(&dataset, &model);
        assert_dataset(&reloaded, &model);
        assert_eq!(reloaded, dataset);
    }
}

#[test]
fn large_values_equal_their_model_also_in_clones_and_snapshots() {
    for seed in 0..2 {
        compare_with_model(seed, &Kind::ALL, 6, 0.04);
    }
}

#[test]
fn many_keys_equal_their_model_also_in_clones_and_snapshots() {
    compare_with_model(2, &Kind::ALL, 120, 0.35);
}

#[test]
fn hashes_with_expiring_fields_equal_their_model_also_in_clones_and_snapshots() {
    compare_with_model(4, &[Kind::Hash], 2, 0.02);
    compare_with_model(5, &[Kind::Hash], 80, 0.2);
}

#[test]
fn stream_groups_equal_their_model_also_in_clones_and_snapshots() {
    compare_with_model(3, &[Kind::Stream], 1, 0.0);
}

#[test]
fn a_sorted_set_keeps_its_members_as_it_gains_and_loses_its_index() {
    let rng = &mut ChaCha8Rng::seed_from_u64(1);
    let mut dataset = Dataset::default();
    let mut model = Model::default();
    let key = word(1);
    let mut was_one_leaf = true;
    let mut crossings = 0;

    for _ in 0..400 {
        let grows = rng.random_bool(if was_one_leaf { 0.9 } else { 0.1 });
        dataset.apply(&Effect::Key(key.clone(), model.change_contents(rng, &key, Kind::SortedSet, grows))).unwrap();
        assert_key(&dataset, &model, &key);

        if let Some(item) = dataset.get(&key)
            && item.value.as_sorted_set().unwrap().ranking.is_one_leaf() != was_one_leaf
        {
            assert_indexes(&item.value);
            was_one_leaf = !was_one_leaf;
            crossings += 1;
        }
    }
    assert!(crossings >= 10, "{crossings} crossings");
}
