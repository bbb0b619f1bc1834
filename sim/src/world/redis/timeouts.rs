//! Clients that time out, close their connections and write the same key again at another peer.
//!
//! Few writes at random times would meet a fault. So they are sent just before each pause and cut, and just after a long one has
//! begun. Each has a new key.
//!
//! The oracle takes nothing from the peers' own record of interruptions. It sees hold-ups in the simulated faults, and the
//! beginning of a write in the messages that carry it.

use super::{Connection, Frontend};
use crate::oracle::Violation;
use crate::oracle::redis::{OK, Outcome};
use crate::plan::ClockFault;
use crate::plan::schedule::Kind;
use crate::replication::has_applies;
use crate::rng::SimRng;
use crate::workload::redis::Request;
use crate::workload::redis::expiry::KeyType;
use crate::world::frames::is_proposal;
use crate::world::impatient::Socket;
use crate::world::tasks::Task;
use crate::world::{Event, World, packets};
use bytes::Bytes;
use henge::unstable::consensus::ConsensusMessage;
use henge::unstable::link::Priority;
use henge::unstable::message::ForwardBody;
use henge::unstable::peer_message::PeerMessage;
use henge::unstable::redis::Response;
use std::collections::BTreeSet;

/// A write of each kind: plain with and without a read, a transaction, and a block. `$` stands for the key.
const WRITES: [&[&str]; 6] =
    [&["SET $ old"], &["DEL $"], &["PEXPIRE $ 1"], &["GETDEL $"], &["APPEND $ old"], &["SET $ old", "GET $"]];
/// Bounds the cost of a run with many faults.
const ATTEMPTS_MAX: usize = 100;
/// The writes that each affected member gets at the start of a long fault.
const WRITES_PER_MEMBER: usize = 6;
/// Bounds the search for a key whose owners the fault affects.
const KEYS_TRIED_MAX: usize = 8;

/// A fault counts as a hold-up if it lasts this long. That is 250 ms even for a clock at half speed (microseconds).
const HOLD_UP: u64 = 600_000;
/// A client's timeout exceeds that by up to this much (microseconds).
const PATIENCE_MAX: u64 = 120_000;
/// A peer that wakes reads its sockets within this time, unless the pause was cut short, which tasks notice late (microseconds).
const BACKLOG: u64 = 100_000;

#[derive(Default)]
pub(super) struct Timeouts {
    /// `None` in a run without these clients.
    rng: Option<SimRng>,
    attempts: Vec<Attempt>,
    /// The attempts that have neither begun nor ended, and whose clients still wait.
    pending: BTreeSet<usize>,
}

/// A write, and the one that follows its timeout.
struct Attempt {
    key: String,
    request: Request,
    node: usize,
    socket: Socket,
    has_ended: bool,
    /// The reply that a client which has closed only its sending side would get.
    reply: Option<Response>,
    /// The fault that has held it up since [`HOLD_UP`] before its timeout.
    hold_up: Option<HoldUp>,
    /// Whether the next peer has acknowledged the new value.
    is_replaced: bool,
}

/// Two values are equal only if the fault has lasted from one to the other.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum HoldUp {
    Pause { until: u64 },
    Cut { heals: u64 },
}

impl World {
    /// Whether the run has clients that time out. Their oracle needs plain writes that survive a crash.
    fn has_impatient_clients(&self) -> bool {
        let has_hold_ups = self.plan.process.pause_interval.or(self.plan.network.cut_interval).is_some();
        has_hold_ups && self.plan.redis.is_some_and(|plan| plan.adding_clients > 0)
    }

    pub(super) fn start_impatient_clients(&mut self) {
        if self.has_impatient_clients()
            && let Some(injection) = self.schedule.next_injection(Kind::Client)
        {
            self.record(injection.name, |_| "Redis clients that time out".to_string());
            self.redis.timeouts.rng = Some(injection.rng);
        }
    }

    /// Schedules writes that are under way when a pause or a cut begins after `delay`. Its victims are not known yet.
    pub(in crate::world) fn send_writes_before_fault(&mut self, delay: u64) {
        if self.has_impatient_clients() {
            // About as long as a write takes to begin.
            let lead = 2 * self.plan.network.delay_max;
            self.after(delay.saturating_sub(lead), Event::Resume { client: 0, step: World::write_at_all_members });
        }
    }

    fn write_at_all_members(&mut self, _: usize) {
        // A fault can be due before the cluster is formed.
        if self.ring.epochs.newest().is_none() {
            return;
        }

        for node in self.contacts() {
            if self.redis.timeouts.attempts.len() < ATTEMPTS_MAX / 2 {
                self.send_impatient_write(node, self.next_impatient_key(0));
            }
        }
    }

