//! Clients that each use one collection, one request at a time. After a write with an unknown outcome a client moves on to a new
//! key, so the collection oracle always knows the exact members.

use super::calls::{Call, Response};
use super::{Event, World};
use crate::oracle::Violation;
use crate::oracle::collections::check;
use crate::plan::EPOCH_MS;
use crate::plan::schedule::Kind;
use crate::rng::SimRng;
use crate::workload::collections::{Collection, Extent, Step};
use henge::message::{Failure, FailureKind, Found};
use henge::unstable::message::Reply;
use henge::unstable::ring::PartitionId;

/// The id of the first of these clients.
const FIRST_CLIENT: u64 = 600;
/// One uses sets, and the other documents.
const CLIENTS: usize = 2;
const KEY_PREFIX: &str = "collection";
const DEADLINE_MS: u32 = 1_000;
/// A write without a context supersedes only older timestamps, so requests are at least this far apart (microseconds).
const PAUSE_MIN: u64 = 3_000;
const PAUSE_MAX: u64 = 100_000;

/// A client.
pub(super) struct CollectionClient {
    id: u64,
    rng: SimRng,
    collection: Collection,
    /// Requests to send once healing is complete.
    healed_requests: u32,
    is_done: bool,
}

impl World {
    pub(super) fn start_collection_clients(&mut self) {
        for id in (FIRST_CLIENT..).take(if self.plan.has_collections() { CLIENTS } else { 0 }) {
            if let Some(injection) = self.schedule.next_injection(Kind::Client) {
                self.record(injection.name, |_| format!("client {id}"));
                let (collection, healed_requests) = (self.new_collection(id), self.plan.clients.healed_requests);
                self.after(0, Event::Resume { client: self.collections.len(), step: World::send_collection_step });
                self.collections.push(CollectionClient { id, rng: injection.rng, collection, healed_requests, is_done: false });
            }
        }
    }

    pub(super) fn finish_collections(&mut self) {
        self.wait_until("the collection clients finish", |world| world.collections.iter().all(|client| client.is_done));
    }

    pub(super) fn has_collection_in(&self, partition: PartitionId) -> bool {
        self.named_keys.iter().any(|key| key.starts_with(KEY_PREFIX.as_bytes()) && self.partition_of(key) == partition)
    }

    fn new_collection(&mut self, id: u64) -> Collection {
        let key = bytes::Bytes::from(format!("{KEY_PREFIX}{}", self.named_keys.len()));
        self.named_keys.insert(key.clone());
        Collection::new(key, id == FIRST_CLIENT, DEADLINE_MS)
    }

    fn send_collection_step(&mut self, c: usize) {
        let contacts = self.contacts();
        let client = &mut self.collections[c];
        client.is_done = self.is_recovered && client.healed_requests == 0;
        if client.is_done {
            return;
        }
        client.healed_requests -= u32::from(self.is_recovered);
        // Only runs with TTLs wait for the owners to purge the same values.
        let step = client.collection.next_step(&mut client.rng, EPOCH_MS + self.time / 1_000, self.plan.expiry.is_some());
        let call = match &step {
            Step::Swap(transaction, ..) => Call::Transaction(transaction.clone()),
            Step::Write(request, _) | Step::Expire(request, _) | Step::End(request, _) | Step::Read(request, _) => {
                Call::Request(request.clone().into())
            }
        };
        let (id, node) = (client.id, *client.rng.pick(&contacts));
        self.call(id, node, &call, DEADLINE_MS, move |world, response| {
            // A lost disk may have held the only record that a member was replaced.
            if let Err(what) = world.end_collection_step(c, &step, response)
                && world.disks_lost == 0
            {
                world.violations.push(Violation::new("collection", format!("{:?}: {what}", world.collections[c].collection.key)));
            }
            let pause = world.collections[c].rng.log_uniform(PAUSE_MIN, PAUSE_MAX);
            let pause = if world.time < world.idle_until { 200 * PAUSE_MAX } else { pause };
            let end = if let Step::End(_, expiry_ms) = step { expiry_ms.saturating_sub(EPOCH_MS) * 1_000 } else { 0 };
            world.after(end.saturating_sub(world.time) + pause, Event::Resume { client: c, step: World::send_collection_step });
        });
    }

    fn end_collection_step(&mut self, c: usize, step: &Step, response: Response) -> Result<(), String> {
        let reply = match (step, response) {
            (Step::Swap(_, extent, ..), Response::Transaction(Ok(outcome))) => {
                self.check_members(c, extent, outcome.results[0].previous.as_ref())?;
                self.collections[c].collection.apply(step);
                return Ok(());
            }
            (_, Response::Transaction(Err(failure))) => Reply::Failed(failure),
            (_, response) => response.into_reply(),
        };
        match (step, reply) {
            // Fallback nodes guarantee nothing.
            (Step::Read(..), Reply::Found(found)) if found.stood_in > 0 => Ok(()),
            (Step::Read(_, extent), Reply::Found(found)) => self.check_members(c, extent, Some(&found)),
            (Step::Read(_, extent), Reply::Missing(_)) => self.check_members(c, extent, None),
            (Step::Expire(..) | Step::End(..), Reply::Missing(_)) => self.check_members(c, &Extent::Whole, None),
            (_, Reply::Written(_)) => {
                self.stats.expiry_changes += u64::from(matches!(step, Step::Expire(..) | Step::End(..)));
                self.collections[c].collection.apply(step);
                Ok(())
            }
            (Step::Read(..), Reply::Failed(Failure { kind: FailureKind::Unknown, .. })) => Ok(()),
            (_, Reply::Failed(Failure { kind: FailureKind::Unknown, .. })) => {
                self.collections[c].collection = self.new_collection(self.collections[c].id);
                Ok(())
            }
            (_, Reply::Failed(failure)) if !matches!(failure.kind, FailureKind::BadRequest | FailureKind::TooLarge) => Ok(()),
            (_, reply) => Err(format!("{step:?} ended with {reply:?}")),
        }
    }

    fn check_members(&mut self, c: usize, extent: &Extent, found: Option<&Found>) -> Result<(), String> {
        self.stats.collection_reads += u64::from(self.disks_lost == 0);
        let collection = &self.collections[c].collection;
        check(&collection.members, extent, &collection.decode(extent, found)?)
    }
}
