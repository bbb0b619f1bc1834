//! Each test has histories that differ in one fact, of which only one may pass.

use super::additions::{Additions, check_scan};
use super::atomic::{Guarantee, History};
use super::expiry::{Circumstances, Model};
use super::{OK, Outcome};
use crate::plan::EPOCH_MS;
use crate::workload::redis::expiry::{KeyType, Step};
use crate::workload::redis::{DAY_MS, Request};
use henge::unstable::redis::Response;

/// Parses a reply such as `OK`, `nil`, `:1`, `-UNKNOWN`, `text`, `tripped`, or `[OK,:1]`.
fn reply(text: &str) -> Response {
    match text {
        "OK" => OK,
        "nil" => Response::Null,
        "tripped" => Response::NullArray,
        _ if text.starts_with('[') => Response::Array(text.trim_matches(['[', ']']).split(',').map(reply).collect()),
        _ if text.starts_with(':') => Response::Integer(text[1..].parse().unwrap()),
        _ if text.starts_with('-') => Response::verbatim_error(format!("{} reason", &text[1..])),
        _ => Response::Bulk(text.to_string().into()),
    }
}

/// Parses a command, or a block such as `[GET a,GET b]`.
fn request(text: &str) -> Request {
    match text.strip_prefix('[') {
        Some(block) => Request::Block(block.trim_end_matches(']').split(',').map(String::from).collect()),
        None => text.to_string().into(),
    }
}

/// Requests without overlap, each with its connection and reply.
fn passes(calls: &[(u64, &str, &str)]) -> bool {
    let mut history = History::default();
    for (connection, text, response) in calls {
        let id = history.receive(*connection, request(text));
        history.start(id);
        history.end(id, reply(response));
    }
    history.check().is_ok()
}

#[test]
fn only_an_unknown_write_may_or_may_not_apply() {
    let reads = |outcome| ["nil", "1"].map(|value| passes(&[(1, "SET k 1 NX", outcome), (2, "GETDEL k", value)]));
    assert_eq!(reads("OK"), [false, true]);
    assert_eq!(reads("-UNKNOWN"), [true, true]);
    assert_eq!(reads("-UNAVAILABLE"), [true, false]);
    assert_eq!(reads("-WRONGTYPE"), [false, false]);
}

#[test]
fn an_unknown_block_applies_whole_and_at_most_once() {
    let reads = |values| passes(&[(1, "[INCRBY a 1,INCRBY b 1]", "-UNKNOWN"), (2, "[GET a,GET b]", values)]);
    assert_eq!(["[1,1]", "[nil,nil]", "[1,nil]", "[2,2]"].map(reads), [true, true, false, false]);
}

#[test]
fn concurrent_increments_get_distinct_sums() {
    let passes = |sums: [&str; 2]| {
        let mut history = History::default();
        let ids = [1, 2].map(|connection| history.receive(connection, request("HINCRBY h f 1")));
        ids.into_iter().for_each(|id| history.start(id));
        ids.into_iter().zip(sums).for_each(|(id, sum)| history.end(id, reply(sum)));
        history.check().is_ok()
    };
    assert_eq!([[":1", ":2"], [":2", ":1"], [":1", ":1"]].map(passes), [true, true, false]);
}

#[test]
fn a_read_under_watch_is_current() {
    let reads = |value| passes(&[(1, "[SET k 1]", "[OK]"), (1, "[SET k 2]", "[OK]"), (2, "WATCH k", "OK"), (2, "GET k", value)]);
    assert_eq!(["2", "1"].map(reads), [true, false]);
}

#[test]
fn a_watch_trips_on_a_change_unless_that_was_undone_unread() {
    let commits_and_trips = |between: &[(u64, &'static str, &'static str)]| {
        ["[OK]", "tripped"].map(|exec| passes(&[&[(1, "WATCH k", "OK")], between, &[(1, "[SET other 1]", exec)]].concat()))
    };
    let (create, read, delete) = ((2, "SETNX k 1", ":1"), (1, "GET k", "1"), (2, "GETDEL k", "1"));
    assert_eq!(commits_and_trips(&[]), [true, false]);
    assert_eq!(commits_and_trips(&[create]), [false, true]);
    assert_eq!(commits_and_trips(&[create, delete]), [true, true]);
    assert_eq!(commits_and_trips(&[create, read, delete]), [false, true]);
}

