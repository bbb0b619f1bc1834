use super::*;
use henge::message::{Body, Condition, ETag, Expiry, Failure, Found, KeyOperation, KeyResult, Mutation, Value};

/// Version 0 is absence.
fn tag(version: u64) -> Option<ETag> {
    (version > 0).then(|| format!("{version:032x}").parse().unwrap())
}

fn put(key: &'static str, value: &'static str) -> KeyOperation {
    KeyOperation::new(key).then(Mutation::Put(Body::Bytes(value.into()), Expiry::Never))
}

fn add(amount: i64) -> KeyOperation {
    KeyOperation::new("a").then(Mutation::Add(amount))
}

/// A success that took each key from one version to another.
fn outcome(versions: &[(u64, u64)], token: u64) -> TransactionOutcome {
    let mut outcome: TransactionOutcome = serde_json::from_str(r#"{"results": [], "fencing_token": 0}"#).unwrap();
    outcome.fencing_token = token;
    for &(before, after) in versions {
        let mut result = KeyResult::default();
        (result.previous_etag, result.etag) = (tag(before), tag(after));
        outcome.results.push(result);
    }
    outcome
}

fn rejected(versions: &[(u64, u64)]) -> TransactionResult {
    let mut outcome = outcome(versions, 0);
    outcome.failed_condition = Some(0);
    Ok(outcome)
}

fn failure(kind: FailureKind) -> TransactionResult {
    Err(Failure::new(kind, ""))
}

impl Recorder {
    fn call<const N: usize>(mut self, operations: [KeyOperation; N], reply: TransactionResult) -> Recorder {
        let call = self.invoke(&Transaction::new(operations));
        self.reply(call, &reply);
        self
    }

    fn read(self, value: &'static str, version: u64) -> Recorder {
        let mut outcome = outcome(&[(version, version)], 0);
        outcome.results[0].previous = Some(Found {
            value: Some(Value::Bytes(value.into())),
            conflicts: Vec::new(),
            hidden: 0,
            context: Bytes::new(),
            answered: 2,
            agreed: 2,
            dots: Default::default(),
            stood_in: 0,
            expiry_ms: 0,
        });
        self.call([KeyOperation::new("a").returning_value()], Ok(outcome))
    }

    /// The problem that the checker names, if any.
    fn problem(&self) -> Option<String> {
        let report = self.check();
        assert_eq!(report.undecided, 0);
        report.violations.first().map(|violation| violation.split(':').next().unwrap().to_owned())
    }

    fn passes(&self) -> bool {
        self.problem().inspect(|problem| assert_eq!(*problem, "not linearizable")).is_none()
    }
}

/// Key `a` is "1", at version 1 with token 10.
fn created() -> Recorder {
    Recorder::default().call([put("a", "1")], Ok(outcome(&[(0, 1)], 10)))
}

#[test]
fn a_read_may_miss_a_write_only_while_they_overlap() {
    let mut history = created();
    let write = history.invoke(&Transaction::new([put("a", "2")]));
    history = history.read("1", 1);
    history.reply(write, &Ok(outcome(&[(1, 2)], 20)));
    assert!(history.clone().read("2", 2).passes());
    let report = history.read("1", 1).read("2", 2).check();
    assert!(report.violations[0].starts_with("not linearizable: b\"a\", at the reply at event 8\n"), "{report:?}");
}

#[test]
fn only_one_of_two_concurrent_creators_wins() {
    let race = |reply| {
        let mut history = Recorder::default();
        let calls = ["1", "2"].map(|value| history.invoke(&Transaction::new([put("a", value).when(Condition::Absent)])));
        history.reply(calls[0], &reply);
        history.reply(calls[1], &Ok(outcome(&[(0, 2)], 20)));
        history
    };
    assert!(race(rejected(&[(2, 2)])).passes());
    assert!(!race(Ok(outcome(&[(0, 1)], 10))).passes());
}

#[test]
fn each_condition_has_one_correct_outcome() {
    let tags = |version| Vec::from_iter(tag(version));
    let pairs = [
        (Condition::Present, Condition::Absent),
        (Condition::Equals("1".into()), Condition::Equals("2".into())),
        (Condition::Differs("2".into()), Condition::Differs("1".into())),
        (Condition::Matches(tags(1)), Condition::Matches(tags(7))),
        (Condition::NoneMatches(tags(7)), Condition::NoneMatches(tags(1))),
    ];
    for (condition, holds) in pairs.into_iter().flat_map(|(holding, failing)| [(holding, true), (failing, false)]) {
        let delete = KeyOperation::new("a").when(condition).then(Mutation::Delete(String::new()));
        assert_eq!(created().call([delete.clone()], Ok(outcome(&[(1, 0)], 20))).passes(), holds, "{delete:?}");
        assert_eq!(created().call([delete.clone()], rejected(&[(1, 1)])).passes(), !holds, "{delete:?}");
    }
}

#[test]
fn sums_and_lengths_are_checked() {
    for (operation, correct, value) in [(add(5), 6, "6"), (KeyOperation::new("a").then(Mutation::Append("xy".into())), 3, "1xy")] {
        for number in [correct, correct - 1] {
            let mut outcome = outcome(&[(1, 2)], 20);
            outcome.results[0].number = Some(number);
            assert_eq!(created().call([operation.clone()], Ok(outcome)).read(value, 2).passes(), number == correct);
        }
    }
}

#[test]
fn an_unknown_write_takes_effect_at_most_once_at_any_later_time() {
    let unknown = || created().call([add(1)], failure(FailureKind::Unknown));
    assert!(unknown().read("1", 1).passes());
    assert!(unknown().read("1", 1).read("2", 2).passes());
    assert!(!unknown().read("2", 2).read("1", 1).passes());
    assert!(!unknown().read("3", 2).passes());
    assert!(!created().read("2", 2).call([add(1)], failure(FailureKind::Unknown)).passes());
}

#[test]
fn a_definite_failure_has_no_effect() {
    let failed = || created().call([add(1)], failure(FailureKind::Unavailable));
    assert!(failed().read("1", 1).passes());
    assert!(!failed().read("2", 2).passes());
}

#[test]
fn two_keys_change_together_or_not_at_all() {
    let unknown = || created().call([put("b", "2"), put("a", "2")], failure(FailureKind::Unknown)).read("2", 2);
    assert!(unknown().call([KeyOperation::new("b")], Ok(outcome(&[(3, 3)], 0))).passes());
    assert!(!unknown().call([KeyOperation::new("b")], Ok(outcome(&[(0, 0)], 0))).passes());

    let rolled_back = || created().call([put("a", "2"), put("b", "2").when(Condition::Present)], rejected(&[(1, 1), (0, 0)]));
    assert!(rolled_back().read("1", 1).passes());
    assert!(!rolled_back().read("2", 2).passes());
}

#[test]
fn a_tag_changes_with_every_write_and_only_then() {
    assert!(!created().read("1", 2).passes());
    let replaced = created().call([put("a", "2")], Ok(outcome(&[(1, 2)], 20)));
    assert!(!replaced.call([put("a", "1")], Ok(outcome(&[(2, 1)], 30))).passes());
}

#[test]
fn fencing_tokens_follow_the_order_of_even_concurrent_writes() {
    for token in [0, 15, 20, 21] {
        let mut history = created();
        let last = history.invoke(&Transaction::new([put("a", "3")]));
        history = history.call([put("a", "2")], Ok(outcome(&[(1, 2)], 20)));
        history.reply(last, &Ok(outcome(&[(2, 3)], token)));
        assert_eq!(history.problem().as_deref(), (token <= 20).then_some("wrong fencing token"));
    }
}

#[test]
fn many_unknown_writes_are_decided_within_the_budget_or_do_not_pass() {
    let unknown = || (0..10).fold(created(), |history, bit| history.call([add(2 << bit)], failure(FailureKind::Unknown)));
    assert!(unknown().read("1027", 2).passes());
    assert!(!unknown().read("1028", 2).passes());
    let report = unknown().read("1028", 2).check_within(100);
    assert_eq!((report.passed(), report.undecided, report.violations.len()), (false, 1, 0));
}

#[test]
fn permutations_of_unknown_appends_do_not_hide_a_short_order() {
    let append = |letter: u8| KeyOperation::new("a").then(Mutation::Append(vec![letter].into()));
    let unknown = || (b'a'..=b'x').fold(created(), |history, letter| history.call([append(letter)], failure(FailureKind::Unknown)));
    assert!(unknown().read("1xw", 2).check_within(2_000).passed());
    let report = unknown().read("1xx", 2).check_within(2_000);
    assert_eq!((report.passed(), report.undecided), (false, 1));
}
