//! Runs many seeds in parallel, aggregates their results, and prints replay commands for the first failures.

use super::case::{Case, run_plan};
use super::coverage::Pairs;
use crate::plan::features::Features;
use crate::plan::{EnvBug, Plan};
use crate::tooling::progress::Progress;
use crate::world::{Report, Stats, TransactionCounts};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Minimum fraction of requests answered during the fault phase. A seed below it has exercised too little and is discarded.
pub const ANSWERED_MIN: f64 = 0.6;
/// Minimum fraction of requests evaluated in a seed with only transactions, which need a majority and are not retried.
pub const EVALUATED_MIN: f64 = 0.3;
/// Maximum fraction of discarded seeds. More means that the faults are too severe or the peers are stuck.
pub const DISCARDED_MAX: f64 = 0.05;
/// Minimum fraction of requests answered after healing.
pub const HEALED_MIN: f64 = 0.999;
/// Maximum number of failing seeds reported in full.
const REPORTED_MAX: usize = 10;

/// Aggregated results of a batch of seeds.
#[derive(Default, Debug)]
pub struct Summary {
    /// Seeds that were run.
    pub seeds: u64,
    /// Seeds below [`ANSWERED_MIN`] or [`EVALUATED_MIN`].
    pub discarded: u64,
    /// Violations, by seed.
    pub failures: BTreeMap<u64, Vec<String>>,
    /// Events.
    pub events: u64,
    /// Simulated microseconds.
    pub time: u64,
    /// Dots tracked by the durability oracle.
    pub tracked_dots: u64,
    /// Reads checked.
    pub reads: u64,
    /// Keys with siblings in the end.
    pub siblings: u64,
    /// Sums over all seeds.
    pub stats: Stats,
    /// The fingerprints, by seed.
    pub hashes: BTreeMap<u64, u64>,
    /// The features that met in a seed that was not discarded.
    pub pairs: Pairs,
}

thread_local! {
    static CASE: Cell<Option<Case>> = const { Cell::new(None) };
}

/// Installs a panic hook that prints the current seed, so that failed assertions can be replayed.
pub fn install_panic_hook() {
    let default_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        default_hook(info);
        if let Some(case) = CASE.take() {
            eprintln!("seed {} panicked; replay it with: {}", case.seed, replay_line(&case));
        }
    }));
}

/// Options for a batch of seeds.
#[derive(Clone, Copy, Debug, Default)]
pub struct Batch {
    /// Number of threads.
    pub jobs: usize,
    /// The environment bug to inject.
    pub env_bug: EnvBug,
    /// The features that every seed gets, beside its own.
    pub features: Features,
    /// Whether to show progress on a terminal.
    pub shows_progress: bool,
    /// Whether to stop starting seeds after the first failure.
    pub stops_at_first: bool,
    /// Time limit for starting new seeds.
    pub time: Option<Duration>,
}

impl Batch {
    /// The case that the batch runs for a seed.
    pub fn case(&self, seed: u64) -> Case {
        let case = Case::new(seed, self.env_bug);
        Case { features: case.features.union(self.features), ..case }
    }
}

/// Runs `seeds` on `jobs` threads.
pub fn run_seeds(seeds: Range<u64>, jobs: usize, env_bug: EnvBug, shows_progress: bool, stops_at_first: bool) -> Summary {
    run_batch(seeds, Batch { jobs, env_bug, shows_progress, stops_at_first, ..Batch::default() })
}

