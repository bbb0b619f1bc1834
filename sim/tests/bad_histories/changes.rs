//! Feed oracle: a consumer's final copy.

use henge::message::{Found, Value};
use sim::oracle::changes::{Contents, check_copy};

/// Each entry has a key, a value and an expiry time.
fn contents(entries: &[(&'static str, &'static str, u64)]) -> Contents {
    let found = |value: &'static str, expiry_ms| Found {
        value: Some(Value::Bytes(value.into())),
        conflicts: Vec::new(),
        hidden: 0,
        context: Default::default(),
        answered: 2,
        agreed: 2,
        dots: Default::default(),
        stood_in: 0,
        expiry_ms,
    };
    entries.iter().map(|(key, value, expiry_ms)| ((*key).into(), found(value, *expiry_ms))).collect()
}

#[test]
fn a_copy_equals_the_store() {
    let store = contents(&[("a", "1", 0), ("b", "2", 500)]);
    let is_accepted = |copy: &[_]| check_copy(&contents(copy), [&store, &store], &(100..=200)).is_none();

    assert!(is_accepted(&[("a", "1", 0), ("b", "2", 500)]));
    assert!(!is_accepted(&[("b", "2", 500)]), "a key is missing");
    assert!(!is_accepted(&[("a", "0", 0), ("b", "2", 500)]), "a value is stale");
    assert!(!is_accepted(&[("a", "1", 0), ("b", "2", 400)]), "an expiry is stale");
    assert!(is_accepted(&[("a", "1", 0), ("b", "2", 500), ("c", "3", 150)]), "a key expires during the check");
    assert!(!is_accepted(&[("a", "1", 0), ("b", "2", 500), ("c", "3", 99)]), "a key has expired before it");
}
