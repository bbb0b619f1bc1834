//! Trace filters: all events, all but background events, or the events of one key.

use crate::history::{History, KeyId, Outcome, Write, key_name};
use crate::replication::{applies, has_applies};
use crate::request::{read_key, written_key};
use bytes::Bytes;
use henge::unstable::message::ForwardBody;
use henge::unstable::message::{ExchangeMessage, Request};
use henge::unstable::peer::Origin;
use henge::unstable::peer_message::PeerMessage;
use std::collections::BTreeSet;

/// The category of an event, for filtering.
pub enum Category<'a> {
    /// Faults, startups and link changes. Passes every filter that prints.
    Lifecycle,
    /// Timers and disk jobs. Printed only in a full trace.
    Background,
    /// A message between peers.
    Message(&'a PeerMessage),
    /// A transaction, its response or a consensus message. Not printed in the trace of one key.
    Consensus,
    /// A client's request.
    Request(Origin, &'a Request),
    /// The response to a client's request.
    Response(Origin),
}

/// Selects the events to print.
#[derive(Clone, Default, Debug)]
pub enum TraceFilter {
    /// Nothing.
    #[default]
    Nothing,
    /// All events, including timers and disk jobs.
    All,
    /// All but timers, disks and gossip.
    Foreground,
    /// The events of one key, plus faults.
    KeyFilter(KeyFilter),
}

/// Filter state for one key. Tracks the key's requests in order to match their responses.
#[derive(Clone, Debug)]
pub struct KeyFilter {
    name: Bytes,
    operations: BTreeSet<u64>,
    requests: BTreeSet<Origin>,
}

impl TraceFilter {
    /// A filter for `key`.
    pub fn of_key(key: KeyId) -> TraceFilter {
        TraceFilter::KeyFilter(KeyFilter { name: key_name(key), operations: BTreeSet::new(), requests: BTreeSet::new() })
    }

    /// Whether the filter prints anything.
    pub fn is_printing(&self) -> bool {
        !matches!(self, TraceFilter::Nothing)
    }

    /// Whether an event passes the filter.
    pub fn accepts(&mut self, category: &Category<'_>) -> bool {
        match (self, category) {
            (TraceFilter::Nothing, _) => false,
            (TraceFilter::All, _) | (_, Category::Lifecycle) => true,
            (_, Category::Background) => false,
            (TraceFilter::Foreground, Category::Message(message)) => !matches!(message, PeerMessage::Gossip(_)),
            (TraceFilter::Foreground, _) => true,
            (TraceFilter::KeyFilter(_), Category::Consensus) => false,
            (TraceFilter::KeyFilter(filter), Category::Message(message)) => filter.concerns(message),
            (TraceFilter::KeyFilter(filter), Category::Request(origin, request)) => {
                filter.targets_key(request) && (filter.requests.insert(*origin) || filter.requests.contains(origin))
            }
            (TraceFilter::KeyFilter(filter), Category::Response(origin)) => filter.requests.contains(origin),
        }
    }
}

impl KeyFilter {
    fn targets_key(&self, request: &Request) -> bool {
        read_key(request).or_else(|| written_key(request)).is_some_and(|key| key == self.name)
    }

    /// True if a message names the key, or answers one that did.
    fn concerns(&mut self, message: &PeerMessage) -> bool {
        let (targets_key, operation) = match message {
            _ if has_applies(message) => {
                let of_key = applies(message).into_iter().filter(|apply| apply.key == self.name);
                let operations: Vec<u64> = of_key.map(|apply| apply.operation.0).collect();
                self.operations.extend(&operations);
                return !operations.is_empty();
            }
            PeerMessage::Fetch(fetch) => (fetch.key == self.name, fetch.operation.0),
            PeerMessage::Forwarding(forward) if let ForwardBody::Request(request, _) = &forward.body => {
                (self.targets_key(request), forward.id.0)
            }
            PeerMessage::Exchange(exchange) => match &**exchange {
                ExchangeMessage::FetchEntries(fetch) => (fetch.keys.contains(&self.name), fetch.pull.0),
                ExchangeMessage::Entries(entries) => return self.operations.contains(&entries.pull.0),
                _ => return false,
            },
            PeerMessage::Applied(applied) => {
                return applied.operations.iter().any(|operation| self.operations.contains(&operation.0));
            }
            PeerMessage::Fetched(fetched) => return self.operations.contains(&fetched.operation.0),
            PeerMessage::Forwarding(message) => return self.operations.contains(&message.id.0),
            PeerMessage::Refusal(refusal) => return self.operations.contains(&refusal.operation.0),
            _ => return false,
        };
        if targets_key {
            self.operations.insert(operation);
        }
        targets_key
    }
}

/// Describes the recorded writes of a key in invocation order, each with its causal context and outcome.
pub fn writes_of(history: &History, key: KeyId) -> Vec<String> {
    history.of_key(key).map(describe_write).collect()
}

fn describe_write(write: &Write) -> String {
    let values: Vec<String> = write
        .values
        .iter()
        .map(|(path, value)| if path.is_empty() { value.to_string() } else { format!("{path}={value}") })
        .collect();
    let what = if values.is_empty() { "a delete".to_string() } else { values.join(" ") };
    let context = write.context.as_ref().map_or("without a context".to_string(), |seen| format!("with context {seen:?}"));
    let outcome = match write.outcome {
        Outcome::Acked { at, w } => {
            format!("acknowledged at {:.3} ms by {w}, superseding {:?}", at as f64 / 1_000.0, write.covered)
        }
        Outcome::Unknown => "unknown".to_string(),
        Outcome::Refused => "rejected".to_string(),
    };
    let lifetime = if write.expiry.ttl_ms > 0 { format!(" for {} ms", write.expiry.ttl_ms) } else { String::new() };
    format!("{:>12.3} ms  client {}: {what}{lifetime}, {context}: {outcome}", write.invoked as f64 / 1_000.0, write.client)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::NativeRequest;
    use henge::message::{Get, Quorum, SyncMode};
    use henge::unstable::message::{Applied, Fetch, FetchMode, OperationId};
    use henge::unstable::vclock::Dots;

    fn fetch(operation: u64, key: u16) -> PeerMessage {
        PeerMessage::Fetch(Fetch { operation: OperationId(operation), key: key_name(KeyId(key)), mode: FetchMode::Full, hash: 0 })
    }

    fn applied(operation: u64) -> PeerMessage {
        let operations = [OperationId(operation)].into();
        PeerMessage::Applied(Applied { operations, sync: SyncMode::Always, unsuperseded: Dots::new(), complete: true })
    }

    #[test]
    fn key_filter_passes_requests_for_the_key_and_their_responses() {
        let mut filter = TraceFilter::of_key(KeyId(3));
        assert!(!filter.accepts(&Category::Message(&applied(1))));
        assert!(filter.accepts(&Category::Message(&fetch(1, 3))) && filter.accepts(&Category::Message(&applied(1))));
        assert!(!filter.accepts(&Category::Message(&fetch(2, 4))) && !filter.accepts(&Category::Message(&applied(2))));
        let get = |key| {
            let (key, r) = (key_name(KeyId(key)), Quorum::Default);
            Request::from(NativeRequest::Get(Get {
                key,
                path: String::new(),
                r,
                session: Bytes::new(),
                last_writer_wins: false,
                deadline_ms: 0,
                wants_context: true,
            }))
        };
        let origin = |client| Origin { client, request: 1 };
        assert!(filter.accepts(&Category::Request(origin(1), &get(3))) && filter.accepts(&Category::Response(origin(1))));
        assert!(!filter.accepts(&Category::Request(origin(2), &get(30))) && !filter.accepts(&Category::Response(origin(2))));
        assert!(filter.accepts(&Category::Lifecycle) && !filter.accepts(&Category::Background));
    }
}