/// Runs `seeds`, or the prefix of them that fits the time limit.
pub fn run_batch(seeds: Range<u64>, batch: Batch) -> Summary {
    let Batch { jobs, stops_at_first, .. } = batch;
    let next = AtomicU64::new(seeds.start);
    let summary = Mutex::new(Summary::default());
    let progress = Progress::new(batch.shows_progress);
    std::thread::scope(|scope| {
        for _ in 0..jobs.max(1) {
            scope.spawn(|| {
                loop {
                    if batch.time.is_some_and(|time| progress.elapsed() > time) {
                        return;
                    }
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end {
                        return;
                    }

                    let case = batch.case(seed);
                    let plan = case.plan();
                    CASE.set(Some(case));
                    let report = run_plan(plan.clone(), false);
                    CASE.set(None);

                    let mut summary = summary.lock().expect("lock poisoned");
                    if let Some(violation) = report.violations.first()
                        && batch.shows_progress
                        && summary.failures.len() < REPORTED_MAX
                    {
                        progress.println(&format!("seed {seed}: {violation}"));
                    }
                    summary.add(&plan, report);
                    if stops_at_first && !summary.failures.is_empty() {
                        next.store(seeds.end, Ordering::Relaxed);
                    }
                    let seeds_done = summary.seeds as f64 / (seeds.end - seeds.start) as f64;
                    let elapsed = progress.elapsed().as_secs_f64();
                    let time_used = batch.time.map_or(0.0, |time| elapsed / time.as_secs_f64().max(1.0));
                    progress.show(seeds_done.max(time_used), || {
                        let rate = summary.seeds as f64 / elapsed;
                        format!("{} seeds, {rate:.1} per second, {} failing", summary.seeds, summary.failures.len())
                    });
                }
            });
        }
    });
    drop(progress);
    summary.into_inner().expect("lock poisoned")
}

/// The command that replays a case and prints its trace.
pub fn replay_line(case: &Case) -> String {
    let bug_option = EnvBug::ALL.iter().find(|(_, known)| *known == case.env_bug).map(|(name, _)| format!(" --plant {name}"));
    format!("cargo sim replay {}{}", case.arguments(), bug_option.unwrap_or_default())
}

impl Summary {
    fn add(&mut self, plan: &Plan, report: Report) {
        self.seeds += 1;
        let minimum = if report.stats.requests == 0 { EVALUATED_MIN } else { ANSWERED_MIN };
        if report.answered_fraction() < minimum {
            self.discarded += 1;
        } else {
            self.pairs.add(plan);
        }

        self.events += report.events;
        self.time += report.time;
        self.tracked_dots += report.tracked_dots;
        self.reads += report.reads;
        self.siblings += report.siblings;
        self.stats.add(&report.stats);
        self.hashes.insert(report.seed, report.hash);
        if !report.violations.is_empty() {
            self.failures.insert(report.seed, report.violations.iter().map(ToString::to_string).collect());
        }
    }

    /// Reasons why the batch failed; empty if it passed.
    pub fn failure_reasons(&self) -> Vec<String> {
        let mut failure_reasons = Vec::new();
        if !self.failures.is_empty() {
            failure_reasons.push(format!("{} of {} seeds had violations", self.failures.len(), self.seeds));
        }
        if self.discarded as f64 > DISCARDED_MAX * self.seeds as f64 {
            let what = format!("{} of {} seeds had too few of their requests answered", self.discarded, self.seeds);
            failure_reasons.push(what);
        }
        let healed = self.stats.answered_healed as f64 / self.stats.requests_healed.max(1) as f64;
        if healed < HEALED_MIN {
            failure_reasons.push(format!("after healing only {healed:.4} of the requests were answered"));
        }
        failure_reasons
    }

