//! The simulated driver: feeds events to peers, holds effects until the WAL releases them, and handles disk jobs, timers, crashes
//! and restarts.

use super::{Event, RingEvent, Stream, World, calls, frames};
use crate::disk::Faults;
use crate::node::{DiskDamage, Down, Held, Started};
use crate::oracle::Violation;
use crate::plan::EnvBug;
use crate::plan::schedule::{Injection, Kind};
use crate::trace;
use crate::trace::filter::Category;
use henge::unstable::link;
use henge::unstable::membership::Control;
use henge::unstable::message::{FetchMode, Lsn, Reply};
use henge::unstable::peer::{Effect, Event as PeerEvent, LookupHints, Peer, Response};
use henge::unstable::peer_message::PeerMessage;
use henge::unstable::storage::DiskJob;
use std::collections::BTreeMap;

impl World {
    /// Queues a message or request for the peer's next batch, which runs immediately if there is no batching delay.
    pub(super) fn enqueue(&mut self, n: usize, event: PeerEvent) {
        let node = &mut self.nodes[n];
        node.inbox.push(event);
        let Some(batch_delay) = self.plan.tuning.batch_delay else { return self.run_batch(n) };
        if node.inbox.len() == 1 {
            let (incarnation, wait) = (node.incarnation, self.batch_rngs[n].below(batch_delay));
            self.after(wait, Event::Batch { node: n, incarnation });
        }
    }

    /// Handles a peer's queued events as one batch.
    pub(super) fn run_batch(&mut self, n: usize) {
        let node = &mut self.nodes[n];
        let mut events = std::mem::take(&mut node.inbox);
        if let Some(peer) = node.peer.as_ref().filter(|_| !node.stopping && !events.is_empty()) {
            let hints = peer.prefetch_batch(events.iter());
            self.handle_batch(n, &mut events, hints);
        }
    }

    /// Handles a running peer's queued events, and then `event` as a batch of its own.
    pub(crate) fn step(&mut self, n: usize, event: PeerEvent) {
        self.run_batch(n);
        if !self.nodes[n].stopping || matches!(event, PeerEvent::Disk(_) | PeerEvent::Wake) {
            self.handle_batch(n, &mut [event], LookupHints::default());
        }
    }

    fn handle_batch(&mut self, n: usize, events: &mut [PeerEvent], mut hints: LookupHints) {
        if self.nodes[n].is_halted {
            return;
        }
        let now = self.nodes[n].now(self.time);
        let mut outbox = std::mem::take(&mut self.outbox);
        let mut acked_by = Vec::new();
        for event in events {
            let Some(peer) = &mut self.nodes[n].peer else { break };
            let ack_sender = match event {
                PeerEvent::Message { from, message: PeerMessage::Applied(_), .. } => Some(*from),
                _ => None,
            };
            peer.handle_event(now, event, &mut hints, &mut outbox);
            if let Some(from) = ack_sender {
                // Record the delivery now: a later event in this batch may store the same hint again.
                self.record_hint_delivery(n, from);
                acked_by.push(from);
            }
        }
        if let Some(peer) = &mut self.nodes[n].peer {
            peer.finish_batch(now, &mut outbox);
            if peer.store().wrong_installs() > 0 {
                let message = format!("{} has installed a record that differs from its own merge", self.nodes[n].name);
                self.violations.push(Violation::new("install", message));
            }
        }
        outbox.drain(..).for_each(|effect| self.route(n, effect));
        self.outbox = outbox;
        self.flush(n);
        // Repeat for this batch's responses, which have only now been added to `held`.
        acked_by.into_iter().for_each(|member| self.record_hint_delivery(n, member));
    }

