//! Delivery of messages, requests and responses, as frames passed through the real codec.

use super::calls::{Call, FrontendCall, LOCAL_CLIENT, Response, Sent};
use super::{Event, World, frames, packets};
use crate::oracle::Violation;
use crate::plan::schedule::{Injection, Kind};
use crate::plan::{EnvBug, NetworkPlan};
use crate::replication::{applies, has_applies};
use crate::trace;
use crate::trace::filter::Category;
use bytes::Bytes;
use henge::message::MemberId;
use henge::unstable::consensus::ConsensusMessage;
use henge::unstable::link::Priority;
use henge::unstable::message::ForwardBody;
use henge::unstable::message::{Applied, Apply, FetchMode, Heartbeat, Request};
use henge::unstable::peer::{Call as PeerCall, Event as PeerEvent, Origin};
use henge::unstable::peer_message::PeerMessage;
use henge::unstable::vclock::{DotSet, Dots, Entry, ExpiresAt, Generation, pack, unpack};

impl World {
    pub(super) fn send(&mut self, from: usize, to: MemberId, payload: &PeerMessage) {
        let Some(to) = self.index_of(to) else {
            self.violations
                .push(Violation::new("liveness", format!("{} sends to {to:?}, which is not a member", self.nodes[from].name)));
            return;
        };

        match payload {
            // A filter decides for each write, and for each consensus message.
            PeerMessage::Writes(writes) if self.interceptor.is_some() => {
                writes.iter().for_each(|write| self.send_packets(from, to, &PeerMessage::Writes(vec![write.clone()])));
            }
            PeerMessage::Consensus(messages) if self.consensus_interceptor.is_some() => {
                messages.iter().for_each(|message| self.send_packets(from, to, &PeerMessage::Consensus(vec![message.clone()])));
            }
            _ => self.send_packets(from, to, payload),
        }
    }

    fn send_packets(&mut self, from: usize, to: usize, payload: &PeerMessage) {
        match packets::encode(payload, Priority::Urgent) {
            Ok(packets) => packets.into_iter().for_each(|packet| self.transmit(from, to, &packet.message, packet.bytes)),
            Err(error) => self.report_codec_error(&error.to_string(), &format!("{payload:?}")),
        }
    }

