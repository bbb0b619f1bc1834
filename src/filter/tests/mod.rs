mod terms;

use super::*;
use crate::message::{Conflict, Members};
use crate::vclock::terms::Number;
use bytes::Bytes;
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

fn found(json: &'static str, stood_in: u8) -> Found {
    let value = Some(Value::Json(json.into()));
    let dots = Default::default();
    Found { value, conflicts: Vec::new(), context: Bytes::new(), dots, hidden: 0, agreed: 2, answered: 2, stood_in, expiry_ms: 0 }
}

fn json(text: &'static str) -> Value {
    Value::Json(text.into())
}

fn document(text: &'static str) -> Found {
    Found { value: Some(json(text)), ..found("", 0) }
}

/// A document with these siblings at one path.
fn with_siblings(rest: &'static str, path: &str, siblings: &[&'static str]) -> Found {
    let conflict = Conflict { path: path.into(), values: siblings.iter().copied().map(json).collect() };
    Found { conflicts: vec![conflict], ..document(rest) }
}

/// The conditions are separated by " & ".
fn filter(conditions: &str) -> Filter {
    let mut filter = Filter::default();
    conditions.split(" & ").for_each(|condition| filter.parse(condition).unwrap());
    filter
}

fn matches(conditions: &str, found: &Found) -> bool {
    filter(conditions).matches(found)
}

#[track_caller]
fn assert_only_first_hold(found: &Found, holding: &[&str], failing: &[&str]) {
    assert_eq!(Vec::from_iter(holding.iter().chain(failing).copied().filter(|condition| matches(condition, found))), holding);
}