    pub(super) fn route(&mut self, n: usize, effect: Effect) {
        self.check_gate(n, &effect);
        if let Effect::Send { message, .. } = &effect {
            self.note_begun_writes(message);
        }

        match effect {
            Effect::Send { ref to, after, ref message } if frames::is_plain(message) => {
                for &to in to {
                    let requests = self.nodes[n].requests.resolve(to, message);
                    let effect = Effect::Send { to: [to].into_iter().collect(), after, message: message.clone() };
                    self.nodes[n].hold(after, effect, requests);
                }
            }
            Effect::Send { after, .. } | Effect::Respond { after, .. } => self.nodes[n].hold(after, effect, Vec::new()),
            Effect::Removed => self.nodes[n].hold(Lsn(0), effect, Vec::new()),
            Effect::Deliver(delivery) => self.on_delivery(delivery),
            Effect::Disk(job) => self.start_job(n, job),
            Effect::MembersChanged => {
                self.after(0, Event::Ring(RingEvent::Prune { node: n }));
                self.dial_all(n);
            }
            Effect::DisconnectAll => self.hang_up(n),
            Effect::StaleCopy { reason } if self.nodes[n].disk_damage == Some(DiskDamage::Old) => {
                let incarnation = self.nodes[n].incarnation;
                self.after(0, Event::Refused { node: n, incarnation, reason });
            }
            Effect::Restart { .. } | Effect::Halt { .. } if self.nodes[n].has_failed => self.halt(n),
            Effect::Restart { .. } if let Some(delay) = self.nodes[n].restart_delay => {
                self.after(delay, Event::Drain { node: n, incarnation: self.nodes[n].incarnation });
            }
            // Corruption hit a checkpoint file that held the only local copy of some keys.
            Effect::Restart { .. } if self.nodes[n].was_corrupted => self.halt(n),
            Effect::Restart { reason } | Effect::Halt { reason } | Effect::StaleCopy { reason } => {
                self.violations.push(Violation::new("halt", format!("{} stops: {reason}", self.nodes[n].name)));
            }
            other => unreachable!("the simulated driver does not handle {other:?}"),
        }
    }

    /// Starts the next WAL write, executes released effects and sets the timer.
    pub(super) fn flush(&mut self, n: usize) {
        let node = &mut self.nodes[n];
        let now = node.now(self.time);
        let Some(peer) = node.peer.as_mut().filter(|_| !node.is_halted) else { return };
        if let Some(job) = peer.take_log_write(now) {
            self.start_job(n, job);
        }
        let node = &mut self.nodes[n];
        let Some(peer) = node.peer.as_ref() else { return };
        let released = if self.plan.env_bug == EnvBug::EarlyRelease { Lsn(u64::MAX) } else { link::released_lsn(peer) };
        let is_finished = node.stopping && peer.is_drained() && node.jobs.is_empty();
        let is_drained = node.is_draining && peer.is_ready_to_stop();
        if let Some(wake_ms) = peer.next_wake() {
            let at = node.clock.when(wake_ms).max(self.time + 1);
            if node.wake_at.is_none_or(|earlier| at < earlier) {
                node.wake_at = Some(at);
                let incarnation = node.incarnation;
                self.after(at - self.time, Event::Wake { node: n, incarnation, at });
            }
        }
        let mut ready = self.nodes[n].release(released);
        // The oracles learn of a new configuration before the effects that announce it.
        let from_ring = ready.split_off(ready.iter().position(|held| concerns_ring(&held.effect)).unwrap_or(ready.len()));
        ready.into_iter().for_each(|held| self.emit(n, held));
        self.observe_batch(n);
        from_ring.into_iter().for_each(|held| self.emit(n, held));
        self.check_commands_are_ordered(n);
        self.check_moves(n);
        if self.trace.events().is_multiple_of(64) {
            self.check_bounds(n);
        }
        if self.disks_lost > 0 && self.nodes[n].is_repairing() {
            self.last_repair_at = self.time;
        }
        if is_finished {
            self.go_down(n, Down::Clean);
        } else if is_drained {
            self.stop(n);
        }
    }

