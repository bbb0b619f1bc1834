//! SORT and SORT_RO. They exist only in serial databases, since their patterns reach any key.

use super::sorted_sets::parse_score;
use crate::limits::{RESP_RESPONSE_BYTES_MAX, SERIAL_SORT_KEYS_MAX, SERIAL_SORT_VALUES_MAX};
use crate::ops::redis::arguments::parse_integer;
use crate::ops::redis::execution::events::Event;
use crate::ops::redis::execution::formed_keys::FormedKeys;
use crate::ops::redis::execution::scratch::copied_bytes;
use crate::ops::redis::execution::workspace::Workspace;
use crate::ops::redis::response::{CommandResult, Response, syntax_error, wrong_type};
use crate::rdb::Contents;
use crate::serial::{Class, Value};
use crate::vclock::sorted::Score;
use bytes::Bytes;
use std::ops::Range;

/// `SORT key [BY pattern] [LIMIT offset count] [GET pattern …] [ASC | DESC] [ALPHA] [STORE destination]`.
pub(crate) fn sort(workspace: &mut Workspace, keys: &FormedKeys, args: &[Bytes]) -> CommandResult {
    let options = Options::parse(args, true)?;
    workspace.count_lookup(&args[1]);
    let values = options.run(&mut Reader { workspace, keys, bytes: 0 }, &args[1])?;
    let Some(destination) = options.destination else { return Ok(reply(values)) };

    let elements = Vec::from_iter(values.into_iter().map(Option::unwrap_or_default));
    let count = elements.len();
    workspace.begin_command(Event { class: Class::List, name: "sortstore" });
    workspace.replace(&args[destination], Contents::List(elements).into_changes().expect("a list has changes"))?;
    Ok(Response::count(count))
}

/// `SORT_RO`, which is SORT without STORE.
pub(crate) fn sort_ro(workspace: &mut Workspace, keys: &FormedKeys, args: &[Bytes]) -> CommandResult {
    Options::parse(args, false)?.run(&mut Reader { workspace, keys, bytes: 0 }, &args[1]).map(reply)
}

/// The index of the argument of STORE. `None` if there is none, or the command is invalid.
pub(crate) fn destination(args: &[Bytes]) -> Option<usize> {
    Options::parse(args, true).ok()?.destination
}

fn reply(values: Vec<Option<Bytes>>) -> Response {
    Response::Array(values.into_iter().map(|value| value.map_or(Response::Null, Response::Bulk)).collect())
}

/// The argument of BY or GET, which yields a value for each element.
#[derive(Clone, Copy, Default)]
enum Pattern<'a> {
    /// `#`
    #[default]
    Element,
    /// `prefix*suffix` names a string, and `prefix*suffix->field` a field of a hash.
    Key { prefix: &'a [u8], suffix: &'a [u8], field: Option<&'a [u8]> },
    /// Any other pattern without `*`.
    Nothing,
}

impl Pattern<'_> {
    fn parse(text: &[u8]) -> Pattern<'_> {
        let Some(star) = text.iter().position(|byte| *byte == b'*') else {
            return if text == b"#" { Pattern::Element } else { Pattern::Nothing };
        };

        let prefix = &text[..star];
        let rest = &text[star + 1..];
        match rest.windows(2).position(|pair| pair == b"->") {
            Some(arrow) if arrow + 2 < rest.len() => {
                Pattern::Key { prefix, suffix: &rest[..arrow], field: Some(&rest[arrow + 2..]) }
            }
            _ => Pattern::Key { prefix, suffix: rest, field: None },
        }
    }

    fn reads_key(self) -> bool {
        matches!(self, Pattern::Key { .. })
    }
}

#[derive(Default)]
struct Options<'a> {
    by: Pattern<'a>,
    /// True after a BY without `*`.
    keeps_order: bool,
    /// Never empty.
    gets: Vec<Pattern<'a>>,
    offset: usize,
    count: Option<usize>,
    is_descending: bool,
    is_alphabetic: bool,
    /// The index of the argument of STORE.
    destination: Option<usize>,
}

/// The place of an element in the order. One sort uses only one of the variants.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Weight {
    Number(Score),
    Text(Option<Bytes>),
}

