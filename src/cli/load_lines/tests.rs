use super::*;
use crate::cli::load_input::{Content, Options, Reader, parse_record};
use crate::message::Body;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// Like `serde_json::Value`, but numbers keep their spelling.
#[derive(Clone, Debug, serde::Serialize)]
#[serde(untagged)]
enum Value {
    Null,
    Bool(bool),
    Number(Box<RawValue>),
    String(String),
    Array(Vec<Value>),
    Object(BTreeMap<String, Value>),
}

fn cases(cases: u32) -> Config {
    Config { cases, failure_persistence: None, rng_seed: RngSeed::Fixed(22), ..Config::default() }
}

/// The key and the document, or the error after its column.
fn parse(line: &str) -> Result<(String, String), String> {
    let record = parse_record(line, 1).map_err(|(at, reason)| format!("column {}: {reason}", line[..at].chars().count() + 1))?;
    let Content::Body(Body::Json(json)) = record.content else { return Err("no document".into()) };
    Ok((String::from_utf8_lossy(&record.key).into(), String::from_utf8(json.into()).unwrap()))
}

fn read(line: &str) -> (String, String) {
    parse(line).unwrap_or_else(|error| panic!("{line}: {error}"))
}

fn parse_error(line: impl AsRef<str>) -> String {
    parse(line.as_ref()).expect_err("invalid line")
}

/// Serializes a value, cycling through `draws` to choose among equivalent syntaxes.
struct Style<'a> {
    draws: std::iter::Cycle<std::slice::Iter<'a, u8>>,
    text: String,
}

impl Style<'_> {
    fn one_of<'b>(&mut self, choices: &[&'b str]) -> &'b str {
        choices[usize::from(*self.draws.next().expect("draws are not empty")) % choices.len()]
    }

    fn push_one_of(&mut self, choices: &[&str]) {
        let choice = self.one_of(choices).to_string();
        self.text.push_str(&choice);
    }

    fn space(&mut self) {
        self.push_one_of(&["", "", " ", "  ", "\t"]);
    }

    fn string(&mut self, text: &str) {
        let quote = self.one_of(&["'", "\""]);
        self.text.push_str(quote);
        for c in text.chars() {
            let mut pair = [0; 2];
            let unicode: String = c.encode_utf16(&mut pair).iter().map(|unit| format!("\\u{unit:04x}")).collect();
            match c {
                '\\' => self.push_one_of(&["\\\\", "\\x5c", &unicode]),
                '\n' => self.push_one_of(&["\\n", &unicode]),
                '\'' | '"' if quote.starts_with(c) => self.push_one_of(&[&format!("\\{c}"), &unicode]),
                _ => self.push_one_of(&[&c.to_string(), &c.to_string(), &unicode, &format!("\\U{:08X}", u32::from(c))]),
            }
        }
        self.text.push_str(quote);
    }

    fn value(&mut self, value: &Value) {
        self.space();
        match value {
            Value::Null => self.push_one_of(&["null", "None"]),
            Value::Bool(true) => self.push_one_of(&["true", "True"]),
            Value::Bool(false) => self.push_one_of(&["false", "False"]),
            Value::Number(number) => self.text.push_str(&number.to_string()),
            Value::String(text) => self.string(text),
            Value::Array(elements) => self.members("[", "]", elements, |style, element| style.value(element)),
            Value::Object(members) => self.members("{", "}", members, |style, (name, value)| {
                style.space();
                style.string(name);
                style.space();
                style.text.push(':');
                style.value(value);
            }),
        }
        self.space();
    }

    fn members<T>(&mut self, open: &str, close: &str, members: impl IntoIterator<Item = T>, write_member: fn(&mut Self, T)) {
        self.text.push_str(open);
        let mut has_members = false;
        for member in members {
            if has_members {
                self.push_one_of(&[",", ",", ";"]);
            }
            has_members = true;
            write_member(self, member);
        }
        if has_members {
            self.push_one_of(&["", "", ",", ";"]);
        }
        self.space();
        self.text.push_str(close);
    }
}

fn number() -> impl Strategy<Value = Value> {
    let written = "-?(0|[1-9][0-9]{0,24})(\\.[0-9]{1,20})?([eE][+-]?[0-9]{1,3})?";
    proptest::string::string_regex(written).unwrap().prop_map(|text| Value::Number(RawValue::from_string(text).unwrap()))
}