    /// Executes a released effect. From here on the oracles treat it as a guarantee about the requests that it responds to.
    fn emit(&mut self, n: usize, Held { effect, requests, .. }: Held) {
        match effect {
            Effect::Send { to, message: PeerMessage::Heartbeat(heartbeat), .. } => return self.send_heartbeat(n, &to, *heartbeat),
            Effect::Send { to, message: payload, .. } => {
                match &payload {
                    message if frames::is_plain(message) => {
                        // `route` created one effect per recipient.
                        self.observe_message(n, message, requests);
                        self.fire_armed_disaster(n, to[0], message);
                        self.maybe_block_hint(n, to[0], message);
                    }
                    PeerMessage::Consensus(messages) => messages.iter().for_each(|it| self.observe_consensus(n, it)),
                    PeerMessage::Control(control) if let Control::Status(status) | Control::Probe(status) = &**control => {
                        self.nodes[n].voter = status.can_vote.then_some(self.nodes[n].actor);
                    }
                    _ => {}
                }
                to.into_iter().for_each(|to| self.send(n, to, &payload));
                if matches!(payload, PeerMessage::PartialFetch(_)) {
                    return;
                }
            }
            Effect::Respond { to, response: Response::Request(reply), .. } => {
                self.record_receipt(n, to, &reply);
                self.trace.event_in(&Category::Response(to), self.time, format_args!("reply {n} {to:?}"), || {
                    format!("{} ⇒ client {}.{}: {}", self.nodes[n].name, to.client, to.request, trace::reply(&reply))
                });
                let delay = self.client_delay(n, to.client);
                let is_ack = matches!(reply, Reply::Written(_));
                self.send_reply(delay, to, reply);
                self.maybe_cut_power_after_ack(n, is_ack);
            }
            Effect::Respond { to, response: Response::Transaction(reply), .. } => self.send_transaction_reply(n, to, reply),
            Effect::Respond { to, response: Response::Values(replies), .. } => {
                self.trace.event_in(&Category::Consensus, self.time, format_args!("reply {n} {to:?}"), || {
                    format!("{} ⇒ client {}.{}: {replies:?}", self.nodes[n].name, to.client, to.request)
                });
                self.end_call(to, calls::Response::Values(replies));
            }
            Effect::Respond { to, response: Response::Updates(replies), .. } => {
                self.trace.event_in(&Category::Consensus, self.time, format_args!("reply {n} {to:?}"), || {
                    format!("{} ⇒ client {}.{}: {replies:?}", self.nodes[n].name, to.client, to.request)
                });
                self.maybe_cut_power_after_ack(n, replies.iter().any(|reply| reply.result.is_ok()));
                self.end_call(to, calls::Response::Updates(replies));
            }
            Effect::Respond { to, response: Response::Channels(reply), .. } => {
                return self.end_call(to, calls::Response::Channels(reply));
            }
            Effect::Respond { to, response: Response::Changes(result), .. } => {
                self.trace.event_in(&Category::Consensus, self.time, format_args!("reply {n} {to:?}"), || {
                    format!("{} ⇒ client {}.{}: {result:?}", self.nodes[n].name, to.client, to.request)
                });
                return self.end_call(to, calls::Response::Changes(*result));
            }
            Effect::Respond { to, response: Response::Locked { is_ordered }, .. } => return self.on_locked(to, is_ordered),
            Effect::Respond { to, response: Response::Admin(reply), .. } => return self.on_admin_reply(to, *reply),
            Effect::Removed => return self.on_removed(n),
            other => unreachable!("the simulated driver does not send {other:?}"),
        }
        self.maybe_crash_at_send(n);
    }

    pub(super) fn maybe_crash_at_send(&mut self, n: usize) {
        if self.faults_active
            && self.schedule.chance(Kind::CrashAtSend, self.plan.process.crash_at_send)
            && let Some(mut injection) = self.schedule.next_injection(Kind::CrashAtSend)
        {
            let incarnation = self.nodes[n].incarnation;
            let delay = injection.rng.below(200);
            self.record(injection.name, |world| format!("{} loses power just after it has sent something", world.nodes[n].name));
            self.after(delay, Event::Down { node: n, incarnation, how: Down::PowerCut });
        }
    }

    pub(super) fn start_job(&mut self, n: usize, job: DiskJob) {
        self.jobs += 1;
        let number = self.jobs;
        // Background jobs use separate RNG streams, so that they do not shift other jobs' latencies.
        let is_background = matches!(
            job,
            DiskJob::StoreImage(_) | DiskJob::StoreManifest(_) | DiskJob::Gather(_) | DiskJob::Copy(_) | DiskJob::Drop(_)
        );
        let rng = match &job {
            _ if is_background => &mut self.checkpoint_rngs[n],
            DiskJob::Survey(_) | DiskJob::Scrub(_) | DiskJob::MeasureRoom => &mut self.scrub_rngs[n],
            _ => &mut self.disk_rngs[n],
        };
        let mut latency = self.plan.disk.base_latency(rng);
        if is_background {
            // These jobs sync many times in the background and can be slow.
            latency *= self.checkpoint_rngs[n].log_uniform(1, 200);
        } else if self.schedule.chance(Kind::SlowDisk, self.plan.disk.tail)
            && let Some(mut injection) = self.schedule.next_injection(Kind::SlowDisk)
        {
            latency *= injection.rng.log_uniform(1, 100);
            self.record(injection.name, |world| format!("the disk of {} takes {} ms", world.nodes[n].name, latency / 1_000));
        }
        if matches!(job, DiskJob::Write(_)) {
            latency += self.stall(n) + self.log_delay(n);
        }
        if matches!(job, DiskJob::StoreImage(_)) {
            latency += self.nodes[n].checkpoint_delay;
        }
        if matches!(job, DiskJob::Read(_)) {
            latency += self.nodes[n].read_delay;
        }
        latency += self.nodes[n].disk_delay;
        self.nodes[n].jobs.insert(number, job);
        let incarnation = self.nodes[n].incarnation;
        self.after(latency, Event::Job { node: n, incarnation, job: number });
    }

