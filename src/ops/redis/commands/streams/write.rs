//! The commands that add and delete entries.

use super::ids::{NewId, parse_id};
use super::references::{References, acknowledgements, is_pending, last_read_by_all};
use super::{ENTRY_CHANGE_BYTES, change, change_entry, existing, id_reply};
use crate::ops::redis::arguments::{parse_at_least, parse_integer};
use crate::ops::redis::execution::workspace::Workspace;
use crate::ops::redis::response::{CommandResult, Response, syntax_error, wrong_arity};
use crate::serial::Value;
use crate::serial::stream::{History, Stream, StreamChange, StreamId};
use bytes::Bytes;
use std::collections::BTreeSet;

/// An approximate trim with ACKED may look at this many entries, even if it is to remove fewer.
const EXAMINED_ENTRIES_MIN: usize = 100;
/// An approximate trim removes only what would be whole nodes in Redis, since readers rely on the slack. These are the default
/// limits of a node there.
pub(super) const NODE_ENTRIES: usize = 100;
const NODE_BYTES: usize = 4096;
/// The approximate size of an entry in a node without its fields, and of a name or value without its data.
const ENTRY_OVERHEAD_BYTES: usize = 8;
const FIELD_OVERHEAD_BYTES: usize = 3;
const APPROXIMATE_LIMIT_DEFAULT: usize = 100 * NODE_ENTRIES;

/// The options of XADD and XTRIM.
#[derive(Default)]
struct Options {
    threshold: Option<Threshold>,
    is_approximate: bool,
    limit: Option<usize>,
    needs_stream: bool,
    references: Option<References>,
}

enum Threshold {
    Length(usize),
    FirstId(StreamId),
}

impl Options {
    /// Takes the options from the start of `args`.
    fn take(args: &mut &[Bytes]) -> Result<Options, Response> {
        let mut options = Options::default();
        while let [option, rest @ ..] = *args {
            *args = match (&option.to_ascii_uppercase()[..], rest) {
                (b"MAXLEN" | b"MINID", [_, ..]) if options.threshold.is_some() => {
                    return Err(Response::invalid("syntax error, MAXLEN and MINID options at the same time are not compatible"));
                }
                (name @ (b"MAXLEN" | b"MINID"), [operator, value, rest @ ..]) if matches!(&operator[..], b"~" | b"=") => {
                    options.is_approximate = operator == "~";
                    options.threshold = Some(Threshold::parse(name, value)?);
                    rest
                }
                (name @ (b"MAXLEN" | b"MINID"), [value, rest @ ..]) => {
                    options.threshold = Some(Threshold::parse(name, value)?);
                    rest
                }
                (b"LIMIT", [limit, rest @ ..]) => {
                    options.limit = Some(parse_size("LIMIT", limit)?);
                    rest
                }
                (b"NOMKSTREAM", rest) => {
                    options.needs_stream = true;
                    rest
                }
                (name, rest) if options.references.is_none() && References::parse(name).is_some() => {
                    options.references = References::parse(name);
                    rest
                }
                _ => break,
            };
        }

        if options.limit.is_some() && !options.is_approximate {
            return Err(Response::invalid("syntax error, LIMIT cannot be used without the special ~ option"));
        }
        Ok(options)
    }

    /// Returns the number of entries removed.
    fn trim(&self, workspace: &mut Workspace, key: &Bytes) -> Result<usize, Response> {
        let mut count = workspace.get(key, Value::as_stream)?.map_or(0, |stream| self.excess(stream));
        if count == 0 {
            return Ok(0);
        }

        let references = self.references.unwrap_or_default();
        if references != References::Keep {
            // Only the pending entries, and those between them, are changed one by one.
            let pending: usize = existing(workspace, key)?.groups.iter().map(|(_, group)| group.pending.len().min(count)).sum();
            workspace.scratch.claim(pending * ENTRY_CHANGE_BYTES)?;
        }

        let stream = existing(workspace, key)?;
        let changes = match references {
            References::Keep => vec![StreamChange::Trim(count)],
            References::Delete => {
                // The ids that an earlier deletion has left pending are not those of trimmed entries.
                let mut changes = acknowledgements(stream, stream.first_id(), stream.entries.at(count - 1).0);
                changes.retain(|change| matches!(change, StreamChange::RemovePending { id, .. } if stream.entries.contains(id)));
                changes.push(StreamChange::Trim(count));
                changes
            }
            References::Respect => {
                let ids = self.unreferenced(stream, count);
                count = ids.len();
                removals(stream, &ids)
            }
        };
        for removal in changes {
            change_entry(workspace, key, removal)?;
        }
        Ok(count)
    }

    /// The oldest entries that all groups have acknowledged, up to `count` and within the threshold.
    fn unreferenced(&self, stream: &Stream, count: usize) -> Vec<StreamId> {
        let last_read = last_read_by_all(stream);
        let is_kept = |id: &StreamId| *id > last_read || matches!(self.threshold, Some(Threshold::FirstId(first)) if *id >= first);

        // A producer trims with every entry, and must not go through the whole backlog of the consumers each time.
        let examined_max = if self.is_approximate { count.max(EXAMINED_ENTRIES_MIN) } else { usize::MAX };
        stream
            .entries
            .keys()
            .take(examined_max)
            .take_while(|id| !is_kept(id))
            .filter(|id| !is_pending(stream, *id))
            .take(count)
            .collect()
    }

    fn excess(&self, stream: &Stream) -> usize {
        let entries = &stream.entries;
        let excess = match self.threshold {
            None => 0,
            Some(Threshold::Length(length)) => entries.len().saturating_sub(length),
            Some(Threshold::FirstId(first)) => entries.count_below(&first),
        };
        if !self.is_approximate {
            return excess;
        }

        let count = match self.limit.unwrap_or(APPROXIMATE_LIMIT_DEFAULT) {
            0 => excess,
            limit => excess.min(limit),
        };
        // Redis removes single entries if it has to look at their references.
        let looks_at_entries = self.references.unwrap_or_default() != References::Keep;
        if count == entries.len() || looks_at_entries { count } else { whole_nodes(stream, count) }
    }
}

