//! `cargo sim mutants`: mutation testing. Each mutant in `henge::broken` breaks one rule of the store and must be detected by its
//! model or directed run, or by a random seed if it has neither; the report states which.
//!
//! Mutants exist only in builds with `--cfg henge_broken`. Any other build compiles that one (`sim::tooling::build`) and forwards
//! the command to it. Each mutant runs in its own process, so that a failed assertion also counts as detection.

use std::process::ExitCode;

#[cfg(henge_broken)]
pub use enabled::{mutants, replay_directed, with_mutant};
#[cfg(not(henge_broken))]
pub use forwarding::{mutants, replay_directed, with_mutant};

/// Options of `mutants`.
#[cfg_attr(not(henge_broken), expect(dead_code, reason = "the other build reads it, from the same command line"))]
pub struct MutantOptions {
    /// Maximum seeds for a mutant without a model or directed run.
    pub seeds: u64,
    /// The mutants to run; all if empty.
    pub only: Vec<String>,
    /// Run only the mutants that are detected within a few seeds.
    pub is_quick: bool,
    /// Time limit for starting mutants.
    pub seconds: Option<u64>,
    /// Index of the first mutant.
    pub first: usize,
    /// Print a JSON summary as the last line.
    pub json: bool,
}

#[cfg(not(henge_broken))]
mod forwarding {
    use super::{ExitCode, MutantOptions};
    use sim::tooling::build::Build;

    pub fn mutants(_: &MutantOptions) -> ExitCode {
        forward()
    }

    pub fn replay_directed(_: u64, _: &str) -> ExitCode {
        forward()
    }

    /// Runs `work`, or forwards the command to the mutant build if a mutant is given.
    pub fn with_mutant(mutant: Option<&str>, work: impl FnOnce() -> ExitCode) -> ExitCode {
        if mutant.is_some() { forward() } else { work() }
    }

    /// Reruns the command line in the mutant build.
    fn forward() -> ExitCode {
        let run = |built: Build| {
            let mut cargo = built.cargo_with_mutants("run");
            cargo.args(["--package", "sim", "--"]).args(std::env::args_os().skip(1)).status().map_err(|error| error.to_string())
        };
        match Build::current().and_then(run) {
            Ok(status) if status.success() => ExitCode::SUCCESS,
            Ok(_) => ExitCode::FAILURE,
            Err(error) => {
                eprintln!("cannot run cargo to build the mutants: {error}");
                ExitCode::FAILURE
            }
        }
    }
}

#[cfg(henge_broken)]
mod enabled {
    use super::{ExitCode, MutantOptions};
    use crate::cli::seeds::{cores, finish};
    use henge::broken::{Rule, break_rule};
    use rustix::process::Signal;
    use sim::model::{self, Failure};
    use sim::plan::EnvBug;
    use sim::runner::batch::{install_panic_hook, run_seeds};
    use sim::runner::case::run;
    use sim::runner::ledger::LedgerEntry;
    use sim::scenarios::directed::{DIRECTED, Directed};
    use std::os::unix::process::ExitStatusExt;
    use std::process::{Command, ExitStatus};
    use std::time::Instant;

    /// Seeds that must pass with no mutant enabled.
    const CLEAN_SEEDS: u64 = 200;
    /// Seeds per directed run.
    const DIRECTED_SEEDS: u64 = 3;
    /// Exit code after a panic on the main thread.
    const PANICKED: i32 = 101;
    /// Violation messages are truncated to this many characters.
    const MESSAGE_MAX: usize = 110;

