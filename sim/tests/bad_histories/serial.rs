//! Serial and fairness oracles: early expiries, refused removals, wrong evictions and starved peers.

use sim::oracle::fairness::{Command, Run, Turns};
use sim::oracle::serial::{History, LeaseRead, Refusal};
use sim::oracle::serial_cache::Access::{self, Create, Persist, Read, Replace};
use sim::oracle::serial_cache::CacheHistory;

const SECOND: u64 = 1_000_000;

#[track_caller]
fn assert_pair([right, wrong]: [Result<(), String>; 2], reason: &str) {
    assert_eq!(right, Ok(()));
    assert!(wrong.as_ref().is_err_and(|error| error.contains(reason)), "{wrong:?}");
}

/// A key that should last until 100 is found missing at this time.
fn key_missing_at(time: u64) -> History {
    let lease_reads = vec![LeaseRead { during: 10..time, lease: 7, exists: false }];
    History { lease_ends: [(7, 100)].into(), lease_reads, ..History::default() }
}

/// Checks a command that waits from second 10 on, beside runs of one request that take a second each.
fn check_turn(wait_seconds: u64, failure: Option<&str>, run_starts: &[u64]) -> Result<(), String> {
    let command = Command { peer: 0, during: 10 * SECOND..(10 + wait_seconds) * SECOND, failure: failure.map(String::from) };
    let runs = run_starts.iter().map(|start| Run { request: 0, during: start * SECOND..(start + 1) * SECOND }).collect();
    Turns { commands: vec![command], runs }.check(&(0..60 * SECOND))
}

/// A key is created with the value 1. These commands follow one by one, each with the value that it finds.
fn cached_key(commands: &[(Access, Option<u64>)]) -> CacheHistory {
    let mut history = CacheHistory::default();
    for (access, found) in [(Create(1), None)].iter().chain(commands) {
        let call = history.invoke(0, *access);
        history.reply(call, *found);
    }
    history
}

#[test]
fn a_cache_gives_the_latest_value_or_none() {
    let check = |found| cached_key(&[(Replace(2), Some(1)), (Read, found)]).check();
    assert_pair([Some(2), Some(1)].map(check), "stale");
    assert_pair([None, Some(3)].map(check), "stale");
}

#[test]
fn an_evicted_key_stays_gone() {
    assert_pair([None, Some(1)].map(|found| cached_key(&[(Read, None), (Read, found)]).check()), "back");
    assert_pair([None, Some(2)].map(|found| cached_key(&[(Replace(2), None), (Read, found)]).check()), "back");
    assert_eq!([Some(1), None].map(|found| cached_key(&[(Read, found)]).vanished_keys()), [0, 1]);
}

#[test]
fn a_key_is_evicted_only_before_its_persist() {
    let check = |found| cached_key(&[(Persist, found), (Replace(2), found), (Read, None)]).check();
    assert_pair([None, Some(1)].map(check), "lost after PERSIST");
}

#[test]
fn a_cache_may_show_an_unknown_write_but_no_refused_one() {
    let mut history = cached_key(&[]);
    let write = history.invoke(0, Replace(2));
    let read = history.invoke(0, Read);
    history.reply(read, Some(2));

    let while_unknown = history.check();
    history.refuse(write);
    assert_pair([while_unknown, history.check()], "stale");
}

#[test]
fn a_key_expires_early_only_by_the_skew() {
    assert_pair([95, 94].map(|time| key_missing_at(time).check_lifetimes(5, None)), "expired early");
}

#[test]
fn an_early_expiry_is_excused_only_once_the_right_clocks_may_be_outvoted() {
    assert_pair([40, 60].map(|time| key_missing_at(50).check_lifetimes(5, Some(time))), "expired early");
}

#[test]
fn a_removal_does_not_fail_for_lack_of_memory() {
    let check = |time, error: &str| {
        let refused_removals = vec![Refusal { time, error: error.into() }];
        History { refused_removals, ..History::default() }.check_removals(&(10..20))
    };
    assert_pair([check(5, "UNAVAILABLE"), check(5, "OOM")], "lack of memory");
    assert_pair([check(5, "UNAVAILABLE"), check(15, "UNAVAILABLE")], "lack of memory");
}

#[test]
fn a_lone_fault_fails_no_command() {
    assert_pair([None, Some("RETRY")].map(|failure| check_turn(1, failure, &[])), "has failed");
}

#[test]
fn a_command_waits_long_only_for_a_batch_that_runs_meanwhile() {
    assert_pair([11, 20].map(|start| check_turn(4, None, &[start])), "waited too long");
}

#[test]
fn a_request_runs_at_most_twice_once_the_peers_have_noticed_the_fault() {
    assert_pair([1, 3].map(|start| check_turn(1, None, &[start, 4, 5])), "has run 3 times");
}
