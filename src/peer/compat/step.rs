//! The released interface to a peer, with an entry point and a queue for each kind of message. It translates to [`Event`] and
//! from [`Effect`].

use crate::consensus::ConsensusMessage;
use crate::membership::{AdminReply, AdminRequest, Control};
use crate::message::writes::ReplicatedWrite;
use crate::message::{Lsn, Message, PartialFetch, Recipients, Reply, Request, Transaction, TransactionReply};
use crate::peer::{Call, Effect, Event, LookupHints, Now, Origin, Peer, PeerMessage, Response};
use crate::ring::MemberId;
use crate::storage::{DiskDone, DiskJob, LookupHint};
use crate::vclock::{Actor, Generation};

/// An event for the peer to handle.
#[derive(Debug)]
pub enum Input {
    /// A link to a member is up and its handshake has been validated.
    LinkUp {
        /// The member.
        member: MemberId,
        /// The actor under which its store writes.
        actor: Actor,
        /// The member's generation.
        start: Generation,
    },
    /// The link to a member has closed.
    LinkDown {
        /// The member.
        member: MemberId,
    },
    /// A message from another member.
    Message {
        /// The sender.
        from: MemberId,
        /// The sender's generation, from the link's handshake.
        start: Generation,
        /// The message.
        message: Message,
    },
    /// A client request.
    Request {
        /// Where to send the response.
        from: Origin,
        /// The request.
        request: Request,
    },
    /// A disk job is finished.
    Disk(DiskDone),
    /// The timer requested by [`Peer::next_wake`] has fired.
    Wake,
}

impl Input {
    /// The number of work items in this input: one per replicated write, and at least one.
    #[inline]
    pub fn parts(&self) -> usize {
        match self {
            Input::Message { message, .. } => message.applies().len().max(1),
            _ => 1,
        }
    }
}

/// An action for the driver to perform.
#[derive(Debug)]
pub enum Output {
    /// Send a message once [`Peer::durable_lsn`] has reached `after`. Skip members whose link is down.
    Send {
        /// The recipients.
        to: Recipients,
        /// The message.
        message: Message,
        /// The LSN that must be durable first. `Lsn(0)` means immediately.
        after: Lsn,
    },
    /// Respond to a client once [`Peer::durable_lsn`] has reached `after`.
    Reply {
        /// The client.
        to: Origin,
        /// The response.
        reply: Reply,
        /// The LSN that must be durable first.
        after: Lsn,
    },
    /// Run a disk job, in any order relative to other jobs, and report completion with [`Input::Disk`]. WAL writes come from
    /// [`Peer::take_log_write`] instead.
    Disk(DiskJob),
    /// Other members have shown that this data directory is a stale or duplicate copy. Mark the directory, report the reason and
    /// exit.
    Refused {
        /// Human-readable reason.
        reason: String,
    },
    /// The process was paused for a very long time. Close all client connections and links, and discard their unread data.
    HangUp,
    /// The member list has changed. Maintain a link to every other member in [`Peer::members`].
    Members,
    /// Restart gracefully, to recover from an unreadable checkpoint or to get a new range of dots.
    StartAnew {
        /// Human-readable reason.
        reason: String,
    },
    /// The store can no longer guarantee durability. Report the reason and exit.
    Halt {
        /// Human-readable reason.
        reason: String,
    },
}

/// An action for the driver. The state that it depends on is already durable.
#[derive(Debug)]
#[non_exhaustive]
pub enum TransactionOutput {
    /// Send a message to those recipients that are linked at protocol 3 or later.
    Send {
        /// The recipients.
        to: Recipients,
        /// The message.
        message: ConsensusMessage,
    },
    /// Respond to a transaction.
    Reply {
        /// The client.
        to: Origin,
        /// The response.
        reply: TransactionReply,
    },
}

/// An action for the driver that protocol 1 does not have. The state that it depends on is already durable.
#[derive(Debug)]
#[non_exhaustive]
pub enum RingOutput {
    /// Send a control message, if the member is linked at protocol 2 or later.
    Send {
        /// The recipient.
        to: MemberId,
        /// The message.
        message: Control,
    },
    /// Respond to an admin request.
    Reply {
        /// The client.
        to: Origin,
        /// The response.
        reply: AdminReply,
    },
    /// This peer is no longer a member. Stop gracefully.
    Removed,
}

// A driver moves every effect at least once.
const _: () = assert!(size_of::<Effect>() <= size_of::<Output>());

