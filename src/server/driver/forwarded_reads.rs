//! Paces the reads that another peer forwards, or for which it fetches a value, unless their replies are small. That peer cannot know
//! their size, and may send thousands at once. Their replies would overflow the link, so each waits until the link has room. Other
//! messages pass it.

use super::Driver;
use crate::consensus::{ConsensusMessage, FailedProposal};
use crate::limits::{FORWARDED_REPLY_SHARE, REPLY_BYTES_PER_COST, REPLY_WINDOW_BYTES};
use crate::message::{Fetch, OperationId};
use crate::peer::{Event, PeerMessage};
use crate::ring::MemberId;
use crate::vclock::Generation;
use std::collections::VecDeque;

/// The large reads of one link.
#[derive(Default)]
pub(super) struct ForwardedReads {
    /// From their start until the socket has taken their replies.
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
    /// Once its reply is queued, the link's count of written bytes at which that has left.
    sent_at: Option<u64>,
}

impl Driver {
    /// Passes a member's message to the peer: at once, unless it forwards a large read.
    #[inline]
    pub(in crate::server) fn on_link_message(&mut self, from: MemberId, generation: Generation, mut message: PeerMessage) {
        if let PeerMessage::Consensus(messages) = &mut message
            && messages.len() > 1
            && self.is_running()
        {
            // The others must not wait with a large read.
            for read in Vec::from_iter(messages.extract_if(.., |message| self.peer.proposes_large_read(message))) {
                self.on_link_message(from, generation, PeerMessage::Consensus(vec![read]));
            }
        }

        let large = if self.is_running() { self.peer.forwarded_large_read(&message, || self.clock.now()) } else { None };
        let event = Event::Message { from, generation, message };
        let Some((id, cost, deadline_ms)) = large else { return self.enqueue(event) };
        let Some(link) = self.links.get_mut(&from) else { return };

        // A fetch that is sent again while it waits needs only one reply.
        if let Some(fetch) = fetch_in(&event)
            && link.reads.waiting.iter().any(|(read, waiting)| read.id == id && fetch_in(waiting) == Some(fetch))
        {
            return;
        }
        link.reads.waiting.push_back((Read { id, bytes: REPLY_BYTES_PER_COST * cost, deadline_ms, sent_at: None }, event));
        self.has_forwarded_reads = true;
        self.signals.request_flush();
    }

    /// Calls [`Driver::end_forwarded_read`] for the transactions that these messages answer.
    #[inline]
    pub(super) fn end_proposed_reads(&mut self, to: &[MemberId], messages: &[ConsensusMessage]) {
        use ConsensusMessage::{Failed, Forwarded, Moved};
        for message in messages {
            if let Forwarded { id, .. } | Failed(FailedProposal { id, .. }) | Moved { id } = message {
                self.end_forwarded_read(to, *id);
            }
        }
    }

    /// Notes where a forwarded request ends in its link's queue, if it is a large read. Its response has just been queued.
    #[inline]
    pub(super) fn end_forwarded_read(&mut self, to: &[MemberId], answered: OperationId) {
        if !self.has_forwarded_reads {
            return;
        }

        if let Some(link) = to.first().and_then(|member| self.links.get_mut(member))
            && let Some(read) = link.reads.running.iter_mut().find(|read| read.id == answered && read.sent_at.is_none())
        {
            read.sent_at = Some(link.connection.written_bytes() + link.connection.urgent_bytes() as u64);
        }
    }

    /// Starts the reads that have room. Each flush calls this, and a blocked link requests a flush when it advances.
    #[inline]
    pub(super) fn start_forwarded_reads(&mut self, now_ms: u64) {
        if !self.has_forwarded_reads {
            return;
        }

        let mut readers = Vec::new();
        for (member, link) in &mut self.links {
            let ForwardedReads { running, waiting } = &mut link.reads;
            running.retain(|read| read.sent_at.map_or(now_ms < read.deadline_ms, |end| link.connection.written_bytes() < end));
            if !running.is_empty() || !waiting.is_empty() {
                readers.push(*member);
            }
        }
        self.has_forwarded_reads = !readers.is_empty();

        // Each link has a share of its own, so that a frozen member holds up no other.
        let bytes_max = self.peer.store().memory().bytes_max / FORWARDED_REPLY_SHARE;
        for member in &readers {
            self.start_reads_of(*member, REPLY_WINDOW_BYTES.min(bytes_max / readers.len()), now_ms);
        }
    }

    fn start_reads_of(&mut self, member: MemberId, window_bytes: usize, now_ms: u64) {
        // Each read may run a batch, which may close the link.
        while let Some(link) = self.links.get_mut(&member).filter(|link| !link.connection.is_closed()) {
            let ForwardedReads { running, waiting } = &mut link.reads;
            let bytes: usize = running.iter().map(|read| read.bytes).sum();
            let has_room = bytes <= window_bytes && link.connection.urgent_bytes() < REPLY_WINDOW_BYTES;
            let Some((read, event)) = waiting.pop_front_if(|(read, _)| has_room || read.deadline_ms <= now_ms) else {
                if !waiting.is_empty() {
                    link.connection.request_flush_on_progress(self.signals.clone());
                }
                return;
            };

            if now_ms < read.deadline_ms {
                running.push(read);
                self.enqueue(event);
            }
        }
    }
}

fn fetch_in(event: &Event) -> Option<&Fetch> {
    if let Event::Message { message: PeerMessage::Fetch(fetch), .. } = event { Some(fetch) } else { None }
}
