use super::*;
use crate::message::changes::Listed;
use crate::message::{INTERNAL_PREFIX, OperationId};
use crate::storage::trie::Slot;
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeSet;

const PARTITION: PartitionId = PartitionId(0);

struct Owner {
    logs: ChangeLogs,
    trie: Trie,
    time_ms: u64,
}

impl Owner {
    fn new(bytes_max: usize) -> Owner {
        Owner {
            logs: ChangeLogs { bytes_max, tail_bytes_max: TAIL_BYTES_MAX, ..ChangeLogs::default() },
            trie: Trie::new(),
            time_ms: 0,
        }
    }

    fn set(&mut self, key: &[u8], hash: u64) {
        let slot = Slot { hash, segment: 0, offset: 0, count: 0, author: 0, class: 0, flags: 0 };
        let old = if hash == 0 { self.trie.remove(key) } else { self.trie.insert(key, slot) };
        self.logs.record(PARTITION, key, old.map_or(0, |old| old.hash), hash);
    }

    /// Its fingerprint or bookmark, and the keys that it names. Without an earlier fingerprint it lists them.
    fn ask(&mut self, subject: &Subject, since: Option<u64>) -> (u64, Option<BTreeSet<Bytes>>) {
        self.time_ms += 1;
        let (operation, subject, time_ms) = (OperationId(0), subject.clone(), self.time_ms);
        let question =
            Question { operation, subject, time_ms, recent_ms: None, limit: 1_000, wants_notice: true, partitions: Vec::new() };
        let listed = if since.is_some() { Listed::All } else { Listed::None };
        let asked =
            PartitionQuestion { partition: PARTITION, fingerprints: since.into_iter().collect(), listed, delivered: Vec::new() };

        self.logs.register(&question, MemberId(1), time_ms);
        let view = self.logs.view(&question, &asked, &self.trie, &mut KeyBudget::new(question.limit));
        (
            view.bookmark().unwrap_or(view.fingerprint),
            view.difference.map(|difference| difference.keys.into_iter().map(|(key, _)| key).collect()),
        )
    }
}

fn prefix(text: &str) -> Subject {
    Subject::Prefix(text.to_string().into())
}

fn random_name(rng: &mut ChaCha8Rng, length_min: usize) -> Bytes {
    (0..rng.random_range(length_min..=4)).map(|_| rng.random_range(b'a'..=b'c')).collect()
}

#[test]
fn a_change_reaches_exactly_the_subjects_that_cover_its_key() {
    for seed in 0..200 {
        let (rng, mut owner) = (&mut ChaCha8Rng::seed_from_u64(seed), Owner::new(1 << 20));
        let mut subjects = BTreeSet::from_iter((0..12).map(|_| Subject::Prefix(random_name(rng, 0))));
        subjects.extend((0..12).map(|_| Subject::Key(random_name(rng, 1))));
        subjects.iter().for_each(|subject| _ = owner.ask(subject, None));

        let key = random_name(rng, 1);
        owner.set(&key, 1);
        let noticed = BTreeSet::from_iter(owner.logs.take_notices().into_iter().map(|(subject, _)| subject));
        subjects.retain(|subject| subject.covers(&key));
        assert_eq!(noticed, subjects, "seed {seed}");

        owner.set(&key, 2);
        assert!(!owner.logs.has_notices(), "a question gets one notice");
    }
}

#[test]
fn an_answer_names_every_key_that_differs_or_admits_that_it_cannot() {
    let (mut known, mut unknown) = (0, 0);
    for seed in 0..50 {
        let (rng, mut owner) = (&mut ChaCha8Rng::seed_from_u64(seed), Owner::new(4_000));
        let (mut state, mut earlier) = (BTreeMap::<Bytes, u64>::new(), Vec::new());
        for _ in 0..30 {
            earlier.push((owner.ask(&prefix(""), None).0, state.clone()));
            for _ in 0..rng.random_range(0..8) {
                let (key, hash) = (random_name(rng, 1), if rng.random_bool(0.4) { 0 } else { rng.random() });
                owner.set(&key, hash);
                state.insert(key, hash);
                assert!(owner.logs.bytes() <= 4_000);
            }

            let (fingerprint, old) = &earlier[rng.random_range(0..earlier.len())];
            let Some(named) = owner.ask(&prefix(""), Some(*fingerprint)).1 else {
                unknown += 1;
                continue;
            };
            known += 1;
            let mut differing = state.iter().filter(|(key, hash)| old.get(*key).unwrap_or(&0) != *hash);
            assert!(differing.all(|(key, _)| named.contains(key)), "seed {seed}");
        }
    }
    assert!(known > 100 && unknown > 100, "{known} and {unknown}");
}

#[test]
fn neither_a_busy_prefix_nor_a_hot_key_ends_a_quiet_cursor() {
    let (rng, mut owner) = (&mut ChaCha8Rng::seed_from_u64(0), Owner::new(20_000));
    let [quiet, hot, busy] = ["quiet", "hot", "busy"].map(|name| (prefix(name), owner.ask(&prefix(name), None).0));
    owner.set(b"quiet", rng.random());
    for number in 0..2_000 {
        owner.set(b"hot", rng.random());
        owner.set(format!("busy{number}").as_bytes(), rng.random());
    }

    let counts = [quiet, hot, busy].map(|(subject, since)| owner.ask(&subject, Some(since)).1.map(|keys| keys.len()));
    assert_eq!(counts, [Some(1), Some(1), None]);
}

