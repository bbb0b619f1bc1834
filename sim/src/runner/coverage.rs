//! Checks that a batch has exercised every workload, and every pair of features together.

use super::batch::Summary;
use crate::plan::Plan;
use std::collections::BTreeSet;

/// The collection oracle predicts expiry times to the millisecond, so its clients run only with exact clocks.
const EXCLUSIVE: [[&str; 2]; 2] = [["collections", "skew"], ["collections", "clock faults"]];

/// Every kind of operation must occur once in this many seeds, on average.
const SEEDS_PER_OCCURRENCE_MAX: u64 = 50;

/// The pairs of features that have been in one run.
#[derive(Default, Debug)]
pub struct Pairs(BTreeSet<[&'static str; 2]>);

impl Pairs {
    /// Records a run.
    pub fn add(&mut self, plan: &Plan) {
        let present = features_of(plan).into_iter().filter(|(_, is_present)| *is_present);
        self.0.extend(pairs_of(present.map(|(name, _)| name).collect()));
    }

    fn missing(&self) -> Vec<[&'static str; 2]> {
        let mut pairs = pairs_of(features_of(&Plan::fault_free(0, 3)).into_iter().map(|(name, _)| name).collect());
        pairs.retain(|pair| !self.0.contains(pair) && !EXCLUSIVE.contains(pair));
        pairs
    }
}

/// Describes everything that a batch has left out.
pub fn gaps(summary: &Summary) -> Vec<String> {
    let stats = &summary.stats;
    let counts = [
        ("read with a conflict", stats.conflicts),
        ("write acknowledged on a retry", stats.retried),
        ("dot tracked for durability", summary.tracked_dots),
        ("finished ring change", stats.ring_changes),
        ("restart from an old level", stats.old_level_restarts),
        ("successful transaction", stats.transactions.succeeded),
        ("transaction with a false condition", stats.transactions.condition_failed),
        ("transaction with an unknown outcome", stats.transactions.unknown),
        ("upload", stats.uploads),
        ("download", stats.downloads),
        ("S3 write", stats.s3_writes),
        ("S3 read", stats.s3_reads),
        ("change of tags", stats.s3_taggings),
        ("expiry by a lifecycle rule", stats.s3_expiries),
        ("message to a subscriber", stats.deliveries),
        ("Redis reply", stats.redis_replies),
        ("Redis race on plain keys", stats.ordered_histories),
        ("Redis race on linearizable keys", stats.linearizable_histories),
        ("plain Redis reply checked under faults", stats.plain_replies_under_faults),
        ("overlapping Redis read checked under faults", stats.racing_reads_under_faults),
        ("Redis race in a numbered database", stats.database_histories),
        ("write given up at a paused peer", stats.abandoned_in_pauses),
        ("write given up at a cut-off peer", stats.abandoned_in_cuts),
        ("job of a serial database", stats.serial_jobs),
        ("eviction from a serial database", stats.serial_evictions),
        ("write to a full serial database", stats.serial_refusals),
        ("serial pipeline of reads and writes", stats.serial_pipelines),
        ("invalidation of a cached value", stats.serial_invalidations),
        ("expiry of a hash field", stats.serial_field_expiries),
        ("peek at a journal", stats.peeks),
        ("tentative reply to an append", stats.tentative_replies),
        ("tentative reply during a ring change", stats.appends_in_ring_changes),
        ("tentative reply after the loss of a disk", stats.appends_after_lost_disks),
        ("unsettled register of a journal in a blackout", stats.unsettled_in_blackouts),
        ("swap or patch", stats.swaps_and_patches),
        ("increment of a plain integer", stats.integer_increments),
        ("renewal of a session", stats.renewals),
        ("scan with a filter", stats.filtered_scans),
        ("query", stats.queries),
        ("delete of a prefix", stats.prefix_deletes),
        ("copy of a partition", stats.closed_copies),
        ("event of the change feed", stats.feed_events),
        ("reset of a consumer", stats.feed_resets),
        ("peer that steps back", stats.step_backs),
        ("scan", stats.scans),
        ("write with a TTL", stats.expiring),
        ("purged value", stats.dropped),
    ];

    let count_min = summary.seeds.div_ceil(SEEDS_PER_OCCURRENCE_MAX);
    let mut gaps = Vec::new();
    for (name, count) in counts {
        if count < count_min {
            gaps.push(format!("too rare: {name} ({count} times, expected at least {count_min})"));
        }
    }
    for [first, second] in summary.pairs.missing() {
        gaps.push(format!("no seed had both {first} and {second}"));
    }
    gaps
}

/// Reads them from the finished plan, because one feature can remove another that the seed has drawn.
fn features_of(plan: &Plan) -> Vec<(&'static str, bool)> {
    vec![
        ("TTLs", plan.expiry.is_some()),
        ("counters", plan.crdts),
        ("collections", plan.has_collections()),
        ("ring changes", plan.ring.is_some()),
        ("changes of N", plan.ring.as_ref().is_some_and(|ring| !ring.replication_factors.is_empty())),
        ("transactions", plan.transactions.is_some_and(|transactions| transactions.clients > 0)),
        ("objects", plan.objects.is_some_and(|objects| objects.clients > 0)),
        ("Redis", plan.redis.is_some_and(|redis| redis.racing_clients > 0)),
        ("S3", plan.s3.is_some()),
        ("consumers", plan.has_consumers),
        ("zones", plan.sites.is_some()),
        ("skew", plan.skew_ms_max > 0),
        ("lost heartbeats", plan.network.heartbeat_loss > 0.0),
        ("slow machines", plan.has_slowdowns),
        ("old peers", !plan.old_peers.is_empty()),
        ("crashes", plan.process.crash_interval.is_some()),
        ("pauses", plan.process.pause_interval.is_some()),
        ("clock faults", plan.process.clock_interval.is_some()),
        ("cuts", plan.network.cut_interval.is_some()),
        ("lost disks", plan.disasters.interval.is_some()),
        ("full disks", plan.disk_faults.full_interval.is_some()),
    ]
}

fn pairs_of(names: Vec<&'static str>) -> Vec<[&'static str; 2]> {
    let mut pairs = Vec::new();
    for (index, first) in names.iter().enumerate() {
        pairs.extend(names[index + 1..].iter().map(|second| [*first, *second]));
    }
    pairs
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::EnvBug;
    use crate::runner::case::Case;

    #[test]
    fn only_the_pair_that_never_met_is_missing() {
        let mut pairs = Pairs::default();
        for seed in 0..2_000 {
            let plan = Case::new(seed, EnvBug::None).plan();
            if plan.s3.is_none() || plan.sites.is_none() {
                pairs.add(&plan);
            }
        }
        assert_eq!(pairs.missing(), [["S3", "zones"]]);
    }
}
