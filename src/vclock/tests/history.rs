//! Compares replicas, after every step, with a naive model that keeps each write's full causal history.

use super::*;
use crate::limits::SIBLINGS_MAX;
use rand::{RngExt, SeedableRng, rngs::ChaCha8Rng};
use std::collections::BTreeSet;

const OWNERS: usize = 3;
const KEYS: usize = 2;

/// A set of writes and deletes, by index.
type History = BTreeSet<usize>;

struct Write {
    past: History,
    /// `None` for a delete.
    dot: Option<Dot>,
}

/// A replica's real state and its model state (`history`).
#[derive(Clone, Default)]
struct Owner {
    clock: DotSet,
    entries: [Entry; KEYS],
    history: [History; KEYS],
    issued: u64,
}

impl Owner {
    fn filled(&self, key: usize) -> Entry {
        let mut entry = self.entries[key].clone();
        entry.fill(&self.clock);
        entry
    }
}

/// The dots of the known writes that are not in the causal past of another.
fn maximal(history: &History, writes: &[Write]) -> BTreeSet<Dot> {
    let superseded: History = history.iter().flat_map(|n| writes[*n].past.iter().copied()).collect();
    history.difference(&superseded).filter_map(|n| writes[*n].dot).collect()
}

#[derive(Default)]
struct Stats {
    steps: usize,
    siblings: usize,
    late: usize,
}

/// Runs random writes, deletes, anti-entropy exchanges and replication messages, which may be delayed, duplicated or lost.
fn run(seed: u64, stats: &mut Stats) {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut owners: Vec<Owner> = vec![Owner::default(); OWNERS];
    let (mut writes, mut in_flight): (Vec<Write>, Vec<(usize, Entry, History)>) = (Vec::new(), Vec::new());
    for _ in 0..rng.random_range(20..120) {
        let (local, key) = (rng.random_range(0..OWNERS), rng.random_range(0..KEYS));
        match rng.random_range(0..100) {
            0..45 => {
                let owner = &mut owners[local];
                // Use the local context, or one that a client read from another replica.
                let (context, past) = match rng.random_range(0..3) {
                    0 if !in_flight.is_empty() => {
                        let (read_key, entry, history) = &in_flight[rng.random_range(0..in_flight.len())];
                        let mut context = entry.context().clone();
                        entry.dots().for_each(|dot| context.insert(dot));
                        if *read_key == key { (context, history.clone()) } else { (DotSet::new(), History::new()) }
                    }
                    _ => (owner.filled(key).context().clone(), owner.history[key].clone()),
                };
                let dot = rng.random_bool(0.7).then(|| {
                    owner.issued += 1;
                    dot(local as u64, owner.issued)
                });
                let mut new_context = context;
                dot.into_iter().for_each(|dot| new_context.insert(dot));
                let written: Vec<Version> = dot.into_iter().map(version).collect();
                let entry = Entry::new(written, new_context);
                owner.entries[key].apply(entry, &mut owner.clock);
                owner.history[key].extend(past.iter().copied().chain([writes.len()]));
                writes.push(Write { past, dot });
            }
            45..70 => in_flight.push((key, owners[local].filled(key), owners[local].history[key].clone())),
            70..92 if !in_flight.is_empty() => {
                let at = rng.random_range(0..in_flight.len());
                let (key, entry, history) = if rng.random_bool(0.7) { in_flight.swap_remove(at) } else { in_flight[at].clone() };
                stats.late += usize::from(history.is_subset(&owners[local].history[key]));
                let owner = &mut owners[local];
                owner.entries[key].apply(entry, &mut owner.clock);
                owner.history[key].extend(history);
            }
            _ => {
                // An atomic anti-entropy pull: every key, then the clock.
                let from = owners[(local + 1) % OWNERS].clone();
                let owner = &mut owners[local];
                for key in 0..KEYS {
                    owner.entries[key].apply(from.filled(key), &mut owner.clock);
                    owner.history[key].extend(from.history[key].iter().copied());
                }
                owner.clock.union_with(&from.clock);
                owner.entries.iter_mut().for_each(|entry| entry.strip(&owner.clock));
            }
        }
        for owner in &owners {
            for key in 0..KEYS {
                let live: BTreeSet<Dot> = owner.entries[key].dots().collect();
                assert_eq!(live, maximal(&owner.history[key], &writes), "seed {seed}");
                assert!(live.iter().all(|dot| owner.clock.contains(*dot)), "seed {seed}");
                assert!(live.len() < SIBLINGS_MAX);
                stats.siblings += usize::from(live.len() > 1);
                stats.steps += 1;
            }
        }
    }
}

#[test]
fn replicas_hold_exactly_the_causally_maximal_writes() {
    let (mut stats, seeds) = (Stats::default(), 1_500);
    (0..seeds).for_each(|seed| run(seed, &mut stats));
    let percent = stats.siblings * 100 / stats.steps;
    println!(
        "{seeds} histories, {} states compared, {percent} % of them with siblings, {} late or repeated messages",
        stats.steps, stats.late
    );
    assert!(percent >= 10 && stats.late > 1_000, "too few siblings or late messages were generated");
}
