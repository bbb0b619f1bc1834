//! The durations of the core's steps, each of which handles one batch of events. No request advances during another's step.

use super::requests::{LatencyHistogram, database_of, display_key};
use crate::limits::LONG_STEP_MS;
use crate::message::Request;
use crate::message::values::ValueMessage;
use crate::peer::{Call, Event, PeerMessage};
use std::time::{Duration, Instant};

/// The least time between two reports of long steps.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(in crate::server) struct StepMetrics {
    pub(super) durations: LatencyHistogram,
    /// The kinds of the events in the current step.
    causes: Vec<&'static str>,
    logged_at: Option<Instant>,
}

impl StepMetrics {
    /// Call this before the peer handles the event, and moves out of it.
    #[inline]
    pub(in crate::server) fn add_event(&mut self, event: &Event) {
        self.causes.push(kind_of(event));
    }

    /// `key` is that of a large collection that the step has processed whole.
    pub(in crate::server) fn end_step(&mut self, duration: Duration, key: Option<&[u8]>) {
        self.durations.observe(duration.as_nanos() as u64);
        if duration >= Duration::from_millis(LONG_STEP_MS) && self.logged_at.is_none_or(|last| last.elapsed() >= LOG_INTERVAL) {
            self.logged_at = Some(Instant::now());
            let db = key.and_then(database_of);
            let key = key.map(|key| tracing::field::display(display_key(key)));
            tracing::warn!(took_ms = duration.as_millis() as u64, events = %self.describe(), db, key, "long step");
        }
        self.causes.clear();
    }

    fn describe(&mut self) -> String {
        self.causes.sort_unstable();
        Vec::from_iter(self.causes.chunk_by(|a, b| a == b).map(|same| format!("{} x {}", same.len(), same[0]))).join(", ")
    }
}

#[inline]
fn kind_of(event: &Event) -> &'static str {
    match event {
        Event::Call { call: Call::Transaction(_), .. } => "transaction",
        Event::Call { call: Call::Reads(_), .. } => "read",
        Event::Call { call: Call::Updates(_), .. } => "write",
        Event::Call { call: Call::Channels(_), .. } => "channels",
        Event::Call { call: Call::Changes(_), .. } => "scan",
        Event::Call { call, .. } => match call.request() {
            Some(Request::Read(_)) => "read",
            Some(Request::Write(_)) => "write",
            Some(Request::Scan { .. } | Request::Query(_)) => "scan",
            _ => "other call",
        },
        Event::Message { message, .. } => match message {
            PeerMessage::Apply(_) | PeerMessage::Writes(_) => "replicated write",
            PeerMessage::Applied(_) | PeerMessage::Refusal(_) => "acknowledgement",
            PeerMessage::Fetch(_)
            | PeerMessage::PartialFetch(_)
            | PeerMessage::Confirm(_)
            | PeerMessage::Values(ValueMessage::Queries(..)) => "replica read",
            PeerMessage::Fetched(_)
            | PeerMessage::Agreed(_)
            | PeerMessage::Confirmed(_)
            | PeerMessage::Values(ValueMessage::Answers(..)) => "read response",
            PeerMessage::ScanAsk(_)
            | PeerMessage::ScanPage(_)
            | PeerMessage::Folders(_)
            | PeerMessage::Feed(_)
            | PeerMessage::Query(_) => "scan",
            PeerMessage::Exchange(_) => "anti-entropy",
            PeerMessage::Forwarding(_) => "forwarded request",
            PeerMessage::Consensus(_) => "consensus",
            PeerMessage::Control(_) => "ring change",
            PeerMessage::Lock(_) => "lock",
            PeerMessage::Heartbeat(_) => "heartbeat",
            PeerMessage::Channels(_) => "channels",
            _ => "other message",
        },
        Event::Unlock(_) => "lock",
        Event::SubscriberGone(_) => "channels",
        Event::LinkUp { .. } | Event::LinkDown { .. } => "link change",
        Event::Disk(_) => "disk job",
        Event::Wake => "timer",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn step_is_described_by_its_own_events() {
        let mut steps = StepMetrics::default();
        steps.add_event(&Event::Wake);
        steps.end_step(Duration::ZERO, None);
        [Event::Wake, Event::Unlock(Vec::new()), Event::Wake].iter().for_each(|event| steps.add_event(event));
        assert_eq!(steps.describe(), "1 x lock, 2 x timer");
    }
}
