//! Deletes entries with regard to the groups that refer to them: XDELEX, XACKDEL, and the same options of a trim.

use super::change;
use super::ids::parse_id;
use crate::ops::redis::arguments::parse_at_least;
use crate::ops::redis::execution::workspace::Workspace;
use crate::ops::redis::response::{CommandResult, Response, syntax_error};
use crate::serial::Value;
use crate::serial::stream::{Stream, StreamChange, StreamId};
use bytes::Bytes;

/// The treatment of an entry that is pending in a group, or that a group has yet to read.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum References {
    /// `KEEPREF` deletes the entry, and leaves it pending.
    #[default]
    Keep,
    /// `DELREF` deletes the entry, and acknowledges it in all groups.
    Delete,
    /// `ACKED` leaves the entry.
    Respect,
}

/// The reply for one id.
#[derive(Clone, Copy)]
enum Deletion {
    Missing = -1,
    Done = 1,
    StillReferenced = 2,
}

impl References {
    /// Takes an option in upper case.
    pub(super) fn parse(option: &[u8]) -> Option<References> {
        match option {
            b"KEEPREF" => Some(References::Keep),
            b"DELREF" => Some(References::Delete),
            b"ACKED" => Some(References::Respect),
            _ => None,
        }
    }

    fn delete(self, workspace: &mut Workspace, key: &Bytes, id: StreamId) -> Result<Deletion, Response> {
        let Some(stream) = workspace.get(key, Value::as_stream)? else { return Ok(Deletion::Missing) };
        if self == References::Respect && (id > last_read_by_all(stream) || is_pending(stream, id)) {
            return Ok(Deletion::StillReferenced);
        }

        let exists = stream.entries.contains(&id);
        if self == References::Delete {
            for removal in acknowledgements(stream, id, id) {
                change(workspace, key, removal);
            }
        }
        if !exists {
            return Ok(Deletion::Missing);
        }
        change(workspace, key, StreamChange::Remove(id));
        Ok(Deletion::Done)
    }
}

/// All groups have read the entries up to this id.
pub(super) fn last_read_by_all(stream: &Stream) -> StreamId {
    stream.groups.iter().map(|(_, group)| group.cursor.last_id).min().unwrap_or(StreamId::MAX)
}

pub(super) fn is_pending(stream: &Stream, id: StreamId) -> bool {
    stream.groups.iter().any(|(_, group)| group.pending.contains(&id))
}

/// The changes that acknowledge the ids from `first` to `last` in all groups.
pub(super) fn acknowledgements(stream: &Stream, first: StreamId, last: StreamId) -> Vec<StreamChange> {
    let mut changes = Vec::new();
    for (name, group) in stream.groups.iter() {
        changes.extend(group.pending.between(first, last).map(|(id, _)| StreamChange::RemovePending { group: name.clone(), id }));
    }
    changes
}

/// `[KEEPREF | DELREF | ACKED] IDS count id …`, with the option before or after the ids.
fn parse_ids(mut args: &[Bytes]) -> Result<(References, Vec<StreamId>), Response> {
    let mut references = None;
    let mut ids = None;
    while let Some(option) = args.split_off_first() {
        let option = option.to_ascii_uppercase();
        if option == b"IDS" {
            let count = args.split_off_first().ok_or_else(syntax_error)?;
            let count = parse_at_least(1, count, "Number of IDs must be a positive integer")?;
            let mismatch = || Response::invalid("The `numids` parameter must match the number of arguments");
            ids = Some(args.split_off(..count).ok_or_else(mismatch)?);
        } else if references.replace(References::parse(&option).ok_or_else(syntax_error)?).is_some() {
            return Err(syntax_error());
        }
    }

    let ids = ids.ok_or_else(|| Response::invalid("IDS option is required"))?;
    Ok((references.unwrap_or_default(), ids.iter().map(|id| parse_id(id)).collect::<Result<_, _>>()?))
}

/// `XDELEX key [KEEPREF | DELREF | ACKED] IDS count id …`.
pub fn xdelex(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    workspace.get(&args[1], Value::as_stream)?;
    let (references, ids) = parse_ids(&args[2..])?;

    let mut replies = Vec::new();
    for id in ids {
        replies.push(Response::Integer(references.delete(workspace, &args[1], id)? as i64));
    }
    Ok(Response::Array(replies))
}

/// `XACKDEL key group [KEEPREF | DELREF | ACKED] IDS count id …`. It deletes only entries that are pending in the group.
pub fn xackdel(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    let key = &args[1];
    let name = &args[2];
    workspace.get(key, Value::as_stream)?;
    let (references, ids) = parse_ids(&args[3..])?;

    let mut replies = Vec::new();
    for id in ids {
        let group = workspace.get(key, Value::as_stream)?.and_then(|stream| stream.groups.get(name));
        let mut deletion = Deletion::Missing;
        if group.is_some_and(|group| group.pending.contains(&id)) {
            change(workspace, key, StreamChange::RemovePending { group: name.clone(), id });
            deletion = match references.delete(workspace, key, id)? {
                Deletion::Missing => Deletion::Done,
                other => other,
            };
        }
        replies.push(Response::Integer(deletion as i64));
    }
    Ok(Response::Array(replies))
}
