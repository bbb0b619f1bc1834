//! The quorums of plain commands.
//!
//! With W of at least a majority, writes hold locks and read a majority, whatever R is. With a smaller W, the next holder's read
//! could miss a write anyway. So writes take no lock, whose server may be far away, and they read with the listener's R.

use super::database::{Database, Mode};
use crate::broken::mutant;
use crate::limits::RESP_REPLICAS_CACHE_MS;
use crate::message::{Quorum, Reply, Request};
use crate::ops::redis::backend::RedisBackend;
use crate::ops::{Backend, Runtime};
use std::cell::Cell;
use std::time::Duration;

/// The replicas that a plain command waits for. The default is a majority.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Quorums {
    /// For reads and scans.
    pub r: Quorum,
    /// For writes.
    pub w: Quorum,
}

/// The number of owners of a key, and the monotonic time at which it was looked up. A ring change can alter it.
#[derive(Default)]
pub(super) struct ReplicaCount(Cell<Option<(usize, Duration)>>);

impl ReplicaCount {
    /// `None` while the peer has no ring, and so refuses every command.
    async fn get(&self, backend: &impl Backend) -> Option<usize> {
        let now = backend.runtime().monotonic();
        if let Some((count, since)) = self.0.get() {
            if now < since + Duration::from_millis(RESP_REPLICAS_CACHE_MS) {
                return Some(count);
            }
            // Renew the time first, so that other commands use the old count instead of repeating the lookup.
            self.0.set(Some((count, now)));
        }

        if let Reply::Ring(ring) = backend.call(Request::Ring).await {
            self.0.set(ring.owners.first().map(|owners| (owners.len(), now)));
        }
        self.0.get().map(|(count, _)| count)
    }
}

impl<B: RedisBackend> Database<B> {
    /// True if plain writes take no locks.
    pub(crate) async fn writes_to_minority(&self) -> bool {
        match self.quorums.w {
            Quorum::Default | Quorum::All => false,
            Quorum::Exactly(1) => true,
            // Boxed, so that the future of an ordered write stays small.
            Quorum::Exactly(w) => {
                Box::pin(self.listener.replicas.get(&*self.backend)).await.is_some_and(|replicas| usize::from(w) <= replicas / 2)
            }
        }
    }

    /// The fewest replicas that have acknowledged a write, whether it is plain or a transaction.
    pub(crate) async fn acknowledging_replicas(&self) -> Option<usize> {
        let majority = self.listener.replicas.get(&*self.backend).await? / 2 + 1;
        Some(if let Quorum::Exactly(w) = self.quorums.w { majority.min(w.into()) } else { majority })
    }

    pub(crate) fn with_quorums(&self, quorums: Quorums) -> Database<B> {
        Database { quorums, ..self.in_mode(Mode::Direct) }
    }

    /// The quorums under a lock, whose read must see the last holder's write. Requires: W is at least a majority.
    pub(super) fn locked_quorums(&self) -> Quorums {
        mutant!(LockedReadOfOne, return self.quorums);
        Quorums { r: Quorum::Default, ..self.quorums }
    }

    /// True if a read of the key can be part of a [`RedisBackend::read_all`].
    #[inline]
    pub(crate) fn batches_read(&self, key: &[u8]) -> bool {
        self.quorums.r == Quorum::Default && self.reads_plainly(key)
    }

    /// True if an update of the key can share its call with others.
    #[inline]
    pub(crate) fn batches_write(&self, key: &[u8]) -> bool {
        self.quorums.w == Quorum::Default && self.reads_plainly(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::RingTable;
    use crate::ops::redis::Policy;
    use crate::ops::testing::{backend, run};
    use crate::ring::ClusterId;

    #[test]
    fn a_number_is_a_minority_depending_on_the_ring_which_is_looked_up_once() {
        for (w, replicas, is_minority) in [(2, 3, false), (2, 4, true), (3, 6, true), (4, 6, false), (4, 3, false)] {
            let ring = RingTable { owners: vec![(0..replicas).collect()], cluster: ClusterId(1), replicas: 7, members: Vec::new() };
            let policy = Policy { quorums: Quorums { w: Quorum::Exactly(w), ..Quorums::default() }, ..Policy::default() };
            let db = Database::with_policy(backend([Reply::Ring(ring)], []), policy);
            assert_eq!([(); 2].map(|()| run(db.writes_to_minority())), [is_minority; 2], "W = {w} of {replicas}");
        }
    }
}
