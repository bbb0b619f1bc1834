//! Counts and reports what a restore did with each key.

use crate::cli::backup::summary::{KEYS_LISTED, Summary, is_milestone, quoted};
use crate::cli::layout::{nonzero, plural};
use crate::cli::libraries::LibraryReport;
use crate::cli::{Exit, output};
use crate::message::{DatabaseId, Failure, Restored};
use indicatif::ProgressBar;
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;

pub(super) struct Tally {
    progress: ProgressBar,
    is_dry_run: bool,
    json: bool,
    /// Indexed by [`Restored`].
    counts: [u64; 6],
    rejected: u64,
    first_conflicts: Vec<Vec<u8>>,
    first_rejected: Vec<(Vec<u8>, Failure)>,
    /// The databases that are not selected, but have keys with the prefix.
    pub other_databases: BTreeSet<DatabaseId>,
    pub libraries: LibraryReport,
}

impl Tally {
    pub fn new(progress: &ProgressBar, is_dry_run: bool, json: bool) -> Tally {
        Tally {
            progress: progress.clone(),
            is_dry_run,
            json,
            counts: [0; 6],
            rejected: 0,
            first_conflicts: Vec::new(),
            first_rejected: Vec::new(),
            other_databases: BTreeSet::new(),
            libraries: LibraryReport::default(),
        }
    }

    pub fn add(&mut self, key: &[u8], result: Result<Restored, Failure>) {
        if let Ok(restored) = result {
            self.list(key, restored, false);
        }
        self.count(key, result);
    }

    pub fn add_serial(&mut self, key: &[u8], restored: Restored) {
        self.list(key, restored, true);
        self.count(key, Ok(restored));
    }

    /// Prints a line of a dry run.
    fn list(&self, key: &[u8], restored: Restored, is_serial: bool) {
        let action = match restored {
            _ if !self.is_dry_run => return,
            Restored::Created => "create",
            Restored::Replaced => "replace",
            Restored::Deleted => "delete",
            Restored::Conflict => "conflict",
            Restored::Unchanged | Restored::Expired => return,
        };
        let line = if self.json {
            output::with_key(json!({ "action": action, "serial": is_serial }), key).to_string()
        } else {
            format!("{action:8} {}{}", quoted(key), if is_serial { " (serial)" } else { "" })
        };
        // The summary reports an output that fails.
        _ = self.progress.suspend(|| output::print_line(line));
    }

    fn count(&mut self, key: &[u8], result: Result<Restored, Failure>) {
        match &result {
            Ok(restored) => self.counts[*restored as usize] += 1,
            Err(_) => self.rejected += 1,
        }

        match result {
            Ok(Restored::Conflict) if self.first_conflicts.len() < KEYS_LISTED => self.first_conflicts.push(key.into()),
            Err(failure) if self.first_rejected.len() < KEYS_LISTED => self.first_rejected.push((key.into(), failure)),
            _ => {}
        }

        if is_milestone(self.keys()) {
            self.progress.set_message(plural(self.keys(), "key"));
        }
    }

    /// Prints a note at once, above the progress bar.
    pub fn note(&self, text: String) {
        self.progress.suspend(|| output::eprint_line(format!("note: {text}")));
    }

    /// Prints the counts and the first keys that were not restored. `summary` is present if the whole backup was processed.
    pub fn print(&self, summary: Option<&Summary>, elapsed: Duration) -> Result<(), Exit> {
        let [created, replaced, unchanged, conflicts, expired, deleted] = self.counts;
        let seconds = elapsed.as_secs_f64();

        if self.json {
            let conflicting_keys: Vec<String> = self.first_conflicts.iter().map(|key| output::key_text(key)).collect();
            let rejection = |(key, failure): &(Vec<u8>, Failure)| output::with_key(json!({ "reason": failure.message }), key);
            let line = json!({
                "created": created, "replaced": replaced, "unchanged": unchanged, "conflicts": conflicts, "expired": expired,
                "rejected": self.rejected, "conflicting_keys": conflicting_keys, "finished": summary.is_some(), "seconds": seconds,
                "rejected_keys": self.first_rejected.iter().map(rejection).collect::<Vec<_>>(), "backup": null,
                "libraries": self.libraries, "deleted": deleted, "dry_run": self.is_dry_run,
                "conflicting_dbs": self.first_conflicts.iter().map(|key| DatabaseId::of(key).index()).collect::<Vec<_>>(),
            });
            return output::print_line(summary.map_or_else(|| line.to_string(), |summary| summary.json(line.clone())));
        }

        for key in self.first_conflicts.iter().filter(|_| !self.is_dry_run) {
            output::eprint_line(format!("key {} exists with other contents", quoted(key)));
        }
        for (key, failure) in &self.first_rejected {
            output::eprint_line(format!("key {}: {failure}", quoted(key)));
        }

        self.libraries.print("created")?;

        let counts = nonzero(&[
            (created, "created"),
            (replaced, "replaced"),
            (deleted, "deleted"),
            (unchanged, "already matching"),
            (conflicts, "kept with other contents"),
            (expired, "expired since the backup"),
            (self.rejected, "rejected"),
        ]);
        let counts = counts.map_or_else(String::new, |counts| format!(": {counts}"));
        let label = if self.is_dry_run { "dry run, nothing was written; " } else { "" };
        output::print_line(format!("{label}{}{counts}; {seconds:.1} s", plural(self.keys(), "key")))
    }

    /// Fails unless every key and library now matches the backup.
    pub fn check(&self) -> Result<(), Exit> {
        match (self.rejected, self.counts[Restored::Conflict as usize]) {
            (0, _) if self.is_dry_run => Ok(()),
            (0, 0) => self.libraries.check(),
            (0, conflicts) => {
                let message = format!("{} not restored: use --overwrite to replace existing keys", plural(conflicts, "key"));
                Err(Exit::new(Exit::CONDITION_FAILED, message))
            }
            (rejected, _) => Err(Exit::new(Exit::REFUSED, format!("the cluster rejected {}", plural(rejected, "key")))),
        }
    }

    pub fn keys(&self) -> u64 {
        self.counts.iter().sum::<u64>() + self.rejected
    }
}