    /// The gate's subset, chosen because a short directed run, a small model or the first few dozen seeds detect them.
    const QUICK: [&str; 184] = [
        "aborts_published",
        "absence_unconfirmed",
        "absolute_expiry_late",
        "ack_early",
        "add_context",
        "batch_unrecovered",
        "blind_delete",
        "chunk_unsynced",
        "clock_unreplayed",
        "commit_on_one",
        "context_unmerged",
        "copied_vote_counts",
        "copy_skipped",
        "counts_alone",
        "cover_half",
        "covers_unseen",
        "delete_before_probe",
        "dir_unsynced",
        "dots_wrap",
        "download_unleased",
        "early_takeover",
        "expire_all",
        "expire_revives",
        "expired_early",
        "expired_kept",
        "expiry_unpacked",
        "filled_patch",
        "former_proposer_ignored",
        "forward_twice",
        "gone_unreplayed",
        "identity_unsynced",
        "incarnation_unsent",
        "lease_uncapped",
        "merge_keeps",
        "never_retired",
        "no_start",
        "only_first_collects",
        "own_vote_optional",
        "patch_beside",
        "pays_once",
        "plain_overwrites",
        "preempted_rerun",
        "published_after_lease",
        "published_early",
        "read_ignores_ballot",
        "read_not_written_back",
        "read_one_less",
        "recovering_votes",
        "register_uncopied",
        "removal_unreplayed",
        "repair_bare",
        "repair_picks",
        "retired_unconfirmed",
        "retry_elsewhere",
        "retry_forgotten",
        "revoked_token_returns",
        "token_sync_one_way",
        "round_in_one_layout",
        "round_reads_locally",
        "seals_over_batch",
        "seen_touches",
        "session_unchecked",
        "sibling_object_ignored",
        "skip_seen",
        "stale_batch_accepted",
        "stand_in_absence",
        "stand_in_owner",
        "stand_in_removal",
        "standin_clock",
        "standing_unreplayed",
        "unrefuted",
        "values_missing",
        "vote_unsynced",
        "vv_only",
        "walk_skips",
        "zones_ignored",
        "distance_ignored",
        "scan_ignores_distance",
        "minority_write_locked",
        "minority_avoids_cut_off_owner",
        "increment_misses_local_string",
        "delete_trusts_sloppy_read",
        "minority_changes_expiry",
        "locked_read_of_one",
        "late_forward_runs",
        "forward_abandoned_early",
        "stale_counter_reclaimed",
        "inherited_expiry_unmarked",
        "inherited_expiry_reclaimed",
        "new_key_extends_old",
        "part_lacks_extension",
        "extension_restarts",
        "expiry_multiplies_copies",
        "increment_ignores_read",
        "ttl_misses_amounts",
        "expired_count_kept",
        "wrong_clock_coordinates",
        "hybrid_clock_stays_ahead",
        "block_ttl_by_local_clock",
        "script_time_local",
        "hybrid_clock_stands_still",
        "death_outweighs_heartbeats",
        "delta_unreplayed",
        "delta_keeps_removed",
        "delta_unhashed",
        "delta_read_early",
        "checkpoint_drops_deltas",
        "part_repairs",
        "part_written_back",
        "sample_unwitnessed",
        "expire_sloppy",
        "cancel_keeps_joint",
        "cancel_unsynced",
        "former_proposer_starved",
        "sloppy_read_kept",
        "cut_off_owner_writes",
        "sloppy_at_startup",
        "key_expires_early",
        "watched_read_sloppy",
        "watch_misses_creation",
        "watch_ignored",
        "exec_unguarded",
        "kept_expiry_earliest",
        "kept_expiry_stale",
        "persist_skips_members",
        "stale_sample_trusted",
        "pipeline_unordered",
        "watch_overtaken",
        "set_unlocked",
        "transaction_unlocked",
        "block_unlocked",
        "update_unlocked",
        "combined_replies_equal",
        "linearizable_read_plain",
        "linearizable_write_plain",
        "lock_shared_with_plain",
        "lock_first_key_only",
        "lock_one_layout",
        "lock_outlives_epoch",
        "lock_at_nearest_owner",
        "lock_waits_for_silent",
        "lock_without_clock",
        "lock_digest_unread",
        "delegation_without_clock",
        "delegate_keeps_clock",
        "early_transaction_unlocked",
        "offer_unlocked",
        "offer_digest_unread",
        "offer_outdated",
        "offer_forgotten",
        "offer_written_twice",
        "handover_times_out",
        "late_handover_runs",
        "value_hashes_unread",
        "own_value_hash_unread",
        "aborted_script_writes",
        "script_guards_types",
        "lock_server_clock_stale",
        "unconfirmed_snapshot",
        "impaired_owner_chosen",
        "scan_asks_stuck_owner",
        "chunk_waits_for_stuck_owner",
        "full_owner_fails_write",
        "late_member_trusted",
        "slow_disk_forgotten",
        "count_unconfirmed",
        "needed_hint_skipped",
        "checkpoint_steps_clean",
        "replacement_drops_unseen",
        "hint_deltas_ignored",
        "attributes_ungated",
        "assembly_capped",
        "completed_after_abort",
        "unused_parts_kept",
        "parts_share_chunks",
        "match_unguarded",
        "object_read_plain",
        "bucket_deleted_early",
        "bucket_unconfirmed",
        "placement_reused",
        "replicas_unswapped",
        "replicas_change_is_removal",
        "replicas_reset",
        "former_owner_counts",
    ];
    /// Seed limit for the mutants in `QUICK`.
    const QUICK_SEEDS: u64 = 200;

    pub fn mutants(options: &MutantOptions) -> ExitCode {
        match &options.only[..] {
            [name] if !options.json => run_one(name, options.seeds),
            _ => run_each(options),
        }
    }

