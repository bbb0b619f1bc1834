//! Applies replicated writes to the store and acknowledges them.

use super::Task;
use crate::limits::{CLOCK_AHEAD_MS_MAX, KEY_BYTES_MAX};
use crate::message::{Applied, Apply, Message, Naming, OperationId, Position, Scope, Uncovered};
use crate::peer::cluster::ownership::Role;
use crate::peer::{Now, Output, Peer};
use crate::ring::{MemberId, PartitionId};
use crate::storage::{Held, StoreError, Taken, Whereabouts};
use crate::vclock::{Dots, Entry, Kind, Path, Seen, Version, unpack};
use bytes::Bytes;
use smallvec::smallvec;

/// A skewed clock affects every write, so the warning about it is rate-limited.
const CLOCK_WARNING_INTERVAL_MS: u64 = 60_000;

impl Peer {
    pub(in crate::peer) fn on_apply(&mut self, now: Now, from: MemberId, apply: Apply, outbox: &mut Vec<Output>) {
        let role = self.cluster.role_for(&apply.key, &apply.owed).and_then(|(partition, _)| match from == self.cluster.me() {
            true => Ok(partition),
            false => self.check_space(partition, &apply.key, &apply.entry).map(|()| partition),
        });
        match role {
            Ok(partition) => self.run_in_order(now, partition, Task::Apply(from, apply), outbox),
            Err(reason) => {
                self.reject_write(from, apply.operation, reason);
            }
        }
    }

    /// Applies a batch of replicated writes in order. `found` holds the prefetched lookups, if any.
    pub(in crate::peer) fn apply_all(
        &mut self,
        now: Now,
        from: MemberId,
        (all, found): (&[Apply], &[Whereabouts]),
        outbox: &mut Vec<Output>,
    ) {
        let mut found = found.iter().copied();
        for apply in all {
            if !self.try_fast_apply(now, from, apply, found.next().unwrap_or_default()) {
                self.on_apply(now, from, apply.clone(), outbox);
            }
        }
    }

    /// Fast path for a replicated write: a plain value that supersedes everything stored for the key. Returns false, with no
    /// effect, if the write needs the general path. `found` is the prefetched lookup, if any.
    pub(in crate::peer) fn try_fast_apply(&mut self, now: Now, from: MemberId, apply: &Apply, found: Whereabouts) -> bool {
        let partition = found.partition.unwrap_or_else(|| self.cluster.partition_of(&apply.key));
        let is_usual =
            from != self.cluster.me() && apply.owed.is_empty() && !apply.relief && (1..=KEY_BYTES_MAX).contains(&apply.key.len());
        if !is_usual
            || !self.replica.has_no_backpressure()
            || !self.cluster.is_owner(partition)
            || !self.replica.store.ensure_loaded(partition)
        {
            return false;
        }
        let Some(taken) = self.replica.store.take_plain(partition, (&apply.key, found), &apply.entry, None) else { return false };
        self.finish_apply(now, from, (apply, &taken), self.replica.counts_as_complete(partition));
        true
    }

    /// Rejects an entry from another peer if the disk is full, or if the key is new and memory is exhausted. Deletes free space, so
    /// they are accepted as long as they can be logged.
    pub(in crate::peer) fn check_space(&self, partition: PartitionId, key: &Bytes, packed: &Bytes) -> Result<(), String> {
        let store = self.replica.store();
        let brings_something = || unpack(packed).is_ok_and(|entry| !entry.versions().is_empty());
        if store.has_no_room() || (store.is_full() && brings_something()) {
            return Err(format!("the disk of {} is full", self.cluster.config().name));
        }
        if store.is_out_of_memory() && !store.knows(partition, key) && brings_something() {
            return Err(format!("{} has no memory left for new keys", self.cluster.config().name));
        }
        Ok(())
    }

    pub(in crate::peer) fn try_apply(
        &mut self,
        now: Now,
        partition: PartitionId,
        from: MemberId,
        apply: &Apply,
    ) -> Result<(), StoreError> {
        // For a non-owner, `on_apply` has already validated the hint targets.
        let role = if self.cluster.is_owner(partition) { Role::Owner } else { Role::Fallback };
        let retry = match from == self.cluster.me() && role == Role::Owner {
            true => self.requests.unlogged_dedup_entry(apply.operation),
            false => None,
        };
        let store = &mut self.replica.store;
        let taken = match role {
            Role::Owner => store.take(partition, &apply.key, &apply.entry, retry.as_deref())?,
            Role::Fallback => store.take_hint(partition, &apply.key, &apply.entry, &apply.owed, now.wall_ms)?,
        };
        if retry.is_some() {
            self.requests.on_dedup_entry_logged(apply.operation);
        }
        self.finish_apply(now, from, (apply, &taken), role == Role::Owner && self.replica.counts_as_complete(partition));
        Ok(())
    }