    /// Draws the faults and the delay of one packet, and schedules its arrival.
    fn transmit(&mut self, from: usize, to: usize, payload: &PeerMessage, mut frame: Bytes) {
        if let PeerMessage::Consensus(messages) = payload {
            let reads = messages.iter().filter(|message| matches!(message, ConsensusMessage::Read(_))).count();
            self.shared_read_frames += u64::from(reads > 1);
        }

        // Consensus, locks, channels and draining rely on the order of a connection; the other protocols do not.
        let is_barrier = match payload {
            PeerMessage::Forwarding(message) => message.clock.is_some() || matches!(message.body, ForwardBody::Request(_, Some(_))),
            _ => matches!(payload, PeerMessage::Consensus(_) | PeerMessage::Lock(_) | PeerMessage::Channels(_)),
        };
        if !self.passes_interceptor(from, to, payload, &frame) {
            return;
        }
        let start = self.nodes[from].start;
        let network: &NetworkPlan = &self.plan.network;
        let base_delay = network.base_delay(self.link_rngs.link(from, to));
        let duplicate_delay = network.base_delay(self.link_rngs.link(from, to)) + self.plan.distance(from, to);
        let forwarded = if let PeerMessage::Forwarding(message) = payload { Some(&message.body) } else { None };
        // Duplicating a forwarded request, like duplicating a client request, would cause two writes.
        let may_repeat = !matches!(forwarded, Some(ForwardBody::Request(..) | ForwardBody::Drain));
        // The duplicate of a forwarded transaction is recognized only by the process that received the original.
        let may_repeat_late =
            may_repeat && !matches!(payload, PeerMessage::Consensus(messages) if messages.iter().any(frames::is_proposal));
        let is_open = self.is_open(from, to);
        let (loss, duplicates, late_duplicates) = (network.loss, network.duplicates, network.late_duplicates);
        let describe = |world: &World, what: &str| {
            format!("{what}: {} → {}: {}", world.nodes[from].name, world.nodes[to].name, frames::describe(payload))
        };
        let lost = self.message_fault(Kind::Loss, loss).filter(|_| is_open);
        if let Some(injection) = &lost {
            self.record(injection.name, |world| describe(world, "lost"));
        }
        let is_sent = is_open && lost.is_none();
        let duplicate = self.message_fault(Kind::Duplicate, duplicates).filter(|_| may_repeat && is_sent);
        if let Some(injection) = &duplicate {
            self.record(injection.name, |world| describe(world, "duplicated"));
        }
        let late = self.message_fault(Kind::LateDuplicate, late_duplicates).filter(|_| may_repeat_late).map(|mut injection| {
            let late = injection.rng.log_uniform(100_000, 20_000_000);
            self.record(injection.name, |world| describe(world, &format!("redelivered after {} ms", late / 1_000)));
            late
        });
        let delay = self.delay(base_delay, |world| describe(world, "slow")) + self.path_delay(from, to);
        let suffix = if is_sent { "" } else { " (lost)" };
        self.trace.frame(&frames::category(payload), self.time, format_args!("send {from} {to} {is_sent}"), &frame, || {
            format!("{} → {}: {}{suffix}", self.nodes[from].name, self.nodes[to].name, frames::describe(payload))
        });
        if let Some(late) = late {
            self.stats.count_fault("late duplicate");
            self.after(late, Event::LateDuplicate { from, start, to, actor: self.nodes[to].actor, frame: frame.clone() });
        }
        if !is_sent {
            self.stats.count_fault("lost message");
            return;
        }
        let session = Some(self.network.link(from, to).session);
        if self.plan.env_bug == EnvBug::FalseAck && has_applies(payload) && self.env_bug_rng.chance(0.05) {
            let sync = self.plan.sync;
            let ack = PeerMessage::Applied(Applied {
                operations: applies(payload).iter().map(|apply| apply.operation).collect(),
                sync,
                unsuperseded: Dots::new(),
                complete: true,
            });
            let frame = packets::encode_one(&ack, Priority::Urgent);
            let event = Event::Deliver { from: to, start: self.nodes[to].start, to: from, session, frame };
            return self.after(2 * delay, event);
        }
        if duplicate.is_some() {
            self.stats.count_fault("duplicate");
        }
        let recipient = [self.nodes[to].member];
        let is_bulk =
            self.nodes[from].peer.as_mut().is_some_and(|peer| Priority::take(peer, &recipient, payload) == Priority::Bulk);
        if is_bulk {
            frame = packets::encode_one(payload, Priority::Bulk);
        }
        let is_drain_notice = matches!(forwarded, Some(ForwardBody::Drain | ForwardBody::Drained));
        for delay in duplicate.map(|_| duplicate_delay).into_iter().chain([delay]) {
            let order = &mut self.network.link_mut(from, to).order[usize::from(from > to)];
            let arrival = if is_bulk {
                order.bulk_arrival(self.time + delay, is_drain_notice)
            } else {
                order.arrival(self.time + delay, is_barrier)
            };
            self.after(arrival - self.time, Event::Deliver { from, start, to, session, frame: frame.clone() });
        }
    }

    /// Heartbeats outnumber all other messages, and would draw most of the faults. So they have a rate of loss of their own.
    pub(super) fn send_heartbeat(&mut self, from: usize, to: &[MemberId], mut heartbeat: Heartbeat) {
        if self.nodes[from].drops_heartbeats {
            return;
        }
        if self.nodes[from].hides_faults {
            heartbeat.faults = Default::default();
        }
        self.stats.heartbeats += 1;
        let is_idle = heartbeat.is_idle;
        let payload = PeerMessage::Heartbeat(Box::new(heartbeat));
        let frame = packets::encode_one(&payload, Priority::Urgent);
        for member in to {
            let Some(to) = self.index_of(*member) else { continue };
            self.lost_heartbeats.remove(&(from, to));
            if !self.is_open(from, to) {
                continue;
            }

            let session = Some(self.network.link(from, to).session);
            let delivery = Event::Deliver { from, start: self.nodes[from].start, to, session, frame: frame.clone() };
            if let Some(injection) = self.message_fault(Kind::HeartbeatLoss, self.plan.network.heartbeat_loss) {
                self.record(injection.name, |world| format!("lost: {} → {}", world.nodes[from].name, world.nodes[to].name));
                self.stats.count_fault("lost heartbeat");
                self.lost_heartbeats.extend((!is_idle).then_some(((from, to), delivery)));
                continue;
            }

            let delay = self.plan.network.base_delay(self.link_rngs.link(from, to)) + self.path_delay(from, to);
            self.network.link_mut(from, to).order[usize::from(from > to)].add_heartbeat(self.time + delay, is_idle);
            self.after(delay, delivery);
        }
    }