#[test]
fn full_logs_keep_the_latest_change_of_each_prefix() {
    let (rng, mut owner) = (&mut ChaCha8Rng::seed_from_u64(0), Owner::new(20_000));
    for number in 0..10 {
        owner.ask(&prefix(&format!("{number}/")), None);
    }

    for step in 0..2_000 {
        let (name, partition) = (format!("{}/", rng.random_range(0..10)), PartitionId(rng.random_range(0..64)));
        owner.logs.record(partition, format!("{name}{step}").as_bytes(), 0, 1);
        let queue = owner.logs.of_prefixes[name.as_bytes()].queues.get(partition);
        assert!(queue.is_some_and(|queue| queue.changed_since(1, &[0], TAIL_BYTES_MAX).is_some()), "step {step}");
        assert!(owner.logs.bytes() <= 20_000);
    }
}

#[test]
fn only_unused_logs_make_room_for_new_ones() {
    let mut owner = Owner::new(20_000);
    let has_log = |owner: &mut Owner, name: &str| {
        let since = owner.ask(&prefix(name), None).0;
        owner.set(name.as_bytes(), owner.time_ms);
        assert!(owner.logs.bytes() <= 20_000);
        owner.ask(&prefix(name), Some(since)).1.is_some()
    };

    let accepted = Vec::from_iter((0..1_000).filter(|number| has_log(&mut owner, &format!("p{number}/"))));
    assert!(accepted.len() < 100 && accepted.iter().copied().eq(0..accepted.len()), "{accepted:?}");
    assert!(has_log(&mut owner, "p0/"));

    owner.time_ms += LOG_IN_USE_MS;
    assert!(has_log(&mut owner, "new/"));
    owner.logs.drop_idle(owner.time_ms + LOG_IDLE_MS_MAX - 1);
    assert_eq!(owner.logs.of_prefixes.len(), 1);
    owner.logs.drop_idle(owner.time_ms + LOG_IDLE_MS_MAX);
    assert_eq!(owner.logs.bytes(), 0);
}

#[test]
fn the_empty_prefix_has_no_reserved_names() {
    let mut owner = Owner::new(1 << 20);
    let reserved = |suffix: &[u8]| [&INTERNAL_PREFIX[..], suffix].concat();
    let [first, last] = [Bytes::from_static(b"\0"), Bytes::from_static(&[u8::MAX; 40])];
    for (key, hash) in [(&first[..], 1), (&reserved(b"a"), 10), (&last, 100)] {
        owner.set(key, hash);
    }
    assert_eq!(owner.ask(&prefix(""), None), (101, Some(BTreeSet::from([first, last]))));

    owner.set(&reserved(b"b"), 1_000);
    assert!(!owner.logs.has_notices());
    assert_eq!(owner.ask(&prefix(""), Some(101)), (101, Some(BTreeSet::new())));
}

/// The manual promises 120 changes of 30-byte keys for each MiB of memory.
#[test]
fn the_logs_of_128_mib_always_reach_as_far_as_the_manual_says() {
    const PROMISED: u64 = 120 * 128;
    for partitions in [1, 256, 4_096] {
        let mut owner = Owner::new((128 << 20) / 64);
        owner.ask(&prefix(""), None);
        for number in 0..3 * PROMISED {
            owner.logs.record(PartitionId((number % partitions) as u16), format!("{number:30}").as_bytes(), 0, 1);

            // Each change adds 1 to its partition's fingerprint.
            let Some(oldest) = number.checked_sub(PROMISED).filter(|oldest| oldest % 97 == 0) else { continue };
            let queue = owner.logs.of_prefixes[&b""[..]].queues.get(PartitionId((oldest % partitions) as u16)).unwrap();
            assert!(queue.oldest_number() <= Some(oldest + 1), "change {oldest} of {number}, in {partitions} partitions");
        }
    }
}

#[test]
fn a_long_backlog_comes_in_parts_that_only_the_same_process_continues() {
    let mut owners = [1 << 40, 1 << 50].map(|process_hash| {
        let (rng, mut owner) = (&mut ChaCha8Rng::seed_from_u64(0), Owner::new(1 << 20));
        owner.logs.set_bounds(1 << 20, 8_000);
        owner.logs.number_from(process_hash);
        owner.ask(&prefix(""), None);
        (0..1_000).for_each(|number| owner.set(format!("{number}").as_bytes(), rng.random()));
        owner
    });

    let (mut since, mut named) = (0, BTreeSet::new());
    while since != owners[0].trie.summary(b"").sum {
        assert_eq!(owners[1].ask(&prefix(""), Some(since)).1.is_some(), since == 0);
        let (next, keys) = owners[0].ask(&prefix(""), Some(since));
        let keys = keys.expect("the log has every change");
        assert!((1..=110).contains(&keys.len()), "{}", keys.len());
        named.extend(keys);
        since = next;
    }
    assert_eq!(named.len(), 1_000);
}