/// The changes that remove these entries, which are in ascending order.
fn removals(stream: &Stream, ids: &[StreamId]) -> Vec<StreamChange> {
    let oldest = stream.entries.keys().zip(ids).take_while(|(entry, id)| entry == *id).count();
    let trim = (oldest > 0).then_some(StreamChange::Trim(oldest));
    trim.into_iter().chain(ids[oldest..].iter().copied().map(StreamChange::Remove)).collect()
}

/// The number of entries in the nodes that lie within the first `count`. Requires: the stream has more than those.
fn whole_nodes(stream: &Stream, count: usize) -> usize {
    let mut node_start = 0;
    let mut node_bytes = 0;
    for (index, (fields, data_bytes)) in stream.entry_sizes().take(count + 1).enumerate() {
        if index - node_start == NODE_ENTRIES || node_bytes + data_bytes >= NODE_BYTES {
            node_start = index;
            node_bytes = 0;
        }
        node_bytes += ENTRY_OVERHEAD_BYTES + fields * FIELD_OVERHEAD_BYTES + data_bytes;
    }
    node_start
}

impl Threshold {
    fn parse(name: &[u8], value: &[u8]) -> Result<Threshold, Response> {
        if name == b"MAXLEN" { parse_size("MAXLEN", value).map(Threshold::Length) } else { parse_id(value).map(Threshold::FirstId) }
    }
}

fn parse_size(option: &str, arg: &[u8]) -> Result<usize, Response> {
    usize::try_from(parse_integer(arg)?).map_err(|_| Response::invalid(format!("The {option} argument must be >= 0.")))
}

/// `XADD key [NOMKSTREAM] [KEEPREF | DELREF | ACKED] [MAXLEN | MINID [= | ~] threshold [LIMIT count]] id field value …`.
pub fn xadd(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    let mut fields = &args[2..];
    let options = Options::take(&mut fields)?;
    let id = NewId::parse(fields.split_off_first().ok_or_else(|| wrong_arity("xadd"))?)?;
    if fields.is_empty() || !fields.len().is_multiple_of(2) {
        return Err(wrong_arity("xadd"));
    }
    if let NewId::Exact(StreamId::MIN) = id {
        return Err(Response::invalid("The ID specified in XADD must be greater than 0-0"));
    }

    let last = match workspace.get(&args[1], Value::as_stream)? {
        Some(stream) => stream.history.last_id,
        None if options.needs_stream => return Ok(Response::Null),
        None => StreamId::MIN,
    };
    let id = id.resolve(last, workspace.time_ms())?;

    change(workspace, &args[1], StreamChange::Add(id, fields.to_vec()));
    options.trim(workspace, &args[1])?;
    Ok(id_reply(id))
}

/// `XTRIM key MAXLEN | MINID [= | ~] threshold [LIMIT count] [KEEPREF | DELREF | ACKED]`.
pub fn xtrim(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    let mut rest = &args[2..];
    let options = Options::take(&mut rest)?;
    if !rest.is_empty() || options.needs_stream {
        return Err(syntax_error());
    }
    options.trim(workspace, &args[1]).map(Response::count)
}

/// `XDEL key id …`.
pub fn xdel(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    let Some(stream) = workspace.get(&args[1], Value::as_stream)? else { return Ok(Response::Integer(0)) };
    let mut ids: BTreeSet<StreamId> = args[2..].iter().map(|id| parse_id(id)).collect::<Result<_, _>>()?;
    ids.retain(|id| stream.entries.contains(id));

    for id in &ids {
        change(workspace, &args[1], StreamChange::Remove(*id));
    }
    Ok(Response::count(ids.len()))
}

/// `XSETID key id [ENTRIESADDED count] [MAXDELETEDID id]`.
pub fn xsetid(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    let last_id = parse_id(&args[2])?;
    let (options, []) = args[3..].as_chunks() else { return Err(syntax_error()) };

    let mut entries_added = None;
    let mut max_deleted_id = None;
    for [option, value] in options {
        match &option.to_ascii_uppercase()[..] {
            b"ENTRIESADDED" => entries_added = Some(parse_at_least(0, value, "entries_added must be positive")? as u64),
            b"MAXDELETEDID" if parse_id(value)? > last_id => {
                return Err(Response::invalid("The ID specified in XSETID is smaller than the provided max_deleted_entry_id"));
            }
            // Zero leaves it unchanged.
            b"MAXDELETEDID" => max_deleted_id = Some(parse_id(value)?).filter(|id| *id != StreamId::MIN),
            _ => return Err(syntax_error()),
        }
    }

    let stream = existing(workspace, &args[1])?;
    let history = History {
        last_id,
        entries_added: entries_added.unwrap_or(stream.history.entries_added),
        max_deleted_id: max_deleted_id.unwrap_or(stream.history.max_deleted_id),
    };
    if last_id < stream.history.max_deleted_id {
        return Err(Response::invalid("The ID specified in XSETID is smaller than current max_deleted_entry_id"));
    }
    if stream.newest_entry().is_some_and(|top| last_id < top) {
        return Err(Response::invalid("The ID specified in XSETID is smaller than the target stream top item"));
    }
    if history.entries_added < stream.entries.len() as u64 {
        return Err(Response::invalid("The entries_added specified in XSETID is smaller than the target stream length"));
    }

    change(workspace, &args[1], StreamChange::SetHistory(history));
    Ok(Response::OK)
}
