//! A randomized model of the change feed: the real cursors, comparisons, change logs and follower, over abstract replicas.
//!
//! The feed's races need a key that returns to an earlier state between two particular messages. A run here takes well under a
//! millisecond, so thousands of them meet what simulated clusters do not. It leaves out waiting, expiry and ring phases.

mod cluster;
pub(crate) mod listing;
mod replica;

use crate::oracle::Violation;
use crate::rng::SimRng;
use crate::workload::consumer::Consumer;
use bytes::Bytes;
use cluster::{Cluster, MAJORITY};
use henge::message::{Found, Value};
use henge::unstable::changes::{
    ChangesPage, ChangesReply, ChangesRequest, Comparison, Cursor, CursorKey, Finding, Follower, PartialReset, Replicas, Subject,
};
use henge::unstable::message::OperationId;
use replica::{Dots, hashes_of, partition_of};

const RUNS_PER_SEED: u64 = 1_500;
const CRASH_CHANCE: f64 = 0.15;
/// The pages within which a copy must be right once the replicas agree, apart from those for bookmarks.
const SETTLING_PAGES_MAX: usize = 40;

/// Runs the model many times.
pub(crate) fn run(seed: u64, _print_trace: bool) -> Vec<Violation> {
    let cursor_key = CursorKey::new(&[0; 16]);
    let violation = |number| {
        let what = Run::new(SimRng::new(seed, number), &cursor_key).run().err()?;
        Some(Violation::new("feed", format!("{what}, in run {number}")))
    };
    (0..RUNS_PER_SEED).find_map(violation).into_iter().collect()
}

struct Run<'a> {
    cluster: Cluster,
    consumer: Consumer,
    cursor_key: &'a CursorKey,
    /// With small pages, a listing lasts for much of the run.
    limit_max: u64,
}