/// The effects that are no [`Output`], until they are taken.
#[derive(Default, Debug)]
pub(in crate::peer) struct Untaken {
    transactions: Vec<TransactionOutput>,
    ring: Vec<RingOutput>,
    partial_fetches: Vec<(MemberId, PartialFetch)>,
    /// Empty between calls; kept for its capacity.
    effects: Vec<Effect>,
}

impl Peer {
    /// Handles one input and appends the resulting outputs to `outbox`.
    pub fn step(&mut self, now: Now, mut input: Input, outbox: &mut Vec<Output>) {
        self.handle(now, &mut input, &[], outbox);
        self.flush(now, outbox);
    }

    /// The first half of a step: handles one input, whose contents may be moved out and must not be reused. A driver may pass a
    /// batch of inputs with the same `now` and then call [`Peer::flush`] once. The lookup hints are ignored.
    pub fn handle(&mut self, now: Now, input: &mut Input, _: &[LookupHint], outbox: &mut Vec<Output>) {
        let event = match std::mem::replace(input, Input::Wake) {
            Input::LinkUp { member, actor, start } => {
                let protocol = self.env.cluster.last_protocol(member).unwrap_or(1);
                self.translate_event(now, Event::LinkUp { member, actor, generation: start, protocol }, outbox);

                // This interface cannot carry heartbeats. If the peer expected them, the link would look stalled, and forwarded
                // writes would be refused as too late. A lower protocol would also avoid that, but would rule out its upgrades.
                self.env.cluster.heartbeats.on_link_down(member, now.monotonic_ms);
                return;
            }
            Input::LinkDown { member } => Event::LinkDown { member },
            Input::Message { from, start, message } => Event::Message { from, generation: start, message: message.into() },
            Input::Request { from, request } => Event::Call { from, call: Call::Request(request.into()) },
            Input::Disk(done) => Event::Disk(done),
            Input::Wake => Event::Wake,
        };
        self.translate_event(now, event, outbox);
    }

    /// The second half of a step: runs the work that the batch deferred. After a batch of [`Peer::handle`] calls, this must be
    /// called before any other method.
    pub fn flush(&mut self, now: Now, outbox: &mut Vec<Output>) {
        self.translate(outbox, |peer, effects| peer.finish_batch(now, effects));
    }

    /// Returns no hints, since [`Peer::handle`] looks keys up itself.
    pub fn prefetch<'a>(&'a self, _: impl Iterator<Item = &'a Input> + Clone) -> LookupHints {
        LookupHints::default()
    }

    /// Like [`Peer::handle`], for a client's transaction. One [`TransactionOutput::Reply`] follows, unless the peer is stopping or
    /// [hangs up](Output::HangUp).
    pub fn handle_transaction(&mut self, now: Now, from: Origin, transaction: Transaction, outbox: &mut Vec<Output>) {
        self.translate_event(now, Event::Call { from, call: Call::Transaction(transaction.into()) }, outbox);
    }

    /// Like [`Peer::handle`], for a consensus message.
    pub fn handle_consensus(
        &mut self,
        now: Now,
        from: MemberId,
        generation: Generation,
        message: ConsensusMessage,
        outbox: &mut Vec<Output>,
    ) {
        self.translate_event(now, Event::Message { from, generation, message: message.into() }, outbox);
    }

    /// Like [`Peer::handle`], for a partial fetch.
    pub fn handle_partial_fetch(
        &mut self,
        now: Now,
        from: MemberId,
        generation: Generation,
        partial: PartialFetch,
        outbox: &mut Vec<Output>,
    ) {
        self.translate_event(now, Event::Message { from, generation, message: PeerMessage::PartialFetch(partial) }, outbox);
    }

    /// Handles a control message as one step.
    pub fn on_control(&mut self, now: Now, from: MemberId, generation: Generation, message: Control, outbox: &mut Vec<Output>) {
        self.translate_event(now, Event::Message { from, generation, message: PeerMessage::Control(Box::new(message)) }, outbox);
        self.flush(now, outbox);
    }

    /// Handles an admin request as one step. Exactly one [`RingOutput::Reply`] follows.
    pub fn on_admin(&mut self, now: Now, from: Origin, request: AdminRequest, outbox: &mut Vec<Output>) {
        self.translate_event(now, Event::Call { from, call: Call::Admin(Box::new(request)) }, outbox);
        self.flush(now, outbox);
    }

    /// Sets the negotiated protocol version of a link that is about to come up. It is 1 otherwise.
    ///
    /// Two drivers of this interface can use any version. With `henge serve`, negotiate at most 4: from 5, it sends kinds of
    /// message that have no entry point here.
    pub fn set_link_protocol(&mut self, member: MemberId, protocol: u16) {
        self.env.cluster.set_protocol(member, protocol);
    }

    /// Call this after every step or batch, and act on the result before the other outputs: the acknowledgement of a drain notice
    /// must not overtake a forwarded transaction.
    pub fn take_transaction_outputs(&mut self) -> Vec<TransactionOutput> {
        std::mem::take(&mut self.untaken.transactions)
    }

    /// The partial fetches to send, each to a member that is linked at protocol 4 or later. Call this after every step or batch,
    /// and send them after the other outputs, so that they do not overtake writes.
    pub fn take_partial_fetches(&mut self) -> Vec<(MemberId, PartialFetch)> {
        std::mem::take(&mut self.untaken.partial_fetches)
    }

    /// The outputs whose state has become durable. Call this after every step or batch, before acting on [`Output::Members`].
    pub fn take_ring_outputs(&mut self) -> Vec<RingOutput> {
        std::mem::take(&mut self.untaken.ring)
    }

    fn translate_event(&mut self, now: Now, mut event: Event, outbox: &mut Vec<Output>) {
        self.translate(outbox, |peer, effects| peer.handle_event(now, &mut event, &mut LookupHints::default(), effects));
    }

    fn translate(&mut self, outbox: &mut Vec<Output>, run: impl FnOnce(&mut Peer, &mut Vec<Effect>)) {
        let mut effects = std::mem::take(&mut self.untaken.effects);
        run(self, &mut effects);
        for effect in effects.drain(..) {
            self.untaken.sort(effect, outbox);
        }
        self.untaken.effects = effects;
    }
}

