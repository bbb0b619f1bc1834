//! Clients that run random S3 operations at random members, one at a time.

use super::{Client, Data, Multipart};
use crate::linearizability::register::Condition;
use crate::plan::s3::S3Plan;
use crate::plan::schedule::Kind;
use crate::rng::SimRng;
use crate::world::tasks::Task;
use crate::world::{Event, World};
use henge::unstable::s3::{Code, Error};
use std::rc::Rc;

/// The clients move to new keys after this many operations, which keeps each history short enough to search.
const OPERATIONS_PER_PREFIX: u64 = 60;
const CHUNKS_MAX: u64 = 4;
/// The part numbers lie on both sides of a boundary between pages of the table.
const PART_NUMBERS: [u16; 4] = [1, 2, 1_001, 10_000];
/// Operations start within this time of a multiple of the think time, so that they race (microseconds).
const JITTER_MAX: u64 = 20_000;

/// One random operation.
struct Round {
    client: Client,
    plan: S3Plan,
    rng: SimRng,
    prefix: String,
    /// How long its data or copy stalls (microseconds).
    stall: u64,
    has_lifecycle: bool,
}

impl World {
    /// Creates the bucket, if the plan starts with one. There must be no faults yet.
    pub(crate) fn create_bucket(&mut self) {
        if self.plan.s3.is_some_and(|plan| plan.starts_with_bucket) {
            self.audit("the bucket is created", async |task| Client::connect(task).await.map(|_| true));
        }
    }

    pub(in crate::world) fn start_s3_clients(&mut self) {
        let Some(plan) = self.plan.s3 else { return };
        for client in 0..plan.clients {
            if let Some(injection) = self.schedule.next_injection(Kind::Client) {
                self.record(injection.name, |_| format!("S3 client {client}"));
                self.s3.clients.push(Some(injection.rng));
                self.start_s3_operation(self.s3.clients.len() - 1);
            }
        }
    }

    fn start_s3_operation(&mut self, client: usize) {
        let (contacts, slot) = (self.contacts(), &mut self.s3.clients[client]);
        slot.take_if(|_| self.is_recovered);
        let (Some(plan), Some(rng)) = (self.plan.s3, slot) else { return };
        let (node, jitter, mut rng) = (*rng.pick(&contacts), rng.log_uniform(1, JITTER_MAX), SimRng::new(rng.next_u64(), 0));
        let prefix = format!("{}/", self.s3.operations / OPERATIONS_PER_PREFIX);
        self.s3.operations += 1;
        let is_healthy = self.plan.transactions.is_some_and(|plan| plan.is_healthy);
        let has_lifecycle = self.plan.has_web_clients;
        let operation = async move |task: Task| {
            let lease = 1_000 * task.settings.lease_ms;
            let stall = if rng.chance(0.01) { rng.below(2 * lease) } else { rng.log_uniform(1, 100_000) };
            let result = match Client::connect(task.clone()).await {
                Ok(client) => Round { client, plan, rng, prefix, stall, has_lifecycle }.run().await,
                Err(error) => Err(error),
            };
            let Err(error) = result else { return };
            let is_explained = match error.code {
                // The history has them.
                Code::PreconditionFailed | Code::NoSuchKey => true,
                Code::ServiceUnavailable => !is_healthy || stall > lease / 2,
                Code::InternalError | Code::SlowDown | Code::InsufficientStorage => !is_healthy,
                // Its creation may still be in progress, or a clock may have jumped.
                Code::NoSuchBucket | Code::NoSuchUpload => !is_healthy,
                _ => false,
            };
            if !is_explained {
                task.violate(format!("an S3 operation failed without cause: {error}"));
            }
        };
        self.spawn_then(node, operation, move |world| {
            let period = if world.time < world.idle_until { 50 * plan.think_time } else { plan.think_time };
            world.after(period - world.time % period + jitter, Event::Resume { client, step: World::start_s3_operation });
        });
    }
}

/// Accepts an error with this code if it has a cause.
fn excuse(result: Result<(), Error>, code: Code, has_cause: bool) -> Result<(), Error> {
    result.or_else(|error| if error.code == code && has_cause { Ok(()) } else { Err(error) })
}

