//! Applies the simulator's oracles to the responses of a real cluster, after it has healed and converged.

use super::recorder::parse_key;
use crate::history::{History, KeyId, Values};
use crate::oracle::siblings::HealedKey;
use crate::oracle::{Violation, reads, siblings};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// Observations of the final state.
#[derive(Clone, Default, Debug)]
pub struct FinalState {
    /// For each key, every observer and the live values that it returned.
    pub states: BTreeMap<KeyId, Vec<(String, Values)>>,
    /// Each scan's observer and keys.
    pub listings: Vec<(String, Vec<Bytes>)>,
}

impl FinalState {
    /// Records the live values that `observer` returned for `key`.
    pub fn record(&mut self, observer: String, key: KeyId, live: Values) {
        self.states.entry(key).or_default().push((observer, live));
    }

    /// True if all observers agree on every key.
    pub fn is_agreed(&self) -> bool {
        self.states.values().all(|states| states.iter().all(|(_, live)| *live == states[0].1))
    }
}

/// Faults that weaken the guarantees.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Allowances {
    /// A disk was lost or rolled back.
    pub disks_lost: bool,
    /// A peer started from a stale data directory, which it cannot detect until it contacts another peer.
    pub stale_disk_restored: bool,
    /// A wall clock jumped.
    pub clocks_jumped: bool,
}

/// Checks a history with network faults only. `replicas` is N.
///
/// The lost-write and sibling oracles reject lost acknowledged writes, resurrected values and phantoms; the convergence oracle
/// requires all observers to agree; the session and quorum-read oracles check the read guarantees.
pub fn check_history(history: &History, final_state: &FinalState, replicas: usize) -> Vec<Violation> {
    check_history_with(Allowances::default(), history, 0, final_state, replicas)
}

/// Like `check_history`, allowing for `allowances`. Reads are checked from index `first_read` on.
pub fn check_history_with(
    allowances: Allowances,
    history: &History,
    first_read: usize,
    final_state: &FinalState,
    replicas: usize,
) -> Vec<Violation> {
    let min_acks = if allowances.disks_lost { replicas / 2 + 1 } else { 1 };
    let mut violations = reads::check_from(history, first_read, replicas, min_acks);
    violations.retain(|violation| !allowances.stale_disk_restored || violation.oracle != "quorum-read");
    for (key, states) in &final_state.states {
        let distinct: BTreeSet<&Values> = states.iter().map(|(_, live)| live).collect();
        for live in &distinct {
            let Allowances { disks_lost, clocks_jumped, .. } = allowances;
            let (live, clocks_agree) = ((*live).clone(), !clocks_jumped);
            let healed = HealedKey { key: *key, live, replicas, disks_lost, clocks_agree, wall_ms: 0 };
            violations.extend(siblings::check(history, &healed));
        }
        if distinct.len() > 1 {
            violations.push(Violation::new("convergence", format!("peers disagree about key {}: {states:?}", key.0)));
        }
    }
    violations.extend(final_state.listings.iter().flat_map(|(observer, names)| check_listing(observer, names, final_state)));
    violations
}

