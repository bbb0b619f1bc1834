//! The keys and values of serial databases as JSON.

use super::KeyJson;
use crate::message::browse::{Element, KeySummary};
use serde_json::{Value, json};

pub(crate) fn serial_key_json(key: &KeySummary) -> Value {
    json!({ "key": KeyJson::new(&key.name), "type": key.type_name, "length": key.length, "ttl_ms": key.ttl_ms })
}

/// A string, or an array of elements. A hash is no object, since its fields may be binary.
pub(crate) fn serial_value_json(key: &KeySummary, elements: &[Element]) -> Value {
    let mut elements = elements.iter().map(|element| match &element[..] {
        [string] => json!(KeyJson::new(string)),
        strings => Value::from_iter(strings.iter().map(|string| json!(KeyJson::new(string)))),
    });
    if key.is_string() { elements.next().unwrap_or_default() } else { elements.collect() }
}
