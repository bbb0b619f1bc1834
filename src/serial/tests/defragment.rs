//! A pass moves every long string of a dataset, and changes nothing else.

use crate::base::btree::Pass;
use crate::serial::stream::{StreamChange, StreamId};
use crate::serial::{Dataset, Effect, KeyChange, Value};
use crate::vclock::sorted::{Score, Scored};
use bytes::Bytes;
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

const STEP_BYTES: usize = 8 << 10;

/// Adds a long string to one of a few keys of each type.
fn random_effect(rng: &mut ChaCha8Rng, number: u64) -> Effect {
    let text = Bytes::from(format!("{number:0width$}", width = rng.random_range(600..900)));
    let (name, change) = match number % 6 {
        0 => (format!("string-{number}"), KeyChange::Put(text)),
        1 => ("hash".into(), KeyChange::SetFields(vec![(number.to_string().into(), text)])),
        2 => ("set".into(), KeyChange::AddMembers(vec![text])),
        3 => ("list".into(), KeyChange::Insert { index: 0, elements: vec![text] }),
        4 => ("stream".into(), KeyChange::Stream(StreamChange::Add(StreamId { ms: number, sequence: 0 }, vec!["f".into(), text]))),
        _ => ("ranks".into(), KeyChange::SetScores(vec![Scored { score: Score::new(rng.random()).unwrap(), name: text }])),
    };
    Effect::Key(format!("{name}-{}", rng.random_range(0..10u32).isqrt()).into(), change)
}

fn filled(seed: u64) -> Dataset {
    let rng = &mut ChaCha8Rng::seed_from_u64(seed);
    let mut dataset = Dataset::default();
    for number in 0..3_000 {
        dataset.apply(&random_effect(rng, number)).unwrap();
    }
    dataset
}

fn addresses_of_long_strings(dataset: &Dataset) -> Vec<*const u8> {
    let mut strings = Vec::new();
    for (_, item) in dataset.keys().iter() {
        match item.value {
            Value::String(string) => strings.push(string),
            Value::Hash(fields) => strings.extend(fields.iter().map(|(_, value)| value)),
            Value::Set(members) => strings.extend(members.iter().map(|(name, ())| name)),
            Value::List(list) => strings.extend(list.iter()),
            Value::Stream(stream) => strings.extend(stream.entries.iter().map(|(_, fields)| fields[1].clone())),
            Value::SortedSet(set) => {
                strings.extend(set.ranking.iter().map(|member| member.name));
                strings.extend(set.scores.iter().map(|(name, _)| name));
            }
        }
    }
    strings.iter().map(|string| string.as_ptr()).collect()
}

/// Runs a whole pass, and returns its number of steps.
fn defragment(dataset: &mut Dataset) -> usize {
    let mut pass = Pass::default();
    (1..).find(|_| dataset.defragment(&mut pass, STEP_BYTES)).unwrap()
}

#[test]
fn a_pass_moves_every_long_string_in_small_steps() {
    let mut dataset = filled(1);
    let before = addresses_of_long_strings(&dataset);
    let steps = defragment(&mut dataset);

    // Each copy is made while its original exists, so the two never have one address.
    let after = addresses_of_long_strings(&dataset);
    assert!(before.iter().zip(&after).all(|(old, new)| old != new));
    assert_eq!(after.iter().collect::<std::collections::BTreeSet<_>>().len(), 3_000, "a name and its alias are apart");
    assert!(steps > 3_000 * 600 / (2 * STEP_BYTES), "{steps}");
    assert!(dataset == filled(1) && dataset.size() == filled(1).size());
}

#[test]
fn a_pass_moves_nothing_that_a_clone_would_keep() {
    let mut dataset = filled(2);
    let snapshot = dataset.clone();
    for (name, _) in snapshot.keys().iter() {
        // This copies the leaves of the keys, but none of their values.
        dataset.apply(&Effect::Key(name, KeyChange::Expire(Some(1)))).unwrap();
    }

    defragment(&mut dataset);
    assert_eq!(addresses_of_long_strings(&dataset), addresses_of_long_strings(&snapshot));
}

#[test]
fn a_pass_between_changes_loses_none_of_them() {
    let rng = &mut ChaCha8Rng::seed_from_u64(3);
    let mut plain = Dataset::default();
    let mut moved = Dataset::default();
    let mut pass = Pass::default();
    let mut passes = 0;
    for number in 0..3_000 {
        let mut effect = random_effect(rng, number);
        if let Effect::Key(_, change) = &mut effect
            && rng.random_bool(0.01)
        {
            *change = KeyChange::Delete;
        }
        plain.apply(&effect).unwrap();
        moved.apply(&effect).unwrap();
        passes += usize::from(moved.defragment(&mut pass, rng.random_range(1..STEP_BYTES)));
    }
    assert!(moved == plain && moved.size() == plain.size() && passes > 10, "{passes}");
}