/// Checks that a scan returned exactly the live keys, each once.
pub fn check_listing(observer: &str, names: &[Bytes], final_state: &FinalState) -> Vec<Violation> {
    let mut violations = Vec::new();
    let mut listed = BTreeSet::new();
    for name in names {
        match parse_key(name).filter(|key| final_state.states.contains_key(key)) {
            Some(key) if listed.insert(key) => {}
            Some(key) => violations.push(Violation::new("convergence", format!("{observer} lists a key twice: {}", key.0))),
            None => violations.push(Violation::new("phantom", format!("{observer} lists {name:?}, which was never written"))),
        }
    }
    for (key, states) in &final_state.states {
        let is_live = states.iter().any(|(_, live)| !live.is_empty());
        let problem = match (is_live, listed.contains(key)) {
            (true, false) => "does not list a live key",
            (false, true) => "lists a deleted key",
            _ => continue,
        };
        violations.push(Violation::new("convergence", format!("{observer} {problem}: {}", key.0)));
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Expiry, Outcome, Read, Scope, ValueId, Write};

    const LOADED: u64 = 1;
    const LEFT: u64 = 2;
    const RIGHT: u64 = 3;

    fn ids(values: &[u64]) -> Values {
        values.iter().map(|value| ValueId(*value)).collect()
    }

    fn write(history: &mut History, key: u16, value: Option<u64>, context: &[u64]) {
        let at = history.writes().len() as u64 * 10_000;
        history.invoke(Write {
            client: 0,
            key: KeyId(key),
            scope: Scope::Whole,
            values: value.map(|value| (String::new(), ValueId(value))).into_iter().collect(),
            context: Some(ids(context)),
            expiry: Expiry::default(),
            invoked: at,
            until: at + 5_000,
            is_retried: false,
            outcome: Outcome::Acked { at: at + 5_000, w: 2 },
            covered: ids(context),
        });
    }

    /// A history in which both sides overwrote key 0 and one deleted key 1. All peers then return `one` and `other` for them and
    /// list `keys`.
    fn scenario(one: &[u64], other: &[u64], keys: &[&'static str]) -> (History, FinalState) {
        let (mut history, mut final_state) = (History::default(), FinalState::default());
        write(&mut history, 0, Some(LOADED), &[]);
        write(&mut history, 0, Some(LEFT), &[LOADED]);
        write(&mut history, 0, Some(RIGHT), &[LOADED]);
        write(&mut history, 1, Some(11), &[]);
        write(&mut history, 1, None, &[11]);
        for observer in ["peer-1", "peer-2"] {
            final_state.record(observer.to_string(), KeyId(0), ids(one));
            final_state.record(observer.to_string(), KeyId(1), ids(other));
            final_state.listings.push((observer.to_string(), keys.iter().map(|key| Bytes::from_static(key.as_bytes())).collect()));
        }
        (history, final_state)
    }

    fn oracles((history, final_state): (History, FinalState)) -> BTreeSet<&'static str> {
        check_history(&history, &final_state, 3).into_iter().map(|violation| violation.oracle).collect()
    }

    #[test]
    fn expected_siblings_and_deletes_are_accepted() {
        assert_eq!(oracles(scenario(&[LEFT, RIGHT], &[], &["key:0"])), BTreeSet::new());
    }

    #[test]
    fn a_lost_write_is_refused() {
        assert_eq!(oracles(scenario(&[LEFT], &[], &["key:0"])), BTreeSet::from(["lost-write"]));
        assert_eq!(oracles(scenario(&[], &[], &[])), BTreeSet::from(["lost-write"]));
    }

    #[test]
    fn resurrected_values_are_refused() {
        assert_eq!(oracles(scenario(&[LOADED, LEFT, RIGHT], &[], &["key:0"])), BTreeSet::from(["false-sibling"]));
        assert_eq!(oracles(scenario(&[LEFT, RIGHT], &[11], &["key:0", "key:1"])), BTreeSet::from(["resurrection"]));
    }

    #[test]
    fn phantom_values_are_refused() {
        assert_eq!(oracles(scenario(&[LEFT, RIGHT, 99], &[], &["key:0"])), BTreeSet::from(["phantom"]));
        assert_eq!(oracles(scenario(&[LEFT, RIGHT, 11], &[], &["key:0"])), BTreeSet::from(["phantom"]));
    }

    #[test]
    fn a_listing_that_lacks_a_key_or_has_one_too_many_is_refused() {
        assert_eq!(oracles(scenario(&[LEFT, RIGHT], &[], &[])), BTreeSet::from(["convergence"]));
        assert_eq!(oracles(scenario(&[LEFT, RIGHT], &[], &["key:0", "key:1"])), BTreeSet::from(["convergence"]));
        assert_eq!(oracles(scenario(&[LEFT, RIGHT], &[], &["key:0", "nonsense"])), BTreeSet::from(["phantom"]));
    }

    #[test]
    fn peers_that_disagree_are_refused() {
        let (history, mut final_state) = scenario(&[LEFT, RIGHT], &[], &["key:0"]);
        final_state.record("peer-3".to_string(), KeyId(0), ids(&[RIGHT]));
        assert_eq!(oracles((history, final_state)), BTreeSet::from(["lost-write", "convergence"]));
    }

    #[test]
    fn a_read_that_has_missed_an_acknowledged_write_is_refused() {
        let (mut history, final_state) = scenario(&[LEFT, RIGHT], &[], &["key:0"]);
        let (client, path, session) = (0, String::new(), Values::new());
        let (invoked, ended) = (60_000, 70_000);
        history.record_read(Read { client, key: KeyId(0), path, r: 3, invoked, ended, wall_ms: 0, shown: ids(&[LOADED]), session });
        assert_eq!(oracles((history, final_state)), BTreeSet::from(["quorum-read"]));
    }
}
