//! A replica that installs when it can ends up like one that always merges.

use super::*;
use crate::storage::testing::harness::Harness;
use crate::vclock::version::{Life, Version};
use crate::vclock::{Actor, Dot, Kind, Path};
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

const PARTITION: PartitionId = PartitionId(1);
static KEYS: [Bytes; 2] = [Bytes::from_static(b"a"), Bytes::from_static(b"b")];

/// Sets or removes a field or a value at the root, or replaces the key.
fn random_write(rng: &mut ChaCha8Rng, store: &mut Store, key: &Bytes, counter: u64) -> Bytes {
    let path = Path::parse(["x", "y", "z", ""][rng.random_range(0..4)]).unwrap();
    let (entry, _) = store.read(PARTITION, key).unwrap();
    let context = if rng.random_bool(0.2) {
        store.clock(PARTITION).clone()
    } else {
        entry.live().iter().filter(|version| version.path == path).map(|version| version.dot).collect()
    };

    let expires_at = if rng.random_bool(0.5) { ExpiresAt::at(counter) } else { ExpiresAt::NEVER };
    let dot = Dot { actor: Actor(7), counter };
    let version = Version {
        dot,
        path,
        kind: Kind::Scalar,
        value: "1".into(),
        time: Timestamp(counter),
        expires_at,
        life: Life::OWN,
        whole: Default::default(),
    };
    pack(&Entry::new(Vec::from_iter(rng.random_bool(0.7).then_some(version)), context))
}

/// Merges a write of at most one new dot at its coordinator, and returns the result for the other owners.
fn coordinate(store: &mut Store, key: &Bytes, write: &Bytes, dot: Dot) -> Option<Box<MergeResult>> {
    let base_digest = store.base_digest(PARTITION, key, LookupHint::default()).unwrap();
    merge(store, key, write);
    let merged = &store.read(PARTITION, key).unwrap().0;
    store.merge_result(MergedWrite { key, base_digest, write, issued: dot..Dot { counter: dot.counter + 1, ..dot }, merged })
}

fn merge(store: &mut Store, key: &Bytes, write: &Bytes) {
    store.merge(PARTITION, key, LookupHint::default(), write, None).unwrap();
}

fn install(store: &mut Store, key: &Bytes, write: &Bytes, result: Option<&MergeResult>) -> bool {
    store.install(PARTITION, key, LookupHint::default(), write, result, None).is_some()
}

fn state(store: &mut Store) -> impl PartialEq + std::fmt::Debug + use<> {
    let entries = KEYS.each_ref().map(|key| pack(&store.read(PARTITION, key).unwrap().0));
    (entries, store.clock(PARTITION).clone(), store.summary(PARTITION), store.expiring_keys())
}

#[test]
fn only_an_amount_beside_other_versions_needs_a_result() {
    let [mut coordinator, mut installer] = [1; 2].map(|seed| Harness::new(seed).store);
    installer.audit_installs();
    for (actor, has_result) in [(7, false), (8, true)] {
        let dot = Dot { actor: Actor(actor), counter: 1 };
        let (kind, value) = (Kind::Amount, Bytes::copy_from_slice(&1i64.to_be_bytes()));
        let version = Version {
            dot,
            path: Path::ROOT,
            kind,
            value,
            time: Timestamp(1),
            expires_at: ExpiresAt::NEVER,
            life: Life::OWN,
            whole: Default::default(),
        };
        let write = pack(&Entry::new([version], DotSet::new()));

        let result = coordinate(&mut coordinator, &KEYS[0], &write, dot);
        assert_eq!(result.is_some(), has_result);
        assert!(install(&mut installer, &KEYS[0], &write, result.as_deref()));
    }
    assert_eq!(state(&mut installer), state(&mut coordinator));
    assert_eq!((installer.compared_installs(), installer.wrong_installs()), (2, 0));
}

#[test]
fn installing_equals_merging_although_writes_are_lost_repeated_and_reordered() {
    // Without a result, with one that lacks an entry, and with a whole one.
    let mut installed = [0; 3];
    let mut declined = 0;
    for seed in 0..100 {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let [mut coordinator, mut installer, mut merger] = [1; 3].map(|seed| Harness::new(seed).store);
        let mut sent = Vec::new();

        for counter in 1..=20 {
            let key = &KEYS[rng.random_range(0..2)];
            let write = random_write(rng, &mut coordinator, key, counter);
            let result = coordinate(&mut coordinator, key, &write, Dot { actor: Actor(7), counter });
            sent.push((key, write, result));

            let latest = rng.random_bool(0.9).then(|| sent.len() - 1);
            let earlier = rng.random_bool(0.3).then(|| rng.random_range(0..sent.len()));
            for (key, write, result) in latest.into_iter().chain(earlier).map(|index| &sent[index]) {
                merge(&mut merger, key, write);
                if install(&mut installer, key, write, result.as_deref()) {
                    installed[result.as_ref().map_or(0, |result| 1 + usize::from(result.entry.is_some()))] += 1;
                } else {
                    declined += u32::from(result.is_some());
                    merge(&mut installer, key, write);
                }
                assert_eq!(state(&mut installer), state(&mut merger), "seed {seed}, write {counter}");
            }
        }
    }
    assert!(installed.iter().all(|count| *count > 30) && declined > 100, "{installed:?} installed, {declined} declined");
}