    /// Prints the failures and statistics.
    pub fn print(&self, elapsed: Duration, batch: Batch) {
        for (seed, violations) in self.failures.iter().take(REPORTED_MAX) {
            println!("seed {seed}:");
            violations.iter().take(3).for_each(|violation| println!("  {violation}"));
            println!("  replay it with: {}", replay_line(&batch.case(*seed)));
        }
        if self.failures.len() > REPORTED_MAX {
            let more: Vec<String> = self.failures.keys().skip(REPORTED_MAX).take(40).map(u64::to_string).collect();
            println!("and seeds {}", more.join(" "));
        }
        let seconds = elapsed.as_secs_f64();
        let share = |part: u64, whole: u64| part as f64 / whole.max(1) as f64 * 100.0;
        let stats = &self.stats;
        let row = |name: &str, value: String| println!("{name:<28} {value}");
        row("seeds", format!("{} ({} discarded), {:.1} per second", self.seeds, self.discarded, self.seeds as f64 / seconds));
        row("events", format!("{} ({:.0} per second)", self.events, self.events as f64 / seconds));
        row("simulated time", format!("{:.0} s in {seconds:.1} s", self.time as f64 / 1e6));
        row("requests during faults", format!("{}, answered {:.1} %", stats.requests, share(stats.answered, stats.requests)));
        row(
            "requests after healing",
            format!("{}, answered {:.2} %", stats.requests_healed, share(stats.answered_healed, stats.requests_healed)),
        );
        row("writes", format!("{} acknowledged, {} unknown", stats.acked, stats.unknown));
        row("writes with a TTL", format!("{}; {} of their values were purged by the end", stats.expiring, stats.dropped));
        row("writes with fallback nodes", stats.fallback_writes.to_string());
        let TransactionCounts { succeeded, condition_failed, unknown, refused } = stats.transactions;
        row(
            "transactions",
            format!("{succeeded} succeeded, {condition_failed} with a false condition, {unknown} unknown, {refused} refused"),
        );
        row("large objects", format!("{} uploaded, {} downloaded", stats.uploads, stats.downloads));
        let Stats { s3_writes, s3_completions, s3_reads, s3_listings, .. } = stats;
        row("S3", format!("{s3_writes} writes ({s3_completions} completions), {s3_reads} downloads, {s3_listings} listings"));
        row("S3 lifecycle", format!("{} objects tagged, {} expired", stats.s3_taggings, stats.s3_expiries));
        row("collections", format!("{} reads checked, {} expiry changes", stats.collection_reads, stats.expiry_changes));
        row("commands checked within a site", format!("{}, {} while it was cut off", stats.local_commands, stats.cut_off_commands));
        row("commands checked beside a lost zone", stats.surviving_commands.to_string());
        row("Redis commands and blocks", format!("{} ended, {} ran", stats.redis_requests, stats.redis_replies));
        row(
            "Redis races checked",
            format!("{} on plain keys, {} on linearizable ones", stats.ordered_histories, stats.linearizable_histories),
        );
        row("races in numbered databases", stats.database_histories.to_string());
        row(
            "plain Redis replies checked under faults",
            format!("{}, {} of reads that overlap a write", stats.plain_replies_under_faults, stats.racing_reads_under_faults),
        );
        row("abandoned writes checked", format!("{} in pauses, {} in cuts", stats.abandoned_in_pauses, stats.abandoned_in_cuts));
        row("jobs of a serial database", stats.serial_jobs.to_string());
        row("evicted serial keys", stats.serial_evictions.to_string());
        row("serial writes without memory", stats.serial_refusals.to_string());
        row("mixed serial pipelines", stats.serial_pipelines.to_string());
        row("invalidated values", stats.serial_invalidations.to_string());
        row("expired hash fields", stats.serial_field_expiries.to_string());
        row("serial shortcuts", format!("{} tentative replies, {} peeks", stats.tentative_replies, stats.peeks));
        row(
            "faults beside appends",
            format!(
                "{} replies in ring changes, {} after lost disks, {} registers in blackouts",
                stats.appends_in_ring_changes, stats.appends_after_lost_disks, stats.unsettled_in_blackouts
            ),
        );
        row("messages to subscribers", stats.deliveries.to_string());
        row("other operations", format!("{} swaps and patches, {} scans", stats.swaps_and_patches, stats.scans));
        row("native values", format!("{} increments of integers, {} renewals", stats.integer_increments, stats.renewals));
        row("ranges", format!("{} filtered scans, {} deletes of a prefix", stats.filtered_scans, stats.prefix_deletes));
        row("queries", stats.queries.to_string());
        row("backups", format!("{} copies of a partition", stats.closed_copies));
        row("change feed", format!("{} pages, {} events, {} resets", stats.feed_pages, stats.feed_events, stats.feed_resets));
        row("slow peers", format!("{} have stepped back", stats.step_backs));
        row("ring changes ended", stats.ring_changes.to_string());
        row("restarts from an old level", stats.old_level_restarts.to_string());
        row("retries", format!("{}; {} writes acknowledged on a retry", stats.retries, stats.retried));
        row(
            "reads checked",
            format!("{}; {} with conflicts, at most {} versions", self.reads, stats.conflicts, stats.versions_max),
        );
        row("keys with siblings at the end", self.siblings.to_string());
        row("dots tracked for durability", self.tracked_dots.to_string());
        for (fault, count) in &stats.faults {
            row(&format!("  fault: {fault}"), count.to_string());
        }
        row("seeds with violations", self.failures.len().to_string());
    }
}

