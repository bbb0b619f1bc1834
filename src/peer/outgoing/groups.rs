//! Collects the replies to the requests of one call, which get one response.

use crate::message::Lsn;
use crate::message::operation::Outcome;
use crate::message::update::UpdateReply;
use crate::message::values::BriefReply;
use crate::peer::{Effect, Origin, Response};
use slotmap::{DefaultKey, SlotMap};

/// One request of a call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::peer) struct Part {
    group: DefaultKey,
    index: u32,
}

/// The reply to one request of a call.
pub(in crate::peer) trait PartReply: Clone {
    /// Takes the place of a reply that has yet to arrive.
    const PLACEHOLDER: Self;

    fn into_response(replies: Vec<Self>) -> Response;
}

#[derive(Debug)]
pub(in crate::peer) struct Groups<T> {
    open: SlotMap<DefaultKey, Group<T>>,
    /// The sum over the open groups.
    reserved_bytes: usize,
    /// While true, nothing can be reserved.
    pub is_crowded: bool,
}

#[derive(Debug)]
struct Group<T> {
    to: Origin,
    replies: Vec<T>,
    missing: usize,
    /// The size of its large replies.
    reserved_bytes: usize,
    /// The LSN that must be durable before the response.
    after: Lsn,
}

impl<T> Default for Groups<T> {
    fn default() -> Groups<T> {
        Groups { open: SlotMap::new(), reserved_bytes: 0, is_crowded: false }
    }
}

impl<T: PartReply> Groups<T> {
    /// Makes a call wait for `count` replies, and returns the address of each.
    pub fn open(&mut self, to: Origin, count: usize, outbox: &mut Vec<Effect>) -> impl Iterator<Item = Part> + use<T> {
        let replies = vec![T::PLACEHOLDER; count];
        let group = if count == 0 {
            outbox.push(Effect::Respond { to, response: T::into_response(replies), after: Lsn(0) });
            DefaultKey::default()
        } else {
            self.open.insert(Group { to, replies, missing: count, reserved_bytes: 0, after: Lsn(0) })
        };
        (0..count as u32).map(move |index| Part { group, index })
    }

    /// The calls of which only some requests have ended, each with the number of the others.
    pub fn partly_ended(&self) -> impl Iterator<Item = (Origin, usize)> {
        self.open.values().filter(|group| group.missing < group.replies.len()).map(|group| (group.to, group.missing))
    }

    /// True if this is its call's only request.
    pub fn is_alone(&self, part: Part) -> bool {
        self.open.get(part.group).is_none_or(|group| group.replies.len() == 1)
    }

    /// Counts a large reply until its call ends. False if it would have to wait for others, and take all calls above `bytes_max`.
    pub fn reserve(&mut self, part: Part, bytes: usize, bytes_max: usize) -> bool {
        if self.is_crowded {
            return false;
        }
        let Some(group) = self.open.get_mut(part.group).filter(|group| group.missing > 1) else { return true };
        if self.reserved_bytes + bytes > bytes_max {
            return false;
        }

        group.reserved_bytes += bytes;
        self.reserved_bytes += bytes;
        true
    }

    /// Records a reply that holds once the WAL is durable up to `after`. Responds to the call if that was its last.
    #[inline]
    pub fn reply(&mut self, to: Part, reply: T, after: Lsn, outbox: &mut Vec<Effect>) {
        let Some(group) = self.open.get_mut(to.group) else { return };
        group.replies[to.index as usize] = reply;
        group.missing -= 1;
        group.after = group.after.max(after);

        if group.missing == 0
            && let Some(Group { to, replies, after, reserved_bytes, .. }) = self.open.remove(to.group)
        {
            self.reserved_bytes -= reserved_bytes;
            outbox.push(Effect::Respond { to, response: T::into_response(replies), after });
        }
    }
}

impl PartReply for BriefReply {
    const PLACEHOLDER: BriefReply = BriefReply::Missing;

    fn into_response(replies: Vec<BriefReply>) -> Response {
        Response::Values(replies)
    }
}

impl PartReply for UpdateReply {
    const PLACEHOLDER: UpdateReply = UpdateReply::of(Ok(Outcome::Flag(false)));

    fn into_response(replies: Vec<UpdateReply>) -> Response {
        Response::Updates(replies)
    }
}