impl Run<'_> {
    fn new(mut rng: SimRng, cursor_key: &CursorKey) -> Run<'_> {
        let limit_max = *rng.pick(&[1, 4]);
        let mut follower = Follower::new(Subject::Prefix(Bytes::new()));
        follower.request.takes_partial_resets = rng.chance(0.5);
        let mut consumer = Consumer::new(follower);
        consumer.is_covered = |reset, key| reset.partitions.contains(&partition_of(key, reset.partition_count.into()).0);
        Run { cluster: Cluster::new(rng), consumer, cursor_key, limit_max }
    }

    fn run(mut self) -> Result<(), String> {
        let reads_by_itself = self.cluster.rng.chance(0.3);
        for _ in 0..self.cluster.rng.between(1, 40) {
            self.cluster.meanwhile();
            let key = self.cluster.rng.pick(&self.cluster.keys).clone();
            if reads_by_itself
                && self.cluster.rng.chance(0.3)
                && let Some(live) = self.cluster.read(&key)
            {
                self.consumer.on_own_read(key, found(live));
            }
            self.cluster.time_ms += *self.cluster.rng.pick(&[0, 0, 0, 0, 2_000]);
            self.poll(CRASH_CHANCE)?;
        }

        self.cluster.repair_all();
        self.cluster.is_at_rest = true;
        self.catch_up()?;
        if self.cluster.is_gentle && self.consumer.resets > 0 {
            return Err("a consumer had to start again, although no owner has failed".into());
        }
        self.check_copy()
    }

    fn check_copy(&self) -> Result<(), String> {
        match self.cluster.keys.iter().find(|key| self.held(key) != self.cluster.replicas[0].get(key).live) {
            Some(key) => Err(format!("the copy of {key:?} ends wrong")),
            None => Ok(()),
        }
    }

    fn catch_up(&mut self) -> Result<(), String> {
        let rest_ms = self.cluster.time_ms;
        for _ in 0..SETTLING_PAGES_MAX + self.cluster.bookmark_pages_max() {
            if self.poll(0.0)? > Some(rest_ms) {
                return Ok(());
            }
        }
        Err("the consumer never catches up".into())
    }

    /// Gets and applies a page, and returns its `as_of`.
    fn poll(&mut self, crash_chance: f64) -> Result<Option<u64>, String> {
        let mut request = self.consumer.follower.next_request(self.cluster.time_ms);
        request.limit = self.cluster.rng.between(1, self.limit_max) as u32;
        let reply = self.coordinate(&request);

        let as_of_ms = self.consumer.on_reply(reply, self.cluster.time_ms, crash_chance, &mut self.cluster.rng);
        if let Some(as_of_ms) = as_of_ms
            && !self.cluster.has_lost_data
        {
            self.check_freshness(as_of_ms)?;
        }
        Ok(as_of_ms)
    }

    /// Restates `peer/feed/call.rs`: a request delivers what it can, or else compares.
    fn coordinate(&mut self, request: &ChangesRequest) -> ChangesReply {
        let partitions = self.cluster.partitions;
        let mut cursor = match request.cursor.is_empty() {
            true => Cursor::start(0..partitions as u16),
            false => self.cursor_key.open(&request.cursor, &request.subject).expect("a page has had this cursor"),
        };

        if request.takes_partial_resets
            && let restarted = cursor.restart_lost()
            && !restarted.is_empty()
        {
            let reset = PartialReset { partitions: restarted, partition_count: partitions as u16 };
            return ChangesReply::PartialReset { reset, cursor: self.cursor_key.seal(&cursor, &request.subject) };
        }

        let mut events = Vec::new();
        let announced = Vec::from_iter(cursor.announced().map(|(partition, key)| (partition, key.clone())));
        for (partition, key) in announced.into_iter().take(request.limit as usize) {
            if let Some(live) = self.cluster.read(&key) {
                cursor.deliver(partition, &key, hashes_of(&key, live));
                events.push((key, found(live)));
            }
        }

        if events.is_empty() {
            let (next, finding) = self.compare(cursor, request);
            if matches!(finding, Finding::Gone(_)) && !request.takes_partial_resets {
                return ChangesReply::Gone;
            }
            cursor = next;
            cursor.refresh(request.refresh.iter().map(|key| (partition_of(key, partitions), key)));
        }

        let as_of_ms = cursor.as_of_ms();
        let time_ms = self.cluster.time_ms;
        ChangesReply::Page(ChangesPage { events, cursor: self.cursor_key.seal(&cursor, &request.subject), as_of_ms, time_ms })
    }

    fn compare(&mut self, cursor: Cursor, request: &ChangesRequest) -> (Cursor, Finding) {
        let cluster = &mut self.cluster;
        cluster.meanwhile();
        let owners = Vec::from_iter(cluster.reachable().into_iter().map(|index| cluster.replicas[index].member));
        let replicas_of = |_| Replicas { owners: owners[..].into(), others: Default::default(), majority: MAJORITY };
        let mut comparison = Comparison::new(cursor, cluster.time_ms, request, replicas_of);

        let mut questions = comparison.questions(OperationId(0), request, true);
        cluster.rng.shuffle(&mut questions);
        for (member, question) in questions {
            cluster.meanwhile();
            let replica = cluster.replicas.iter_mut().find(|replica| replica.member == member && replica.is_reachable);
            if let Some(answer) = replica.map(|replica| replica.answer(&question))
                && !comparison.is_decided()
            {
                comparison.on_answer(member, answer);
            }
        }
        comparison.conclude()
    }

    fn check_freshness(&self, as_of_ms: u64) -> Result<(), String> {
        for write in self.cluster.writes.iter().filter(|write| write.acked_ms.is_some_and(|acked_ms| acked_ms < as_of_ms)) {
            let held = self.held(&write.key);
            let has_superseded_value = held & write.entry.seen & !write.entry.live != 0;
            let lacks_value = write.entry.live & !held & !self.cluster.superseded != 0;
            if has_superseded_value || lacks_value {
                return Err(format!("a copy as of {as_of_ms} lacks a write of {:?} from {:?}", write.key, write.acked_ms));
            }
        }
        Ok(())
    }

    fn held(&self, key: &Bytes) -> Dots {
        match self.consumer.copy.get(key).and_then(|found| found.value.as_ref()) {
            Some(Value::Bytes(bytes)) => Dots::from_le_bytes(bytes[..].try_into().expect("`found` has made it")),
            _ => 0,
        }
    }
}

/// The result of a read whose value is its live dots.
fn found(live: Dots) -> Option<Found> {
    (live != 0).then(|| Found {
        value: Some(Value::Bytes(live.to_le_bytes().to_vec().into())),
        conflicts: Vec::new(),
        hidden: 0,
        context: Bytes::new(),
        answered: 0,
        agreed: 0,
        dots: Default::default(),
        stood_in: 0,
        expiry_ms: 0,
    })
}
