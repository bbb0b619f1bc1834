//! The commands with which a consumer takes over the pending entries of others.

use super::ids::{parse_id, parse_start};
use super::{GroupName, ReplyBudget, change, change_entry, check_name, claim_reply, entry_reply, excerpt, id_reply};
use crate::ops::redis::arguments::{parse_at_least, parse_integer};
use crate::ops::redis::execution::workspace::Workspace;
use crate::ops::redis::response::{CommandResult, Response, syntax_error};
use crate::serial::stream::{Cursor, Delivery, StreamChange, StreamId};
use bytes::Bytes;

const AUTOCLAIM_COUNT_DEFAULT: usize = 100;
/// XAUTOCLAIM examines this many pending entries for each that it may return.
const AUTOCLAIM_ATTEMPTS: usize = 10;

/// The arguments and the results of a claim.
struct Claim<'a> {
    group: GroupName<'a>,
    consumer: &'a Bytes,
    idle_ms_min: u64,
    /// The time of delivery to record.
    time_ms: u64,
    delivery_count: Option<u64>,
    /// Also claims an entry that is not pending.
    is_forced: bool,
    omits_fields: bool,
    claimed: Vec<Response>,
    /// The ids that were pending although their entries have been deleted.
    deleted: Vec<Response>,
}

impl<'a> Claim<'a> {
    /// From `command key group consumer min-idle-time`.
    fn new(args: &'a [Bytes], time_ms: u64) -> Result<Claim<'a>, Response> {
        Ok(Claim {
            group: GroupName { key: &args[1], name: check_name(&args[2])? },
            consumer: check_name(&args[3])?,
            idle_ms_min: parse_unsigned(&args[4])?.unwrap_or(0),
            time_ms,
            delivery_count: None,
            is_forced: false,
            omits_fields: false,
            claimed: Vec::new(),
            deleted: Vec::new(),
        })
    }

    fn try_entry(&mut self, workspace: &mut Workspace, id: StreamId) -> Result<(), Response> {
        let GroupName { key, name } = self.group;
        let (stream, group) = self.group.find(workspace)?;
        let fields = stream.entries.get(&id);

        let earlier_count = match (group.pending.get(&id), &fields) {
            (Some(earlier), Some(_)) if workspace.time_ms().saturating_sub(earlier.time_ms) >= self.idle_ms_min => earlier.count,
            (None, Some(_)) if self.is_forced => 1,
            (Some(_), None) => {
                change_entry(workspace, key, StreamChange::RemovePending { group: name.clone(), id })?;
                self.deleted.push(claim_reply(&mut workspace.scratch, id_reply(id))?);
                return Ok(());
            }
            _ => return Ok(()),
        };

        if self.claimed.is_empty() {
            self.group.see(workspace, self.consumer);
        }
        let count = self.delivery_count.unwrap_or(earlier_count.saturating_add(u64::from(!self.omits_fields)));
        let delivery = Delivery { consumer: self.consumer.clone(), time_ms: self.time_ms, count };
        change_entry(workspace, key, StreamChange::SetPending { group: name.clone(), id, delivery })?;

        let reply = if self.omits_fields { id_reply(id) } else { entry_reply(id, fields) };
        self.claimed.push(claim_reply(&mut workspace.scratch, reply)?);
        Ok(())
    }
}

/// `None` for a negative number.
fn parse_unsigned(arg: &[u8]) -> Result<Option<u64>, Response> {
    Ok(parse_integer(arg)?.try_into().ok())
}

/// `XCLAIM key group consumer min-idle-time id … [IDLE ms] [TIME ms] [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID id]`.
pub fn xclaim(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    let now_ms = workspace.time_ms();
    let mut claim = Claim::new(args, now_ms)?;
    let (_, group) = claim.group.find(workspace)?;
    let ids = Vec::from_iter(args[5..].iter().map_while(|id| parse_id(id).ok()));

    let mut last_id = StreamId::MIN;
    let mut options = &args[5 + ids.len()..];
    while let Some(option) = options.split_off_first() {
        let mut argument = || options.split_off_first().ok_or_else(syntax_error);
        match &option.to_ascii_uppercase()[..] {
            b"IDLE" => claim.time_ms = parse_unsigned(argument()?)?.and_then(|ms| now_ms.checked_sub(ms)).unwrap_or(now_ms),
            b"TIME" => claim.time_ms = parse_unsigned(argument()?)?.map_or(now_ms, |ms| ms.min(now_ms)),
            b"RETRYCOUNT" => claim.delivery_count = parse_unsigned(argument()?)?,
            b"FORCE" => claim.is_forced = true,
            b"JUSTID" => claim.omits_fields = true,
            b"LASTID" => last_id = parse_id(argument()?)?,
            _ => return Err(Response::invalid(format!("Unrecognized XCLAIM option '{}'", excerpt(option)))),
        }
    }

    if last_id > group.cursor.last_id {
        change(workspace, &args[1], StreamChange::SetGroup { group: args[2].clone(), cursor: Cursor { last_id, ..group.cursor } });
    }

    let mut budget = ReplyBudget::default();
    for id in ids {
        let earlier = claim.claimed.len();
        claim.try_entry(workspace, id)?;
        budget.add(&claim.claimed[earlier..]);
        if budget.is_exceeded() {
            break;
        }
    }
    Ok(Response::Array(claim.claimed))
}

/// `XAUTOCLAIM key group consumer min-idle-time start [COUNT count] [JUSTID]`.
pub fn xautoclaim(workspace: &mut Workspace, args: &[Bytes]) -> CommandResult {
    let mut claim = Claim::new(args, workspace.time_ms())?;
    let first = parse_start(&args[5])?;

    let mut count = AUTOCLAIM_COUNT_DEFAULT;
    let mut options = &args[6..];
    while let Some(option) = options.split_off_first() {
        match &option.to_ascii_uppercase()[..] {
            b"COUNT" => count = parse_at_least(1, options.split_off_first().ok_or_else(syntax_error)?, "COUNT must be > 0")?,
            b"JUSTID" => claim.omits_fields = true,
            _ => return Err(syntax_error()),
        }
    }

    let (_, group) = claim.group.find(workspace)?;
    let mut pending = group.pending.between(first, StreamId::MAX).map(|(id, _)| id);
    for id in pending.by_ref().take(count.saturating_mul(AUTOCLAIM_ATTEMPTS)) {
        claim.try_entry(workspace, id)?;
        if claim.claimed.len() + claim.deleted.len() == count {
            break;
        }
    }

    let cursor = id_reply(pending.next().unwrap_or(StreamId::MIN));
    Ok(Response::Array(vec![cursor, Response::Array(claim.claimed), Response::Array(claim.deleted)]))
}
