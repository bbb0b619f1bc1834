//! Single attempts of requests and transactions, for workloads that keep their own history. Nothing here retries.

use super::{Event, World, frames};
use crate::oracle::Violation;
use crate::trace;
use crate::trace::filter::Category;
use bytes::Bytes;
use henge::message::{Failure, FailureKind, Transaction};
use henge::unstable::changes::ChangesResult;
use henge::unstable::message::{
    BriefReply, ChannelReply, LockId, LockedCall, Reply, Request, TransactionRequest, TransactionResult, UpdateReply,
};
use henge::unstable::peer::{Call as PeerCall, Event as PeerEvent, Origin};
use std::collections::{BTreeMap, BTreeSet};

/// How long a client waits beyond its deadline (microseconds).
const GRACE: u64 = 1_000_000;

/// The client id of the calls that a frontend passes to its peer without delay.
pub(super) const LOCAL_CLIENT: u64 = 751;
/// The client id of a frontend whose calls are delayed like those of a remote client.
pub(super) const DELAYED_CLIENT: u64 = 750;

/// A message from a client.
#[derive(Clone, Debug)]
pub(crate) enum Call {
    Request(Request),
    Transaction(Transaction),
    Frontend(FrontendCall),
}

/// A call of a frontend. It runs in its peer's process, so neither the call nor its response has a frame.
#[derive(Clone, Debug)]
pub(crate) enum FrontendCall {
    Request(Request),
    Transaction(TransactionRequest),
}

/// A [`Call`] on its way to a peer.
#[derive(Debug)]
pub(crate) enum Sent {
    Frame(Bytes),
    Frontend(FrontendCall),
}

/// The end of a [`Call`].
#[derive(Debug)]
pub(crate) enum Response {
    Request(Reply),
    Transaction(TransactionResult),
    /// The wait for a lock has ended.
    Locked {
        is_ordered: bool,
    },
    Values(Vec<BriefReply>),
    Updates(Vec<UpdateReply>),
    Channels(ChannelReply),
    Changes(ChangesResult),
    /// The connection was refused, so the call had no effect.
    Refused,
    /// The connection broke or the client timed out. The call may still take effect.
    Lost,
}

impl Response {
    pub fn into_reply(self) -> Reply {
        if let Response::Request(reply) = self { reply } else { Reply::Failed(self.failure()) }
    }

    pub fn into_transaction_result(self) -> TransactionResult {
        if let Response::Transaction(result) = self { result } else { Err(self.failure()) }
    }

    pub fn into_brief_replies(self, count: usize) -> Vec<BriefReply> {
        if let Response::Values(replies) = self { replies } else { vec![self.failure().into(); count] }
    }

    pub fn into_update_replies(self, count: usize) -> Vec<UpdateReply> {
        if let Response::Updates(replies) = self { replies } else { vec![self.failure().into(); count] }
    }

    pub fn into_channel_reply(self) -> ChannelReply {
        if let Response::Channels(reply) = self { reply } else { Err(self.failure()) }
    }

    pub fn into_changes(self) -> ChangesResult {
        if let Response::Changes(result) = self { result } else { Err(self.failure()) }
    }

    fn failure(&self) -> Failure {
        let (kind, message) = match self {
            Response::Refused => (FailureKind::Unavailable, "the peer is down"),
            Response::Lost => (FailureKind::Unknown, "there was no response"),
            other => unreachable!("a call got the wrong kind of response: {other:?}"),
        };
        connection_failure(kind, message)
    }
}

/// A failure that a client finds by itself.
pub(super) fn connection_failure(kind: FailureKind, message: &str) -> Failure {
    Failure::new(kind, message).retry_after(0)
}

fn is_frontend(origin: Origin) -> bool {
    [LOCAL_CLIENT, DELAYED_CLIENT].contains(&origin.client)
}

type Handler = Box<dyn FnOnce(&mut World, Response)>;

/// The calls in progress.
#[derive(Default)]
pub(super) struct Calls {
    /// The peer and the handler of each.
    pending: BTreeMap<Origin, (usize, Handler)>,
    /// The transactions to which no peer has replied, including those that their clients have given up.
    unanswered: BTreeSet<Origin>,
    /// The number of writes with a retry token so far. They are in no history, but each may take a dedup entry.
    pub(super) retriable_writes: usize,
}

impl World {
    /// Sends a call with the given deadline to a peer. `on_end` runs exactly once, in a later event.
    pub(crate) fn call(
        &mut self,
        client: u64,
        node: usize,
        call: &Call,
        deadline_ms: u32,
        on_end: impl FnOnce(&mut World, Response) + 'static,
    ) {
        if matches!(call, Call::Request(Request::Write(write)) if write.retry.is_some()) {
            self.calls.retriable_writes += 1;
        }

        let origin = Origin { client, request: self.sequence };
        self.calls.pending.insert(origin, (node, Box::new(on_end)));
        let delay = self.client_delay(node, client);
        let target = &self.nodes[node];
        if target.peer.is_none() || target.stopping || target.is_retired {
            return self.after(delay, Event::ConnectionRefused { origin });
        }
        let incarnation = target.incarnation;
        match call {
            Call::Request(request) => self.send_request(delay, node, origin, request.clone()),
            Call::Transaction(transaction) => match frames::of_transaction(origin.request, transaction) {
                Ok(frame) => {
                    self.calls.unanswered.insert(origin);
                    self.after(delay, Event::Request { node, incarnation, origin, sent: Sent::Frame(frame) });
                }
                Err(error) => self.report_codec_error(&error, &format!("{transaction:?}")),
            },
            Call::Frontend(call) => {
                if matches!(call, FrontendCall::Transaction(_)) {
                    self.calls.unanswered.insert(origin);
                }
                self.after(delay, Event::Request { node, incarnation, origin, sent: Sent::Frontend(call.clone()) });
            }
        }
        self.after(u64::from(deadline_ms) * 1_000 + GRACE, Event::Timeout { origin });
    }

