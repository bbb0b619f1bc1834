//! A listing that is eight times as long as the change logs, by a consumer that is twice as fast as the writes.

use super::Run;
use super::replica::{Entry, Replica};
use crate::oracle::Violation;
use crate::rng::SimRng;
use bytes::Bytes;
use henge::message::MemberId;
use henge::unstable::changes::CursorKey;

const KEYS: usize = 8_000;
/// A log holds about 1,000 changes, and an answer names up to 250 of a partition.
const LOG_BYTES: usize = 80_000;
const TAIL_BYTES: usize = 20_000;
/// Each replica in turn is down for this many events, stale for as many, and then in step for as many.
const PHASE_EVENTS: usize = 1_000;
/// The writes while the consumer is away at the end.
const BACKLOG: usize = 700;
const PAGES_MAX: usize = 5_000;

/// Runs it with one partition, and with so many that the logs cannot wait for a page of each.
pub(crate) fn run(seed: u64, _print_trace: bool) -> Vec<Violation> {
    let cursor_key = CursorKey::new(&[0; 16]);
    let violation = |partitions: usize| {
        let what = Run::new(SimRng::new(seed, partitions as u64), &cursor_key).list(partitions).err()?;
        Some(Violation::new("feed", format!("{what}, with {partitions} partitions")))
    };
    [1, 64].into_iter().filter_map(violation).collect()
}

impl Run<'_> {
    fn list(mut self, partitions: usize) -> Result<(), String> {
        self.fill(partitions);
        let (mut writes, mut phases) = (0, 0);
        for _ in 0..PAGES_MAX {
            let as_of_ms = self.poll(0.0)?;
            if self.consumer.resets > 0 {
                return Err(format!("a consumer had to start again after {} events", self.consumer.events));
            }
            if as_of_ms.is_some() {
                return self.pause();
            }

            while writes < self.consumer.events / 2 {
                self.write_any();
                writes += 1;
            }
            if phases < 9 && self.consumer.events > (phases + 1) * PHASE_EVENTS {
                self.begin_phase(phases);
                phases += 1;
            }
        }
        Err("the listing never ends".into())
    }

    fn fill(&mut self, partitions: usize) {
        self.limit_max = 100;
        let cluster = &mut self.cluster;
        (cluster.partitions, cluster.is_at_rest) = (partitions, true);
        cluster.writes.clear();
        cluster.keys =
            (0..KEYS).map(|number| Bytes::from(format!("{}{number:05}", char::from(b'0' + number as u8 % 64)))).collect();
        cluster.replicas = (0..3).map(|member| Replica::new(MemberId(member), partitions, TAIL_BYTES)).collect();
        cluster.replicas.iter_mut().for_each(|replica| replica.limit_logs(LOG_BYTES));
        cluster.keys.clone().iter().for_each(|key| self.overwrite(key));
    }

    fn begin_phase(&mut self, phase: usize) {
        let replica = &mut self.cluster.replicas[phase / 3];
        match phase % 3 {
            0 => replica.is_reachable = false,
            1 => {
                replica.is_reachable = true;
                replica.lose_logs();
                replica.limit_logs(LOG_BYTES);
            }
            _ => self.cluster.repair_all(),
        }
    }

    /// The first `as_of` after a pause must cover all of it.
    fn pause(&mut self) -> Result<(), String> {
        self.cluster.repair_all();
        (0..BACKLOG).for_each(|_| self.write_any());
        let resumed_ms = self.cluster.time_ms;
        for _ in 0..PAGES_MAX {
            if self.poll(0.0)? > Some(resumed_ms) {
                return if self.consumer.resets > 0 { Err("a pause has caused a reset".into()) } else { self.check_copy() };
            }
        }
        Err("the consumer never catches up".into())
    }

    fn write_any(&mut self) {
        let key = self.cluster.rng.pick(&self.cluster.keys).clone();
        self.overwrite(&key);
    }

    /// Supersedes the key's value at all reachable replicas.
    fn overwrite(&mut self, key: &Bytes) {
        let seen = self.cluster.replicas.iter().fold(0, |seen, replica| seen | replica.get(key).seen);
        let entry = Entry { live: seen + 1, seen: 2 * seen + 1 };
        for replica in self.cluster.replicas.iter_mut().filter(|replica| replica.is_reachable) {
            replica.merge(key, entry, true);
        }
    }
}
