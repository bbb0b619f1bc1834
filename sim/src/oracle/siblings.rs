//! The lost-write and sibling oracles after healing: no lost writes, resurrected values or phantoms.

use super::{Violation, explained, surely_replaces};
use crate::history::{History, KeyId, Outcome, Scope, ValueId, Values, Write};

/// The final state of one key, and the run conditions that affect its checks.
#[derive(Clone, Debug)]
pub struct HealedKey {
    /// The key.
    pub key: KeyId,
    /// The values that are live.
    pub live: Values,
    /// How many replicas the key has (N).
    pub replicas: usize,
    /// Whether a disk was lost or corrupted.
    pub disks_lost: bool,
    /// True if no wall clock ever jumped: then a write that began after another has the later timestamp.
    pub clocks_agree: bool,
    /// The highest wall-clock reading of the run (Unix milliseconds); may be 0 if nothing expires.
    pub wall_ms: u64,
}

/// Checks the final state of a key.
pub fn check(history: &History, state: &HealedKey) -> Vec<Violation> {
    let mut violations = Vec::new();
    violations.extend(phantoms(history, state.key, &state.live, "after healing"));
    violations.extend(lost(history, state));
    violations.extend(resurrected(history, state));
    violations.extend(superseded_unseen(history, state));
    if state.disks_lost {
        // A lost disk may have held the only record that one value superseded another. That can add siblings but never lose a
        // value.
        violations.retain(|violation| violation.oracle != "false-sibling");
    } else {
        violations.extend(blind_write_survivors(history, state));
    }
    violations
}

/// Reports values that were never written to this key, or whose write was rejected.
pub fn phantoms(history: &History, key: KeyId, live: &Values, when: &str) -> Vec<Violation> {
    let check = |value| match history.write_of(value) {
        None => Some(format!("{value} of key {} was never written ({when})", key.0)),
        Some((write, _)) if write.key != key => {
            Some(format!("{value} was written to key {} and is in key {} ({when})", write.key.0, key.0))
        }
        Some((write, _)) if write.outcome == Outcome::Refused => {
            Some(format!("{value} of key {} is live, although its write was rejected ({when})", key.0))
        }
        Some(_) => None,
    };
    live.iter().filter_map(|value| check(*value)).map(|what| Violation::new("phantom", what)).collect()
}

/// Reports a document that has fields of several whole puts. `shown` are the values in one document of a response.
pub fn blend(history: &History, key: KeyId, shown: &Values) -> Option<Violation> {
    let puts = shown.iter().filter_map(|value| history.write_of(*value)).filter(|(write, _)| write.scope == Scope::Whole);
    let firsts: Values = puts.map(|(put, _)| put.values[0].1).collect();
    (firsts.len() > 1).then(|| Violation::new("blend", format!("{shown:?} of key {} are one document, which nobody wrote", key.0)))
}

/// Lost-write oracle: every acknowledged value is live or may have been superseded.
fn lost(history: &History, state: &HealedKey) -> Vec<Violation> {
    let explained = explained(history, (state.key, ""), &state.live, u64::MAX, state.wall_ms);
    let acked = history.of_key(state.key).filter(|write| write.is_acked());
    let missing = acked.flat_map(|write| &write.values).filter(|(_, value)| !explained.contains(value));
    let what =
        |path: &str, value| format!("LOST {value}, acknowledged, of key {} path `{path}`; left {:?}", state.key.0, state.live);
    missing.map(|(path, value)| Violation::new("lost-write", what(path, value))).collect()
}

/// Sibling oracle: no live value was superseded by a write that took effect.
///
/// A write took effect if it was acknowledged, or if one of its values is live or was read. Each write is checked against the
/// values that it superseded directly, which covers a chain of writes link by link.
fn resurrected(history: &History, state: &HealedKey) -> Vec<Violation> {
    let shown: Values =
        history.reads().iter().filter(|read| read.key == state.key).flat_map(|read| read.shown.iter().copied()).collect();
    let has_effect = |write: &&Write| {
        let is_seen = write.values.iter().any(|(_, value)| state.live.contains(value) || shown.contains(value));
        write.is_acked() || is_seen
    };
    let mut violations = Vec::new();
    for write in history.of_key(state.key).filter(has_effect) {
        let survivors: Vec<_> = surely_replaces(history, write).intersection(&state.live).copied().collect();
        if !survivors.is_empty() {
            let by = describe(write);
            let what = format!(
                "{survivors:?} of key {} is live, though {by} had seen and replaced it; live {:?}",
                state.key.0, state.live
            );
            violations.push(Violation::new(if write.is_removal() { "resurrection" } else { "false-sibling" }, what));
        }
    }
    violations
}

