//! Consumers of the change feed, which follow the keys of all other workloads from peer to peer.

use super::client::shown_in;
use super::redis::Frontend;
use super::{Event, World};
use crate::history::{Read, Values, key_name};
use crate::oracle::Violation;
use crate::oracle::changes::{Contents, check_copy, check_expiries};
use crate::plan::EPOCH_MS;
use crate::plan::schedule::Kind;
use crate::rng::SimRng;
use crate::workload::consumer::Consumer;
use bytes::Bytes;
use henge::message::FailureKind;
use henge::unstable::changes::{ChangesReply, Follower, Subject};
use henge::unstable::ops::{Lookup, Read as KeyRead};
use henge::unstable::peer::Call;
use std::collections::BTreeSet;

/// The id of the first of these clients.
const FIRST_CLIENT: u64 = 650;
/// The pause between requests while clients are nearly idle, and after a failure (microseconds).
const IDLE_PAUSE: u64 = 3_000_000;
const RETRY_PAUSE: u64 = 50_000;

/// A consumer and its habits.
pub(crate) struct FeedClient {
    pub consumer: Consumer,
    /// The peer that it asks; any member if `None`.
    pub contact: Option<usize>,
    pub crash_chance: f64,
    /// The longest pause between requests (microseconds).
    pub pause_max: u64,
    id: u64,
    rng: SimRng,
    phase: Phase,
    /// The last requests in a row that have ended with `as_of` and without events. Each has begun with a comparison.
    current_pages: u32,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Following,
    /// The final check waits for it.
    CatchingUp,
    Stopped,
}

impl World {
    pub(super) fn start_consumers(&mut self) {
        let narrow = if self.plan.seed.is_multiple_of(2) { Subject::Key("key0".into()) } else { Subject::Prefix("key".into()) };
        for subject in [Subject::Prefix(Bytes::new()), narrow].into_iter().take(if self.plan.has_consumers { 2 } else { 0 }) {
            let Some(mut injection) = self.schedule.next_injection(Kind::Client) else { continue };
            self.record(injection.name, |_| format!("a consumer of {subject:?}"));

            let rng = &mut injection.rng;
            let mut follower = Follower::new(subject);
            follower.request.limit = *rng.pick(&[1, 3, 1_000, 1_000]);
            follower.request.wait_ms = *rng.pick(&[0, 200, 2_000]);
            follower.request.takes_partial_resets = self.plan.seed % 4 < 2;
            let c = self.add_consumer(follower);
            self.consumers[c].crash_chance = *rng.pick(&[0.0, 0.1]);
            self.consumers[c].pause_max = *rng.pick(&[50_000, 200_000, 2_000_000]);
        }
    }

    /// Starts a consumer that neither pauses nor crashes, and returns its index.
    pub(crate) fn add_consumer(&mut self, follower: Follower) -> usize {
        let c = self.consumers.len();
        let id = FIRST_CLIENT + c as u64;
        self.consumers.push(FeedClient {
            consumer: Consumer::new(follower),
            contact: None,
            crash_chance: 0.0,
            pause_max: 100,
            id,
            rng: SimRng::new(self.plan.seed, 1_000 + id),
            phase: Phase::Following,
            current_pages: 0,
        });
        self.after(0, Event::Resume { client: c, step: World::request_changes });
        c
    }

    fn request_changes(&mut self, c: usize) {
        let contacts = self.contacts();
        let wall_ms = self.true_wall_ms();
        let client = &mut self.consumers[c];
        if client.phase == Phase::Stopped {
            return;
        }

        let n = client.contact.unwrap_or_else(|| *client.rng.pick(&contacts));
        let call = Call::Changes(Box::new(client.consumer.follower.next_request(wall_ms)));
        let node = &self.nodes[n];
        if node.is_halted || node.paused_until > self.time {
            return self.pause_consumer(c, RETRY_PAUSE);
        }

        self.call_locally(n, call, move |world, response| match response.into_changes() {
            Ok(reply) => {
                world.on_changes(c, reply);
                world.pause_consumer(c, 0);
            }
            Err(failure) if failure.kind == FailureKind::BadRequest => {
                world.violations.push(Violation::new("feed", format!("a request for changes was rejected: {failure:?}")));
            }
            Err(_) => world.pause_consumer(c, RETRY_PAUSE),
        });
    }

