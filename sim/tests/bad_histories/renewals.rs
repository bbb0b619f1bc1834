//! Redis oracle: a session whose expiry is renewed.

use sim::oracle::redis::sessions::Ending::{self, Applied, Missing, Refused, Unknown};
use sim::oracle::redis::sessions::Session;

/// The violation after these renewals, one after the other, or nothing.
fn violation(is_lasting: bool, endings: &[Ending], fields: &str) -> String {
    let mut session = Session::new(is_lasting);
    for ending in endings {
        let number = session.begin();
        session.end(number, *ending);
    }
    session.check(&fields.split_whitespace().map(str::to_string).collect()).err().unwrap_or_default()
}

#[test]
fn a_session_lasts_or_ends_as_a_whole() {
    for (is_lasting, endings, right, wrong, reason) in [
        (false, &[Applied][..], "", "0", "outlived"),
        (true, &[Missing], "", "user", "outlived"),
        (true, &[Applied], "user 0", "", "lost its user"),
        (true, &[Unknown], "", "0", "lost its user"),
        (true, &[Unknown, Applied], "user 1", "user 0", "is lost"),
        (true, &[Applied, Refused], "user 0", "user 0 1", "taken effect"),
    ] {
        assert_eq!(violation(is_lasting, endings, right), "");
        assert!(violation(is_lasting, endings, wrong).contains(reason), "{endings:?} and {wrong:?}");
    }
}

#[test]
fn a_lasting_session_is_found_once_it_has_been_renewed() {
    assert_eq!(violation(true, &[Applied, Refused], "user 0"), "");
    assert!(violation(true, &[Applied, Missing], "user 0").contains("not found"));
}
