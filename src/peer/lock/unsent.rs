//! The lock messages of one batch: usually at most one for each other member.

use crate::message::lock::LockMessage;
use crate::peer::env::Cx;
use crate::ring::MemberId;
use smallvec::SmallVec;

#[derive(Default, Debug)]
pub(super) struct Unsent {
    /// Searched linearly, because a batch sends to few members.
    messages: Vec<(MemberId, LockMessage)>,
    /// The number of earlier batches that have sent a message.
    batches: u64,
}

impl Unsent {
    /// The ping of this batch, should it send one.
    #[inline]
    pub fn current_ping(&self) -> u64 {
        self.batches + 1
    }

    /// The message that goes to another member at the end of the batch.
    #[inline]
    pub fn message_to(&mut self, member: MemberId) -> &mut LockMessage {
        let index = self.messages.iter().position(|(to, _)| *to == member).unwrap_or_else(|| {
            self.messages.push((member, LockMessage::default()));
            self.messages.len() - 1
        });
        &mut self.messages[index].1
    }

    /// Pings the servers from which this batch requests locks, and returns them.
    pub fn ping_servers(&mut self) -> SmallVec<MemberId, 2> {
        let ping = self.current_ping();
        let mut servers = SmallVec::new();
        for (to, message) in self.messages.iter_mut().filter(|(_, message)| !message.acquires.is_empty()) {
            message.ping = ping;
            servers.push(*to);
        }
        servers
    }

    #[inline]
    pub fn flush(&mut self, cx: &mut Cx<'_>) {
        self.batches += u64::from(!self.messages.is_empty());
        for (to, message) in self.messages.drain(..) {
            let time = cx.clock.next(cx.now.wall_ms);
            cx.send_lock_message(to, LockMessage { time, ..message });
        }
    }

    /// Drops the message for a link that has closed.
    pub fn forget(&mut self, member: MemberId) {
        self.messages.retain(|(to, _)| *to != member);
    }
}
