//! Property tests of dots, contexts, clocks and entries, and runs of the replication protocol model.

mod dot_set;
mod history;
mod mutants;
mod properties;

use super::testing::version_of;
use super::version::Version;
use super::{Actor, Dot, DotSet, Entry, Timestamp};
use bytes::Bytes;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};

/// A proptest configuration with a fixed seed and no failure file.
fn cases(cases: u32) -> Config {
    Config { cases, failure_persistence: None, rng_seed: RngSeed::Fixed(0x4845_4e47), ..Config::default() }
}

fn dot(actor: u64, counter: u64) -> Dot {
    Dot { actor: Actor(actor), counter }
}

/// A version whose content is determined by its dot, as in a correct system.
fn version(dot: Dot) -> Version {
    version_of(dot, dot.counter as u8 % 3, dot.counter as u32)
}

fn few_dots() -> impl Strategy<Value = Vec<Dot>> {
    prop::collection::vec((1..=3_u64, 1..=9_u64).prop_map(|(actor, counter)| dot(actor, counter)), 0..10)
}

/// An arbitrary well-formed entry. Its context may or may not list its live dots.
fn entry() -> impl Strategy<Value = Entry> {
    (few_dots(), few_dots())
        .prop_map(|(live, seen)| Entry::new(live.into_iter().map(version).collect::<Vec<_>>(), seen.into_iter().collect()))
}

/// An entry in which one dot may have different values or paths, as after a bug or corruption.
fn corrupt_entry() -> impl Strategy<Value = Entry> {
    let one = ((1..=2_u64, 1..=3_u64), 0..3_u8, 0..2_u32)
        .prop_map(|((actor, counter), leaf, number)| version_of(dot(actor, counter), leaf, number));
    (prop::collection::vec(one, 0..8), few_dots()).prop_map(|(versions, seen)| Entry::new(versions, seen.into_iter().collect()))
}

fn clock() -> impl Strategy<Value = DotSet> {
    few_dots().prop_map(|dots| dots.into_iter().collect())
}
