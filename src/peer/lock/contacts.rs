//! The lock messages for each other member, and whether it answers them.
//!
//! A place in a queue can last for any time, so a peer pings the members that it waits for. Time is counted in ticks, so that a pause
//! of this peer does not make the others appear silent.

use crate::limits::{LOCK_SILENCE_MS, LOCK_TICK_MS};
use crate::message::Lsn;
use crate::message::lock::LockMessage;
use crate::peer::env::Cx;
use crate::peer::{Effect, PeerMessage};
use crate::ring::MemberId;
use smallvec::{SmallVec, smallvec};
use std::collections::{BTreeMap, VecDeque};

pub(super) const SILENCE_TICKS: u64 = LOCK_SILENCE_MS / LOCK_TICK_MS;

#[derive(Default, Debug)]
pub(super) struct Contacts {
    /// The messages of this batch, which go to few members.
    unsent: Vec<(MemberId, LockMessage)>,
    /// The tick of the first ping since each member's last timely answer.
    unanswered: BTreeMap<MemberId, u64>,
    /// The number of ticks so far.
    ticks: u64,
    /// The number of earlier batches that have sent a message.
    batches: u64,
    /// The first ping of each of the last [`SILENCE_TICKS`] ticks, oldest first.
    first_pings: VecDeque<u64>,
}

impl Contacts {
    #[inline]
    pub fn ticks(&self) -> u64 {
        self.ticks
    }

    /// The ping of this batch, should it send one.
    #[inline]
    pub fn current_ping(&self) -> u64 {
        self.batches + 1
    }

    /// The message that goes to another member at the end of the batch.
    #[inline]
    pub fn message_to(&mut self, member: MemberId) -> &mut LockMessage {
        let index = self.unsent.iter().position(|(to, _)| *to == member).unwrap_or_else(|| {
            self.unsent.push((member, LockMessage::default()));
            self.unsent.len() - 1
        });
        &mut self.unsent[index].1
    }

    #[inline]
    pub fn flush(&mut self, cx: &mut Cx<'_>) {
        self.batches += u64::from(!self.unsent.is_empty());
        for (to, message) in self.unsent.drain(..) {
            let message = PeerMessage::Lock(Box::new(LockMessage { time: cx.clock.next(cx.now.wall_ms), ..message }));
            cx.outbox.push(Effect::Send { to: smallvec![to], message, after: Lsn(0) });
        }
    }

    #[inline]
    pub fn is_silent(&self, member: MemberId) -> bool {
        self.unanswered.get(&member).is_some_and(|since| self.ticks - since >= SILENCE_TICKS)
    }

    pub fn is_pinging(&self) -> bool {
        !self.unanswered.is_empty()
    }

    pub fn on_message(&mut self, from: MemberId, message: &LockMessage) {
        if message.ping != 0 {
            self.message_to(from).pong = message.ping;
        }
        // A member that answers every ping late stays silent.
        if message.pong != 0 && self.first_pings.front().is_some_and(|oldest| message.pong >= *oldest) {
            self.unanswered.remove(&from);
        }
    }

    pub fn begin_tick(&mut self) {
        self.ticks += 1;
        if self.first_pings.len() as u64 == SILENCE_TICKS {
            self.first_pings.pop_front();
        }
        self.first_pings.push_back(self.current_ping());
    }

    /// Pings these members, and those that have yet to answer.
    pub fn ping(&mut self, members: impl Iterator<Item = MemberId>) {
        members.for_each(|member| _ = self.unanswered.entry(member).or_insert(self.ticks));
        for member in Vec::from_iter(self.unanswered.keys().copied()) {
            self.message_to(member).ping = self.current_ping();
        }
    }

    /// Pings the servers from which this batch requests locks, and returns them. Those that have missed a tick are left out.
    pub fn ping_servers(&mut self) -> SmallVec<[MemberId; 2]> {
        let (ping, mut servers) = (self.current_ping(), SmallVec::new());
        for (to, message) in &mut self.unsent {
            if !message.acquires.is_empty() && self.unanswered.get(to).is_none_or(|since| *since == self.ticks) {
                message.ping = ping;
                servers.push(*to);
            }
        }
        servers
    }

    /// Drops the state of a link that has closed.
    pub fn forget(&mut self, member: MemberId) {
        self.unsent.retain(|(to, _)| *to != member);
        self.unanswered.remove(&member);
    }
}
