//! Streams and consumer groups, which exist only in serial databases.

mod claim;
mod groups;
mod ids;
mod info;
mod lag;
mod read;
mod references;
mod write;

pub(crate) use claim::{xautoclaim, xclaim};
pub(crate) use groups::{xack, xgroup, xpending};
pub(crate) use info::xinfo;
pub(crate) use read::{has_block_option, read_keys, xlen, xrange, xread, xreadgroup, xrevrange};
pub(crate) use references::{xackdel, xdelex};
pub(crate) use write::{xadd, xdel, xsetid, xtrim};

use crate::limits::{KEY_BYTES_MAX, RESP_RESPONSE_BYTES_MAX};
use crate::message::key_name;
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::execution::scratch::{REPLY_ELEMENT_BYTES, Scratch};
use crate::ops::redis::execution::workspace::Workspace;
use crate::ops::redis::response::Response;
use crate::serial::stream::{Fields, Group, Stream, StreamChange, StreamId};
use crate::serial::{Effect, KeyChange, Value};
use bytes::Bytes;

/// A consumer that finds nothing is marked as seen at most this often (milliseconds). Each mark is a write, which wakes the others.
const SEEN_INTERVAL_MS: u64 = 1_000;
/// The memory of an effect on one entry, in a vector that doubles.
const ENTRY_CHANGE_BYTES: usize = 2 * size_of::<Effect>();

/// The key of a stream, and the name of one of its groups.
#[derive(Clone, Copy)]
struct GroupName<'a> {
    key: &'a Bytes,
    name: &'a Bytes,
}

impl GroupName<'_> {
    /// Returns clones, so that the caller can write while it reads them.
    fn find(self, workspace: &mut Workspace) -> Result<(Stream, Group), Response> {
        let stream = workspace.get(self.key, Value::as_stream)?;
        stream.and_then(|stream| Some((stream.clone(), stream.groups.get(self.name)?))).ok_or_else(|| {
            ErrorCode::NoGroup.reply(format!(
                "No such key '{}' or consumer group '{}'",
                excerpt(key_name(self.key)),
                excerpt(self.name)
            ))
        })
    }

    /// Creates a consumer, or marks it as seen.
    fn see(self, workspace: &mut Workspace, consumer: &Bytes) {
        let seen_ms = workspace.time_ms();
        change(workspace, self.key, StreamChange::SetConsumer { group: self.name.clone(), consumer: consumer.clone(), seen_ms });
    }
}

fn change(workspace: &mut Workspace, key: &Bytes, change: StreamChange) {
    workspace.change(key, KeyChange::Stream(change));
}

fn existing<'a>(workspace: &'a mut Workspace, key: &Bytes) -> Result<&'a Stream, Response> {
    workspace.get(key, Value::as_stream)?.ok_or_else(|| Response::invalid("no such key"))
}

fn excerpt(name: &[u8]) -> String {
    name[..name.len().min(128)].escape_ascii().to_string()
}

fn unknown_subcommand(name: &[u8], known: &str) -> Response {
    Response::error(format!("unknown subcommand or wrong number of arguments for '{}'. Try {known}", excerpt(name)))
}

fn id_reply(id: StreamId) -> Response {
    Response::Bulk(id.to_string().into())
}

fn number_reply(number: u64) -> Response {
    Response::Integer(number.try_into().unwrap_or(i64::MAX))
}

/// An entry that has been deleted has no fields.
fn entry_reply(id: StreamId, fields: Option<Fields>) -> Response {
    let fields = fields.map_or(Response::NullArray, |fields| Response::Array(fields.into_iter().map(Response::Bulk).collect()));
    Response::Array(vec![id_reply(id), fields])
}

fn entry_replies(scratch: &mut Scratch, entries: impl Iterator<Item = (StreamId, Fields)>) -> Result<Vec<Response>, Response> {
    entries.map(|(id, fields)| claim_reply(scratch, entry_reply(id, Some(fields)))).collect()
}

/// Claims the memory of one among many replies, in a vector that doubles.
fn claim_reply(scratch: &mut Scratch, reply: Response) -> Result<Response, Response> {
    let bytes = reply.memory_bytes();
    let string_bytes = reply.bytes().min(bytes);
    scratch.claim(2 * REPLY_ELEMENT_BYTES + bytes - string_bytes)?;
    scratch.claim_strings(string_bytes)?;
    Ok(reply)
}

/// Records a change of one among many entries.
fn change_entry(workspace: &mut Workspace, key: &Bytes, entry_change: StreamChange) -> Result<(), Response> {
    workspace.scratch.claim(ENTRY_CHANGE_BYTES)?;
    change(workspace, key, entry_change);
    Ok(())
}

/// Limits the length of a name, since every pending entry copies its consumer's name, and every change its group's.
fn check_name(name: &Bytes) -> Result<&Bytes, Response> {
    if name.len() > KEY_BYTES_MAX {
        return Err(Response::error(format!("the name of a group or consumer has at most {KEY_BYTES_MAX} bytes")));
    }
    Ok(name)
}

/// The size of a reply in which keys or ids may repeat. Once it is exceeded the command stops, and is then refused and undone.
#[derive(Default)]
struct ReplyBudget {
    bytes: usize,
}

impl ReplyBudget {
    fn add(&mut self, replies: &[Response]) {
        self.bytes += replies.iter().map(Response::bytes).sum::<usize>();
    }

    fn is_exceeded(&self) -> bool {
        self.bytes > RESP_RESPONSE_BYTES_MAX
    }
}