#[test]
fn a_block_does_not_run_after_a_failed_watch() {
    let passes = |exec| passes(&[(1, "WATCH k", "-UNAVAILABLE"), (1, "[SET k 1]", exec)]);
    assert_eq!(["-EXECABORT", "[OK]"].map(passes), [true, false]);
}

#[test]
fn a_pipelined_write_overlaps_only_with_a_read_of_another_key_and_watch_with_nothing() {
    let may_overlap = |requests: [&str; 2]| {
        let mut history = History::default();
        requests.map(|text| history.receive(1, request(text))).into_iter().for_each(|id| history.start(id));
        history.check().is_ok()
    };
    let pairs = [["SETNX a 1", "GET b"], ["SETNX a 1", "GETDEL b"], ["MSETNX a 1 b 1", "GET b"], ["WATCH a", "GET b"]];
    assert_eq!(pairs.map(may_overlap), [true, false, false, false]);
}

/// Stages of requests that overlap within their stage, each on a connection of its own.
fn race_passes(guarantee: Guarantee, stages: &[&[(&str, &str)]]) -> bool {
    let (mut history, mut connections) = (History::new(guarantee), 0..);
    for stage in stages {
        let ids = Vec::from_iter(stage.iter().zip(&mut connections).map(|(call, it)| history.receive(it, request(call.0))));
        ids.iter().for_each(|id| history.start(*id));
        ids.iter().zip(*stage).for_each(|(id, call)| history.end(*id, reply(call.1)));
    }
    history.check().is_ok()
}

#[test]
fn an_expiry_does_not_revive_a_deleted_key() {
    let passes = |guarantee, value| {
        race_passes(guarantee, &[&[("SET k 1", "OK")], &[("DEL k", ":1"), ("EXPIRE k 86400", ":1")], &[("GET k", value)]])
    };
    assert_eq!(["nil", "1"].map(|value| passes(Guarantee::OrderedWrites, value)), [true, false]);
}

#[test]
fn a_set_ends_with_the_expiry_of_one_order() {
    let passes = |added, expiry: &str| {
        let race = [("SADD k y", added), ("EXPIRE k 86400", ":1")];
        race_passes(Guarantee::OrderedWrites, &[&[("SADD k x", ":1")], &race, &[("PEXPIRETIME k", expiry)]])
    };
    let [soon_after, next_day] = [DAY_MS + 5_000, 2 * DAY_MS].map(|ms| format!(":{}", EPOCH_MS + ms));
    assert_eq!([&soon_after, &next_day, ":-1"].map(|expiry| passes(":1", expiry)), [true, false, false]);
    assert!(!passes(":0", &soon_after));
}

