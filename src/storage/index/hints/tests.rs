//! Model-based and limit tests for the hint index.

use super::*;
use crate::vclock::version::{Life, Version};
use crate::vclock::{ExpiresAt, Kind, Path, Timestamp};
use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};

/// A hint in the model: LSN, size, targets and authors.
type Row = (u64, u64, Vec<u128>, Vec<(u64, u32)>);

#[derive(Clone, Debug)]
enum Step {
    Store {
        partition: u16,
        key: u8,
        owed: Vec<u128>,
        authors: Vec<(u64, u32)>,
        bytes: u64,
    },
    /// Delivers a hint to `member`. A nonzero `staleness` uses a stale LSN, as if the hint had since been updated.
    Deliver {
        partition: u16,
        key: u8,
        member: u128,
        staleness: u64,
    },
}

fn step() -> impl Strategy<Value = Step> {
    let members = || proptest::collection::btree_set(1u128..4, 1..4).prop_map(|set| set.into_iter().collect::<Vec<_>>());
    let authors = || proptest::collection::btree_set((1u64..3, 1u32..4), 0..3).prop_map(|set| set.into_iter().collect());
    prop_oneof![
        (0u16..2, 0u8..3, members(), authors(), 40u64..100).prop_map(|(partition, key, targets, authors, bytes)| Step::Store {
            partition,
            key,
            owed: targets,
            authors,
            bytes
        }),
        (0u16..2, 0u8..3, 1u128..4, 0u64..2).prop_map(|(partition, key, member, staleness)| Step::Deliver {
            partition,
            key,
            member,
            staleness
        }),
    ]
}

fn hint_key(partition: u16, key: u8) -> HintKey {
    (PartitionId(partition), Bytes::from(vec![key]))
}

fn version(dot: Dot) -> Version {
    Version {
        dot,
        path: Path::ROOT,
        kind: Kind::Bytes,
        value: Bytes::new(),
        time: Timestamp(0),
        expires_at: ExpiresAt::NEVER,
        life: Life::OWN,
        whole: Default::default(),
    }
}

#[test]
fn the_index_matches_the_model() {
    let config = Config { cases: 300, failure_persistence: None, ..Config::default() };
    let mut runner = TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha));
    let check_property = |steps: Vec<Step>| {
        let (mut hints, mut model, mut last) = (Hints::default(), BTreeMap::<HintKey, Row>::new(), 0);
        for step in steps {
            match step {
                Step::Store { partition, key, owed: targets, authors, bytes } => {
                    last += 1;
                    let pending_for = targets.iter().map(|member| MemberId(*member)).collect();
                    let location = Location { segment: 1, offset: last as u32, class: 0 };
                    let hint_authors = authors.iter().map(|(actor, generation)| (Actor(*actor), Generation(*generation))).collect();
                    let (position, dots) = (Lsn(last), Box::default());
                    let hint = Hint {
                        location,
                        position,
                        since_ms: 0,
                        bytes,
                        targets: pending_for,
                        authors: hint_authors,
                        dots,
                        deltas: HintDeltas::default(),
                    };
                    let before = model.insert(hint_key(partition, key), (last, bytes, targets, authors));
                    let old = hints.set(&hint_key(partition, key), hint, std::iter::empty());
                    assert_eq!(old.map(|old| u64::from(old.offset)), before.map(|row| row.0));
                }
                Step::Deliver { partition, key, member, staleness } => {
                    let hint_key = hint_key(partition, key);
                    let position = model.get(&hint_key).map_or(1, |row| row.0 - staleness.min(row.0));
                    let is_pending = model.get(&hint_key).is_some_and(|row| staleness == 0 && row.2.contains(&member));
                    let (is_delivered, obsolete) = hints.mark_delivered(&hint_key, MemberId(member), Lsn(position));
                    assert_eq!(is_delivered, is_pending);
                    if is_pending && let Some(row) = model.get_mut(&hint_key) {
                        row.2.retain(|targets| *targets != member);
                        assert_eq!(obsolete.is_some(), row.2.is_empty());
                    }
                    model.retain(|_, row| !row.2.is_empty());
                }
            }
            assert_matches_model(&hints, &model);
        }
        Ok(())
    };
    runner.run(&proptest::collection::vec(step(), 0..40), check_property).unwrap();
}

fn assert_matches_model(hints: &Hints, model: &BTreeMap<HintKey, Row>) {
    assert_eq!((hints.len(), hints.bytes), (model.len(), model.values().map(|row| row.1).sum()));
    for member in 1..4 {
        let mut targets: Vec<(u64, &HintKey, u64)> =
            model.iter().filter(|(_, row)| row.2.contains(&member)).map(|(hint_key, row)| (row.0, hint_key, row.1)).collect();
        targets.sort();
        let found: Vec<_> = hints
            .pending_for(MemberId(member), Lsn(0))
            .map(|(position, hint_key, hint)| (position.0, hint_key, hint.bytes))
            .collect();
        assert_eq!(found, targets);
        let backlog =
            hints.targets().find(|target| target.0 == MemberId(member)).map(|(_, backlog)| (backlog.count(), backlog.bytes));
        let expected = (!targets.is_empty()).then(|| (targets.len() as u64, targets.iter().map(|row| row.2).sum()));
        assert_eq!(backlog, expected);
        let resumed = targets.get(1).map(|row| row.0);
        if let Some(first) = targets.first() {
            assert_eq!(hints.pending_for(MemberId(member), Lsn(first.0)).next().map(|row| row.0.0), resumed);
        }
    }
    for (actor, below) in (1..3).flat_map(|actor| (1..5).map(move |below| (actor, below))) {
        let mut partitions: Vec<PartitionId> = model
            .iter()
            .filter(|(_, row)| row.3.iter().any(|author| author.0 == actor && author.1 < below))
            .map(|(hint_key, _)| hint_key.0)
            .collect();
        partitions.dedup();
        assert_eq!(hints.partitions_with_dots(Actor(actor), Generation(below)), partitions);
    }
}

#[test]
fn limits_reject_only_new_or_growing_hints() {
    let mut hints = Hints::default();
    hints.set_bounds(100, 1);
    assert!(!hints.would_overflow(None, 100) && hints.would_overflow(None, 101) && !hints.is_full());
    let dot = Dot { actor: Actor(1), counter: Generation(2).base() | 1 };
    let entry = Entry::new(vec![version(dot)], DotSet::new());
    let hint = Hint::new(b"key", &entry, b"", vec![MemberId(1)], 5);
    let bytes = hint.bytes;
    hints.set(&hint_key(0, 1), Hint { position: Lsn(1), ..hint }, entry.dots());
    assert!(hints.is_full() && hints.would_overflow(None, 1), "the count limit is 1");
    assert!(!hints.would_overflow(Some(bytes), bytes) && !hints.would_overflow(Some(bytes), 100));
    assert!(hints.would_overflow(Some(bytes), 101));
    assert_eq!(
        (hints.partitions_with_dots(Actor(1), Generation(3)), hints.partitions_with_dots(Actor(1), Generation(2))),
        (vec![PartitionId(0)], vec![])
    );
}
