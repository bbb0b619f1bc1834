//! The session and quorum-read oracles, and the phantom check, for every read. A read must reflect both the values that a write set
//! and those it superseded or deleted.
//!
//! Regular reads are guaranteed in sync mode `always` (the caller's responsibility) with overlapping quorums; under disk loss, only
//! for writes acknowledged by a majority of owners. A session may have seen an unacknowledged version held by a single disk. Once
//! that disk is lost and the generation's clock gaps are sealed, the version is indistinguishable from a superseded one. Only such
//! versions are exempt, and only after the loss ([`History::may_be_lost`]).

use super::siblings::phantoms;
use super::{Violation, explained, surely_replaces};
use crate::history::{History, Outcome, Read, Scope, ValueId, Values, Write, contains};

/// Checks every read. `replicas` is N. Writes acknowledged by fewer than `min_acks` owners need not be visible.
pub fn check(history: &History, replicas: usize, min_acks: usize) -> Vec<Violation> {
    check_from(history, 0, replicas, min_acks)
}

/// Like `check`, starting at read number `first`.
pub fn check_from(history: &History, first: usize, replicas: usize, min_acks: usize) -> Vec<Violation> {
    history.reads()[first..].iter().flat_map(|read| check_read(history, read, (replicas, min_acks))).collect()
}

fn check_read(history: &History, read: &Read, (replicas, min_acks): (usize, usize)) -> Vec<Violation> {
    let when = format!("read by client {} at {} ms", read.client, read.invoked / 1_000);
    let mut violations = phantoms(history, read.key, &read.shown, &when);
    violations.extend(check_not_from_future(history, read, &when));
    violations.extend(check_within_path(history, read, &when));
    // The write that superseded a leaf may lie outside the requested path.
    let explained = explained(history, (read.key, &read.path), &read.shown, read.ended, read.wall_ms);
    for write in history.of_key(read.key) {
        let Outcome::Acked { at, w } = write.outcome else { continue };
        if at >= read.invoked || w < min_acks || w + read.r <= replicas {
            continue;
        }
        let requested = write.values.iter().filter(|(path, _)| contains(&read.path, path));
        for (path, value) in requested.filter(|(_, value)| !explained.contains(value)) {
            let key = read.key.0;
            let what = format!(
                "{value} of key {key} path `{path}`, acknowledged at {} ms, was not seen ({when}): {:?}",
                at / 1_000,
                read.shown
            );
            violations.push(Violation::new("quorum-read", what));
        }
        for value in superseded_by(history, write).intersection(&read.shown) {
            let key = read.key.0;
            let what =
                format!("{value} of key {key}, replaced by a write acknowledged at {} ms, was returned ({when})", at / 1_000);
            violations.push(Violation::new("quorum-read", what));
        }
    }
    for value in &read.session {
        let Some((_, path)) = history.write_of(*value) else { continue };
        let is_lost = || history.may_be_lost(*value, read.ended, min_acks);
        if contains(&read.path, path) && !explained.contains(value) && !is_lost() {
            let what =
                format!("the session had seen {value} of key {}, but the response lacks it ({when}): {:?}", read.key.0, read.shown);
            violations.push(Violation::new("session", what));
        }
    }
    violations
}

/// The values that must be absent on every replica that applied this write. A patch supersedes only values live at its coordinator;
/// the rest of its context was superseded by other writes, with their own quorums.
fn superseded_by(history: &History, write: &Write) -> Values {
    let by_context = write.scope == Scope::Whole;
    let mut gone = surely_replaces(history, write);
    gone.retain(|value| by_context || write.covered.contains(value));
    gone
}

fn check_not_from_future(history: &History, read: &Read, when: &str) -> Option<Violation> {
    let early = read.shown.iter().find(|value| history.write_of(**value).is_some_and(|(write, _)| write.invoked > read.ended))?;
    Some(Violation::new("phantom", format!("{early} was returned before it was written ({when})")))
}

/// A path read may return only values at, below or above that path.
fn check_within_path(history: &History, read: &Read, when: &str) -> Vec<Violation> {
    let check = |value: &ValueId| {
        let (_, path) = history.write_of(*value)?;
        let is_outside = !contains(&read.path, path) && !contains(path, &read.path);
        let what = || format!("{value} of key {} path `{path}` was returned at `{}` ({when})", read.key.0, read.path);
        is_outside.then(|| Violation::new("phantom", what()))
    };
    read.shown.iter().filter_map(check).collect()
}