    /// Like [`World::call`], for a frontend in the peer's process. The peer gets these calls and the releases in order, and must
    /// answer each call unless it stops.
    pub(super) fn call_locally(&mut self, node: usize, call: PeerCall, on_end: impl FnOnce(&mut World, Response) + 'static) {
        let origin = Origin { client: LOCAL_CLIENT, request: self.sequence };
        // Other calls use up their number by scheduling an event.
        self.sequence += 1;
        self.calls.pending.insert(origin, (node, Box::new(on_end)));
        let target = &self.nodes[node];
        if target.peer.is_none() || target.stopping || target.is_retired {
            return self.after(0, Event::ConnectionRefused { origin });
        }
        self.trace.event_in(&Category::Consensus, self.time, format_args!("ask {node} {origin:?}"), || {
            let summary = match &call {
                PeerCall::Locked(call) => match &**call {
                    LockedCall::Acquire(lock) => format!("{lock:?}"),
                    LockedCall::Transact(transaction, _) => format!("with its locks, {transaction:?}"),
                    LockedCall::Run(request) => format!("under its lock, {}", trace::request(request)),
                },
                other => format!("{other:?}"),
            };
            format!("client {}.{} ⇒ {}: {summary}", origin.client, origin.request, target.name)
        });
        if matches!(&call, PeerCall::Locked(call) if matches!(**call, LockedCall::Transact(..))) {
            self.calls.unanswered.insert(origin);
        }
        self.enqueue(node, PeerEvent::Call { from: origin, call });
    }

    /// Ends the wait for a lock.
    pub(super) fn on_locked(&mut self, origin: Origin, is_ordered: bool) {
        self.end_call(origin, Response::Locked { is_ordered });
    }

    /// Releases a lock of a frontend in the peer's process.
    pub(super) fn unlock(&mut self, node: usize, id: LockId, commands: u32) {
        self.trace.event_in(&Category::Consensus, self.time, format_args!("unlock {node} {}", id.0), || {
            format!("{} unlocks {} after {commands} commands", self.nodes[node].name, id.0)
        });
        if self.nodes[node].peer.is_some() {
            self.enqueue(node, PeerEvent::Unlock(vec![(id, commands)]));
        }
    }

    pub(super) fn has_calls_at(&self, n: usize) -> bool {
        self.calls.pending.values().any(|(node, _)| *node == n)
    }

    pub(super) fn is_call(&self, origin: Origin) -> bool {
        self.calls.pending.contains_key(&origin)
    }

    /// Runs a call's handler, unless the call has ended already.
    pub(super) fn end_call(&mut self, origin: Origin, response: Response) {
        if let Some((_, on_end)) = self.calls.pending.remove(&origin) {
            on_end(self, response);
        }
    }

    /// Breaks the connections of all calls to a peer.
    pub(super) fn break_calls(&mut self, n: usize) {
        let broken: Vec<Origin> = self.calls.pending.iter().filter(|(_, call)| call.0 == n).map(|(origin, _)| *origin).collect();
        for origin in broken {
            let delay = self.link_rngs.link(n, n).log_uniform(100, 100_000);
            self.after(delay, Event::Disconnected { origin });
        }
    }

    /// Sends a response to a client.
    pub(crate) fn send_reply(&mut self, delay: u64, origin: Origin, reply: Reply) {
        if is_frontend(origin) {
            return self.after(delay, Event::FrontendResponse { origin, response: Box::new(Response::Request(reply)) });
        }
        match frames::of_reply(origin.request, &reply) {
            Ok(frame) => self.after(delay, Event::Response { origin, frame }),
            Err(error) => self.report_codec_error(&error, &format!("{reply:?}")),
        }
    }

    pub(super) fn send_transaction_reply(&mut self, n: usize, origin: Origin, reply: TransactionResult) {
        if !self.calls.unanswered.remove(&origin) {
            self.violations.push(Violation::new("transaction", format!("a transaction got a second reply: {reply:?}")));
        }
        self.trace.event_in(&Category::Consensus, self.time, format_args!("reply {n} {origin:?}"), || {
            format!("{} ⇒ client {}.{}: {}", self.nodes[n].name, origin.client, origin.request, trace::transactions::reply(&reply))
        });
        let delay = self.client_delay(n, origin.client);
        if is_frontend(origin) {
            return self.after(delay, Event::FrontendResponse { origin, response: Box::new(Response::Transaction(reply)) });
        }
        match frames::of_transaction_reply(origin.request, &reply) {
            Ok(frame) => self.after(delay, Event::TransactionResponse { origin, frame }),
            Err(error) => self.report_codec_error(&error, &format!("{reply:?}")),
        }
    }

    pub(super) fn on_transaction_reply_frame(&mut self, origin: Origin, frame: Bytes) {
        match frames::transaction_reply(frame.clone()) {
            Ok(reply) => self.end_call(origin, Response::Transaction(reply)),
            Err(error) => self.report_codec_error(&error, &format!("the reply {frame:?}")),
        }
    }
}