impl Options<'_> {
    fn parse(args: &[Bytes], may_store: bool) -> Result<Options<'_>, Response> {
        let mut options = Options::default();
        let mut rest = &args[2..];
        while let Some(option) = rest.split_off_first() {
            let mut argument = || rest.split_off_first().ok_or_else(syntax_error);
            match &option.to_ascii_uppercase()[..] {
                b"ASC" => options.is_descending = false,
                b"DESC" => options.is_descending = true,
                b"ALPHA" => options.is_alphabetic = true,
                b"GET" => options.gets.push(Pattern::parse(argument()?)),
                b"BY" => {
                    options.by = Pattern::parse(argument()?);
                    options.keeps_order |= !options.by.reads_key();
                }
                b"LIMIT" => {
                    let offset = argument()?;
                    let count = argument()?;
                    options.offset = parse_integer(offset)?.try_into().unwrap_or(0);
                    options.count = parse_integer(count)?.try_into().ok();
                }
                b"STORE" if may_store => {
                    argument()?;
                    options.destination = Some(args.len() - rest.len() - 1);
                }
                _ => return Err(syntax_error()),
            }
        }

        if options.gets.is_empty() {
            options.gets.push(Pattern::Element);
        }
        Ok(options)
    }

    /// The values of all GET patterns, for each selected element.
    fn run(&self, reader: &mut Reader<'_>, key: &Bytes) -> Result<Vec<Option<Bytes>>, Response> {
        let Some(source) = reader.workspace.item(key).map(|item| item.value.clone()) else { return Ok(Vec::new()) };

        let mut values = Vec::new();
        for element in self.select(reader, &source)? {
            for pattern in &self.gets {
                values.push(reader.value(*pattern, &element)?);
            }
        }
        Ok(values)
    }

    /// The elements within LIMIT, in their final order.
    fn select(&self, reader: &mut Reader<'_>, source: &Value) -> Result<Vec<Bytes>, Response> {
        let len = match source {
            Value::List(list) => list.len(),
            Value::Set(members) => members.len(),
            Value::SortedSet(set) => set.ranking.len(),
            _ => return Err(wrong_type()),
        };
        let start = self.offset.min(len);
        let count = self.count.unwrap_or(len).min(len - start);

        // A set has no order to keep. Redis sorts it alphabetically for STORE and in scripts, and promises nothing otherwise.
        let is_ordered = self.keeps_order && !matches!(source, Value::Set(_));
        let weights = if is_ordered { 0 } else { len };
        if weights.max(count.saturating_mul(self.gets.len())) > SERIAL_SORT_VALUES_MAX {
            return Err(too_large(SERIAL_SORT_VALUES_MAX, "values"));
        }

        let weight_reads = if self.by.reads_key() && !self.keeps_order { len } else { 0 };
        let value_reads = count * self.gets.iter().filter(|pattern| pattern.reads_key()).count();
        if weight_reads + value_reads > SERIAL_SORT_KEYS_MAX {
            return Err(too_large(SERIAL_SORT_KEYS_MAX, "other keys"));
        }

        // A stable sort takes half as much again as its input.
        let sorted_bytes = weights * size_of::<(Weight, Bytes)>() / 2 * 3;
        reader.workspace.scratch.claim(sorted_bytes.max(copied_bytes::<()>(count * self.gets.len())))?;

        if is_ordered && self.is_descending {
            return Ok(elements(source, len - start - count..len - start).rev().collect());
        }
        if is_ordered {
            return Ok(elements(source, start..start + count).collect());
        }

        let mut weighted = Vec::with_capacity(len);
        for element in elements(source, 0..len) {
            weighted.push((self.weigh(reader, &element)?, element));
        }
        weighted.sort_by(|a, b| {
            // Redis orders the elements with equal numbers by their text, and leaves those with equal texts as they are.
            let order = if self.is_alphabetic { a.0.cmp(&b.0) } else { a.cmp(b) };
            if self.is_descending { order.reverse() } else { order }
        });
        Ok(weighted.drain(start..start + count).map(|(_, element)| element).collect())
    }

    fn weigh(&self, reader: &mut Reader<'_>, element: &Bytes) -> Result<Weight, Response> {
        let text = reader.value(if self.keeps_order { Pattern::Element } else { self.by }, element)?;
        if self.is_alphabetic || self.keeps_order {
            return Ok(Weight::Text(text));
        }

        let number = text.map_or(Ok(Score::default()), |text| parse_score(&text));
        number.map(Weight::Number).map_err(|_| Response::invalid("One or more scores can't be converted into double"))
    }
}

/// Requires: the value is a list, a set or a sorted set, and has these indexes.
fn elements(source: &Value, indexes: Range<usize>) -> Box<dyn DoubleEndedIterator<Item = Bytes> + '_> {
    match source {
        Value::List(list) => Box::new(list.range(indexes)),
        Value::Set(members) => Box::new(members.range(indexes).map(|(name, ())| name)),
        Value::SortedSet(set) => Box::new(set.ranking.range(indexes).map(|member| member.name)),
        _ => unreachable!("the type has been checked"),
    }
}

fn too_large(limit: usize, unit: &str) -> Response {
    Response::error(format!("SORT can handle at most {limit} {unit}: use a sorted set, or LIMIT with BY nosort"))
}

/// Reads the values of patterns, up to a total size.
struct Reader<'a> {
    workspace: &'a mut Workspace,
    keys: &'a FormedKeys,
    /// The size of all names and values so far.
    bytes: usize,
}

impl Reader<'_> {
    /// A key of another type counts as missing.
    fn value(&mut self, pattern: Pattern<'_>, element: &Bytes) -> Result<Option<Bytes>, Response> {
        let value = match pattern {
            Pattern::Element => Some(element.clone()),
            Pattern::Nothing => None,
            Pattern::Key { prefix, suffix, field } => {
                self.count(prefix.len() + element.len() + suffix.len() + field.map_or(0, <[u8]>::len))?;
                let Some(item) = self.keys.read(self.workspace, &[prefix, element, suffix].concat())? else { return Ok(None) };
                match field {
                    Some(field) => item.value.as_hash().and_then(|hash| hash.get(field)),
                    None => item.value.as_string().cloned(),
                }
            }
        };

        self.count(value.as_ref().map_or(0, Bytes::len))?;
        Ok(value)
    }

    fn count(&mut self, bytes: usize) -> Result<(), Response> {
        self.bytes += bytes;
        if self.bytes > RESP_RESPONSE_BYTES_MAX { Err(too_large(RESP_RESPONSE_BYTES_MAX, "bytes")) } else { Ok(()) }
    }
}
