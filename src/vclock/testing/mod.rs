//! Deterministic generators for this module's property tests, and a model of the replication protocol.

pub(super) mod model;

use super::version::{Life, Version};
use super::{Actor, Dot, DotSet, Entry, Interval, Kind, Path, Timestamp};
use crate::vclock::ExpiresAt;
use bytes::Bytes;
use proptest::prelude::*;
use proptest::string::{RegexGeneratorStrategy, string_regex};
use proptest::test_runner::{Config, RngAlgorithm, TestCaseError, TestRng, TestRunner};
use std::cell::Cell;
use std::sync::LazyLock;

/// Short printable text. If the pattern itself were the strategy, proptest would compile it again for every value.
static PRINTABLE: LazyLock<RegexGeneratorStrategy<String>> = LazyLock::new(|| string_regex("\\PC{0,12}").unwrap());

/// Checks a property on `cases` inputs from a fixed seed, and prints how many ran.
pub(crate) fn check<S: Strategy>(label: &str, cases: u32, strategy: S, property: impl Fn(S::Value) -> Result<(), TestCaseError>) {
    let config = Config { cases, failure_persistence: None, max_shrink_iters: 4_000, ..Config::default() };
    let mut runner = TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha));
    let ran = Cell::new(0u32);
    let result = runner.run(&strategy, |case| {
        ran.set(ran.get() + 1);
        property(case)
    });
    if let Err(error) = result {
        panic!("{label}: {error}");
    }
    assert!(ran.get() >= cases, "{label}: only {} cases ran", ran.get());
    println!("{label}: {} cases", ran.get());
}

/// Member names: mostly from a small set so that documents overlap, plus JSON edge cases.
pub(super) fn name() -> impl Strategy<Value = String> {
    prop_oneof![
        6 => prop::sample::select(vec!["a", "b", "c", "ab", "abc", "name"]).prop_map(str::to_owned),
        3 => prop::sample::select(vec!["", "a.b", ".", "\\", "\\e", "\0", "\u{1}", "\0\u{1}a", "\"",
            "é", "名前", "\u{1F5FF}", " ", "\n",
            "$serde_json::private::Number", "$serde_json::private::RawValue"]).prop_map(str::to_owned),
        1 => &*PRINTABLE,
    ]
}

/// Paths of no more than four names.
pub(super) fn path() -> impl Strategy<Value = Path> {
    prop::collection::vec(name(), 0..5).prop_map(|names| Path::from_segments(names).unwrap())
}

/// Dots from a few actors and generations, and occasionally arbitrary ones.
pub(super) fn dot() -> impl Strategy<Value = Dot> {
    let typical = (1u64..4, 0u64..3, 1u64..200).prop_map(|(actor, generation, n)| Dot {
        actor: Actor(actor * 0x1234_5678_9abc_def1),
        counter: ((1_760_000_000 + generation * 977) << 32) + n,
    });
    let arbitrary = (any::<u64>(), any::<u64>()).prop_map(|(actor, counter)| Dot { actor: Actor(actor), counter });
    prop_oneof![9 => typical, 1 => arbitrary]
}

/// An arbitrary dot set.
pub(super) fn dot_set() -> impl Strategy<Value = DotSet> {
    let run = (dot(), prop_oneof![3 => 0u64..5, 1 => any::<u64>()]);
    prop::collection::vec(run, 0..12).prop_map(|runs| {
        let mut set = DotSet::new();
        for (dot, length) in runs {
            set.insert_interval(Interval { actor: dot.actor, first: dot.counter, last: dot.counter.saturating_add(length) });
        }
        set
    })
}

/// An arbitrary version. Its value need not be valid for its kind.
pub(super) fn version(path: impl Strategy<Value = Path>) -> impl Strategy<Value = Version> {
    use Kind::*;
    let kind = prop::sample::select(vec![Bytes, Scalar, Array, EmptyMap, Amount, Element, Term, Typed]);
    let time = prop_oneof![4 => (0u64..5_000_000).prop_map(|ms| (1_760_000_000_000 + ms) << 16), 1 => any::<u64>()];
    let expiry = prop_oneof![4 => Just(0), 1 => 1u64..u64::MAX];
    let value = prop::collection::vec(any::<u8>(), 0..20);
    let life = prop_oneof![6 => Just(0), 1 => Just(1 << 56), 1 => any::<u64>()];
    let whole = prop_oneof![5 => Just(0), 2 => 1..=WHOLES, 1 => 0..1_u64 << 48];
    (dot(), path, kind, value, time, expiry, life, whole).prop_map(|(dot, path, kind, value, time, expiry_ms, life, whole)| {
        let whole = whole_of(&path, whole);
        Version {
            dot,
            path,
            kind,
            value: value.into(),
            time: Timestamp(time),
            expires_at: ExpiresAt::from_stored(expiry_ms),
            life: Life(Timestamp(life)),
            whole,
        }
    })
}

