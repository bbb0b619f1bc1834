//! Takes JSON apart and puts it together one level at a time. The children stay text, which keeps the spelling of numbers.
//!
//! serde_json's `RawValue` refuses any text with an object whose first member has its private name, but a document may have that.

use super::json::write_string;
use serde::Serialize;
use serde::de::{Deserialize, IgnoredAny};
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// The text of each member of an object, by name.
pub(crate) type Members<'a> = BTreeMap<String, &'a str>;

/// JSON that serde_json writes as it is.
#[derive(Serialize, Clone, Debug)]
#[serde(untagged)]
pub enum JsonText {
    /// Any value that `RawValue` takes.
    Raw(Box<RawValue>),
    /// An object that was taken apart.
    Object(BTreeMap<String, JsonText>),
    /// An array that was taken apart.
    Array(Vec<JsonText>),
}

impl JsonText {
    /// `None` if the text is not JSON. Requires: its depth is within the limit for documents.
    pub(crate) fn new(json: &[u8]) -> Option<JsonText> {
        if let Ok(raw) = serde_json::from_slice(json) {
            return Some(JsonText::Raw(raw));
        }
        JsonText::split_object(json).or_else(|| {
            let elements = elements(json)?.into_iter().map(|element| JsonText::new(element.as_bytes()));
            elements.collect::<Option<_>>().map(JsonText::Array)
        })
    }

    /// Gives [`JsonText::Object`]; `None` if the text is no object.
    pub(super) fn split_object(json: &[u8]) -> Option<JsonText> {
        let members = members(json)?.into_iter().map(|(name, text)| Some((name, JsonText::new(text.as_bytes())?)));
        members.collect::<Option<_>>().map(JsonText::Object)
    }
}

/// `None` if the text is no object.
pub(crate) fn members(json: &[u8]) -> Option<Members<'_>> {
    let pairs = names_and_values(json)?.into_iter();
    pairs.map(|(name, value)| Some((serde_json::from_str(name).ok()?, value))).collect()
}

/// Like [`members`], but in their order, and with the names as JSON text too.
pub(crate) fn names_and_values(json: &[u8]) -> Option<Vec<(&str, &str)>> {
    list(json, ['{', '}'], |text| {
        let (name, rest) = split_text(text).filter(|(name, _)| name.starts_with('"'))?;
        let (value, rest) = split_text(skip_space(rest).strip_prefix(':')?)?;
        Some(((name, value), rest))
    })
}

/// `None` if the text is no array.
pub(crate) fn elements(json: &[u8]) -> Option<Vec<&str>> {
    list(json, ['[', ']'], split_text)
}

/// The text of an object with these members.
pub(crate) fn object(members: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<[u8]>)>) -> Vec<u8> {
    let mut out = vec![b'{'];
    for (name, value) in members {
        if out.len() > 1 {
            out.push(b',');
        }
        write_string(name.as_ref(), &mut out);
        out.push(b':');
        out.extend_from_slice(value.as_ref());
    }
    out.push(b'}');
    out
}

/// Splits off the first value of a text.
pub(super) fn split_value<'a, T: Deserialize<'a>>(text: &'a [u8]) -> Option<(T, &'a [u8])> {
    let mut values = serde_json::Deserializer::from_slice(text).into_iter();
    Some((values.next()?.ok()?, &text[values.byte_offset()..]))
}

fn split_text(text: &str) -> Option<(&str, &str)> {
    let text = skip_space(text);
    let (IgnoredAny, rest) = split_value(text.as_bytes())?;
    text.split_at_checked(text.len() - rest.len())
}

/// The items between a pair of brackets. `split_item` splits off the first item of a text.
fn list<'a, T>(json: &'a [u8], [open, close]: [char; 2], split_item: impl Fn(&'a str) -> Option<(T, &'a str)>) -> Option<Vec<T>> {
    let text = str::from_utf8(json).ok()?.trim_matches(SPACE);
    let mut rest = skip_space(text.strip_prefix(open)?.strip_suffix(close)?);

    let mut items = Vec::new();
    while !rest.is_empty() {
        let (item, after) = split_item(if items.is_empty() { rest } else { rest.strip_prefix(',')? })?;
        items.push(item);
        rest = skip_space(after);
    }
    Some(items)
}

const SPACE: [char; 4] = [' ', '\t', '\n', '\r'];

fn skip_space(text: &str) -> &str {
    text.trim_start_matches(SPACE)
}