    /// Once the network has healed, TCP delivers a lost heartbeat before any later request, which that heartbeat dates.
    pub(super) fn resend_lost_heartbeats(&mut self) {
        for delivery in std::mem::take(&mut self.lost_heartbeats).into_values() {
            self.after(0, delivery);
        }
    }

    /// The delay that congestion, distance and lost segments add to every message (microseconds).
    fn path_delay(&self, from: usize, to: usize) -> u64 {
        self.nodes[from].link_delay + self.nodes[to].link_delay + self.plan.distance(from, to) + self.link_stall(from, to)
    }

    fn is_open(&self, from: usize, to: usize) -> bool {
        self.network.considers_up(from, to) && self.network.link(from, to).is_up && !self.network.is_cut(from, to)
    }

    /// Returns `base_delay` (microseconds), occasionally multiplied by a slow-message fault.
    pub(crate) fn delay(&mut self, base_delay: u64, description: impl FnOnce(&World) -> String) -> u64 {
        let Some(mut injection) = self.message_fault(Kind::SlowMessage, self.plan.network.tail) else { return base_delay };
        self.record(injection.name, description);
        base_delay * injection.rng.log_uniform(1, 100)
    }

    /// Draws a message fault with the given probability.
    fn message_fault(&mut self, kind: Kind, probability: f64) -> Option<Injection> {
        if self.schedule.chance(kind, probability) { self.schedule.next_injection(kind) } else { None }
    }

    pub(super) fn report_codec_error(&mut self, error: &str, what: &str) {
        self.violations.push(Violation::new("codec", format!("{error}: {what}")));
    }

    pub(super) fn on_deliver(&mut self, (from, start): (usize, Generation), to: usize, session: Option<u64>, frame: Bytes) {
        let is_current = session.is_none_or(|session| {
            let link = self.network.link(from, to);
            link.session == session && link.is_up && self.network.considers_up(to, from)
        });
        if !is_current || self.nodes[to].peer.is_none() || self.nodes[to].stopping {
            return;
        }
        if session.is_none() && self.network.is_cut(from, to) {
            // The receiver hears the sender, as it would if the cut had ended for a moment.
            self.network.link_mut(from, to).heals += 1;
        }

        let mut payload = match packets::decode(frame.clone()) {
            Ok(payload) => payload,
            Err(error) => return self.report_codec_error(&error.to_string(), &format!("the message {frame:?}")),
        };
        let names = (&self.nodes[from].name, &self.nodes[to].name);
        self.trace.event_in(&frames::category(&payload), self.time, format_args!("deliver {from} {to} {session:?}"), || {
            let late = if session.is_none() { " (late duplicate)" } else { "" };
            format!("{} ⇢ {}{late}: {}", names.0, names.1, frames::describe(&payload))
        });
        let member = self.nodes[from].member;
        self.tamper(&mut payload);
        self.nodes[to].requests.record(member, &payload);
        let is_control = matches!(payload, PeerMessage::Control(_));
        let event = PeerEvent::Message { from: member, generation: start, message: payload };
        if !is_control {
            self.enqueue(to, event);
        } else if !self.nodes[to].drops_control {
            self.step(to, event);
        }
    }

    /// Applies the injected bug of the network, if any.
    fn tamper(&self, message: &mut PeerMessage) {
        match (self.plan.env_bug, message) {
            (EnvBug::NoExpiry, PeerMessage::Fetched(fetched)) if fetched.mode == FetchMode::Full => {
                if let Ok(entry) = unpack(&fetched.entry) {
                    let (mut versions, context) = entry.split();
                    versions.iter_mut().for_each(|version| version.expires_at = ExpiresAt::NEVER);
                    fetched.entry = pack(&Entry::new(versions, context));
                }
            }
            (EnvBug::ExpiryUncovers, message) => {
                let expires = |entry: &Entry| entry.live().iter().any(|version| !version.expires_at.is_never());
                strip_contexts(message, expires);
            }
            (EnvBug::LostContext, message) => strip_contexts(message, |_| true),
            _ => {}
        }
    }