impl Stats {
    fn add(&mut self, other: &Stats) {
        self.requests += other.requests;
        self.answered += other.answered;
        self.requests_healed += other.requests_healed;
        self.answered_healed += other.answered_healed;
        self.acked += other.acked;
        self.expiring += other.expiring;
        self.dropped += other.dropped;
        self.unknown += other.unknown;
        self.conflicts += other.conflicts;
        self.versions_max = self.versions_max.max(other.versions_max);
        self.retries += other.retries;
        self.ring_changes += other.ring_changes;
        self.old_level_restarts += other.old_level_restarts;
        self.transactions.add(&other.transactions);
        self.collection_reads += other.collection_reads;
        self.expiry_changes += other.expiry_changes;
        self.redis_requests += other.redis_requests;
        self.local_commands += other.local_commands;
        self.cut_off_commands += other.cut_off_commands;
        self.surviving_commands += other.surviving_commands;
        self.redis_replies += other.redis_replies;
        self.deliveries += other.deliveries;
        self.s3_taggings += other.s3_taggings;
        self.s3_expiries += other.s3_expiries;
        self.ordered_histories += other.ordered_histories;
        self.linearizable_histories += other.linearizable_histories;
        self.plain_replies_under_faults += other.plain_replies_under_faults;
        self.racing_reads_under_faults += other.racing_reads_under_faults;
        self.database_histories += other.database_histories;
        self.abandoned_in_pauses += other.abandoned_in_pauses;
        self.abandoned_in_cuts += other.abandoned_in_cuts;
        self.serial_jobs += other.serial_jobs;
        self.serial_evictions += other.serial_evictions;
        self.serial_refusals += other.serial_refusals;
        self.serial_pipelines += other.serial_pipelines;
        self.serial_invalidations += other.serial_invalidations;
        self.serial_field_expiries += other.serial_field_expiries;
        self.peeks += other.peeks;
        self.tentative_replies += other.tentative_replies;
        self.appends_in_ring_changes += other.appends_in_ring_changes;
        self.appends_after_lost_disks += other.appends_after_lost_disks;
        self.unsettled_in_blackouts += other.unsettled_in_blackouts;
        self.swaps_and_patches += other.swaps_and_patches;
        self.integer_increments += other.integer_increments;
        self.renewals += other.renewals;
        self.filtered_scans += other.filtered_scans;
        self.queries += other.queries;
        self.prefix_deletes += other.prefix_deletes;
        self.closed_copies += other.closed_copies;
        self.feed_pages += other.feed_pages;
        self.feed_events += other.feed_events;
        self.feed_resets += other.feed_resets;
        self.step_backs += other.step_backs;
        self.scans += other.scans;
        self.uploads += other.uploads;
        self.s3_writes += other.s3_writes;
        self.s3_completions += other.s3_completions;
        self.s3_reads += other.s3_reads;
        self.s3_listings += other.s3_listings;
        self.downloads += other.downloads;
        self.retried += other.retried;
        self.fallback_writes += other.fallback_writes;
        for (fault, count) in &other.faults {
            *self.faults.entry(fault.clone()).or_default() += count;
        }
    }
}
