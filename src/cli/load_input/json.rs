//! Records in JSON: plain objects with a key field, or envelopes that name a key and a value.

use super::super::load_lines::{Failure, Object, parse_line, parse_object};
use super::json_stream::JsonStream;
use super::key::KeyFields;
use super::lines::Lines;
use super::position::Position;
use super::text::{HEAD_BYTES, INVALID_TEXT, Text};
use super::{Entry, InputError, Malformed, RECORD_BYTES_MAX, Record, dumps, envelope, list_names, quote};
use crate::vclock::{Path, json_text};

/// How records are delimited.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Framing {
    Lines,
    /// Arrays, or objects that span lines.
    Stream,
}

impl Framing {
    /// `None` unless JSON starts on one of the first `lines` lines, not counting blank lines and comments.
    pub(super) fn detect(head: &[u8], lines: usize) -> Option<Framing> {
        content_lines(head).take(lines).find_map(|line| match (line[0], line[1..].trim_ascii_start().first()) {
            (b'[', None | Some(b'{' | b'[' | b']' | b'"')) => Some(Framing::Stream),
            (b'{', None | Some(b'"' | b'\'' | b'}')) => match line.last() {
                Some(b'{' | b'[' | b',') if line.len() < HEAD_BYTES / 2 => Some(Framing::Stream),
                _ => Some(Framing::Lines),
            },
            _ => None,
        })
    }

    /// Envelopes are read line by line, so that a malformed first line is only skipped, unless the evidence is unmistakable.
    pub(super) fn without_key(head: &[u8]) -> Framing {
        match content_lines(head).next() {
            Some([b'{'] | [b'[', ..]) => Framing::detect(head, 1).unwrap_or(Framing::Lines),
            _ => Framing::Lines,
        }
    }
}

fn content_lines(head: &[u8]) -> impl Iterator<Item = &[u8]> {
    head.split(|byte| matches!(byte, b'\n' | b'\r')).map(<[u8]>::trim_ascii).filter(|line| !is_blank_or_comment(line))
}

fn is_blank_or_comment(line: &[u8]) -> bool {
    matches!(line.trim_ascii_start(), [] | [b'#', ..] | [b'/', b'/', ..])
}

enum Framer<'a> {
    Lines(Lines<'a>),
    Stream(JsonStream<'a>),
}

pub(super) struct JsonReader<'a> {
    framer: Framer<'a>,
    /// `None` for envelopes.
    key: Option<KeyFields>,
    /// The text of the current record.
    text: Vec<u8>,
    /// The text of the first malformed record.
    first_malformed: Option<Vec<u8>>,
    /// The number of malformed records that resemble rows of a table.
    table_rows: usize,
    has_read_record: bool,
    pub(super) notes: Vec<String>,
}

