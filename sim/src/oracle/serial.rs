//! Serial oracle: a counter is linearizable, a key lasts for its TTL and then stays gone, and a queue loses no job.
//!
//! Each check needs no search, since tickets and job numbers are unique. Times are true ones, in microseconds.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// The replies that the clients of a serial database have seen.
#[derive(Default)]
pub struct History {
    /// The increments that have begun and have not been refused.
    pub possible_increments: i64,
    /// The values of the counter.
    pub counts: Vec<Count>,
    /// The outcome of each push, by the number of its job.
    pub pushes: Vec<Push>,
    /// The pops that have returned a job.
    pub pops: Vec<Pop>,
    /// The reads of keys that were acknowledged with a TTL, and are never written again.
    pub lease_reads: Vec<LeaseRead>,
    /// For each such key, the time of its request plus its TTL.
    pub lease_ends: BTreeMap<u64, u64>,
    /// The pops, deletes and flushes that have failed.
    pub refused_removals: Vec<Refusal>,
}

/// The failure of a command.
#[derive(Debug)]
pub struct Refusal {
    /// The time of the reply.
    pub time: u64,
    /// The reply, from its code on.
    pub error: String,
}

/// A value of the counter that a command has read or written.
#[derive(Debug)]
pub struct Count {
    /// From the request to the reply.
    pub during: Range<u64>,
    /// The value.
    pub value: i64,
    /// True if the command has written it.
    pub is_increment: bool,
}

/// The outcome of a push.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Push {
    /// The push may or may not take effect.
    Unknown,
    /// The push must not take effect.
    Refused,
    /// The push's block has also raised the counter to this value.
    Acknowledged(i64),
}

/// A pop that has returned a job.
#[derive(Debug)]
pub struct Pop {
    /// From the request to the reply.
    pub during: Range<u64>,
    /// An index of [`History::pushes`].
    pub job: usize,
    /// `None` if its client had left.
    pub confirmed_at: Option<u64>,
}

/// A read of a key with a TTL.
#[derive(Debug)]
pub struct LeaseRead {
    /// From the request to the reply.
    pub during: Range<u64>,
    /// The number of the key.
    pub lease: u64,
    /// The read's result.
    pub exists: bool,
}

/// The first two items of which one has ended before the other began, and that `is_wrong`.
fn find_in_order<T>(items: &[T], during: fn(&T) -> &Range<u64>, is_wrong: impl Fn(&T, &T) -> bool) -> Option<(&T, &T)> {
    let mut pairs = items.iter().flat_map(|earlier| items.iter().map(move |later| (earlier, later)));
    pairs.find(|(earlier, later)| during(earlier).end < during(later).start && is_wrong(earlier, later))
}

impl History {
    /// Requires: the queue has been drained. No hold times out in less than `hold_timeout`.
    pub fn check(&self, hold_timeout: u64) -> Result<(), String> {
        self.check_counter()?;
        self.check_jobs(hold_timeout)?;

        let is_revived = |earlier: &LeaseRead, later: &LeaseRead| earlier.lease == later.lease && !earlier.exists && later.exists;
        find_in_order(&self.lease_reads, |read| &read.during, is_revived).map_or(Ok(()), |it| Err(format!("a key is back: {it:?}")))
    }

    /// No key expires more than `skew` early. Reads that end after `clocks_lost_at` are exempt.
    pub fn check_lifetimes(&self, skew: u64, clocks_lost_at: Option<u64>) -> Result<(), String> {
        for read in self.lease_reads.iter().filter(|read| clocks_lost_at.is_none_or(|time| read.during.end < time)) {
            let early = self.lease_ends[&read.lease].saturating_sub(read.during.end);
            if !read.exists && early > skew {
                return Err(format!("a key has expired early, by {} ms or more: {read:?}", early / 1_000));
            }
        }
        Ok(())
    }

    /// No removal gets `-OOM`, and none fails at all while full memory is the only fault.
    pub fn check_removals(&self, full_memory: &Range<u64>) -> Result<(), String> {
        let refusal = self.refused_removals.iter().find(|it| it.error.starts_with("OOM") || full_memory.contains(&it.time));
        refusal.map_or(Ok(()), |it| Err(format!("a removal has failed for lack of memory: {it:?}")))
    }