#[test]
fn a_write_of_another_type_fails_or_comes_first() {
    let passes =
        |hset, value| race_passes(Guarantee::OrderedWrites, &[&[("SET k 1", "OK"), ("HSET k x 2", hset)], &[("GET k", value)]]);
    assert!(passes(":1", "1") && passes("-WRONGTYPE", "1"));
    assert!(!passes(":1", r#"{"x":"2"}"#));
}

#[test]
fn a_plain_command_on_two_keys_is_ordered_on_each_but_not_atomic() {
    let passes = |guarantee, deleted, values| {
        race_passes(guarantee, &[&[("MSET a 1 b 1", "OK"), ("DEL a b", deleted)], &[("MGET a b", values)]])
    };
    assert_eq!([":1", ":0", ":2"].map(|deleted| passes(Guarantee::OrderedWrites, deleted, "[1,nil]")), [true, false, false]);
    assert!(passes(Guarantee::Linearizable, ":2", "[nil,nil]") && !passes(Guarantee::Linearizable, ":1", "[1,nil]"));
}

#[test]
fn an_mset_is_atomic() {
    let msets = [("MSET a 1 b 1", "OK"), ("MSET a 2 b 2", "OK")];
    let passes = |values| race_passes(Guarantee::OrderedWrites, &[&msets, &[("MGET a b", values)]]);
    assert_eq!(["[1,1]", "[2,2]", "[1,2]"].map(passes), [true, true, false]);
}

fn set(names: &[&str]) -> Response {
    Response::Set(names.iter().map(|name| reply(name)).collect())
}

/// One acknowledged, one unknown and one refused addition.
fn additions(key_type: KeyType) -> Additions {
    let mut additions = Additions::new(key_type);
    for response in [":1", "-UNKNOWN", "-UNAVAILABLE"] {
        let number = additions.begin();
        additions.end(number, reply(response).into());
    }
    additions
}

#[test]
fn acknowledged_increments_count_once_and_refused_ones_never() {
    let passes = |sum, is_disk_lost| additions(KeyType::String).check(&reply(sum), is_disk_lost).is_ok();
    assert_eq!(
        ["1", "5", "nil", "4", "17", "2", "65"].map(|sum| passes(sum, false)),
        [true, true, false, false, false, false, false]
    );
    assert_eq!(["2", "4"].map(|sum| passes(sum, true)), [true, false]);
}

#[test]
fn acknowledged_members_are_present_and_no_refused_or_foreign_ones() {
    let passes = |names: &[&str]| additions(KeyType::Set).check(&set(names), false).is_ok();
    assert!(passes(&["0"]) && passes(&["0", "1"]));
    assert!(!passes(&["1"]) && !passes(&["0", "2"]) && !passes(&["0", "9"]));
    let passes = |value| additions(KeyType::Hash).check(&Response::Map(vec![(reply("0"), reply(value))]), false).is_ok();
    assert_eq!(["0", "1"].map(passes), [true, false]);
}

#[test]
fn a_scan_lists_the_lasting_keys_once_and_in_order() {
    let keys = |names: &str| Vec::from_iter(names.chars().map(String::from));
    let passes = |listed| check_scan(&keys(listed), &keys("ac"), &keys("abc")).is_ok();
    assert_eq!(["ac", "abc", "ab", "aac", "ca", "acd"].map(passes), [true, true, false, false, false, false]);
}

/// A set has the members `a` until 100 and `b` until 200, and gets one more step at 50. Returns whether it may later have these.
fn may_have(step: &Step, response: &str, time_ms: u64, names: &[&str]) -> bool {
    let at = |time_ms| Circumstances { start_ms: time_ms, end_ms: time_ms, ..Circumstances::default() };
    let mut model = Model::new("k".into(), KeyType::Set);
    for (name, expiry_ms) in [("a", 100), ("b", 200)] {
        model.record(&Step::AddUntil(name.into(), String::new(), expiry_ms), &Outcome::Replied(OK), at(0)).unwrap();
    }
    model.record(step, &reply(response).into(), at(50)).is_ok()
        && model.record(&Step::ReadMembers, &Outcome::Replied(set(names)), at(time_ms)).is_ok()
}

#[test]
fn a_new_member_lives_as_long_as_its_key() {
    let add = &Step::Add("c".into(), String::new());
    assert!(may_have(add, ":1", 150, &["b", "c"]) && !may_have(add, ":1", 150, &["b"]));
    assert!(may_have(add, ":1", 250, &[]) && !may_have(add, ":1", 250, &["c"]));
    assert!(may_have(add, "-UNKNOWN", 150, &["b"]) && !may_have(add, "-UNKNOWN", 150, &["c"]));
    assert!(!may_have(add, "-UNAVAILABLE", 150, &["b", "c"]));
}

#[test]
fn persist_and_removals_apply() {
    let (persist, remove) = (&Step::Persist, &Step::Remove("b".into()));
    assert!(may_have(persist, ":1", 250, &["a", "b"]) && !may_have(persist, ":1", 250, &["b"]));
    assert!(may_have(remove, ":1", 150, &[]) && !may_have(remove, ":1", 150, &["b"]));
}

#[test]
fn the_expiry_of_a_key_is_that_of_its_last_member() {
    assert_eq!([":200", ":100"].map(|time| may_have(&Step::ReadExpiry, time, 250, &[])), [true, false]);
}