    pub(super) fn on_job(&mut self, n: usize, incarnation: u64, number: u64) {
        if self.nodes[n].incarnation != incarnation {
            return;
        }
        let Some(job) = self.nodes[n].jobs.remove(&number) else { return };
        let name = &self.nodes[n].name;
        match &job {
            DiskJob::Write(write) => {
                let (last, sync, bytes) = (write.last.0, write.sync, write.bytes.len());
                self.trace.event_in(&Category::Background, self.time, format_args!("write {n} {last} {bytes} {sync}"), || {
                    format!("{name} disk: {bytes} bytes up to {last}{}", if sync { ", synced" } else { "" })
                });
            }
            other => {
                self.trace.event_in(&Category::Background, self.time, format_args!("job {n} {other:?}"), || {
                    format!("{name} disk: {}", format!("{other:?}").chars().take(90).collect::<String>())
                });
            }
        }
        match &job {
            DiskJob::Copy(_) => self.stats.count_fault("records moved"),
            DiskJob::Drop(_) => self.stats.count_fault("segments dropped"),
            DiskJob::Load(_) => self.stats.count_fault("keys loaded when they were asked for"),
            DiskJob::Gather(_) if self.nodes[n].jobs.values().any(|other| matches!(other, DiskJob::Copy(_))) => {
                self.stats.count_fault("records moved while more are looked for");
            }
            _ => {}
        }
        let is_armed = self.fail_job(n, &job);
        let done = self.nodes[n].execute(job);
        self.disarm_unused_fault(n, is_armed);
        self.step(n, PeerEvent::Disk(done));
        self.expect_halt(n);
    }

    /// Takes a peer down for a random duration.
    pub(crate) fn go_down(&mut self, n: usize, how: Down) {
        if self.nodes[n].peer.is_some() {
            self.go_down_and_wait(n, how, None);
        }
    }

    /// Takes a peer down for `downtime` microseconds.
    pub(crate) fn go_down_for(&mut self, n: usize, how: Down, downtime: u64) {
        if self.nodes[n].peer.is_some() {
            self.go_down_and_wait(n, how, Some(downtime));
        }
    }

    fn go_down_and_wait(&mut self, n: usize, how: Down, downtime: Option<u64>) {
        self.trace.event(self.time, format_args!("down {n} {how:?}"), || format!("{} goes down: {how:?}", self.nodes[n].name));
        self.stats.count_fault(&format!("{how:?}"));
        let mut shadow = std::mem::take(&mut self.nodes[n].shadow);
        shadow.before_crash(|key| self.fetch_entry(n, key, FetchMode::Dots));
        shadow.hints_before_crash(|key| self.fetch_hint(n, key));
        self.nodes[n].shadow = shadow;
        let mut rng = self.rng_for(Stream::Downs, n);
        self.nodes[n].go_down(how, &mut rng);
        // A removed peer has answered its clients before it stops.
        if !(self.nodes[n].is_retired && how == Down::Clean) {
            self.break_connections(n);
        }
        for other in (0..self.nodes.len()).filter(|other| *other != n) {
            self.network.set_considered_up(n, other, false);
            // A process that stops closes its links.
            self.break_link(n, other, if self.restarting == Some(n) && how == Down::Clean { 50_000 } else { 2_000_000 });
        }
        if self.plan.env_bug == EnvBug::OldIdentity {
            self.nodes[n].restore_first_identity();
        }
        let downtime = match (downtime, self.faults_active) {
            (Some(downtime), _) => downtime,
            (None, true) => rng.log_uniform(20_000, 2_000_000),
            (None, false) => 1_000,
        };
        self.after(downtime, Event::Start { node: n });
    }

