//! The locks that this peer serves: one first-in, first-out queue for each name that is in use.
//!
//! A request for several names joins all their queues at once. The queues thus agree on the order of requests, so none deadlocks.

use crate::broken::unless_mutant;
use crate::limits::{LOCK_HOLD_MS_MAX, LOCK_LEAK_MS, LOCK_TICK_MS};
use crate::message::lock::{Acquire, LockId, LockMode, LockName};
use crate::ring::MemberId;
use bytes::Bytes;
use hashbrown::HashTable;
use smallvec::SmallVec;
use std::collections::BTreeSet;

/// An empty table with at most this capacity is kept.
const CAPACITY_KEPT: usize = 8_192;

#[derive(Default, Debug)]
pub(super) struct LockServer {
    /// Names are keyed hashes already.
    queues: HashTable<Queue>,
    /// Grants that have yet to be delivered, oldest first.
    pub granted: Vec<Granted>,
}

#[derive(Debug)]
struct Queue {
    name: LockName,
    /// The number of leading entries that hold the lock.
    holders: usize,
    progress: Progress,
    entries: SmallVec<Entry, 1>,
}

/// The progress that the holders of a lock have made since its waiters were last notified, in the order of urgency.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Progress {
    None,
    Released,
    Renewed,
}

#[derive(Debug)]
struct Entry {
    member: MemberId,
    id: LockId,
    mode: LockMode,
    digest_of: Option<Bytes>,
    /// The number of ticks for which its request has held all its locks.
    held_ticks: u64,
}

#[derive(Debug)]
pub(super) struct Granted {
    pub member: MemberId,
    pub id: LockId,
    pub digest_of: Option<Bytes>,
    pub is_forced: bool,
}

impl Entry {
    #[inline]
    fn grant(&mut self, is_forced: bool) -> Granted {
        Granted { member: self.member, id: self.id, digest_of: self.digest_of.take(), is_forced }
    }
}

impl Queue {
    #[inline]
    fn position(&self, member: MemberId, id: LockId) -> Option<usize> {
        self.entries.iter().position(|entry| (entry.id, entry.member) == (id, member))
    }

    /// Grants the lock to the next waiters, as far as their modes allow.
    #[inline]
    fn advance(&mut self, is_forced: bool, granted: &mut Vec<Granted>) {
        while let Some(next) = self.entries.get(self.holders) {
            let may_share = unless_mutant!(
                LockSharedWithPlain,
                self.entries[0].mode == LockMode::Shared && next.mode == LockMode::Shared,
                next.mode == LockMode::Shared
            );
            if self.holders > 0 && !may_share {
                return;
            }

            granted.push(self.entries[self.holders].grant(is_forced));
            self.holders += 1;
        }
    }

    /// Drops entries that were not released. A dropped waiter gets a forced grant, in case it is alive.
    fn evict(&mut self, is_evicted: impl Fn(&Entry) -> bool, granted: &mut Vec<Granted>) {
        let holders = self.holders;
        self.holders -= self.entries[..holders].iter().filter(|entry| is_evicted(entry)).count();
        granted.extend(self.entries[holders..].iter_mut().filter(|entry| is_evicted(entry)).map(|entry| entry.grant(true)));
        self.entries.retain(|entry| !is_evicted(entry));

        // An evicted holder may still be writing, so its successors' grants do not guarantee order.
        let is_forced = self.holders < holders;
        self.advance(is_forced, granted);
    }
}

impl LockServer {
    /// The number of locks that are held.
    pub fn len(&self) -> usize {
        self.queues.len()
    }

    /// Joins a queue, or renews a hold.
    #[inline]
    pub fn acquire(&mut self, member: MemberId, Acquire { id, name, mode, digest_of }: Acquire) {
        let slot = self.queues.entry(name.0, |queue| queue.name == name, |queue| queue.name.0);
        let queue =
            slot.or_insert_with(|| Queue { name, holders: 0, progress: Progress::None, entries: SmallVec::new() }).into_mut();
        match queue.position(member, id) {
            None => {
                queue.entries.push(Entry { member, id, mode, digest_of, held_ticks: 0 });
                queue.advance(false, &mut self.granted);
            }
            Some(index) if index < queue.holders => {
                queue.entries[index].held_ticks = 0;
                queue.progress = Progress::Renewed;
            }
            Some(_) => {}
        }
    }