    /// Advances the hybrid clock and acknowledges an applied entry. `complete` means that this peer is an owner that has lost no
    /// data.
    fn finish_apply(&mut self, now: Now, from: MemberId, (apply, taken): (&Apply, &Taken), complete: bool) {
        if !self.clock.follow(taken.newest, now.wall_ms, CLOCK_AHEAD_MS_MAX) && now.monotonic_ms >= self.replica.next_warning_ms {
            self.replica.next_warning_ms = now.monotonic_ms + CLOCK_WARNING_INTERVAL_MS;
            tracing::warn!(from = ?from, ahead_ms = taken.newest.wall_ms() - now.wall_ms, "a write has a timestamp in the future; check the clocks");
        }
        if apply.operation != OperationId(0) {
            let after = self.replica.ack_barrier(apply, taken);
            self.acknowledge(from, apply.operation, (uncovered(apply, taken), complete), (after, apply.relief));
        }
    }

    /// Queues the ack of an applied write. `relief` means that the sender will drop its copy on receiving the ack.
    pub(in crate::peer) fn acknowledge(
        &mut self,
        to: MemberId,
        operation: OperationId,
        (uncovered, complete): (Dots, bool),
        (after, relief): (Position, bool),
    ) {
        let can_coalesce = uncovered.is_empty() && !relief;
        let applied = Applied { operations: smallvec![operation], sync: self.sync_mode(), uncovered, refused: None, complete };
        if to == self.cluster.me() {
            return self.send_loopback(Message::Applied(applied), after);
        }
        self.outgoing.queue_ack(to, applied, after, can_coalesce);
    }

    /// Queues the rejection of a write, with a human-readable reason.
    pub(in crate::peer) fn reject_write(&mut self, to: MemberId, operation: OperationId, reason: String) {
        let (operations, sync) = (smallvec![operation], self.sync_mode());
        let applied = Applied { operations, sync, uncovered: Dots::new(), refused: Some(reason), complete: false };
        match to == self.cluster.me() {
            true => self.send_loopback(Message::Applied(applied), Position(0)),
            false => self.outgoing.queue_ack(to, applied, Position(0), false),
        }
    }
}

/// The live dots that a write without a context should have superseded here but did not. They are reported to the coordinator.
fn uncovered(apply: &Apply, taken: &Taken) -> Dots {
    // The key is empty or holds only this write.
    let Held::Entry(entry) = &taken.held else { return Dots::new() };
    match &apply.naming {
        Naming::Nothing => Dots::new(),
        Naming::Rest => {
            unpack(&apply.entry).map_or_else(|_| Dots::new(), |written| superseded_dots(&Uncovered::by_whole(&written), entry))
        }
        Naming::Of(naming) => superseded_dots(naming, entry),
    }
}

fn superseded_dots(naming: &Uncovered, entry: &Entry) -> Dots {
    let live: Seen = entry.dots().collect();
    if !naming.dots.iter().all(|dot| live.contains(*dot)) {
        return Dots::new();
    }
    let written: Seen = naming.dots.iter().copied().collect();
    let is_before = |version: &Version| match naming.dots.first() {
        Some(first) => (version.time, version.dot) < (naming.before, *first),
        None => version.time < naming.before,
    };
    let named = entry
        .versions()
        .iter()
        .filter(|version| !written.contains(version.dot) && replaces(&naming.scope, &version.path, version.kind))
        .filter(|version| is_before(version));
    named.map(|version| version.dot).collect()
}

/// True if a write of this scope replaces a version of this path and kind.
fn replaces(scope: &Scope, path: &Path, kind: Kind) -> bool {
    let holds = |paths: &[Path], path: &Path| paths.binary_search(path).is_ok();
    let lies_above_one_of = |paths: &[Path]| {
        let at = paths.partition_point(|other| other < path);
        paths.get(at).is_some_and(|other| path.contains(other))
    };
    // A coordinator that sets a path inside an array has not seen that array, which must survive as a sibling.
    (if kind == Kind::Array { holds(&scope.set, path) } else { lies_above_one_of(&scope.set) })
        || holds(&scope.removed, path)
        || path.ancestors().any(|above| holds(&scope.set, &above) || holds(&scope.removed, &above))
        || (kind != Kind::EmptyMap && lies_above_one_of(&scope.objects))
}