impl Untaken {
    /// The peer itself holds back the kinds of message whose released type has no `after`.
    fn sort(&mut self, effect: Effect, outbox: &mut Vec<Output>) {
        match effect {
            Effect::Send { to, message, after } => match message {
                PeerMessage::Data(message) => outbox.push(Output::Send { to, message, after }),
                PeerMessage::Writes(writes) => {
                    let messages = ReplicatedWrite::into_client_form(writes).into_iter();
                    outbox.extend(messages.map(|message| Output::Send { to: to.clone(), message, after }));
                }
                PeerMessage::Refusal(refusal) => outbox.push(Output::Send { to, message: refusal.into_client_form(), after }),
                PeerMessage::Forwarding(message) => {
                    // No call of this interface uses a lock.
                    let (_, message) = message.into_client_form();
                    outbox.push(Output::Send { to, message, after });
                }
                PeerMessage::PartialFetch(partial) => self.partial_fetches.push((to[0], partial)),
                PeerMessage::Consensus(messages) => {
                    self.transactions
                        .extend(messages.into_iter().map(|message| TransactionOutput::Send { to: to.clone(), message }));
                }
                PeerMessage::Control(message) => self.ring.push(RingOutput::Send { to: to[0], message: *message }),
                // No call of this interface causes these, and its links have no heartbeats.
                PeerMessage::Lock(_)
                | PeerMessage::Heartbeat(_)
                | PeerMessage::Values(_)
                | PeerMessage::Channels(_)
                | PeerMessage::Retired(_)
                | PeerMessage::Feed(_)
                | PeerMessage::Folders(_) => {}
            },
            Effect::Respond { to, response, after } => match response {
                Response::Request(reply) => outbox.push(Output::Reply { to, reply: reply.into(), after }),
                Response::Transaction(reply) => {
                    self.transactions.push(TransactionOutput::Reply { to, reply: reply.map_err(Into::into) })
                }
                Response::Admin(reply) => self.ring.push(RingOutput::Reply { to, reply: *reply }),
                Response::Locked | Response::Values(_) | Response::Updates(_) | Response::Channels(_) | Response::Changes(_) => {}
            },
            Effect::Deliver(_) => unreachable!("this interface has no subscribers"),
            Effect::Disk(job) => outbox.push(Output::Disk(job)),
            Effect::MembersChanged => outbox.push(Output::Members),
            Effect::DisconnectAll => outbox.push(Output::HangUp),
            Effect::Removed => self.ring.push(RingOutput::Removed),
            Effect::Restart { reason } => outbox.push(Output::StartAnew { reason }),
            Effect::StaleCopy { reason } => outbox.push(Output::Refused { reason }),
            Effect::Halt { reason } => outbox.push(Output::Halt { reason }),
        }
    }
}

impl LookupHints {
    /// Returns the lookup results for `input`, which must be the next input of the batch.
    pub fn next_for(&mut self, input: &Input) -> &[LookupHint] {
        self.take(input.parts())
    }
}