    fn check_counter(&self) -> Result<(), String> {
        let mut tickets = BTreeSet::new();
        if let Some(count) = self.counts.iter().find(|count| count.is_increment && !tickets.insert(count.value)) {
            return Err(format!("two increments have the same result: {count:?}"));
        }
        if let Some(count) = self.counts.iter().find(|count| count.value > self.possible_increments) {
            return Err(format!("{} increments cannot give {count:?}", self.possible_increments));
        }

        let is_stale = |earlier: &Count, later: &Count| later.value - i64::from(later.is_increment) < earlier.value;
        find_in_order(&self.counts, |count| &count.during, is_stale)
            .map_or(Ok(()), |it| Err(format!("the counter went back: {it:?}")))
    }

    fn check_jobs(&self, hold_timeout: u64) -> Result<(), String> {
        for (job, push) in self.pushes.iter().enumerate() {
            let deliveries = Vec::from_iter(self.pops.iter().filter(|pop| pop.job == job && pop.confirmed_at.is_some()));
            let first = deliveries.iter().map(|pop| pop.during.start).min().unwrap_or(0);
            let last = deliveries.iter().map(|pop| pop.during.end).max().unwrap_or(0);

            match (push, deliveries.len() as u64) {
                (Push::Acknowledged(_), 0) => return Err(format!("job {job} is lost")),
                (Push::Refused, 1..) => return Err(format!("job {job} has arrived, although its push was refused")),
                (_, count) if count > 1 + (last - first) / hold_timeout => {
                    return Err(format!("job {job} has arrived again before its hold could time out: {deliveries:?}"));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// For a run without faults: a job that was confirmed within `prompt` of its request is never popped again.
    pub fn check_no_repeats(&self, prompt: u64) -> Result<(), String> {
        let is_settled = |pop: &Pop| pop.confirmed_at.is_some_and(|time| time - pop.during.start < prompt);
        let repeat = find_in_order(&self.pops, |pop| &pop.during, |earlier, later| earlier.job == later.job && is_settled(earlier));
        repeat.map_or(Ok(()), |pops| Err(format!("a confirmed job has come back: {pops:?}")))
    }

    /// For a run in which every pop had a reply: jobs first leave the queue in the order of their pushes.
    pub fn check_order(&self) -> Result<(), String> {
        let mut first_pops = BTreeMap::new();
        for pop in &self.pops {
            if let Push::Acknowledged(ticket) = self.pushes[pop.job] {
                let during = first_pops.entry(ticket).or_insert(pop.during.clone());
                *during = during.start.min(pop.during.start)..during.end.min(pop.during.end);
            }
        }

        let first_pops = Vec::from_iter(first_pops);
        let overtaking = find_in_order(&first_pops, |(_, during)| during, |(earlier, _), (later, _)| earlier > later);
        overtaking.map_or(Ok(()), |tickets| Err(format!("a job has overtaken an older one: {tickets:?}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(start: u64, value: i64, is_increment: bool) -> Count {
        Count { during: start..start + 1, value, is_increment }
    }

    fn pop(start: u64, job: usize) -> Pop {
        Pop { during: start..start + 1, job, confirmed_at: Some(start + 50) }
    }

    fn check(change: fn(&mut History)) -> Result<(), String> {
        let mut history = History {
            possible_increments: 2,
            counts: vec![count(0, 1, true), count(2, 2, true), count(3, 1, false)],
            pushes: vec![Push::Acknowledged(1), Push::Acknowledged(2), Push::Refused, Push::Unknown],
            pops: vec![pop(10, 0), pop(20, 1), pop(200, 0)],
            lease_reads: vec![LeaseRead { during: 0..1, lease: 0, exists: false }],
            ..History::default()
        };
        change(&mut history);
        history.check(100).and_then(|()| history.check_order()).and_then(|()| history.check_no_repeats(25))
    }

    #[test]
    fn each_broken_promise_is_found() {
        assert_eq!(check(|_| {}), Ok(()));
        for (result, expected) in [
            (check(|it| it.counts.push(count(2, 2, true))), "same result"),
            (check(|it| it.counts.push(count(9, 3, false))), "cannot give"),
            (check(|it| it.counts.push(count(9, 1, false))), "went back"),
            (check(|it| it.pops[1].confirmed_at = None), "is lost"),
            (check(|it| it.pops[0].confirmed_at = Some(11)), "has come back"),
            (check(|it| it.pops.push(pop(30, 2))), "was refused"),
            (check(|it| it.pops.push(pop(30, 1))), "arrived again"),
            (check(|it| it.pops[1].during = 5..6), "overtaken"),
            (check(|it| it.lease_reads.push(LeaseRead { during: 2..3, lease: 0, exists: true })), "is back"),
        ] {
            assert!(result.as_ref().is_err_and(|error| error.contains(expected)), "{expected}: {result:?}");
        }
    }
}
