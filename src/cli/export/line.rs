//! One line of an export. `load_input::envelope` is its inverse.

use crate::gateway::json::KeyJson;
use crate::message::{DatabaseId, Value};
use crate::vclock::sorted::Score;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};
use std::collections::BTreeMap;

/// The line with its terminator. An `expiry_ms` of 0 means never.
pub(super) fn encode(key: &[u8], value: &Value, expiry_ms: u64) -> Vec<u8> {
    let mut line = Vec::with_capacity(256);
    let (database, name) = DatabaseId::split(key);
    push_member(&mut line, "key", &KeyJson::new(name));
    if !database.is_default() {
        push_member(&mut line, "db", &database.index());
    }

    match value {
        Value::Json(json)
            if value.is_sorted_set()
                && let Ok(scores) = serde_json::from_slice(json) =>
        {
            push_sorted_set(&mut line, scores)
        }
        // Copied, to keep the spelling of numbers. Stored JSON has no line breaks.
        Value::Json(json) => push_name(&mut line, "value").extend(json),
        Value::Counter(digits) => push_name(&mut line, "counter").extend(digits),
        Value::Set(members) => {
            push_member(&mut line, "set", &members.iter().map(|member| KeyJson::new(&member)).collect::<Vec<_>>())
        }
        Value::Bytes(bytes) => push_bytes(&mut line, bytes),
        Value::Typed(typed) => {
            push_bytes(&mut line, &typed.bytes());
            push_member(&mut line, "content_type", &typed.content_type());
        }
    }

    if expiry_ms != 0 {
        push_member(&mut line, "expiry_ms", &expiry_ms);
    }
    line.extend(b"}\n");
    line
}

/// JSON tools respell numbers, which would lose the marks of scores. They also turn an infinity into a finite number, `null` or an
/// error, so it becomes a string, as in Redis.
fn push_sorted_set(line: &mut Vec<u8>, mut scores: BTreeMap<String, Box<RawValue>>) {
    for text in scores.values_mut() {
        if let Some(score) = Score::from_json(text.get().as_bytes()).filter(|score| score.get().is_infinite()) {
            *text = to_raw_value(&score.to_string()).expect("a string serializes");
        }
    }

    push_member(line, "type", &"zset");
    push_member(line, "value", &scores);
}

/// An escaped control character takes six bytes, so text with them could exceed the longest line that `load` accepts.
fn push_bytes(line: &mut Vec<u8>, bytes: &[u8]) {
    match std::str::from_utf8(bytes) {
        Ok(text) if bytes.iter().all(|byte| matches!(byte, b' '..|b'\t'| b'\n' | b'\r')) => push_member(line, "text", &text),
        _ => push_member(line, "base64", &STANDARD.encode(bytes)),
    }
}

fn push_member(line: &mut Vec<u8>, name: &str, value: &impl Serialize) {
    serde_json::to_writer(push_name(line, name), value).expect("strings and numbers serialize");
}

fn push_name<'a>(line: &'a mut Vec<u8>, name: &str) -> &'a mut Vec<u8> {
    line.push(if line.is_empty() { b'{' } else { b',' });
    line.push(b'"');
    line.extend(name.as_bytes());
    line.extend(b"\":");
    line
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::load_input::{Content, Options, Reader};
    use crate::message::{Body, Members, Typed};
    use bytes::Bytes;
    use proptest::prelude::*;
    use proptest::test_runner::{Config, RngSeed};

    fn bytes() -> impl Strategy<Value = Bytes> {
        prop_oneof![prop::collection::vec(any::<u8>(), 1..9).prop_map(Bytes::from), "(?s).{1,8}".prop_map(Bytes::from)]
    }

    fn value() -> impl Strategy<Value = (Value, Content)> {
        let json = r#"\{"n":-?[1-9][0-9]{0,24}(\.[0-9]{1,9})?([eE][+-]?[1-9][0-9]{0,2})?\}"#.prop_map(Bytes::from);
        prop_oneof![
            json.prop_map(|json| (Value::Json(json.clone()), Content::Body(Body::Json(json)))),
            bytes().prop_map(|bytes| (Value::Bytes(bytes.clone()), Content::Body(Body::Bytes(bytes)))),
            bytes().prop_map(|bytes| {
                let typed = Typed::new("application/json; x=\"y\"", &bytes).unwrap();
                (Value::Typed(typed.clone()), Content::Body(Body::Typed(typed)))
            }),
            any::<i64>().prop_map(|amount| (Value::Counter(amount.to_string().into()), Content::Counter(amount))),
            prop::collection::btree_set(bytes(), 1..4)
                .prop_map(|members| (Value::Set(Members::new(&members)), Content::Set(members.into_iter().collect()))),
        ]
    }

    proptest! {
        #![proptest_config(Config { cases: 500, failure_persistence: None, rng_seed: RngSeed::Fixed(47), ..Config::default() })]

        #[test]
        fn load_reads_back_every_line(key in bytes(), (value, content) in value(), expiry_ms in 0..2_u64) {
            let line = encode(&key, &value, expiry_ms);
            let record = Reader::new(&line[..], &Options::default()).unwrap().read().unwrap().unwrap().unwrap();
            prop_assert_eq!((record.key, record.content, record.expiry_ms), (key, content, expiry_ms));
        }
    }
}
