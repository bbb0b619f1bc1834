//! Commands that wait together, on a scripted backend.

use crate::message::operation::{Operation, Outcome};
use crate::message::{
    Attempt, Failure, FailureKind, Found, KeyResult, Members, Missing, Receipt, Reply, TransactionOutcome, Value,
};
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::table::command::{Command, Handler};
use crate::ops::redis::{CommandFuture, Policy, Response};
use crate::ops::testing::{MockBackend, backend, found};
use crate::ring::MemberId;
use crate::vclock::Generation;
use bytes::Bytes;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

fn missing() -> Reply {
    Reply::Missing(Missing { context: Bytes::new(), answered: 2 })
}

fn written() -> Reply {
    let (coordinator, (acks, dots, covered, context, stood_in)) =
        (Attempt { member: MemberId(1), generation: Generation(1) }, Default::default());
    Reply::Written(Receipt { coordinator, acks, dots, covered, context, stood_in })
}

fn holding(value: Value) -> Reply {
    Reply::Found(Found { value: Some(value), ..found("", 0) })
}

fn poll(command: &mut CommandFuture) -> Option<Response> {
    match command.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(Ok(response) | Err(response)) => Some(response),
        Poll::Pending => None,
    }
}

/// Starts commands that wait as one group. An earlier copy of the first makes their key hot, and is then dropped.
fn group(backend: &MockBackend, lines: &[&'static str]) -> Vec<CommandFuture> {
    let db = Rc::new(Database::with_policy(backend.clone(), Policy::default()));
    let start = |line: &&'static str| {
        let Handler::Write(run) = Command::find(line.split(' ').next().unwrap().as_bytes()).unwrap().handler else {
            panic!("{line}")
        };
        let mut command = run(db.clone(), line.split(' ').map(Bytes::from).collect());
        assert_eq!(poll(&mut command), None);
        command
    };
    backend.withholds_locks.set(true);
    let commands = lines[..1].iter().chain(lines).map(start).collect::<Vec<_>>().split_off(1);
    backend.withholds_locks.set(false);
    backend.unlocks.take();
    commands
}

fn replies(mut commands: Vec<CommandFuture>) -> Vec<Response> {
    commands.iter_mut().map(|command| poll(command).unwrap()).collect()
}

#[test]
fn increments_are_one_transaction_with_a_reply_for_each_step() {
    let outcome = Some(Ok(Outcome::Number(17)));
    let sum =
        KeyResult { previous_etag: None, previous: None, etag: None, receipt: None, number: None, outcome, previous_digest: None };
    let backend =
        backend([], [Ok(TransactionOutcome { results: vec![sum], failed_condition: None, fencing_token: 1, is_abridged: false })]);
    assert_eq!(replies(group(&backend, &["INCR k", "INCRBY k 5", "INCR k"])), [11, 16, 17].map(Response::Integer));
    assert_eq!(backend.transactions.take()[0].steps[0].write, Some(Operation::Add(7).into()));
    assert_eq!(backend.unlocks.take(), [3]);
}

#[test]
fn each_member_counts_for_the_first_command_that_names_it() {
    for (lines, expected) in
        [(["SADD k a b", "SADD k b c", "SADD k c"], [1, 1, 0]), (["SREM k b", "SREM k a", "SREM k a"], [0, 1, 0])]
    {
        let backend = backend([holding(Value::Set(Members::new([Bytes::from("a")]))), written()], []);
        assert_eq!(replies(group(&backend, &lines)), expected.map(Response::Integer));
    }
}

#[test]
fn refused_write_is_repeated_one_by_one_but_an_unknown_one_is_not() {
    let refusal = |kind| Reply::Failed(Failure::new(kind, "no"));
    let (lines, too_large) = (["HSET k a 1", "HSET k b 2"], || refusal(FailureKind::TooLarge));
    let split = backend([missing(), too_large(), missing(), written(), missing(), too_large()], []);
    assert_eq!(replies(group(&split, &lines)), [Response::Integer(1), ErrorCode::TooLarge.reply("no")]);
    let unknown = backend([missing(), refusal(FailureKind::Unknown)], []);
    assert!(replies(group(&unknown, &lines)).iter().all(Response::is_unknown));
}

#[test]
fn delete_after_an_unavailable_read_needs_a_replica_with_a_live_value() {
    let unavailable = || Reply::Failed(Failure::new(FailureKind::Unavailable, "no"));
    for (second_read, writes) in [(holding(Value::Bytes("v".into())), true), (missing(), false), (unavailable(), false)] {
        let backend = backend([unavailable(), second_read, written()], []);
        let reply = replies(group(&backend, &["DEL k"])).remove(0);
        assert_eq!((matches!(reply, Response::Integer(_)), backend.replies.borrow().is_empty()), (writes, writes));
    }
}

#[test]
fn followers_run_alone_if_the_leader_is_dropped_while_it_waits() {
    let backend = backend([written(), written()], []);
    let followers = group(&backend, &["SET k 1", "SET k 2", "SET k 3"]).split_off(1);
    assert_eq!(replies(followers), [Response::OK, Response::OK]);
    assert_eq!(backend.requests.borrow().len(), 2);
}