/// Any entry: empty ones, plain ones, plain ones with a context, documents of up to 60 leaves, siblings.
pub(super) fn entry() -> impl Strategy<Value = Entry> {
    let context = || prop_oneof![2 => Just(DotSet::new()), 3 => dot_set()];
    let plain = (version(Just(Path::ROOT)), context()).prop_map(|(version, context)| Entry::new(vec![version], context));
    let leaves = (prop::collection::vec(version(path()), 0..60), context()).prop_map(|(mut versions, context)| {
        versions.sort_by_key(|version| version.dot);
        versions.dedup_by_key(|version| version.dot);
        Entry::new(versions, context)
    });
    prop_oneof![1 => plain, 3 => leaves]
}

/// Mutated valid encodings, and occasionally random bytes.
pub(super) fn mangled(valid: impl Strategy<Value = Bytes>) -> impl Strategy<Value = Vec<u8>> {
    #[derive(Clone, Debug)]
    enum Corruption {
        Flip(prop::sample::Index, u8),
        Put(prop::sample::Index, u8),
        Truncate(prop::sample::Index),
        Drop(prop::sample::Index),
        Insert(prop::sample::Index, u8),
        Extend(Vec<u8>),
    }
    use Corruption::*;
    let index = any::<prop::sample::Index>;
    let corruption = prop_oneof![
        4 => (index(), 0u8..8).prop_map(|(at, bit)| Flip(at, bit)),
        3 => (index(), prop_oneof![Just(0), Just(1), Just(0x7f), Just(0x80), Just(0xff), any::<u8>()])
            .prop_map(|(at, byte)| Put(at, byte)),
        1 => index().prop_map(Truncate),
        1 => index().prop_map(Drop),
        1 => (index(), any::<u8>()).prop_map(|(at, byte)| Insert(at, byte)),
        1 => prop::collection::vec(any::<u8>(), 1..10).prop_map(Extend),
    ];
    let corrupted = (valid, prop::collection::vec(corruption, 1..4)).prop_map(|(valid, corruptions)| {
        let mut bytes = valid.to_vec();
        for corruption in corruptions {
            let len = bytes.len().max(1);
            match corruption {
                Flip(at, bit) => bytes.iter_mut().skip(at.index(len)).take(1).for_each(|byte| *byte ^= 1 << bit),
                Put(at, byte) => bytes.iter_mut().skip(at.index(len)).take(1).for_each(|old| *old = byte),
                Truncate(at) => bytes.truncate(at.index(len)),
                Drop(at) if !bytes.is_empty() => drop(bytes.remove(at.index(len))),
                Drop(_) => {}
                Insert(at, byte) => bytes.insert(at.index(len).min(bytes.len()), byte),
                Extend(more) => bytes.extend(more),
            }
        }
        bytes
    });
    prop_oneof![4 => corrupted, 1 => prop::collection::vec(any::<u8>(), 0..80)]
}

/// A version of the given leaf with `number` as its value.
pub(super) fn version_of(dot: Dot, leaf: u8, number: u32) -> Version {
    let (kind, value) = (Kind::Scalar, Bytes::from([&[leaf][..], &number.to_be_bytes()[..]].concat()));
    Version {
        dot,
        path: path_of(leaf),
        kind,
        value,
        time: Timestamp(number.into()),
        expires_at: ExpiresAt::NEVER,
        life: Life::OWN,
        whole: Default::default(),
    }
}

/// The leaf and the number of a version made by `version_of`.
fn leaf_and_number(version: &Version) -> (u8, u32) {
    let value = &version.value;
    (value[0], u32::from_be_bytes([value[1], value[2], value[3], value[4]]))
}

/// The path of a leaf; leaf 0 is the whole value.
fn path_of(leaf: u8) -> Path {
    let encoded = if leaf == 0 { Bytes::new() } else { Bytes::from(vec![b'a' + leaf, 0]) };
    Path::from_encoded(encoded).expect("a path of at most one segment")
}

/// Two whole values at the root, and two at each of the next two levels.
const WHOLES: u64 = 6;

/// One of the [`WHOLES`] that a leaf can be part of, or else what is stored as this number.
fn whole_of(leaf: &Path, number: u64) -> super::Whole {
    if !(1..=WHOLES).contains(&number) {
        return super::Whole::from_stored(number).unwrap();
    }

    let path = leaf.ancestors().nth((number as usize - 1) / 2).unwrap_or_else(|| leaf.clone());
    let time = Timestamp(twox_hash::XxHash3_64::oneshot(path.as_bytes()));
    super::Whole::new(&path, Dot { actor: Actor(1), counter: number % 2 }, time)
}