#[test]
fn a_condition_compares_the_field_at_its_path() {
    let text = r#"{"a=b":1,"id":9007199254740993,"none":null,"paid":true,"status":"open","tags":["x",{"n":2}],"total":1.0e2}"#;
    let order = Found { value: Some(json(text)), ..found("", 0) };
    let holding = [
        "total=100",
        " total >= 99.99 ",
        r#"total!="100""#,
        "id>9007199254740992",
        r#"status=="op\u0065n""#,
        r#"status<"p""#,
        "status!=null",
        "paid=true",
        "none=null",
        r#"tags.0="x""#,
        "tags.1.n<=2",
        "tags!=1",
        r"a\=b=1",
    ];
    let failing =
        ["total>100", r#"total="100""#, r#"total<"z""#, "id=9007199254740992", "other!=1", "other=null", "tags.01.n=2", "=1"];
    assert_eq!(Vec::from_iter(holding.into_iter().chain(failing).filter(|condition| matches(condition, &order))), holding);
}

#[test]
fn any_sibling_may_meet_a_condition_but_no_bytes() {
    let conflict = |path: &str, values| Conflict { path: path.into(), values };
    let conflicts = vec![conflict("home", vec![json(r#"{"zip":1}"#), json("7")]), conflict("status", vec![json("1"), json("2")])];
    let order = Found { value: Some(json(r#"{"n":0}"#)), conflicts, ..found("", 0) };
    assert!(["n=0", "home.zip=1", "home=7", "status=1", "status=2"].iter().all(|condition| matches(condition, &order)));
    assert!(!matches("status=7", &order) && !matches("zip=1", &order));

    assert!(matches(">4", &Found { value: Some(Value::Counter("5".into())), ..found("", 0) }));
    assert!(!matches("!=4", &Found { value: Some(Value::Bytes("5".into())), ..found("", 0) }));
}

#[test]
fn words_test_members_and_presence() {
    let ticket = document(r#"{"in use":1,"none":null,"status":"open","tags":["a=b",2,["x"]],"who has":"it"}"#);
    let holding = [
        r#"status in ["held", "open"]"#,
        r#"status IN["open"]"#,
        r"in\ use in [1.0]",
        "in use=1",
        r#"who has="it""#,
        r#"tags has "a=b""#,
        "tags has 2e0",
        "none exists",
        r" who\ has exists ",
        "closed missing",
        "status.text missing",
        "exists",
    ];
    let failing = ["status in []", "tags in [2]", r#"tags has "x""#, r#"status has "open""#, "none missing", "closed exists"];
    assert_only_first_hold(&ticket, &holding, &failing);

    let set = Found { value: Some(Value::Set(Members::new([Bytes::from("bug")]))), ..found("", 0) };
    assert_only_first_hold(&set, &[r#"has "bug""#], &[r#"has "b""#, r#"tags has "bug""#]);
    assert_only_first_hold(&Found { value: Some(Value::Bytes("{}".into())), ..found("", 0) }, &[], &["a missing", "exists"]);
}

#[test]
fn one_sibling_must_meet_both_bounds_and_a_conflict_is_not_missing() {
    let found = with_siblings("{}", "a.x", &["1", "9"]);
    let holding = ["a.x>=4", "a.x<=6", "a.x>4 & a.x<10", "a.x=1 & a.x=9", "a exists", "a.x.y missing"];
    assert_only_first_hold(&found, &holding, &["a.x>=4 & a.x<=6", "a.x missing", "a missing"]);

    let wholes = Found { value: None, ..with_siblings("{}", "", &[r#"{"x":1}"#, r#"{"y":2}"#]) };
    assert_only_first_hold(&wholes, &["x missing", "x exists", "x missing & y=2"], &["x missing & y missing"]);
}

#[test]
fn siblings_stand_at_the_first_that_meets_the_conditions() {
    let found = with_siblings("{}", "x", &["1", "5", "9", "{}"]);
    for (conditions, direction, expected) in [
        ("exists", Direction::Forward, "1"),
        ("exists", Direction::Reverse, "9"),
        ("x!=1", Direction::Forward, "5"),
        ("x=1 & x=9 & x>1", Direction::Forward, "5"),
    ] {
        let mut filter = filter(conditions);
        filter.order_by(Path::parse("x").unwrap());
        assert_eq!(filter.term_if_matching(&found, direction), Scalar::of(expected).map(|scalar| scalar.term()));
        assert_eq!(filter.term_if_matching(&document(r#"{"x":[2]}"#), direction), None);
    }

    let wholes = Found { value: None, ..with_siblings("{}", "", &[r#"{"open":false,"x":1}"#, r#"{"open":true,"x":9}"#]) };
    let mut filter = filter("open=true");
    filter.order_by(Path::parse("x").unwrap());
    assert_eq!(filter.term_if_matching(&wholes, Direction::Forward), Scalar::of("9").map(|scalar| scalar.term()));
}

#[test]
fn terms_sort_by_type_and_then_by_value_whatever_key_follows() {
    let ascending = r#"null false true -1e300 -1e30 -10.5 -10 -0.001 0 1e-300 1e-30 0.1 0.101 0.11 9 10 1e30 1e300 "" "\u0000" "a" "a\u0000" "ab" "b" "\udbff\udfff""#;
    let terms = Vec::from_iter(ascending.split(' ').map(|json| Scalar::of(json).unwrap().term()));
    for pair in terms.windows(2) {
        assert!([&pair[0][..], &[u8::MAX; 4]].concat() < pair[1], "{pair:?}");
    }
}

#[test]
fn a_filter_that_cannot_match_says_why() {
    let values = [document(r#"{"Home":{"Zip":1},"age":"31","ids":["1"],"n":1,"tags":["bug"]}"#), document(r#"{"age":null}"#)];
    let note = |conditions, values: &[Found]| {
        let filter = filter(conditions);
        let mut diagnosis = Diagnosis::default();
        diagnosis.examined = values.len();
        values.iter().for_each(|found| diagnosis.observe(&filter, found));
        diagnosis.note(&filter, false)
    };

    for (conditions, expected) in [
        ("n=1 & age>30", "a number at age, but some have a string"),
        (r#"tags="bug""#, "`has`"),
        ("n has 1", "with = instead"),
        ("ids has 1", "a string as a member"),
        (r#"n in ["1"]"#, "without quotes"),
        ("home.zip=1", "some have Home.Zip"),
        ("Home=1", "a field inside"),
        ("other exists", "has other."),
    ] {
        let note = note(conditions, &values).unwrap_or_default();
        assert!(note.contains(expected), "{conditions}: {note}");
    }
    for conditions in ["n=2", "n=null", "age!=1", r#"tags has "other""#, "n missing", "other missing"] {
        assert_eq!(note(conditions, &values), None, "{conditions}");
    }
    assert_eq!(note("n=1", &[]), None);
    assert!(note("age has 1", &values[1..]).unwrap().contains("null wherever"));
    assert!(note("n=1", &[Found { value: Some(Value::Bytes("{}".into())), ..found("", 0) }]).unwrap().contains("as bytes"));
}

#[test]
fn a_projection_keeps_its_paths_and_their_siblings() {
    let found = with_siblings(r#"{"a":{"b":1,"c":2},"d":3,"e":[{"f":4}],"g":5}"#, "h", &[r#"{"i":6,"j":7}"#, "8"]);
    let project = |paths: &str| Projection::of(paths.split(',')).unwrap().apply(found.clone()).unwrap();

    assert_eq!(project("a.b,d,e.0,g.x,other"), document(r#"{"a":{"b":1},"d":3,"e":[{"f":4}]}"#));
    assert_eq!(project("h.i"), with_siblings("{}", "h", &[r#"{"i":6}"#, "8"]));
    assert!(Projection::of(["a", ""]).is_err());
}

#[test]
fn a_malformed_condition_is_refused_with_its_position() {
    let cases =
        [("", 1), ("tötal", 6), ("a!1", 2), ("a..b=1", 3), (r"a\=\x=1", 4), ("ä= open", 4), ("a=", 3), ("a=[1]", 3), ("a<null", 3)];
    let words = [
        ("a in 1", 6),
        ("a in [[1]]", 6),
        ("a has bug", 7),
        ("a exists 1", 10),
        ("a..b missing", 3),
        ("ahas 1", 7),
        ("a is missing", 13),
        ("in stock=yes", 10),
    ];
    for (condition, expected) in cases.into_iter().chain(words) {
        let error = Filter::default().parse(condition).unwrap_err();
        assert!(matches!(error, FilterError::Malformed { position, .. } if position == expected), "{condition}: {error}");
    }

    let mut filter = Filter::default();
    (0..FILTER_CONDITIONS_MAX).for_each(|_| filter.parse("a=1").unwrap());
    assert_eq!(filter.parse("a=1"), Err(FilterError::TooManyConditions));
}

#[test]
fn numbers_compare_by_value_however_they_are_written() {
    let mut random = ChaCha8Rng::seed_from_u64(1);
    let mut draw = || {
        let thousandths: i64 = random.random_range(-12..=12) * 10_i64.pow(random.random_range(0..5));
        let text = match random.random_range(0..3) {
            0 => format!("{thousandths}e-3"),
            1 => format!("{:.4}", thousandths as f64 / 1e3),
            _ => format!("{:.6}E+2", thousandths as f64 / 1e5),
        };
        (thousandths, text)
    };
    for _ in 0..5_000 {
        let ((one, one_text), (other, other_text)) = (draw(), draw());
        assert_eq!(Number::of(&one_text).compare(&Number::of(&other_text)), one.cmp(&other), "{one_text} {other_text}");
        assert_eq!(Number::of(&one_text).term().cmp(&Number::of(&other_text).term()), one.cmp(&other));
    }
    assert_eq!(Number::of("-0.0e99999999999999999999"), Number::of("0"));
}