    /// Ends a hold or a wait, if it has not been evicted.
    #[inline]
    pub fn release(&mut self, member: MemberId, id: LockId, name: LockName) {
        let Ok(mut slot) = self.queues.find_entry(name.0, |queue| queue.name == name) else { return };
        let queue = slot.get_mut();
        let Some(index) = queue.position(member, id) else { return };

        if queue.entries.len() == 1 {
            slot.remove();
        } else {
            queue.entries.remove(index);
            if index < queue.holders {
                queue.progress = queue.progress.max(Progress::Released);
                queue.holders -= 1;
            }
            queue.advance(false, &mut self.granted);
        }
    }

    /// The waiters in the queues that have made at least this progress.
    pub fn take_advanced(&mut self, least: Progress) -> Vec<(MemberId, LockId)> {
        let mut advanced = Vec::new();
        for queue in self.queues.iter_mut().filter(|queue| queue.progress >= least) {
            queue.progress = Progress::None;
            advanced.extend(queue.entries[queue.holders..].iter().map(|waiter| (waiter.member, waiter.id)));
        }
        advanced
    }

    /// Drops the requests that came over a link which has closed.
    pub fn forget(&mut self, member: MemberId) {
        self.queues.retain(|queue| {
            queue.evict(|entry| entry.member == member, &mut self.granted);
            !queue.entries.is_empty()
        });
        self.granted.retain(|granted| granted.member != member);
    }

