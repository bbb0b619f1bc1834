//! Clients that run random operations on large objects at random members, one at a time.

use super::{DownloadSpec, UploadSpec, object_key};
use crate::plan::schedule::Kind;
use crate::rng::SimRng;
use crate::world::tasks::Task;
use crate::world::{Event, World};
use bytes::Bytes;
use henge::message::{Condition, Expiry, Failure, FailureKind, Quorum};

const CHUNKS_MAX: u64 = 7;

impl World {
    pub(in crate::world) fn start_object_clients(&mut self) {
        let Some(plan) = self.plan.objects else { return };
        self.start_collectors();
        for client in 0..plan.clients {
            if let Some(injection) = self.schedule.next_injection(Kind::Client) {
                self.record(injection.name, |_| format!("object client {client}"));
                self.objects.clients.push(Some(injection.rng));
                self.start_object_operation(self.objects.clients.len() - 1);
            }
        }
    }

    fn start_object_operation(&mut self, client: usize) {
        let (contacts, slot) = (self.contacts(), &mut self.objects.clients[client]);
        slot.take_if(|_| self.is_recovered);
        let (Some(plan), Some(rng)) = (self.plan.objects, slot) else { return };
        let (node, key, think_time) = (*rng.pick(&contacts), object_key(rng.below(plan.keys)), rng.below(2 * plan.think_time));
        let mut rng = SimRng::new(rng.next_u64(), 0);
        let is_healthy = self.plan.transactions.is_some_and(|plan| plan.is_healthy);
        let operation = async move |task: Task| {
            let stall = if rng.chance(0.1) { rng.below(2_000 * plan.settings.lease_ms) } else { 0 };
            let Err(failure) = task.run_random_operation(key, stall, &mut rng).await else { return };
            let is_rejected = matches!(failure.kind, FailureKind::BadRequest | FailureKind::BadContext | FailureKind::TooLarge);
            if is_rejected || (is_healthy && stall == 0) {
                task.violate(format!("an operation failed without cause: {failure:?}"));
            }
        };
        self.spawn_then(node, operation, move |world| {
            let pause = if world.time < world.idle_until { 50 * think_time } else { think_time };
            world.after(pause, Event::Resume { client, step: World::start_object_operation });
        });
    }
}

impl Task {
    /// A stream stalls for about `stall` microseconds in all.
    async fn run_random_operation(&self, key: Bytes, stall: u64, rng: &mut SimRng) -> Result<(), Failure> {
        let length_max = CHUNKS_MAX * u64::from(self.settings.chunk_bytes);
        let quorum = *rng.pick(&[Quorum::Default, Quorum::Exactly(1)]);
        let ttl_ms = rng.log_uniform(100, 10_000);
        let context = if rng.chance(0.5) { self.read(&key, quorum).await?.context } else { Bytes::new() };
        match rng.weighted(&[8, 8, 2, 1, 2, 1]) {
            0 => {
                let length = rng.between(1, length_max);
                let mut spec = UploadSpec { context, stall, aborts: rng.chance(0.15), ..UploadSpec::new(key, length) };
                spec.piece_bytes = rng.between(length.div_ceil(CHUNKS_MAX), length);
                spec.pause = rng.log_uniform(100, 400_000);
                spec.expiry = if rng.chance(0.2) { Expiry::After(ttl_ms) } else { Expiry::Never };
                spec.operation
                    .conditions
                    .extend(rng.chance(0.25).then(|| rng.pick(&[Condition::Absent, Condition::Present]).clone()));
                self.upload(spec).await.map(drop)
            }
            1 => {
                let start = rng.below(length_max / 2);
                let range = if rng.chance(0.5) { start..start + rng.below(length_max) } else { DownloadSpec::WHOLE.range };
                let spec = DownloadSpec { range, prefetch: rng.below(4) as usize, pause: stall / CHUNKS_MAX };
                self.download_all(&key, quorum, spec).await.map(drop)
            }
            2 => self.delete(key, context, quorum).await,
            3 => self.put_small(key, context, quorum).await,
            4 => self.expire(key, rng.chance(0.7).then_some(ttl_ms)).await,
            _ => self.scan().await,
        }
    }
}