impl<'a> JsonReader<'a> {
    pub(super) fn new(text: Text<'a>, framing: Framing, key: Option<KeyFields>) -> JsonReader<'a> {
        let framer = match framing {
            Framing::Lines => Framer::Lines(Lines::new(text, key.is_none())),
            Framing::Stream => Framer::Stream(JsonStream::new(text.into_reader())),
        };
        JsonReader {
            framer,
            key,
            text: Vec::new(),
            first_malformed: None,
            table_rows: 0,
            has_read_record: false,
            notes: Vec::new(),
        }
    }

    pub(super) fn read(&mut self) -> Result<Option<Entry>, InputError> {
        while let Some(start) = self.read_text()? {
            let Some(entry) = self.parse(start)? else { continue };
            if !std::mem::replace(&mut self.has_read_record, true) {
                let is_in_array = matches!(&self.framer, Framer::Stream(stream) if stream.is_in_array);
                self.notes.extend(dumps::advice_for_record(&String::from_utf8_lossy(&self.text), is_in_array));
            }
            if entry.is_err() {
                self.first_malformed.get_or_insert_with(|| self.text.clone());
                self.table_rows += usize::from(resembles_row(&self.text));
            }
            return Ok(Some(entry));
        }
        Ok(None)
    }

    pub(super) fn lines(&self) -> u64 {
        match &self.framer {
            Framer::Lines(lines) => lines.count,
            Framer::Stream(stream) => stream.position.lines(),
        }
    }

    pub(super) fn is_line_based(&self) -> bool {
        matches!(self.framer, Framer::Lines(_))
    }

    /// Explains why the `count` records so far were all malformed, if the options do not fit the file.
    pub(super) fn common_cause(&self, count: usize) -> Option<String> {
        let first = String::from_utf8_lossy(self.first_malformed.as_ref()?);
        if let Some(advice_for_dump) = self.notes.first() {
            return Some(advice_for_dump.clone());
        }

        let object = parse_object(first.trim_start_matches('\u{feff}'), 0).ok();
        let names: Vec<&str> = object.iter().flat_map(|object| &object.members).map(|member| &*member.name).collect();
        let keys = self.key.as_ref().map_or(vec!["key"], |key| key.names.iter().map(String::as_str).collect());
        let is_missing = |key: &&str| object.as_ref().is_none_or(|object| find_field(object, key).is_none());
        let key = keys.into_iter().find(is_missing)?;
        if self.key.is_none() && names == ["value"] {
            return None;
        }

        if count == 1
            && (object.is_some() || first.len() > RECORD_BYTES_MAX)
            && let Some(name) = wrapper_name(&first)
        {
            if let Some(advice) = dumps::advice_for_wrapper(&first, name) {
                return Some(advice);
            }
            let jq = "extract the array with jq, as in `jq .data FILE | henge load - --key FIELD`";
            return Some(format!("it is one object with no field {key:?}; if the records are inside {}, {jq}", quote(name)));
        }

        match &self.key {
            None if self.table_rows > (count / 2).max(1) => Some("it looks like CSV or TSV; name its key column with --key".into()),
            _ if names.is_empty() => None,
            None => Some(format!("it holds plain objects; name their key field with --key, one of {}", list_names(names))),
            Some(_) => Some(format!("the records have no field {key:?}; set --key to one of {}", list_names(names))),
        }
    }

    fn read_text(&mut self) -> Result<Option<Position>, InputError> {
        match &mut self.framer {
            Framer::Lines(lines) => match lines.read(&mut self.text) {
                Ok(has_line) => Ok(has_line.then(|| Position::line_start(lines.count))),
                Err(error) => Err(InputError::at(lines.count + 1, error)),
            },
            Framer::Stream(stream) => stream.read(&mut self.text),
        }
    }

    /// `None` for a blank line or a comment.
    fn parse(&self, start: Position) -> Result<Option<Entry>, InputError> {
        let malformed = |at: Position, reason| Ok(Some(Err(Malformed { line: at.line, column: at.column, reason })));
        if self.text.len() > RECORD_BYTES_MAX {
            let noun = if self.is_line_based() { "line" } else { "record" };
            let reason =
                format!("the {noun} exceeds the limit of {RECORD_BYTES_MAX} bytes; store large values with `henge put -f`");
            return malformed(start, reason);
        }
        if self.is_line_based() && self.key.is_none() {
            return Ok(envelope_line(&self.text, start.line));
        }

        let text = match std::str::from_utf8(&self.text) {
            Ok(text) => text.trim_start_matches('\u{feff}'),
            Err(error) => return Err(InputError::at(start.after(&self.text[..error.valid_up_to()]).line, INVALID_TEXT)),
        };
        if is_blank_or_comment(text.as_bytes()) {
            return Ok(None);
        }
        if !text.trim_start().starts_with('{') {
            return malformed(start, format!("expected an object, found {}", quote(text.trim())));
        }

        let position = |offset| start.after(&text.as_bytes()[..offset]);
        let record = match (parse_object(text, usize::from(self.key.is_some())), &self.key) {
            (Ok(object), Some(key)) => plain_record(object, key, start.line),
            (Ok(object), None) => envelope::record(&object, start.line),
            (Err(failure), _) if self.is_line_based() => Err(failure),
            // After a syntax error, the end of the record is a guess.
            (Err((at, reason)), _) => {
                return Err(InputError::at(position(at).line, format!("column {}: {reason}", position(at).column)));
            }
        };
        record.map_or_else(|(at, reason)| malformed(position(at), reason), |record| Ok(Some(Ok(record))))
    }
}

fn plain_record(object: Object, fields: &KeyFields, line: u64) -> Result<Record, Failure> {
    let (offsets, parts): (Vec<usize>, Vec<String>) =
        fields.names.iter().map(|name| key_part(&object, name)).collect::<Result<_, _>>()?;
    let key = fields.key(&parts).map_err(|(part, reason)| (offsets[part], reason))?;
    Ok(Record::document(line, key, object.json))
}

/// The offset and the text of a field of the key. It is spelled as in the file, so the number `1e3` is the key `1e3`.
fn key_part(object: &Object, name: &str) -> Result<(usize, String), Failure> {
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
fn find_field<'a>(object: &'a Object, name: &str) -> Option<(usize, &'a str)> {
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

/// Tries the common forms first, which need no list of members.
fn envelope_line(text: &[u8], line: u64) -> Option<Entry> {
    let error = match parse_line(text) {
        Ok(parsed) => return parsed.map(|parsed| Ok(Record::document(line, parsed.key.into(), parsed.json))),
        Err(error) => error,
    };
    let Ok(text) = std::str::from_utf8(text).map(|text| text.trim_start_matches('\u{feff}').trim_end()) else {
        return Some(Err(Malformed { line, column: error.column, reason: INVALID_TEXT.into() }));
    };

    let malformed = |(at, reason): Failure| Malformed { line, column: text[..at].chars().count() + 1, reason };
    Some(match parse_object(text, 0) {
        Ok(object) => envelope::record(&object, line).map_err(malformed),
        // The parser that got further understood more of the line.
        Err(failure) => {
            let common = Malformed { line, column: error.column, reason: error.reason };
            Err(std::cmp::max_by_key(malformed(failure), common, |malformed| malformed.column))
        }
    })
}

/// True for a line with a delimiter and no quoted name followed by a colon.
fn resembles_row(line: &[u8]) -> bool {
    let mut names = line.split(|byte| *byte == b':').rev().skip(1);
    line.iter().any(|byte| b",;\t|".contains(byte)) && !names.any(|name| matches!(name.trim_ascii_end().last(), Some(b'"' | b'\'')))
}

/// The name of the first member that holds an array of objects, as in `{"data": [{…}]}`.
fn wrapper_name(text: &str) -> Option<&str> {
    text.match_indices('[').filter(|(at, _)| text[at + 1..].trim_start().starts_with('{')).find_map(|(at, _)| {
        let before = text[..at].trim_end().strip_suffix(':')?.trim_end().strip_suffix('"')?;
        before.rsplit('"').next()
    })
}