    /// Passes over holders that keep others waiting, if they are silent or overdue.
    pub fn tick(&mut self, elapsed: u64, is_silent: impl Fn(MemberId) -> bool) {
        // A request for several names cannot run before it has them all.
        let waiters = self.queues.iter().flat_map(|queue| &queue.entries[queue.holders..]);
        let waiting = BTreeSet::from_iter(waiters.map(|waiter| (waiter.member, waiter.id)));

        self.queues.retain(|queue| {
            for holder in &mut queue.entries[..queue.holders] {
                if !waiting.contains(&(holder.member, holder.id)) {
                    holder.held_ticks += elapsed;
                }
            }

            let is_contended = queue.holders < queue.entries.len();
            let held_ms_max = if is_contended { LOCK_HOLD_MS_MAX } else { LOCK_LEAK_MS };
            let ticks_max = held_ms_max / LOCK_TICK_MS;
            queue.evict(|entry| entry.held_ticks > ticks_max || (is_contended && is_silent(entry.member)), &mut self.granted);
            !queue.entries.is_empty()
        });

        if self.queues.is_empty() && self.queues.capacity() > CAPACITY_KEPT {
            self.queues = HashTable::new();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use LockMode::{Exclusive, Shared};
    use rand::rngs::ChaCha8Rng;
    use rand::{RngExt, SeedableRng};
    use std::collections::BTreeMap;

    const NAME: LockName = LockName(7);

    /// A server with one request for each mode, from the member of the same number.
    fn server(modes: &[LockMode]) -> LockServer {
        let mut server = LockServer::default();
        for (number, mode) in (0_u64..).zip(modes) {
            server.acquire(MemberId(number.into()), Acquire { id: LockId(number), name: NAME, mode: *mode, digest_of: None });
        }
        server
    }

    fn grants(server: &mut LockServer) -> Vec<(u64, bool)> {
        server.granted.drain(..).map(|granted| (granted.id.0, granted.is_forced)).collect()
    }

    fn release(server: &mut LockServer, number: u64) -> Vec<(u64, bool)> {
        server.release(MemberId(number.into()), LockId(number), NAME);
        grants(server)
    }

    #[test]
    fn shared_requests_hold_together_but_do_not_overtake() {
        let server = &mut server(&[Shared, Shared, Exclusive, Shared, Shared]);
        assert_eq!(grants(server), [(0, false), (1, false)]);
        assert_eq!(release(server, 1), []);
        assert_eq!(release(server, 0), [(2, false)]);
        assert_eq!(release(server, 2), [(3, false), (4, false)]);
    }

    #[test]
    fn holder_is_passed_over_only_when_overdue_and_in_the_way() {
        let (alone, contended) = (&mut server(&[Exclusive]), &mut server(&[Exclusive, Exclusive]));
        for _ in 0..LOCK_HOLD_MS_MAX / LOCK_TICK_MS {
            alone.tick(1, |_| true);
            contended.tick(1, |_| false);
        }
        assert_eq!(grants(contended), [(0, false)]);
        contended.tick(1, |_| false);
        assert_eq!(grants(contended), [(1, true)]);
        // The late release must not end the next hold.
        assert_eq!((release(contended, 0), contended.len(), alone.len()), (vec![], 1, 1));
        (0..LOCK_LEAK_MS / LOCK_TICK_MS).for_each(|_| alone.tick(1, |_| false));
        assert_eq!(alone.len(), 0);
    }

    #[test]
    fn request_is_not_overdue_while_it_waits_for_another_name() {
        let server = &mut server(&[Exclusive; 2]);
        for number in [1, 2] {
            server.acquire(
                MemberId(number.into()),
                Acquire { id: LockId(number), name: LockName(8), mode: Exclusive, digest_of: None },
            );
        }
        assert_eq!(grants(server), [(0, false), (1, false)]);
        (0..LOCK_HOLD_MS_MAX / LOCK_TICK_MS).for_each(|_| server.tick(1, |_| false));
        assert_eq!(release(server, 0), [(1, false)]);
        server.tick(1, |_| false);
        assert_eq!(grants(server), []);
    }

    #[test]
    fn renewal_keeps_a_hold_and_its_waiters() {
        let server = &mut server(&[Exclusive; 2]);
        for _ in 0..2 {
            server.tick(LOCK_HOLD_MS_MAX / LOCK_TICK_MS, |_| false);
            server.acquire(MemberId(0), Acquire { id: LockId(0), name: NAME, mode: Exclusive, digest_of: None });
            assert_eq!(server.take_advanced(Progress::Renewed), [(MemberId(1), LockId(1))]);
        }
        assert_eq!(grants(server), [(0, false)]);
    }

    #[test]
    fn silent_and_disconnected_members_lose_their_places() {
        let server = &mut server(&[Exclusive; 4]);
        grants(server);
        server.tick(1, |member| member.0 % 2 == 0);
        assert_eq!(grants(server), [(2, true), (1, true)]);
        server.forget(MemberId(1));
        assert_eq!(grants(server), [(3, true)]);
    }

    #[test]
    fn requests_for_several_names_exclude_each_other_and_never_deadlock() {
        let (mut rng, mut server) = (ChaCha8Rng::seed_from_u64(1), LockServer::default());
        let mut open: BTreeMap<LockId, (LockMode, Vec<LockName>, usize)> = BTreeMap::new();
        for step in 0..5_000 {
            let holding: Vec<LockId> = open.iter().filter(|(_, request)| request.2 == 0).map(|(id, _)| *id).collect();
            assert_eq!(holding.is_empty(), open.is_empty());
            for (a, b) in holding.iter().flat_map(|a| holding.iter().filter(move |b| a < *b).map(move |b| (a, b))) {
                let (a, b) = (&open[a], &open[b]);
                assert!((a.0, b.0) == (Shared, Shared) || a.1.iter().all(|name| !b.1.contains(name)));
            }
            if open.len() < 12 && step < 4_900 && rng.random_bool(0.6) {
                let (id, mode) = (LockId(step), if rng.random() { Shared } else { Exclusive });
                let names: Vec<LockName> = (0..5).filter(|name| *name == step % 5 || rng.random_bool(0.2)).map(LockName).collect();
                names.iter().for_each(|name| server.acquire(MemberId(1), Acquire { id, name: *name, mode, digest_of: None }));
                open.insert(id, (mode, names.clone(), names.len()));
            } else if let Some(id) = open.keys().nth(rng.random_range(0..open.len().max(1))).copied() {
                open.remove(&id).unwrap().1.into_iter().for_each(|name| server.release(MemberId(1), id, name));
            }
            server.granted.drain(..).for_each(|granted| open.get_mut(&granted.id).unwrap().2 -= 1);
        }
        assert_eq!(server.len(), 0);
    }
}