impl Round {
    async fn run(mut self) -> Result<(), Error> {
        let names: Vec<String> = (0..self.plan.keys).map(|number| format!("{}{number}", self.prefix)).collect();
        let name = self.rng.pick(&names).clone();
        if self.has_lifecycle && self.rng.chance(0.2) {
            return self.tag_or_expire(&name).await;
        }

        let length_max = CHUNKS_MAX * u64::from(self.client.task.settings.chunk_bytes);
        match self.rng.weighted(&[5, 6, 2, 1, 2, 10]) {
            0 => {
                let start = self.rng.below(length_max / 2);
                let range = if self.rng.chance(0.5) { start..start + self.rng.below(2 * length_max) } else { 0..u64::MAX };
                self.client.get(&name, range).await.map(drop)
            }
            1 => {
                let length = if self.rng.chance(0.4) { self.plan.sizes.inline_bytes_max + 1 } else { length_max };
                let (length, condition) = (self.rng.below(length), self.condition(&name).await?);
                let mut data = self.data(length);
                if self.rng.chance(0.2) {
                    // The ETag may then stay the same although the version changes.
                    data.bytes = vec![b'='; *self.rng.pick(&[0, length_max as usize])].into();
                }
                let may_conflict = is_if_match(&condition);
                excuse(self.client.put(&name, condition, data).await, Code::ConditionalRequestConflict, may_conflict)
            }
            2 => {
                let condition = Some(self.condition(&name).await?).filter(is_if_match).unwrap_or(Condition::Always);
                let may_conflict = is_if_match(&condition);
                excuse(self.client.delete(&name, condition).await, Code::ConditionalRequestConflict, may_conflict)
            }
            3 => excuse(self.client.copy_onto_itself(&name, self.stall).await, Code::ConditionalRequestConflict, true),
            4 => self.client.list(&self.prefix, &names, self.rng.between(1, 3) as usize).await,
            _ => self.continue_upload(&name).await,
        }
    }

    async fn tag_or_expire(&mut self, name: &str) -> Result<(), Error> {
        if self.rng.chance(0.5) {
            excuse(self.client.tag(name, self.rng.chance(0.8)).await, Code::ConditionalRequestConflict, true)
        } else {
            self.client.expire(name).await
        }
    }

    /// Takes a step of one of the two newest uploads, and so abandons the older ones.
    async fn continue_upload(&mut self, name: &str) -> Result<(), Error> {
        let recent: Vec<Rc<Multipart>> = self.client.records.borrow().uploads.iter().rev().take(2).cloned().collect();
        let newest = recent.first().filter(|upload| upload.endings.get() == 0);
        let upload = match newest {
            _ if !recent.is_empty() && self.rng.chance(0.2) => self.rng.pick(&recent).clone(),
            Some(upload) if self.rng.chance(0.9) => upload.clone(),
            _ => self.client.create_upload(name).await?,
        };
        let parts = upload.parts.borrow().len() as u32;
        let result = match self.rng.weighted(&[10, 4 * parts, 1]) {
            0 => self.upload_part(&upload).await,
            1 => self.complete(&upload).await,
            _ => self.client.abort(&upload).await,
        };

        // Healing steps a skewed clock, which ages the upload.
        let age = self.client.task.query(|world| world.time + 1_000 * world.plan.skew_ms_max).await - upload.began_at;
        let may_have_ended = upload.endings.get() > 0 || age / 1_000 + 1 >= self.client.task.settings.upload_lifetime_ms;
        excuse(result, Code::NoSuchUpload, may_have_ended)
    }

    /// Only the highest part may be short or empty.
    async fn upload_part(&mut self, upload: &Multipart) -> Result<(), Error> {
        let (number, bytes_min) = (*self.rng.pick(&PART_NUMBERS), self.plan.sizes.part_bytes_min);
        let length = match self.rng.below(3) {
            0 if Some(&number) == PART_NUMBERS.last() => 0,
            1 if Some(&number) == PART_NUMBERS.last() => self.rng.below(bytes_min),
            _ => bytes_min + self.rng.below(2 * u64::from(self.client.task.settings.chunk_bytes)),
        };
        let data = self.data(length);
        self.client.upload_part(upload, number, data).await
    }

    async fn complete(&mut self, upload: &Multipart) -> Result<(), Error> {
        let mut numbers: Vec<u16> = upload.parts.borrow().keys().copied().collect();
        if numbers.len() > 1 && self.rng.chance(0.3) {
            numbers.remove(self.rng.below(numbers.len() as u64) as usize);
        }
        let condition = self.condition(upload.name()).await?;
        let may_conflict = is_if_match(&condition);
        let result = self.client.complete(upload, &numbers, condition).await;
        let is_resent = |number: &u16| upload.sent.borrow().iter().filter(|sent| *sent == number).count() > 1;
        excuse(excuse(result, Code::InvalidPart, numbers.iter().any(is_resent)), Code::ConditionalRequestConflict, may_conflict)
    }

    async fn condition(&mut self, name: &str) -> Result<Condition, Error> {
        Ok(match self.rng.weighted(&[4, 1, 1, 4]) {
            0 => Condition::Always,
            1 => Condition::Absent,
            2 => Condition::Present,
            _ => self.client.head(name).await?.map_or(Condition::Absent, |it| Condition::ETag(it.attributes.etag.to_string())),
        })
    }

    fn data(&mut self, length: u64) -> Data {
        Data { bytes: (0..length).map(|_| b'a' + self.rng.below(26) as u8).collect(), stall: self.stall }
    }
}

fn is_if_match(condition: &Condition) -> bool {
    matches!(condition, Condition::Present | Condition::ETag(_))
}