    /// Schedules its next request, after at least `pause_min` microseconds.
    fn pause_consumer(&mut self, c: usize, pause_min: u64) {
        let client = &mut self.consumers[c];
        let is_idle = self.time < self.idle_until || (self.is_recovered && client.phase == Phase::Following);
        let pause = if is_idle { IDLE_PAUSE } else { client.rng.between(client.pause_max / 10, client.pause_max) };
        self.after(pause.max(pause_min), Event::Resume { client: c, step: World::request_changes });
    }

    fn on_changes(&mut self, c: usize, reply: ChangesReply) {
        let wall_ms = self.true_wall_ms();
        let client = &mut self.consumers[c];
        let events = if let ChangesReply::Page(page) = &reply { page.events.len() as u64 } else { 0 };
        self.stats.feed_pages += 1;
        self.stats.feed_events += events;
        self.stats.feed_resets += u64::from(!matches!(reply, ChangesReply::Page(_)));

        let as_of_ms = client.consumer.on_reply(reply, wall_ms, client.crash_chance, &mut client.rng);
        client.current_pages = if as_of_ms.is_some() && events == 0 { client.current_pages + 1 } else { 0 };
        self.violations.extend(as_of_ms.and_then(|as_of_ms| check_expiries(&client.consumer.copy, as_of_ms)));
        if let Some(as_of_ms) = as_of_ms
            && !self.clocks_jumped
            && !self.is_recovered
        {
            self.record_copy_as_reads(c, as_of_ms);
        }
    }

    fn record_copy_as_reads(&mut self, c: usize, as_of_ms: u64) {
        let invoked = as_of_ms.saturating_sub(EPOCH_MS) * 1_000;
        let wall_ms = self.latest_wall();
        for key in self.keys() {
            let FeedClient { consumer, id: client, .. } = &self.consumers[c];
            if !consumer.follower.request.subject.covers(&key_name(key)) {
                continue;
            }

            let mut shown = Values::new();
            if let Some(found) = consumer.copy.get(&key_name(key)) {
                shown.extend(shown_in(found));
                shown.extend(self.dots.values(self.partition(key).0, &found.dots));
            }
            let (client, r, ended) = (*client, self.replicas() / 2 + 1, self.time);
            let (path, session) = (String::new(), Values::new());
            self.history.record_read(Read { client, key, path, r, invoked, ended, wall_ms, shown, session });
        }
    }

    /// Lets the consumers catch up, checks their copies, and stops them. Requires: the replicas have converged.
    pub(crate) fn finish_consumers(&mut self) {
        if !self.consumers.is_empty() {
            self.check_copies();
        }
        self.consumers.iter_mut().for_each(|client| client.phase = Phase::Stopped);
    }

    fn check_copies(&mut self) {
        let started_ms = self.true_wall_ms();
        let Some(before) = self.read_followed_keys() else { return };

        for client in &mut self.consumers {
            client.phase = Phase::CatchingUp;
            (client.contact, client.crash_chance, client.pause_max, client.current_pages) = (None, 0.0, 10_000, 0);
            client.consumer.follower.request.wait_ms = 0;
            client.consumer.follower.request.limit = 1_000;
        }
        // The first of these pages may be for an earlier request, and the second may end an earlier round.
        self.wait_until("the consumers catch up", |world| world.consumers.iter().all(|client| client.current_pages >= 3));

        let copies = Vec::from_iter(self.consumers.iter().map(|client| client.consumer.copy.clone()));
        let Some(after) = self.read_followed_keys() else { return };
        let uncertain_ms = started_ms..=self.true_wall_ms();
        for (client, copy) in self.consumers.iter().zip(copies) {
            let mut after = after.clone();
            after.retain(|key, _| client.consumer.follower.request.subject.covers(key));
            self.violations.extend(check_copy(&copy, [&before, &after], &uncertain_ms));
        }
    }

    /// `None` only after a violation.
    fn read_followed_keys(&mut self) -> Option<Contents> {
        let mut contents = Contents::new();
        for key in BTreeSet::from_iter(self.all_keys()) {
            if !self.consumers.iter().any(|client| client.consumer.follower.request.subject.covers(&key)) {
                continue;
            }

            let lookup = self.repeat_after_healing("a read of a followed key", |world, node| {
                let read = KeyRead::of(key.clone());
                world.run_task(node, async move |task| read.send(&Frontend::new(task)).await.ok())?
            })?;
            if let Lookup::Found(found) = lookup {
                contents.insert(key, found);
            }
        }
        Some(contents)
    }
}