fn text() -> impl Strategy<Value = String> {
    prop::collection::vec(
        prop_oneof![any::<char>(), Just('\''), Just('"'), Just('\\'), Just('\n'), Just('é'), prop::char::range('a', 'z')],
        0..8,
    )
    .prop_map(|chars| chars.into_iter().collect())
}

fn value() -> impl Strategy<Value = Value> {
    let scalar = prop_oneof![Just(Value::Null), any::<bool>().prop_map(Value::Bool), number(), text().prop_map(Value::String)];
    scalar.prop_recursive(5, 40, 6, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..6).prop_map(Value::Array),
            prop::collection::btree_map(text(), inner, 0..6).prop_map(Value::Object),
        ]
    })
}

fn line() -> impl Strategy<Value = (String, Value, String)> {
    let key = text().prop_filter("a key is not empty", |key| !key.is_empty());
    (key, value(), prop::collection::vec(any::<u8>(), 1..40)).prop_map(|(key, value, draws)| {
        let mut style = Style { draws: draws.iter().cycle(), text: String::new() };
        let form = style.one_of(&["loose", "loose", "json", "swapped"]);
        let push_name = |style: &mut Style<'_>, name: &str| {
            style.string(name);
            style.space();
            style.text.push(':');
            style.space();
        };
        style.space();
        match form {
            "loose" => {
                push_name(&mut style, &key);
                style.value(&value);
            }
            "json" => {
                style.text.push('{');
                push_name(&mut style, "key");
                style.string(&key);
                style.push_one_of(&[",", " ; "]);
                push_name(&mut style, "value");
                style.value(&value);
                style.text.push('}');
            }
            _ => {
                style.text.push('{');
                push_name(&mut style, "value");
                style.value(&value);
                style.text.push(',');
                push_name(&mut style, "key");
                style.string(&key);
                style.text.push('}');
            }
        }
        style.push_one_of(&["", "\n", "\r\n"]);
        let text = style.text;
        (key, value, text)
    })
}

proptest! {
    #![proptest_config(cases(3_000))]

    #[test]
    fn values_round_trip_in_every_syntax((key, value, line) in line()) {
        prop_assert_eq!(read(&line), (key, serde_json::to_string(&value).unwrap()), "{}", line);
    }

    #[test]
    fn mutated_lines_parse_or_fail_at_a_valid_column((_, _, line) in line(), edits in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>(), 0..4_u8), 1..5)) {
        let mut bytes = line.into_bytes();
        for (at, byte, mutation) in edits {
            let at = at.index(bytes.len() + 1);
            match mutation {
                0 => bytes.truncate(at),
                1 => bytes.insert(at, byte),
                2 => bytes.insert(at, b"{}[]'\":,;\\u-0"[usize::from(byte) % 13]),
                _ if at < bytes.len() => bytes[at] = byte,
                _ => {}
            }
        }
        if let Ok((_, json)) = parse(&String::from_utf8_lossy(&bytes)) {
            prop_assert!(serde_json::from_str::<&RawValue>(&json).is_ok(), "{}", json);
            prop_assert!(crate::vclock::normalize_json(json.as_bytes()).is_ok(), "{}", json);
        }
    }

    #[test]
    fn arbitrary_bytes_do_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..60)) {
        let _ = parse(&String::from_utf8_lossy(&bytes));
    }
}

#[test]
fn both_forms_of_a_line_are_understood() {
    let json = r#"{"name":{"age":22},"city":"Rome"}"#;
    for line in [
        r#"'key1' : {'name': {'age': 22}, 'city': 'Rome'}"#,
        r#""key1":{"name":{"age":22};"city":"Rome"}"#,
        r#"  "key1"   :   { 'name' : {"age":22} ;'city' : "Rome" , }  "#,
        r#"{"key": "key1", "value": {"name": {"age": 22}, "city": "Rome"}}"#,
        "'key1' : {'name': {'age': 22}, 'city': 'Rome'}\r\n",
    ] {
        assert_eq!(read(line), ("key1".into(), json.into()), "{line}");
    }
}

#[test]
fn a_value_may_be_a_scalar_an_array_or_empty() {
    for (written, json) in [
        ("22", "22"),
        ("-0.50e+7", "-0.50e+7"),
        ("123456789012345678901234567890.10", "123456789012345678901234567890.10"),
        ("'it\\'s'", "\"it's\""),
        ("\"a\tb\"", "\"a\\tb\""),
        ("True", "true"),
        ("None", "null"),
        ("{}", "{}"),
        ("[]", "[]"),
        ("[1; 'a', {'b' : [ ]}]", "[1,\"a\",{\"b\":[]}]"),
        ("{'' : ''}", "{\"\":\"\"}"),
        ("'\\ud83d\\ude00 \\xe9 \\U0001F600'", "\"😀 é 😀\""),
    ] {
        assert_eq!(read(&format!("'k' : {written}")), ("k".into(), json.into()));
    }
}

