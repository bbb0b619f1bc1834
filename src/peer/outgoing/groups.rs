//! Collects the replies to the requests of one call, which get one response.

use super::DurabilityQueue;
use crate::message::Lsn;
use crate::message::lock::LockId;
use crate::message::values::BriefReply;
use crate::peer::{Effect, Origin, Response};
use slotmap::{DefaultKey, SlotMap};

/// One request of a call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::peer) struct Part {
    group: DefaultKey,
    index: u32,
}

#[derive(Default, Debug)]
pub(in crate::peer) struct Groups {
    open: SlotMap<DefaultKey, Group>,
    /// The locks of requests that have ended. Holding one until the call's other requests have acquired theirs could deadlock.
    pub ended_locks: DurabilityQueue<LockId>,
}

#[derive(Debug)]
struct Group {
    to: Origin,
    replies: Vec<BriefReply>,
    missing: usize,
    /// The LSN that must be durable before the response.
    after: Lsn,
    /// The lock of the first request, if they take locks. The others have the ids that follow.
    first_lock: Option<LockId>,
}

impl Groups {
    /// Makes a call wait for `count` replies, and returns the address of each.
    pub fn open(
        &mut self,
        to: Origin,
        count: usize,
        first_lock: Option<LockId>,
        outbox: &mut Vec<Effect>,
    ) -> impl Iterator<Item = Part> + use<> {
        let replies = vec![BriefReply::Missing; count];
        let group = if count == 0 {
            outbox.push(Effect::Respond { to, response: Response::Values(replies), after: Lsn(0) });
            DefaultKey::default()
        } else {
            self.open.insert(Group { to, replies, missing: count, after: Lsn(0), first_lock })
        };

        (0..count as u32).map(move |index| Part { group, index })
    }

    /// The calls in which only some requests have ended, each with the number still running.
    pub fn partly_ended(&self) -> impl Iterator<Item = (Origin, usize)> {
        self.open.values().filter(|group| group.missing < group.replies.len()).map(|group| (group.to, group.missing))
    }

    /// Records a reply that holds once the WAL is durable up to `after`. Responds to the call if that was its last.
    #[inline]
    pub fn reply(&mut self, to: Part, reply: BriefReply, after: Lsn, outbox: &mut Vec<Effect>) {
        let Some(group) = self.open.get_mut(to.group) else { return };

        group.replies[to.index as usize] = reply;
        group.missing -= 1;
        group.after = group.after.max(after);
        if let Some(LockId(first)) = group.first_lock {
            self.ended_locks.push(after, LockId(first + u64::from(to.index)));
        }

        if group.missing == 0
            && let Some(Group { to, replies, after, .. }) = self.open.remove(to.group)
        {
            outbox.push(Effect::Respond { to, response: Response::Values(replies), after });
        }
    }
}
