//! Records in JSON: plain objects with a key field, or envelopes that name a key and a value.

use super::super::load_lines::{Failure, Object, parse_object};
use super::framing::{Framing, is_blank_or_comment};
use super::key::KeyFields;
use super::text::{MARK, Text, oversized};
use super::{Entry, InputError, MANUAL, Malformed, Record, envelope, list_names, quote};
use crate::vclock::{Path, json_text};

pub(super) struct JsonReader<'a> {
    pub(super) text: Text<'a>,
    pub(super) framing: Framing,
    /// `None` for envelopes.
    pub(super) key: Option<KeyFields>,
}

impl JsonReader<'_> {
    pub(super) fn read(&mut self) -> Result<Option<Entry>, InputError> {
        loop {
            let length = self.framing.take(&mut self.text)?;
            let start = self.text.start;
            let text = self.record_text();
            let record = match &self.key {
                _ if length == 0 => return Ok(None),
                _ if length > self.text.taken().len() => {
                    return Ok(Some(Err(Malformed { line: start.line, column: 1, reason: oversized() })));
                }
                _ if is_blank_or_comment(text) => continue,
                None => envelope::parse_record(text, start.line),
                Some(key) if text.trim_start().starts_with('{') => {
                    parse_object(text, 1).and_then(|object| plain_record(object, key, start.line))
                }
                Some(_) => Err((0, format!("expected an object, found {}", quote(text.trim())))),
            };
            return Ok(Some(record.map_err(|(offset, reason)| {
                let at = start.after(&text[..offset]);
                Malformed { line: at.line, column: at.column, reason }
            })));
        }
    }

    /// Explains why the latest record is malformed, if the options may not fit the file.
    pub(super) fn misfit(&self) -> Option<String> {
        let text = self.record_text();
        let Ok(object) = parse_object(text, 0) else {
            let is_row = self.key.is_none() && text.contains([',', ';', '\t', '|']) && !text.contains([':', '{']);
            return is_row.then(|| "it looks like CSV or TSV; name its key column with --key".into());
        };

        let names = list_names(object.members.iter().map(|member| &*member.name));
        let is_missing = |key: &&String| find_field(&object, key).is_none();
        let problem = match &self.key {
            None if find_field(&object, "key").is_some() || names == quote("value") => return None,
            None => "it holds plain objects".into(),
            Some(key) => format!("the records have no field {:?}", key.names.iter().find(is_missing)?),
        };
        let array = object.members.iter().find(|member| object.json[member.value.clone()].starts_with("[{"));
        let jq =
            array.map(|array| format!("; if the records are inside {}, extract them with jq: see {MANUAL}", quote(&array.name)));
        Some(format!("{problem}; set --key to one of {names}{}", jq.unwrap_or_default()))
    }

    fn record_text(&self) -> &str {
        self.text.taken().trim_start_matches(MARK).trim_end()
    }
}

fn plain_record(object: Object<'_>, fields: &KeyFields, line: u64) -> Result<Record, Failure> {
    let (offsets, parts): (Vec<usize>, Vec<String>) =
        fields.names.iter().map(|name| key_part(&object, name)).collect::<Result<_, _>>()?;
    let key = fields.key(parts).map_err(|(part, reason)| (offsets[part], reason))?;
    Ok(Record::document(line, key, object.json))
}

/// The offset and the text of a field of the key. It is spelled as in the file, so the number `1e3` is the key `1e3`.
fn key_part(object: &Object<'_>, name: &str) -> Result<(usize, String), Failure> {
    let Some((at, mut value)) = find_field(object, name) else {
        return Err((0, format!("the key {name:?} is missing; add it or remove the record")));
    };

    // MongoDB wraps its types, as in `{"$oid": "…"}`.
    while let Some(members) = json_text::members(value.as_bytes()).filter(|members| members.len() == 1)
        && let Some(only) = members.into_values().next()
    {
        value = only;
    }

    match serde_json::from_str::<String>(value) {
        Ok(text) => Ok((at, text)),
        Err(_) if value.starts_with(|first: char| first == '-' || first.is_ascii_digit()) => Ok((at, value.into())),
        Err(_) if value.starts_with('{') => {
            Err((at, format!("the key {name:?} is {}; give --key the path of a string or a number in it", quote(value))))
        }
        Err(_) => Err((at, format!("the key {name:?} must be a string or a number, found {}", quote(value)))),
    }
}

/// The member with this name or else the value at this path, and the offset in the input of the top-level member that holds it.
fn find_field<'a>(object: &'a Object<'_>, name: &str) -> Option<(usize, &'a str)> {
    let top_level = |name: &str| {
        let member = object.members.iter().find(|member| member.name == name)?;
        Some((member.at, &object.json[member.value.clone()]))
    };
    if let Some(found) = top_level(name) {
        return Some(found);
    }

    let path = Path::parse(name).ok()?;
    let mut names = path.segments();
    let (at, mut value) = top_level(&names.next()?)?;
    for name in names {
        value = match json_text::members(value.as_bytes()) {
            Some(members) => members.get(&*name)?,
            None => json_text::elements(value.as_bytes())?.get(name.parse::<usize>().ok()?)?,
        };
    }
    Some((at, value))
}
