use super::Condition::{Absent, Always, ETag};
use super::Outcome::{Applied, ConditionFailed, Listed, Read, Refused};
use super::Request::{Abort, Complete, Delete, Get, List, Put};
use super::{History, Outcome, Problem, Request, Version};

fn version(stamp: u64) -> Version {
    Version { etag: stamp.to_string(), stamp }
}

fn put(stamp: u64) -> (Request, Option<Outcome>) {
    (Put(Always, version(stamp)), Some(Applied))
}

fn get(stamp: u64) -> (Request, Option<Outcome>) {
    (Get, Some(Read(Some(version(stamp)))))
}

/// Checks calls that follow one another. `None` is an unknown outcome.
fn check<const N: usize>(calls: [(Request, Option<Outcome>); N]) -> Result<(), Problem> {
    let mut history = History::default();
    for (request, outcome) in calls {
        let call = history.invoke(request);
        if let Some(outcome) = outcome {
            history.reply(call, outcome);
        }
    }
    history.check()
}

#[test]
fn concurrent_conditional_puts_have_exactly_one_winner() {
    let race = |condition: super::Condition, outcomes: [Outcome; 2]| {
        let mut history = History::default();
        if condition != Absent {
            let first = history.invoke(put(0).0);
            history.reply(first, Applied);
        }
        let calls = [1, 2].map(|stamp| history.invoke(Put(condition.clone(), version(stamp))));
        calls.into_iter().zip(outcomes).for_each(|(call, outcome)| history.reply(call, outcome));
        history.check().is_ok()
    };
    for condition in [Absent, ETag("0".into())] {
        assert!(race(condition.clone(), [ConditionFailed, Applied]));
        assert!(!race(condition.clone(), [Applied, Applied]));
        assert!(!race(condition, [ConditionFailed, ConditionFailed]));
    }
}

#[test]
fn an_unknown_write_may_apply_late_and_a_refused_one_never() {
    assert_eq!(check([put(1), (put(2).0, None), get(1), get(2)]), Ok(()));
    assert!(check([put(1), (put(2).0, None), get(2), get(1)]).is_err());
    assert!(check([put(1), (put(2).0, Some(Refused)), get(2)]).is_err());
}

#[test]
fn an_upload_ends_once() {
    let complete = || (Complete(Absent, version(1)), Some(Applied));
    assert_eq!(check([complete(), complete(), get(1)]), Ok(()));
    assert!(check([(Abort(1), Some(Applied)), complete()]).is_err());
    assert!(check([complete(), (Delete(Always), Some(Applied)), complete()]).is_err());
}

#[test]
fn a_listing_shows_what_was_acknowledged_and_not_deleted() {
    let list = |etag: Option<&str>| (List, Some(Listed(etag.map(String::from))));
    assert_eq!(check([list(None), put(1), list(Some("1")), (Delete(Always), None), list(None), list(Some("1"))]), Ok(()));
    assert_eq!(check([put(1), list(None)]), Err(Problem::WrongListing(3)));
    assert!(check([put(1), put(2), list(Some("1"))]).is_err());
    assert!(check([put(1), (Delete(Always), Some(Applied)), list(Some("1"))]).is_err());
    assert!(check([list(Some("1")), put(1)]).is_err());
}