#[test]
fn blank_lines_and_comments_are_ignored() {
    for line in ["", "\n", "  \r\n", "\u{feff}", "\u{feff}\r\n", "# made by gen", "   # 'key1' : 1"] {
        assert_eq!(Reader::new(line.as_bytes(), &Options::default()).unwrap().read(), Ok(None), "{line:?}");
    }
}

#[test]
fn errors_report_column_and_reason() {
    assert_eq!(parse_error("'key1'  {'a': 1}"), "column 9: expected ':' after the key");
    assert_eq!(parse_error("'ключ' 1"), "column 8: expected ':' after the key");
    assert!(parse_error("key1 : 1").starts_with("column 1: expected a quoted key or {\"key\": …, \"value\": …}"));
    assert_eq!(parse_error("'' : 1"), "column 1: a key must not be empty");
    assert_eq!(parse_error("'k' :"), "column 6: expected a value, found end of line");
    assert_eq!(parse_error("'k' : {'a' 1}"), "column 12: expected ':' after the name");
    assert_eq!(parse_error("'k' : {'a': 1 'b': 2}"), "column 15: expected ',' or '}', found '\\''");
    assert_eq!(parse_error("'k' : {'a': 1"), "column 14: expected ',' or '}', found end of line");
    assert_eq!(parse_error("'k' : {'a': 1, 'a': 2}"), "column 16: duplicate member name");
    assert_eq!(parse_error("'k' : 'abc"), "column 7: unterminated string");
    assert_eq!(parse_error("'k' : 'a\\qc'"), "column 9: unknown escape; use \\\\ for a backslash");
    assert_eq!(parse_error("'k' : '\\ud83d!'"), "column 8: unpaired surrogate; expected a following \\uDC00 to \\uDFFF");
    assert_eq!(parse_error("'k' : '\\udc00'"), "column 8: invalid Unicode code point");
    assert_eq!(parse_error("'k' : Rome"), "column 7: Rome is not a valid value; quote it if it is a string");
    assert_eq!(parse_error("'k' : 012"), "column 7: 012 is not a valid JSON number; quote it if it is a string");
    assert_eq!(parse_error("'k' : 1 2"), "column 9: unexpected '2' after the value; use one line per record");
    assert_eq!(parse_error("{'key': 'k'}"), "column 1: missing \"value\"");
    assert_eq!(parse_error("{'value': 1}"), "column 1: missing \"key\"");
    assert!(parse_error("{'key': 'k', 'value': 1, 'more': 2}").starts_with("column 26: unknown member \"more\""));
    assert_eq!(parse_error("{'key': 'k', 'key': 'k'}"), "column 14: duplicate member name");
}

#[test]
fn the_longest_key_is_read_and_a_longer_one_refused() {
    let line = |bytes: usize| format!("'{}' : 1", "k".repeat(bytes));
    assert_eq!(read(&line(KEY_BYTES_MAX)).0.len(), KEY_BYTES_MAX);
    assert_eq!(parse_error(line(KEY_BYTES_MAX + 1)), "column 1: the key has 4097 bytes; at most 4096 are allowed");
}

#[test]
fn nesting_limit_is_enforced_without_stack_overflow() {
    let nested = |depth: usize| format!("'k' : {}1{}", "{'a':".repeat(depth), "}".repeat(depth));
    assert!(parse(&nested(DOCUMENT_DEPTH_MAX)).is_ok());
    for depth in [DOCUMENT_DEPTH_MAX + 1, 1_000_000] {
        assert!(parse_error(nested(depth)).starts_with("column 327: nesting exceeds 64 levels"), "{}", parse_error(nested(depth)));
        assert!(parse_error(format!("'k' : {}", "[".repeat(depth))).starts_with("column 71: nesting exceeds 64 levels"));
    }
}

#[test]
fn numbers_follow_the_json_grammar() {
    for number in ["0", "-0", "10", "0.5", "1e9", "1E-9", "-12.50e+07"] {
        assert_eq!(parse_member_value(number), Ok(number.into()));
    }
    for other in ["", "-", "+1", "01", "1.", ".5", "1e", "1e+", "1_000", "0x10", "1.2.3", "--1", "1e5e5", "NaN", "١"] {
        assert!(parse_member_value(other).is_err(), "{other}");
    }
}