/// A write supersedes only values in its causal context, including those already superseded there. Without this check, a receipt
/// could excuse the loss of a concurrent write.
fn superseded_unseen(history: &History, state: &HealedKey) -> Vec<Violation> {
    let mut violations = Vec::new();
    for write in history.of_key(state.key).filter(|write| write.scope == Scope::Whole && !write.is_retried) {
        let (Some(context), true) = (&write.context, write.is_acked()) else { continue };
        if write.covered.is_subset(context) {
            continue;
        }
        let seen = explained(history, (state.key, ""), context, write.invoked, state.wall_ms);
        let unseen: Vec<_> = write.covered.difference(&seen).collect();
        if !unseen.is_empty() {
            let what = format!("{} superseded {unseen:?} of key {}, which its context had not seen", describe(write), state.key.0);
            violations.push(Violation::new("swallowed-write", what));
        }
    }
    violations
}

/// A blind write supersedes every write acknowledged earlier by an overlapping quorum. This is checked only for deletes and for
/// writes whose values are all still live, since a replica where the write is already superseded reports no siblings. Clocks must
/// also agree: a write never supersedes a later timestamp, or two writes could supersede each other.
fn blind_write_survivors(history: &History, state: &HealedKey) -> Vec<Violation> {
    let mut violations = Vec::new();
    for write in history.of_key(state.key).filter(|write| write.context.is_none()) {
        let Outcome::Acked { w, .. } = write.outcome else { continue };
        // A removed path may leave an empty object, which may have been replaced.
        let is_whole = write.scope == Scope::Whole || !write.is_removal();
        if !is_whole || !write.values.iter().all(|(_, value)| state.live.contains(value)) {
            continue;
        }
        for earlier in history.of_key(state.key) {
            let Outcome::Acked { at, w: theirs } = earlier.outcome else { continue };
            let is_earlier = write.is_removal() || (state.clocks_agree && at / 1_000 < write.invoked / 1_000);
            if at >= write.invoked || !is_earlier || w + theirs <= state.replicas {
                continue;
            }
            // A patch never replaces bytes. If its coordinator has missed them, they become a sibling.
            let is_spared = |value: ValueId| write.scope != Scope::Whole && history.is_opaque(value);
            let replaced = earlier.values.iter().filter(|(path, value)| write.scope.replaces(path) && !is_spared(*value));
            let left = replaced.filter(|(_, value)| state.live.contains(value));
            violations.extend(left.map(|(_, value)| {
                let by = describe(write);
                let what = format!(
                    "{value} of key {} was acknowledged before {by}, a blind write that failed to supersede it",
                    state.key.0
                );
                Violation::new("blind-write", what)
            }));
        }
    }
    violations
}

fn describe(write: &Write) -> String {
    let values: Vec<String> = write.values.iter().map(|(path, value)| format!("{value} at `{path}`")).collect();
    let what = if values.is_empty() { "the removal".to_string() } else { format!("the write of {}", values.join(", ")) };
    format!("{what} of client {} at {} ms ({:?})", write.client, write.invoked / 1_000, write.outcome)
}

#[cfg(test)]
mod tests {
    use super::super::reads;
    use super::*;
    use crate::history::{Expiry, Read, Target, WriteId};

    const KEY: KeyId = KeyId(0);

    struct Fixture {
        history: History,
        time: u64,
    }

    impl Fixture {
        fn new() -> Fixture {
            Fixture { history: History::default(), time: 0 }
        }

        fn write(&mut self, scope: Scope, values: &[(&str, u64)], context: Option<&[u64]>, outcome: Option<bool>, covered: &[u64]) {
            self.time += 10_000;
            let outcome = match outcome {
                Some(true) => Outcome::Acked { at: self.time + 5_000, w: 2 },
                Some(false) => Outcome::Refused,
                None => Outcome::Unknown,
            };
            self.history.invoke(Write {
                client: 1,
                key: KEY,
                scope,
                values: values.iter().map(|(path, value)| (path.to_string(), ValueId(*value))).collect(),
                context: context.map(ids),
                expiry: Expiry::default(),
                invoked: self.time,
                until: self.time + 8_000,
                is_retried: false,
                outcome,
                covered: ids(covered),
            });
        }

        fn put(&mut self, value: u64, context: Option<&[u64]>, outcome: Option<bool>, covered: &[u64]) {
            self.write(Scope::Whole, &[("", value)], context, outcome, covered);
        }

        fn check(&self, live: &[u64]) -> Vec<&'static str> {
            self.check_at(live, 0)
        }

