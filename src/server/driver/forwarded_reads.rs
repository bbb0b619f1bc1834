//! Paces the large reads that another peer forwards. That peer cannot know their size, and may send thousands at once. Their
//! replies would overflow the link, so each waits until the link has room. Other messages pass it.

use super::{Driver, SharedDriver};
use crate::consensus::ConsensusMessage;
use crate::limits::{REPLY_BYTES_PER_COST, REPLY_WINDOW_BYTES};
use crate::message::{Message, OperationId};
use crate::peer::{Event, PeerMessage};
use crate::ring::MemberId;
use crate::vclock::Generation;
use std::collections::VecDeque;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The large reads of one link.
#[derive(Default)]
pub(super) struct ForwardedReads {
    running: Vec<Read>,
    /// Oldest first. The sender's limit on requests in flight bounds them.
    waiting: VecDeque<(Read, Event)>,
}

#[derive(Clone, Copy)]
struct Read {
    id: OperationId,
    /// The expected size of its reply.
    bytes: usize,
    /// When its sender has given it up (monotonic milliseconds).
    deadline_ms: u64,
}

/// Starts the reads that wait, as their links drain. Never returns.
pub(in crate::server) async fn pace_forwarded_reads(driver: SharedDriver) {
    let signals = driver.borrow().signals.clone();
    loop {
        signals.read_waits.notified().await;
        while driver.borrow_mut().start_all_forwarded_reads() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

impl Driver {
    /// Passes a member's message to the peer: at once, unless it forwards a large read.
    #[inline]
    pub(in crate::server) fn on_link_message(&mut self, from: MemberId, generation: Generation, message: PeerMessage) {
        let large = if self.is_running() { self.peer.forwarded_large_read(&message, || self.clock.now()) } else { None };
        let event = Event::Message { from, generation, message };
        let Some((id, cost, deadline_ms)) = large else { return self.enqueue(event) };
        let Some(link) = self.links.get_mut(&from) else { return };

        link.reads.waiting.push_back((Read { id, bytes: REPLY_BYTES_PER_COST * cost, deadline_ms }, event));
        if self.start_forwarded_reads(from) {
            self.signals.read_waits.notify_one();
        }
    }

    /// Frees the room of a forwarded read, if this message answers one. The link's queue counts the reply from now on.
    #[inline]
    pub(super) fn end_forwarded_read(&mut self, to: &[MemberId], message: &PeerMessage) {
        let answered = match message {
            PeerMessage::Data(Message::Forwarded(forwarded)) => forwarded.operation,
            PeerMessage::Consensus(message) => match **message {
                ConsensusMessage::Forwarded { id, .. } | ConsensusMessage::Declined { id, .. } | ConsensusMessage::Moved { id } => {
                    id
                }
                _ => return,
            },
            _ => return,
        };
        if let Some(link) = to.first().and_then(|member| self.links.get_mut(member)) {
            link.reads.running.retain(|read| read.id != answered);
        }
    }

    /// True if a read still waits.
    fn start_all_forwarded_reads(&mut self) -> bool {
        let mut has_waiting = false;
        for member in Vec::from_iter(self.links.keys().copied()) {
            has_waiting |= self.start_forwarded_reads(member);
        }
        has_waiting
    }

    /// Starts as many of a member's reads as its link has room for. True if one still waits.
    fn start_forwarded_reads(&mut self, member: MemberId) -> bool {
        let now_ms = self.clock.now().monotonic_ms;

        // Each read may run a batch, which may close the link.
        while let Some(link) = self.links.get_mut(&member).filter(|link| !link.connection.is_closed()) {
            let ForwardedReads { running, waiting } = &mut link.reads;
            running.retain(|read| now_ms < read.deadline_ms);

            let bytes = link.connection.urgent_bytes() + running.iter().map(|read| read.bytes).sum::<usize>();
            let may_leave = |(read, _): &mut (Read, Event)| bytes < REPLY_WINDOW_BYTES || read.deadline_ms <= now_ms;
            let Some((read, event)) = waiting.pop_front_if(may_leave) else { return !waiting.is_empty() };

            if now_ms < read.deadline_ms {
                running.push(read);
                self.enqueue(event);
            }
        }
        false
    }
}
