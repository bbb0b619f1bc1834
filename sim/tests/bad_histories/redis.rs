//! Redis oracle: the replies of plain commands that overlap writes, or run under faults.

use henge::unstable::redis::Response;
use sim::oracle::redis::OK;
use sim::oracle::redis::additions::Additions;
use sim::oracle::redis::atomic::{Guarantee, History};
use sim::workload::redis::expiry::KeyType;

/// A history in which each command has a connection of its own.
struct Calls {
    history: History,
    connections: u64,
}

impl Calls {
    fn new(guarantee: Guarantee) -> Calls {
        Calls { history: History::new(guarantee), connections: 0 }
    }

    fn start(&mut self, command: &str) -> usize {
        self.connections += 1;
        let id = self.history.receive(self.connections, command.to_string().into());
        self.history.start(id);
        id
    }

    fn run(&mut self, command: &str, reply: Response) -> usize {
        let id = self.start(command);
        self.history.end(id, reply);
        id
    }

    /// The first line of the violation, or nothing.
    fn violation(&self) -> String {
        self.history.check().err().and_then(|what| Some(what.lines().next()?.to_string())).unwrap_or_default()
    }
}

fn bulk(text: &'static str) -> Response {
    Response::Bulk(text.into())
}

/// The key had the values 0 and 1, and these are read one after the other while it gets 2.
fn reads_during_write(guarantee: Guarantee, values: &[Response]) -> String {
    let mut calls = Calls::new(guarantee);
    calls.run("SET k 0", OK);
    calls.run("SET k 1", OK);

    let write = calls.start("SET k 2");
    for value in values {
        calls.run("GET k", value.clone());
    }
    calls.history.end(write, OK);
    calls.run("SET k 3", OK);
    calls.violation()
}

#[test]
fn a_read_during_a_write_returns_the_old_value_or_the_new_one() {
    for guarantee in [Guarantee::OrderedWrites, Guarantee::OrderedUntilDisturbed] {
        for right in [bulk("1"), bulk("2")] {
            assert_eq!(reads_during_write(guarantee, &[right]), "");
        }
        for wrong in [bulk("0"), bulk("3"), bulk("9"), Response::Null] {
            let violation = reads_during_write(guarantee, &[wrong]);
            assert!(violation.starts_with("request 3 read neither an old nor a concurrent value"), "{violation}");
        }
    }
}

#[test]
fn a_write_in_progress_may_appear_and_disappear_only_on_a_plain_key() {
    let values = [bulk("2"), bulk("1")];
    assert_eq!(reads_during_write(Guarantee::OrderedWrites, &values), "");
    assert!(reads_during_write(Guarantee::Linearizable, &values).starts_with("not linearizable"));
}

#[test]
fn a_read_may_miss_any_increment_that_it_overlaps_but_no_earlier_one() {
    let violation = |sum| {
        let mut calls = Calls::new(Guarantee::OrderedWrites);
        calls.run("INCRBY n 1", Response::Integer(1));
        let read = calls.start("GET n");
        calls.run("INCRBY n 10", Response::Integer(11));
        calls.run("INCRBY n 100", Response::Integer(111));
        calls.history.end(read, bulk(sum));
        calls.violation()
    };
    assert_eq!(violation("101"), "");
    assert!(violation("110").starts_with("request 1 read neither"));
}

#[test]
fn a_read_of_two_keys_during_a_write_is_checked_on_each() {
    let violation = |second| {
        let mut calls = Calls::new(Guarantee::OrderedWrites);
        let write = calls.start("MSETNX a 1 b 1");
        calls.run("MGET a b", Response::Array(vec![bulk("1"), second]));
        calls.history.end(write, Response::Integer(1));
        calls.violation()
    };
    assert_eq!(violation(Response::Null), "");
    assert!(violation(bulk("2")).starts_with("request 1 read neither"));
}

#[test]
fn under_faults_a_count_repeats_only_from_the_first_disturbed_command_on() {
    let violation = |disturbed: usize| {
        let mut calls = Calls::new(Guarantee::OrderedUntilDisturbed);
        let ids = [1, 1, 2].map(|count| calls.run("INCR n", Response::Integer(count)));
        calls.history.disturb(ids[disturbed]);
        calls.violation()
    };
    assert_eq!(violation(1), "");
    assert!(violation(2).starts_with("not linearizable"));
}

#[test]
fn under_faults_an_unknown_write_ends_the_guarantee_and_a_refused_one_does_not() {
    let violation = |error: &'static str| {
        let mut calls = Calls::new(Guarantee::OrderedUntilDisturbed);
        calls.run("INCR n", Response::verbatim_error(error));
        calls.run("INCR n", Response::Integer(2));
        calls.run("INCR n", Response::Integer(2));
        calls.violation()
    };
    assert_eq!(violation("UNKNOWN reason"), "");
    assert!(violation("UNAVAILABLE reason").starts_with("not linearizable"));
}

#[test]
fn under_faults_a_disturbed_read_excuses_only_itself() {
    let violation = |last: Response| {
        let mut calls = Calls::new(Guarantee::OrderedUntilDisturbed);
        calls.run("SET k 1", OK);
        let stale = calls.run("GET k", Response::Null);
        calls.history.disturb(stale);
        calls.run("GET k", last);
        calls.violation()
    };
    assert_eq!(violation(bulk("1")), "");
    assert!(violation(Response::Null).starts_with("not linearizable"));
}

#[test]
fn a_healthy_run_is_never_excused() {
    let mut calls = Calls::new(Guarantee::OrderedWrites);
    let ids = [1, 1].map(|count| calls.run("INCR n", Response::Integer(count)));
    calls.history.disturb(ids[0]);
    assert!(calls.violation().starts_with("not linearizable"));
}

/// Two acknowledged increments, by 1 and by 4, with these replies.
fn increments(replies: [i64; 2]) -> Additions {
    let mut additions = Additions::new(KeyType::String);
    for reply in replies {
        let number = additions.begin();
        additions.end(number, Response::Integer(reply).into());
    }
    additions
}

#[test]
fn two_increments_must_not_miss_each_other() {
    assert_eq!(increments([1, 5]).check_order(), Ok(()));
    assert!(increments([1, 4]).check_order().is_err_and(|what| what.contains("no order")));
}

#[test]
fn a_read_must_show_every_increment_that_was_acknowledged_before_it() {
    assert_eq!(increments([1, 5]).check_current(&bulk("1"), &[0]), Ok(()));
    assert!(increments([1, 5]).check_current(&bulk("1"), &[0, 1]).is_err_and(|what| what.contains("stale")));
}