    /// Lengthens half of the cuts in a run with these clients, since few would otherwise last until a timeout.
    pub(in crate::world) fn outlast_timeouts(&self, length: u64, rng: &mut SimRng) -> u64 {
        let is_long = self.has_impatient_clients() && rng.chance(0.5);
        if is_long { length.max(HOLD_UP + 2 * PATIENCE_MAX) } else { length }
    }

    /// Sends writes that a pause or a cut of this length, which has just begun, is likely to hold up.
    pub(in crate::world) fn send_writes_into_fault(&mut self, length: u64) {
        if self.redis.timeouts.rng.is_none() || length < HOLD_UP + PATIENCE_MAX || self.ring.epochs.newest().is_none() {
            return;
        }

        for node in self.contacts() {
            for _ in 0..WRITES_PER_MEMBER {
                let mut keys = (0..KEYS_TRIED_MAX).map(|variant| self.next_impatient_key(variant));
                if let Some(key) = keys.find(|key| self.is_affected(node, key)) {
                    self.send_impatient_write(node, key);
                }
            }
        }
    }

    /// No key is a part of another.
    fn next_impatient_key(&self, variant: usize) -> String {
        format!("impatient{}.{variant}.", self.redis.timeouts.attempts.len())
    }

    fn is_affected(&self, node: usize, key: &str) -> bool {
        let owners = self.owners_of(self.partition_of(key.as_bytes()));
        self.nodes[node].paused_until > self.time || self.is_cut_off(node, &owners)
    }

    /// Whether a peer hears no majority of these members.
    fn is_cut_off(&self, node: usize, members: &[usize]) -> bool {
        let heard = members.iter().filter(|member| **member == node || !self.network.is_cut(**member, node));
        2 * heard.count() <= members.len()
    }

    fn send_impatient_write(&mut self, node: usize, key: String) {
        let id = self.redis.timeouts.attempts.len();
        let Some(socket) = self.open_socket(node).filter(|_| self.faults_active && id < ATTEMPTS_MAX) else { return };
        let Some(rng) = &mut self.redis.timeouts.rng else { return };

        let mut commands = Vec::from_iter(rng.pick(&WRITES).iter().map(|command| command.replace('$', &key)));
        let request = if commands.len() > 1 { Request::Block(commands) } else { commands.remove(0).into() };
        let patience = rng.between(PATIENCE_MAX / 6, PATIENCE_MAX);
        self.after(patience, Event::Resume { client: id, step: World::note_hold_up });
        self.redis.busy_clients += 2;

        let accepted = socket.clone();
        let requests = [request.clone()];
        let attempt = Attempt { key, request, node, socket, has_ended: false, reply: None, hold_up: None, is_replaced: false };
        self.redis.timeouts.attempts.push(attempt);
        self.redis.timeouts.pending.insert(id);

        let serve = async move |task: Task| {
            task.effect(move |world| world.on_write_accepted(id));
            let reply = accepted.serve(task.clone(), &requests).await.pop();
            task.effect(move |world| world.redis.timeouts.attempts[id].reply = reply);
        };
        self.spawn_then(node, serve, move |world| {
            world.redis.timeouts.attempts[id].has_ended = true;
            world.redis.timeouts.pending.remove(&id);
            world.redis.busy_clients -= 1;
        });
    }

    fn on_write_accepted(&mut self, id: usize) {
        let attempt = &self.redis.timeouts.attempts[id];
        let is_late = attempt.hold_up.is_some() && self.time > self.nodes[attempt.node].paused_until + BACKLOG;
        // No message shows when a sole owner begins.
        let is_hidden = self.owners_of(self.partition_of(attempt.key.as_bytes())).len() < 2;

        if is_late || is_hidden {
            self.redis.timeouts.pending.remove(&id);
        }
        if is_late {
            self.redis.timeouts.attempts[id].hold_up = None;
        }
    }

    /// Notes the writes that begin with a message, even if a pause or a cut then keeps it from arriving.
    pub(in crate::world) fn note_begun_writes(&mut self, message: &PeerMessage) {
        if self.redis.timeouts.pending.is_empty() {
            return;
        }

        let frames = frames_of_writes(message);
        let Timeouts { attempts, pending, .. } = &mut self.redis.timeouts;
        pending.retain(|id| {
            let key = attempts[*id].key.as_bytes();
            !frames.iter().any(|frame| frame.windows(key.len()).any(|bytes| bytes == key))
        });
    }

