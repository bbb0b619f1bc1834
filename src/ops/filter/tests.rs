use super::*;
use crate::message::Conflict;
use crate::ops::testing::found;
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

fn json(text: &'static str) -> Value {
    Value::Json(text.into())
}

fn matches(condition: &str, found: &Found) -> bool {
    let mut filter = Filter::default();
    filter.parse(condition).unwrap();
    filter.matches(found)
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
fn a_malformed_condition_is_refused_with_its_position() {
    let cases =
        [("", 1), ("tötal", 6), ("a!1", 2), ("a..b=1", 3), (r"a\=\x=1", 4), ("ä= open", 4), ("a=", 3), ("a=[1]", 3), ("a<null", 3)];
    for (condition, expected) in cases {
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
    }
    assert_eq!(Number::of("-0.0e99999999999999999999"), Number::of("0"));
}
