use super::*;
use crate::message::snapshot::tests::{END_MS, random_snapshot, reads, snapshot, version};
use crate::vclock::{Actor, ExpiresAt};
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

/// A key in the cluster that is restored into.
#[derive(Default)]
struct Key {
    entry: Entry,
    writes: u64,
}

impl Key {
    fn restore_at(
        &mut self,
        snapshot: &KeySnapshot,
        mode: RestoreMode,
        wall_ms: u64,
        time: Timestamp,
    ) -> Result<Restored, Failure> {
        self.writes += 1;
        // Later writes get lower dots, as they may from another proposer.
        let first_dot = Dot { actor: Actor(1_000 - self.writes), counter: 1 };
        let stamp = Stamp { first_dot, time, wall_ms };
        let (restored, delta) = restore(&self.entry, &snapshot.encode(), mode, stamp)?;
        assert_eq!(delta.is_some(), matches!(restored, Restored::Created | Restored::Replaced));
        self.entry.merge(delta.unwrap_or_default());
        Ok(restored)
    }

    fn restore(&mut self, snapshot: &KeySnapshot, mode: RestoreMode, wall_ms: u64) -> Restored {
        self.restore_at(snapshot, mode, wall_ms, Timestamp::from_wall_ms(END_MS)).unwrap()
    }
}

#[test]
fn a_restored_key_reads_like_the_original_and_is_written_once() {
    let rng = &mut ChaCha8Rng::seed_from_u64(1);
    for _ in 0..1_000 {
        let (source, other, now_ms) = (random_snapshot(rng), random_snapshot(rng), rng.random_range(0..END_MS));
        let is_live = |snapshot: &KeySnapshot| !KeySnapshot::of(snapshot.entry(), now_ms).is_empty();
        let mut key = Key::default();
        if !is_live(&source) {
            assert_eq!(key.restore(&source, RestoreMode::Replace, now_ms), Restored::Expired);
            continue;
        }
        key.restore(&other, RestoreMode::Keep, now_ms);
        let expected = match key.restore(&source, RestoreMode::Keep, now_ms) {
            Restored::Conflict => Restored::Replaced,
            kept => {
                assert_eq!(kept == Restored::Created, !is_live(&other));
                Restored::Unchanged
            }
        };
        assert_eq!(key.restore(&source, RestoreMode::Replace, now_ms), expected);
        for mode in [RestoreMode::Keep, RestoreMode::Replace] {
            assert_eq!(key.restore(&source, mode, now_ms), Restored::Unchanged);
        }
        (now_ms..=END_MS).for_each(|wall_ms| assert_eq!(reads(&key.entry, wall_ms), reads(source.entry(), wall_ms), "{source:?}"));
    }
}

#[test]
fn a_key_restored_in_parts_has_the_same_contents_and_last_writer() {
    let rng = &mut ChaCha8Rng::seed_from_u64(2);
    for _ in 0..1_000 {
        let (source, now_ms, mut key) = (random_snapshot(rng), rng.random_range(0..END_MS), Key::default());
        source.parts(rng.random_range(0..300)).iter().for_each(|part| _ = key.restore(part, RestoreMode::Add, now_ms));
        assert!(is_equivalent(&KeySnapshot::of(&key.entry, now_ms), &KeySnapshot::of(source.entry(), now_ms)), "{source:?}");
    }
}

#[test]
fn future_timestamps_become_the_present_and_keep_their_order() {
    let sibling = |value: &'static str, time| Version { time: Timestamp(time), ..version("", Kind::Bytes, value) };
    let (source, mut key) = (snapshot([sibling("last", u64::MAX), sibling("second", 900), sibling("first", 5)]), Key::default());
    key.restore_at(&source, RestoreMode::Keep, 0, Timestamp(10)).unwrap();
    assert_eq!(key.entry.live().iter().map(|version| version.time.0).collect::<Vec<_>>(), [5, 10, 10]);
    assert_eq!(reads(&key.entry, 0)[1], reads(source.entry(), 0)[1]);
}

#[test]
fn invalid_and_excessive_snapshots_are_refused() {
    let (small, large) = (version("", Kind::Bytes, "v"), version("", Kind::Bytes, vec![0; crate::limits::VALUE_BYTES_MAX]));
    let add = |key: &mut Key, snapshot: KeySnapshot| {
        key.restore_at(&snapshot, RestoreMode::Add, 0, Timestamp(1)).map_err(|failure| failure.kind)
    };
    for (versions, kind) in [
        (vec![version("a", Kind::Scalar, "{")], FailureKind::BadRequest),
        (vec![Version { expires_at: ExpiresAt::at(u64::MAX), ..small.clone() }], FailureKind::BadRequest),
        (vec![small; RESTORED_SIBLINGS_MAX + 1], FailureKind::TooLarge),
    ] {
        assert_eq!(add(&mut Key::default(), snapshot(versions)), Err(kind));
    }
    let key = &mut Key::default();
    let accepted = (0..20).take_while(|_| add(key, snapshot([large.clone()])).is_ok()).count();
    assert_eq!(accepted, RESTORED_BYTES_MAX / crate::limits::VALUE_BYTES_MAX - 1);
}