    /// Runs `work` with the given mutant enabled.
    pub fn with_mutant(mutant: Option<&str>, work: impl FnOnce() -> ExitCode) -> ExitCode {
        let Some(name) = mutant else { return work() };
        let Ok(rule) = parse_rule(name) else { return unknown(name) };
        break_rule(rule);
        work()
    }

    pub fn replay_directed(seed: u64, name: &str) -> ExitCode {
        let Ok(rule) = parse_rule(name) else { return unknown(name) };
        break_rule(rule);
        let Some(directed) = DIRECTED.iter().find(|directed| Some(directed.rule) == rule) else {
            eprintln!("the mutant {name} has no directed run");
            return ExitCode::from(2);
        };
        let violations = (directed.run)(seed, true);
        violations.iter().for_each(|violation| println!("VIOLATED {violation}"));
        if violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    }

    fn parse_rule(name: &str) -> Result<Option<Rule>, ()> {
        match Rule::ALL.iter().find(|(known, ..)| *known == name) {
            Some((.., rule)) => Ok(Some(*rule)),
            None if name == "none" => Ok(None),
            None => Err(()),
        }
    }

    fn module_of(name: &str) -> &'static str {
        Rule::ALL.iter().find(|(known, ..)| *known == name).map_or("", |(_, module, _)| module)
    }

    fn unknown(name: &str) -> ExitCode {
        let known: Vec<&str> = Rule::ALL.iter().map(|(name, ..)| *name).collect();
        eprintln!("unknown mutant {name:?}; expected one of: {}, none", known.join(", "));
        ExitCode::from(2)
    }

    /// Runs each mutant in its own process.
    fn run_each(options: &MutantOptions) -> ExitCode {
        let Ok(program) = std::env::current_exe() else {
            eprintln!("cannot locate the current executable");
            return ExitCode::FAILURE;
        };
        let started = Instant::now();
        let chosen: Vec<&str> = match (&options.only[..], options.is_quick) {
            ([], false) => Rule::ALL.iter().map(|(name, ..)| *name).collect(),
            ([], true) => QUICK.to_vec(),
            (only, _) => only.iter().map(String::as_str).filter(|name| *name != "none").collect(),
        };
        let seeds = if options.is_quick { QUICK_SEEDS } else { options.seeds }.to_string();
        let first = options.first.checked_rem(chosen.len()).unwrap_or_default();
        let order = chosen[first..].iter().chain(&chosen[..first]).copied();
        let mut line = LedgerEntry::default();
        println!("| mutant | module | found by | seeds | seconds | violation |\n|---|---|---|---|---|---|");
        for name in std::iter::once("none").chain(order) {
            if options.seconds.is_some_and(|seconds| started.elapsed().as_secs() >= seconds) {
                break;
            }
            let output = Command::new(&program).args(["mutants", "--only", name, "--seeds", &seeds]).output();
            let Ok(output) = output else {
                line.add_violations([format!("cannot start a process for {name}")]);
                break;
            };
            print!("{}", String::from_utf8_lossy(&output.stdout));
            let stderr = String::from_utf8_lossy(&output.stderr);
            let is_found_by_assertion = name != "none" && has_panicked(output.status);
            if is_found_by_assertion {
                println!("{}", panic_row(name, &stderr));
            }
            let is_valid = output.status.success() || is_found_by_assertion;
            line.planted_tried += u64::from(name != "none");
            line.planted_found += u64::from(name != "none" && is_valid);
            if !is_valid {
                eprint!("{stderr}");
                line.add_violations([match name {
                    name if output.status.signal().is_some() => format!("the process for {name} ended with {}", output.status),
                    "none" => "the control failed: a violation occurred without a mutant".to_string(),
                    name => format!("the mutant {name} was not found"),
                }]);
            }
        }
        line.seconds = started.elapsed().as_secs();
        println!("\n{} of {} mutants found", line.planted_found, line.planted_tried);
        finish(&line, &line.violated, options.json)
    }

    /// A release build aborts on a panic. Other signals, such as an out-of-memory kill, say nothing about the mutant.
    fn has_panicked(status: ExitStatus) -> bool {
        status.code() == Some(PANICKED) || status.signal() == Some(Signal::ABORT.as_raw())
    }

    fn panic_row(name: &str, stderr: &str) -> String {
        let seed = stderr.lines().find_map(|line| line.strip_prefix("seed ")?.split(' ').next()?.parse::<u64>().ok());
        let module = module_of(name);
        match seed {
            Some(seed) => format!("| {name} | {module} | seed {seed} | {} | | an assertion fails |", seed + 1),
            None => format!("| {name} | {module} | an assertion | | | |"),
        }
    }

    fn run_one(name: &str, seeds: u64) -> ExitCode {
        let Ok(rule) = parse_rule(name) else { return unknown(name) };
        break_rule(rule);
        install_panic_hook(EnvBug::None);
        let Some(rule) = rule else { return run_control(seeds.min(CLEAN_SEEDS)) };
        let model = model::MUTANTS.iter().find(|(known, _)| *known == rule);
        let mut runs = DIRECTED.iter().filter(|directed| directed.rule == rule).peekable();
        let is_found = match (model, runs.peek()) {
            (None, None) => search_seeds(name, rule, seeds),
            _ => runs.all(|directed| run_directed(name, directed)) && model.is_none_or(|(_, case)| run_model(name, case)),
        };
        if is_found { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    }

    /// Prints the row for a directed run, and returns whether it detects the mutant.
    fn run_directed(name: &str, directed: &Directed) -> bool {
        let started = Instant::now();
        let found = (0..DIRECTED_SEEDS).find_map(|seed| Some((seed, (directed.run)(seed, false).into_iter().next()?)));
        let (module, seconds) = (module_of(name), started.elapsed().as_secs_f64());
        let Some((seed, violation)) = found.filter(|(_, violation)| violation.oracle != "scenario") else {
            println!("| {name} | {module} | NOT by its directed run: {} | | {seconds:.1} | |", directed.name);
            return false;
        };
        let description = truncate(&violation.to_string());
        println!("| {name} | {module} | directed, seed {seed}: {} | | {seconds:.1} | {description} |", directed.name);
        true
    }

    /// Prints the row for a search of random seeds, and returns whether one detects the mutant.
    fn search_seeds(name: &str, rule: Rule, seeds: u64) -> bool {
        let started = Instant::now();
        let found = first_detection(rule, seeds);
        let (module, seconds) = (module_of(name), started.elapsed().as_secs_f64());
        let Some((seed, description)) = found else {
            println!("| {name} | {module} | NOT FOUND | none of {seeds} | {seconds:.1} | |");
            return false;
        };
        println!("| {name} | {module} | seed {seed} | {} | {seconds:.1} | {} |", seed + 1, truncate(&description));
        true
    }

    fn run_model(name: &str, case: &str) -> bool {
        let started = Instant::now();
        let result = model::cases().iter().find(|known| known.name == case).map(model::Case::run);
        let (module, seconds) = (module_of(name), started.elapsed().as_secs_f64());
        let Some(Err(Failure::Counterexample(property, _))) = result else {
            println!("| {name} | {module} | NOT by the model {case} | | {seconds:.1} | |");
            return false;
        };
        println!("| {name} | {module} | model {case} | | {seconds:.1} | {property} |");
        true
    }

    /// The first seed that detects the mutant, and its violation. Skips seeds that also fail without the mutant.
    fn first_detection(rule: Rule, seeds: u64) -> Option<(u64, String)> {
        let mut first = 0;
        loop {
            let summary = run_seeds(first..seeds, cores(), EnvBug::None, false, true);
            let (seed, violations) = summary.failures.first_key_value()?;
            break_rule(None);
            let is_clean = run(*seed, EnvBug::None, false).violations.is_empty();
            break_rule(Some(rule));
            if is_clean {
                return Some((*seed, violations[0].clone()));
            }
            eprintln!("seed {seed} fails without a mutant");
            first = seed + 1;
        }
    }

    /// The control: seeds and directed runs must pass with no mutant enabled.
    fn run_control(seeds: u64) -> ExitCode {
        let started = Instant::now();
        let summary = run_seeds(0..seeds, cores(), EnvBug::None, false, true);
        let in_directed = DIRECTED.iter().flat_map(|directed| {
            let violations = (0..DIRECTED_SEEDS).flat_map(|seed| (directed.run)(seed, false));
            violations.map(|violation| format!("{}: {violation}", directed.name))
        });
        let in_seeds = summary.failures.iter().map(|(seed, violations)| format!("seed {seed}: {}", violations[0]));
        let failures: Vec<String> = in_seeds.chain(in_directed).collect();
        let description = failures.first().map(|description| truncate(description)).unwrap_or_default();
        let seconds = started.elapsed().as_secs_f64();
        let is_clean = failures.is_empty();
        println!("| none | | {} | {seeds} | {seconds:.1} | {description} |", if is_clean { "no violations" } else { "FOUND" });
        if is_clean { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    }

    fn truncate(description: &str) -> String {
        let description = description.lines().next().unwrap_or_default().replace('|', "/");
        match description.char_indices().nth(MESSAGE_MAX) {
            Some((end, _)) => format!("{}…", &description[..end]),
            None => description,
        }
    }
}