    /// Starts a peer. Up to two further crashes may interrupt its recovery.
    pub(crate) fn start_node(&mut self, n: usize) {
        if self.nodes[n].peer.is_some() || self.nodes[n].stays_down || self.nodes[n].is_retired {
            return;
        }
        let (disk_damage, actor) = (self.nodes[n].disk_damage, self.nodes[n].actor);
        let is_cut = self.faults_active && self.schedule.chance(Kind::CrashInRecovery, self.plan.process.crash_in_recovery);
        let mut injection = if is_cut { self.schedule.next_injection(Kind::CrashInRecovery) } else { None };
        let cuts = injection.as_mut().map_or(0, |injection| injection.rng.between(1, 2));
        for _ in 0..cuts {
            let Some(Injection { name, rng }) = &mut injection else { break };
            let faults = Faults { crash: Some(rng.below(40)), ..Faults::default() };
            match self.nodes[n].start(self.time, self.plan.sync, faults, rng) {
                Ok(Started::Up | Started::DiskFull) => break,
                Ok(_) => {
                    self.stats.count_fault("crash in recovery");
                    self.record(*name, |world| format!("the startup of {} is interrupted", world.nodes[n].name));
                }
                Err(reason) => self.on_start_failure(n, reason),
            }
        }
        self.fail_starts(n);
        let mut rng = self.rng_for(Stream::Starts, n);
        while self.nodes[n].peer.is_none() && self.violations.is_empty() && !self.nodes[n].is_retired {
            match self.nodes[n].start(self.time, self.plan.sync, Faults::default(), &mut rng) {
                Ok(Started::DiskFull) => return self.retry_start_later(n),
                Ok(started) => assert_eq!(started, Started::Up, "no fault was injected"),
                Err(reason) => self.on_start_failure(n, reason),
            }
        }
        if self.nodes[n].peer.is_none() {
            return;
        }
        let node = &self.nodes[n];
        if disk_damage.is_some_and(|disk_damage| disk_damage != DiskDamage::Old) && node.actor != actor {
            // A new actor means partial recovery, which may also lose data received since the damage.
            self.record_lost_values(n);
        }
        let node = &self.nodes[n];
        if node.loaded_checkpoint {
            self.stats.count_fault("start from images");
        }
        if disk_damage == Some(DiskDamage::Damaged) {
            let is_healed = node.actor == actor;
            self.stats.count_fault(if is_healed { "came up with a healed log" } else { "came up with what could be read" });
        }
        self.trace.event(self.time, format_args!("start {n} {:?}", node.start), || {
            format!("{} starts, generation {}", node.name, node.start.0)
        });
        if self.plan.env_bug == EnvBug::LyingSync {
            node.disable_syncs();
        }
        if self.plan.env_bug == EnvBug::OldIdentity && node.incarnation == 1 {
            self.nodes[n].restore_first_identity();
        }
        self.observe_ring(n);
        if self.nodes[n].peer.as_ref().is_some_and(Peer::is_removed) {
            return self.retire(n);
        }
        self.check_promises(n);
        let shadow = std::mem::take(&mut self.nodes[n].shadow);
        if self.plan.syncs_every_write() {
            // Each fetch runs the peer, which may then readdress the hints for an evicted member.
            let targets: BTreeMap<_, _> = shadow.hinted_keys().map(|key| (key, self.hint_targets(n, key))).collect();

            let name = self.nodes[n].name.clone();
            let violations = shadow.after_recovery(|key| self.fetch_entry(n, key, FetchMode::Dots));
            self.violations.extend(violations.into_iter().map(|mut violation| {
                violation.what = format!("{name}: {}", violation.what);
                violation
            }));
            let violations = shadow.hints_after_recovery(|key| self.fetch_entry(n, key, FetchMode::Dots).zip(targets[key].clone()));
            self.violations.extend(violations);
        }
        self.nodes[n].shadow = shadow;
        self.cut_after_start(n);
        self.dial_all(n);
        self.flush(n);
    }

    pub(super) fn cannot_start(&mut self, n: usize, reason: String) {
        self.violations.push(Violation::new("durability", format!("{} cannot start: {reason}", self.nodes[n].name)));
    }
}

fn concerns_ring(effect: &Effect) -> bool {
    matches!(
        effect,
        Effect::Send { message: PeerMessage::Control(_), .. }
            | Effect::Respond { response: Response::Admin(_), .. }
            | Effect::Removed
    )
}