    /// Sends a client request to the peer's current process.
    pub(crate) fn send_request(&mut self, delay: u64, node: usize, origin: Origin, request: impl Into<Request>) {
        let request = request.into();
        match frames::of_request(origin.request, &request) {
            Ok(frame) => {
                let incarnation = self.nodes[node].incarnation;
                self.after(delay, Event::Request { node, incarnation, origin, sent: Sent::Frame(frame) });
            }
            Err(error) => self.report_codec_error(&error, &format!("{request:?}")),
        }
    }

    pub(super) fn on_request(&mut self, n: usize, incarnation: u64, origin: Origin, sent: Sent) {
        let node = &self.nodes[n];
        if node.incarnation != incarnation || node.peer.is_none() || node.stopping {
            let delay = self.plan.network.base_delay(self.link_rngs.link(n, n));
            return self.after(delay, Event::Disconnected { origin });
        }
        let describe = |summary: String| format!("client {}.{} ⇒ {}: {summary}", origin.client, origin.request, node.name);
        let frame = match sent {
            Sent::Frame(frame) => frame,
            Sent::Frontend(FrontendCall::Request(request)) => {
                let summary = || describe(trace::request(&request));
                self.trace.event_in(&Category::Request(origin, &request), self.time, format_args!("ask {n} {origin:?}"), summary);
                return self.enqueue(n, PeerEvent::Call { from: origin, call: PeerCall::Request(request) });
            }
            Sent::Frontend(FrontendCall::Transaction(transaction)) => {
                let summary = || describe(format!("{transaction:?}"));
                self.trace.event_in(&Category::Consensus, self.time, format_args!("ask {n} {origin:?}"), summary);
                return self.enqueue(n, PeerEvent::Call { from: origin, call: PeerCall::Transaction(transaction) });
            }
        };
        match frames::call(frame.clone()) {
            Ok(Call::Request(request)) => {
                self.trace.frame(
                    &Category::Request(origin, &request),
                    self.time,
                    format_args!("ask {n} {origin:?}"),
                    &frame,
                    || describe(trace::request(&request)),
                );
                self.enqueue(n, PeerEvent::Call { from: origin, call: PeerCall::Request(request) });
            }
            Ok(Call::Frontend(_)) => unreachable!("it has no frame"),
            Ok(Call::Transaction(transaction)) => {
                self.trace.frame(&Category::Consensus, self.time, format_args!("ask {n} {origin:?}"), &frame, || {
                    describe(trace::transactions::request(&transaction))
                });
                self.enqueue(n, PeerEvent::Call { from: origin, call: PeerCall::Transaction(transaction.into()) });
            }
            Err(error) => self.report_codec_error(&error, &format!("the request {frame:?}")),
        }
    }

    /// Draws the delay of a message between a peer and a client (microseconds).
    pub(super) fn client_delay(&mut self, n: usize, client: u64) -> u64 {
        if client == LOCAL_CLIENT {
            return 0;
        }
        // The slow links of these runs are between peers. A request that a leaver has not received when it exits is unknown.
        if self.plan.redis.is_some_and(|redis| redis.is_healthy) {
            return self.plan.network.delay_min;
        }
        let base_delay = self.plan.network.base_delay(self.link_rngs.link(n, n));
        self.delay(base_delay, |world| format!("slow: a message between {} and client {client}", world.nodes[n].name))
    }

    pub(super) fn on_reply_frame(&mut self, origin: Origin, frame: Bytes) {
        match frames::reply(frame.clone()) {
            Ok(reply) if self.is_call(origin) => self.end_call(origin, Response::Request(reply)),
            Ok(reply) => self.on_response(origin, reply),
            Err(error) => self.report_codec_error(&error, &format!("the reply {frame:?}")),
        }
    }
}

/// Strips the causal contexts of the replicated entries that match `predicate`.
fn strip_contexts(message: &mut PeerMessage, predicate: impl Fn(&Entry) -> bool) {
    match message {
        PeerMessage::Apply(apply) => strip_context(apply, predicate),
        PeerMessage::Writes(writes) => {
            for write in writes {
                // A merge result would hide the damage.
                write.merged = None;
                strip_context(&mut write.apply, &predicate);
            }
        }
        _ => {}
    }
}

/// Strips the entry's causal context if `predicate` matches.
fn strip_context(apply: &mut Apply, predicate: impl Fn(&Entry) -> bool) {
    if let Ok(entry) = unpack(&apply.entry)
        && predicate(&entry)
    {
        apply.entry = pack(&Entry::new(entry.split().0, DotSet::new()));
    }
}