        fn check_at(&self, live: &[u64], wall_ms: u64) -> Vec<&'static str> {
            let state = HealedKey { key: KEY, live: ids(live), replicas: 3, disks_lost: false, clocks_agree: true, wall_ms };
            check(&self.history, &state).into_iter().map(|violation| violation.oracle).collect()
        }
    }

    fn ids(values: &[u64]) -> Values {
        values.iter().map(|value| ValueId(*value)).collect()
    }

    fn paths(path: &str, is_removal: bool) -> Scope {
        Scope::Paths(vec![Target { path: path.into(), is_removal }])
    }

    #[test]
    fn a_quiet_history_is_accepted() {
        let mut fixture = Fixture::new();
        fixture.put(1, None, Some(true), &[]);
        fixture.put(2, Some(&[1]), Some(true), &[1]);
        fixture.put(3, None, None, &[]);
        assert!(fixture.check(&[2]).is_empty() && fixture.check(&[3]).is_empty());
        assert!(fixture.check(&[2, 3]).is_empty(), "an unknown write may remain as a sibling");
    }

    #[test]
    fn detects_a_lost_write() {
        let mut fixture = Fixture::new();
        fixture.put(1, None, Some(true), &[]);
        assert_eq!(fixture.check(&[]), ["lost-write"]);
        fixture.put(2, Some(&[]), Some(true), &[]);
        assert_eq!(fixture.check(&[2]), ["lost-write"], "a concurrent write does not supersede it");
        assert!(fixture.check(&[1, 2]).is_empty());
    }

    #[test]
    fn an_unknown_write_excuses_only_what_began_before_its_end() {
        let mut fixture = Fixture::new();
        fixture.put(1, None, None, &[]);
        fixture.put(2, None, Some(true), &[]);
        assert_eq!(fixture.check(&[1]), ["lost-write"]);
    }

    #[test]
    fn detects_a_false_sibling() {
        let mut fixture = Fixture::new();
        fixture.put(1, None, Some(true), &[]);
        fixture.put(2, Some(&[1]), Some(true), &[1]);
        assert_eq!(fixture.check(&[1, 2]), ["false-sibling"]);
        assert_eq!(fixture.check(&[1]), ["lost-write", "false-sibling"]);
    }

    #[test]
    fn detects_a_resurrected_value() {
        let mut fixture = Fixture::new();
        fixture.put(1, None, Some(true), &[]);
        fixture.write(Scope::Whole, &[], Some(&[1]), Some(true), &[1]);
        assert!(fixture.check(&[]).is_empty());
        assert_eq!(fixture.check(&[1]), ["resurrection"]);
    }

    #[test]
    fn expiry_neither_removes_siblings_nor_resurrects_values() {
        let mut fixture = Fixture::new();
        fixture.put(1, None, Some(true), &[]);
        fixture.put(2, Some(&[1]), Some(true), &[1]);
        fixture.put(3, Some(&[]), Some(true), &[]);
        fixture.history.write_mut(WriteId(1)).expiry = Expiry { ttl_ms: 10, at_ms: 1_000, is_known: true };
        assert!(
            fixture.check_at(&[2, 3], 999).is_empty() && fixture.check_at(&[2, 3], 5_000).is_empty(),
            "the expiry oracle checks visibility"
        );
        assert_eq!(
            fixture.check_at(&[3], 999),
            ["lost-write", "lost-write"],
            "before the expiry, it and the value that it superseded count as lost"
        );
        assert!(fixture.check_at(&[3], 1_000).is_empty(), "the superseded value stays superseded");
        assert_eq!(fixture.check_at(&[], 1_000), ["lost-write"], "the sibling is lost");
        assert_eq!(fixture.check_at(&[1, 3], 1_000), ["false-sibling"], "the superseded value is resurrected");
    }

    #[test]
    fn detects_a_phantom() {
        let mut fixture = Fixture::new();
        fixture.put(1, None, Some(false), &[]);
        assert_eq!(fixture.check(&[1]), ["phantom"]);
        assert_eq!(fixture.check(&[77]), ["phantom"]);
    }

    #[test]
    fn detects_a_blind_write_that_leaves_an_earlier_value() {
        let mut fixture = Fixture::new();
        fixture.put(1, None, Some(true), &[]);
        fixture.put(2, None, Some(true), &[]);
        assert_eq!(fixture.check(&[1, 2]), ["blind-write"]);
        fixture.write(Scope::Whole, &[], None, Some(true), &[]);
        assert_eq!(fixture.check(&[2]), ["lost-write", "blind-write"]);
    }

    #[test]
    fn detects_a_document_with_fields_of_two_puts() {
        let mut fixture = Fixture::new();
        fixture.write(Scope::Whole, &[("a", 1), ("b", 2)], None, Some(true), &[]);
        fixture.write(Scope::Whole, &[("c", 3)], Some(&[]), Some(true), &[]);
        fixture.write(paths("d", false), &[("d", 4)], None, Some(true), &[]);
        let is_blend = |shown: &[u64]| blend(&fixture.history, KEY, &ids(shown)).is_some();
        assert!(!is_blend(&[1, 2, 4]) && !is_blend(&[3, 4]) && is_blend(&[1, 3]));
    }

    #[test]
    fn a_patch_replaces_its_path_alone() {
        let mut fixture = Fixture::new();
        fixture.write(Scope::Whole, &[("a", 1), ("b", 2)], None, Some(true), &[]);
        fixture.write(paths("a", false), &[("a", 3)], Some(&[1, 2]), Some(true), &[1]);
        assert!(fixture.check(&[2, 3]).is_empty());
        assert_eq!(fixture.check(&[3]), ["lost-write"], "the other path is lost");
        assert_eq!(fixture.check(&[1, 2, 3]), ["false-sibling"]);
    }

    #[test]
    fn detects_a_resurrected_path() {
        let mut fixture = Fixture::new();
        fixture.write(Scope::Whole, &[("a", 1), ("c.x", 2)], None, Some(true), &[]);
        fixture.write(paths("c", true), &[], Some(&[1, 2]), Some(true), &[2]);
        assert!(fixture.check(&[1]).is_empty());
        assert_eq!(fixture.check(&[1, 2]), ["resurrection"]);
    }

    #[test]
    fn detects_a_read_that_misses_an_acknowledged_write() {
        let mut fixture = Fixture::new();
        fixture.put(1, None, Some(true), &[]);
        let mut read = Read {
            client: 2,
            key: KEY,
            path: String::new(),
            r: 2,
            invoked: 100_000,
            ended: 110_000,
            wall_ms: 0,
            shown: ids(&[1]),
            session: Values::new(),
        };
        fixture.history.record_read(read.clone());
        assert!(reads::check(&fixture.history, 3, 1).is_empty());
        read.shown = Values::new();
        fixture.history.record_read(read.clone());
        assert_eq!(reads::check(&fixture.history, 3, 1).len(), 1);
        read.r = 1;
        read.session = ids(&[1]);
        fixture.history.record_read(read);
        assert_eq!(reads::check(&fixture.history, 3, 1).last().map(|violation| violation.oracle), Some("session"));
    }

    #[test]
    fn session_check_exempts_only_values_held_solely_by_a_lost_disk() {
        let (majority, acked_by_one) = (2, Some(Outcome::Acked { at: 15_000, w: 1 }));
        let acked_by_two = Some(Outcome::Acked { at: 15_000, w: 2 });
        for (outcome, lost_at, found) in [
            (None, Some(90_000), 0),
            (acked_by_one, Some(90_000), 0),
            (acked_by_two, Some(90_000), 1),
            (None, Some(110_001), 1),
            (None, None, 1),
        ] {
            let mut fixture = Fixture::new();
            fixture.put(1, None, None, &[]);
            outcome.into_iter().for_each(|outcome| fixture.history.write_mut(WriteId(0)).outcome = outcome);
            lost_at.into_iter().for_each(|at| fixture.history.record_lost(ValueId(1), at));
            fixture.history.record_read(Read {
                client: 2,
                key: KEY,
                path: String::new(),
                r: 1,
                invoked: 100_000,
                ended: 110_000,
                wall_ms: 0,
                shown: Values::new(),
                session: ids(&[1]),
            });
            let violations = reads::check(&fixture.history, 3, majority);
            assert_eq!(
                violations.iter().map(|violation| violation.oracle).collect::<Vec<_>>(),
                vec!["session"; found],
                "{outcome:?}"
            );
        }
    }

    #[test]
    fn detects_a_read_of_a_superseded_value() {
        let mut fixture = Fixture::new();
        fixture.put(1, None, Some(true), &[]);
        fixture.write(Scope::Whole, &[], Some(&[1]), Some(true), &[1]);
        let read = |shown: &[u64], r| Read {
            client: 2,
            key: KEY,
            path: String::new(),
            r,
            invoked: 100_000,
            ended: 110_000,
            wall_ms: 0,
            shown: ids(shown),
            session: Values::new(),
        };
        for (shown, r, min_acks, found) in [(&[][..], 2, 1, 0), (&[1], 1, 1, 0), (&[1], 2, 3, 0), (&[1], 2, 1, 1)] {
            let mut history = fixture.history.clone();
            history.record_read(read(shown, r));
            assert_eq!(reads::check(&history, 3, min_acks).len(), found, "{shown:?} by R={r}");
        }
    }
}