    /// The fault that keeps a write from beginning now.
    fn hold_up_of(&self, id: usize) -> Option<HoldUp> {
        let attempt = self.redis.timeouts.pending.contains(&id).then(|| &self.redis.timeouts.attempts[id])?;
        let owners = self.owners_of(self.partition_of(attempt.key.as_bytes()));

        let until = self.nodes[attempt.node].paused_until;
        if until > self.time {
            return Some(HoldUp::Pause { until });
        }

        // A peer notices a cut by heartbeats, which a slow clock delays.
        let process = &self.plan.process;
        let has_drifting_clocks = process.clock_interval.is_some() && process.clock_faults.contains(&ClockFault::Rate);

        // No write waits for a closed link, and an idle phase stretches the delay of a call before the peer even has it.
        let is_silent =
            |owner: &usize| self.network.is_cut(*owner, attempt.node) && self.network.considers_up(attempt.node, *owner);
        let is_in_minority = self.is_cut_off(attempt.node, &self.contacts());
        let is_waiting = self.time >= self.idle_until && (is_in_minority || owners.iter().any(is_silent));

        let heals = owners.iter().map(|owner| self.network.link(*owner, attempt.node).heals).sum();
        (!has_drifting_clocks && is_waiting && self.is_cut_off(attempt.node, &owners)).then_some(HoldUp::Cut { heals })
    }

    fn note_hold_up(&mut self, id: usize) {
        self.redis.timeouts.attempts[id].hold_up = self.hold_up_of(id);
        self.after(HOLD_UP, Event::Resume { client: id, step: World::time_out });
    }

    /// Closes the connection of a write without a reply, and sets its key at another member.
    fn time_out(&mut self, id: usize) {
        let hold_up = self.hold_up_of(id);
        let mut others = self.contacts();
        let Timeouts { rng, attempts, pending } = &mut self.redis.timeouts;
        let attempt = &mut attempts[id];
        pending.remove(&id);
        attempt.hold_up = attempt.hold_up.filter(|earlier| hold_up == Some(*earlier));
        attempt.socket.close();

        others.retain(|other| *other != attempt.node);
        let Some(rng) = rng.as_mut().filter(|_| !attempt.has_ended && !others.is_empty()) else {
            self.redis.busy_clients -= 1;
            return;
        };
        self.trace.event(self.time, format_args!("time out {id}"), || {
            format!(
                "a client gives up {:?} at {}, held up by {:?}",
                attempt.request, self.nodes[attempt.node].name, attempt.hold_up
            )
        });

        let next = *rng.pick(&others);
        let command = format!("SET {} new", attempt.key);
        let replace = async move |task: Task| {
            let response = Connection::new(&Frontend::new(task.clone())).send(command).await;
            task.effect(move |world| world.redis.timeouts.attempts[id].is_replaced = response == OK);
        };
        self.spawn_then(next, replace, |world| world.redis.busy_clients -= 1);
    }

    /// Redis oracle: a write that was held up, and had not begun when its client closed, has no effect.
    pub(super) fn audit_abandoned_writes(&mut self) {
        for id in 0..self.redis.timeouts.attempts.len() {
            let Attempt { key, request, reply, hold_up: Some(hold_up), is_replaced, .. } = &self.redis.timeouts.attempts[id] else {
                continue;
            };
            let what = format!("{request:?} was given up during {hold_up:?}");
            let may_be_missing = !is_replaced || self.disks_lost > 0;
            match hold_up {
                HoldUp::Pause { .. } => self.stats.abandoned_in_pauses += 1,
                HoldUp::Cut { .. } => self.stats.abandoned_in_cuts += 1,
            }

            // The value would not show a write that ran before the new one.
            if let Some(Outcome::Replied(reply)) = reply.clone().map(Outcome::from)
                && !matches!(reply, Response::Integer(0) | Response::Null)
            {
                self.violations.push(Violation::new("redis", format!("{what}, but ran: {reply:?}")));
            }

            let Some(value) = self.read_converged(&key.clone(), KeyType::String) else { return };
            if value != Response::Bulk("new".into()) && !(may_be_missing && value == Response::Null) {
                self.violations.push(Violation::new("redis", format!("{what}, but the key ends as {value:?}")));
            }
        }
    }
}

/// The encodings of the writes in a message. None for reads, locks and all that is not about single keys.
fn frames_of_writes(message: &PeerMessage) -> Vec<Bytes> {
    let encode = |message: &PeerMessage| Some(packets::encode(message, Priority::Urgent).ok()?.pop()?.bytes);
    let carries_writes = match message {
        PeerMessage::Forwarding(forward) if let ForwardBody::Request(request, _) = &forward.body => {
            !matches!(request, henge::unstable::message::Request::Read(_))
        }
        PeerMessage::Consensus(messages) => {
            let writes = messages.iter().filter(|it| is_proposal(it) || matches!(it, ConsensusMessage::Accept { .. }));
            return writes.filter_map(|it| encode(&PeerMessage::Consensus(vec![it.clone()]))).collect();
        }
        _ => has_applies(message),
    };
    Vec::from_iter(carries_writes.then(|| encode(message)).flatten())
}
