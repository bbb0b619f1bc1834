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
    let version =
        Version { dot, path, kind: Kind::Scalar, value: "1".into(), time: Timestamp(counter), expires_at, life: Life::OWN };
    pack(&Entry::of(Vec::from_iter(rng.random_bool(0.7).then_some(version)), context))
}

fn state(store: &mut Store) -> impl PartialEq + std::fmt::Debug + use<> {
    let entries = KEYS.each_ref().map(|key| pack(&store.read(PARTITION, key).unwrap().0));
    (entries, store.clock(PARTITION).clone(), store.summary(PARTITION), store.expiring_keys())
}

#[test]
fn an_amount_beside_other_versions_is_installed() {
    let [mut coordinator, mut installer] = [1; 2].map(|seed| Harness::new(seed).store);
    for (actor, is_installed) in [(7, false), (8, true)] {
        let dot = Dot { actor: Actor(actor), counter: 1 };
        let (kind, value) = (Kind::Amount, Bytes::copy_from_slice(&1i64.to_be_bytes()));
        let version =
            Version { dot, path: Path::ROOT, kind, value, time: Timestamp(1), expires_at: ExpiresAt::NEVER, life: Life::OWN };
        let write = pack(&Entry::of([version], DotSet::new()));

        let (_, result) = coordinator.apply_entry(PARTITION, &KEYS[0], LookupHint::default(), &write, None, true).unwrap();
        let position = result.and_then(|result| installer.install(PARTITION, &KEYS[0], LookupHint::default(), &write, &result));
        assert_eq!(position.is_some(), is_installed);
        installer.apply(PARTITION, &KEYS[0], &write, None).unwrap();
    }
    assert_eq!(state(&mut installer), state(&mut coordinator));
}

#[test]
fn installing_equals_merging_although_writes_are_lost_repeated_and_reordered() {
    let (mut installed, mut declined) = (0, 0);
    for seed in 0..60 {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let [mut coordinator, mut installer, mut merger] = [1; 3].map(|seed| Harness::new(seed).store);
        let mut sent = Vec::new();

        for counter in 1..=20 {
            let key = &KEYS[rng.random_range(0..2)];
            let write = random_write(rng, &mut coordinator, key, counter);
            let (_, result) = coordinator.apply_entry(PARTITION, key, LookupHint::default(), &write, None, true).unwrap();
            sent.push((key, write, result));

            let latest = rng.random_bool(0.9).then(|| sent.len() - 1);
            let earlier = rng.random_bool(0.3).then(|| rng.random_range(0..sent.len()));
            for (key, write, result) in latest.into_iter().chain(earlier).map(|index| &sent[index]) {
                merger.apply(PARTITION, key, write, None).unwrap();
                if result.as_ref().and_then(|it| installer.install(PARTITION, key, LookupHint::default(), write, it)).is_some() {
                    installed += 1;
                } else {
                    declined += u32::from(result.is_some());
                    installer.apply(PARTITION, key, write, None).unwrap();
                }
                assert_eq!(state(&mut installer), state(&mut merger), "seed {seed}, write {counter}");
            }
        }
    }
    assert!(installed > 100 && declined > 100, "{installed} installed, {declined} declined");
}
