//! The results of a load or a verification.

use super::{Exit, KeyName};
use crate::cli::layout::{nonzero, plural};
use crate::cli::libraries::LibraryReport;
use crate::cli::output::{bytes_text, eprint_line, print_line};
use crate::cli::serial_capacity::advised_memory;
use crate::cli::size::format_size;
use crate::cli::tally::Tally;
use crate::rdb;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::time::Instant;

/// Beyond this many, the keys of [`Findings`] are only counted.
const TRACKED_KEYS_MAX: usize = 1 << 16;

pub(super) struct Summary {
    pub is_verification: bool,
    started: Instant,
    /// With `--follow`, a key counts each time that it is read.
    pub keys: u64,
    /// Loaded, or found equal.
    pub matching: u64,
    /// The keys that a comparison did not have to write again.
    pub unchanged: u64,
    /// The labels of the keys that henge had before the load, and that it has overwritten.
    pub replaced: Tally<String>,
    /// The keys that the load wrote and a comparison missed at the source, if their names could not be listed.
    pub unconfirmed: u64,
    pub deleted: u64,
    pub expired: u64,
    pub shortened_expiries: u64,
    pub notes: Vec<String>,
    pub unsupported: Findings,
    pub rejected: Findings,
    pub mismatched: Findings,
    pub libraries: LibraryReport,
    /// The memory that the keys take in serial databases, if it is known.
    pub serial_memory_bytes: Option<u64>,
}

/// Keys that have a problem, each described once. A later copy of a key can end its problem.
#[derive(Default)]
pub(super) struct Findings {
    by_hash: BTreeMap<u64, String>,
    untracked: u64,
}

impl Findings {
    pub fn add(&mut self, key: &KeyName, reason: &str) {
        if self.by_hash.len() < TRACKED_KEYS_MAX || self.contains(key) {
            self.by_hash.insert(key.fingerprint(), format!("key {}: {reason}", key.label()));
        } else {
            self.untracked += 1;
        }
    }

    fn contains(&self, key: &KeyName) -> bool {
        !self.by_hash.is_empty() && self.by_hash.contains_key(&key.fingerprint())
    }

    fn remove(&mut self, key: &KeyName) {
        if !self.by_hash.is_empty() {
            self.by_hash.remove(&key.fingerprint());
        }
    }

    pub fn count(&self) -> u64 {
        self.by_hash.len() as u64 + self.untracked
    }

    pub fn tally(&self) -> Tally<String> {
        let mut descriptions = Vec::from_iter(self.by_hash.values());
        descriptions.sort();

        let mut tally = Tally::default();
        descriptions.into_iter().for_each(|description| tally.add(|| description.clone()));
        Tally { count: self.count(), ..tally }
    }

    pub fn json(&self) -> Json {
        json!({ "count": self.count(), "first": self.tally().first })
    }
}

impl Summary {
    pub fn new(is_verification: bool) -> Summary {
        Summary {
            is_verification,
            started: Instant::now(),
            keys: 0,
            matching: 0,
            unchanged: 0,
            replaced: Tally::default(),
            unconfirmed: 0,
            deleted: 0,
            expired: 0,
            shortened_expiries: 0,
            notes: Vec::new(),
            unsupported: Findings::default(),
            rejected: Findings::default(),
            mismatched: Findings::default(),
            libraries: LibraryReport::default(),
            serial_memory_bytes: None,
        }
    }

    /// Counts a key that has been read, and forgets the problems of its earlier versions.
    pub fn begin(&mut self, key: &KeyName) {
        self.keys += 1;
        self.unsupported.remove(key);
        self.rejected.remove(key);
        self.mismatched.remove(key);
    }

    /// Forgets the problems of all keys before they are read again, since some of those keys may be gone.
    ///
    /// Rejections remain, since a comparison does not repeat the deletion of a key that henge had before the load.
    pub fn forget_findings(&mut self) {
        self.unsupported = Findings::default();
        self.mismatched = Findings::default();
    }

    /// Adds a note, unless the summary already has it.
    pub fn note(&mut self, note: String) {
        if !self.notes.contains(&note) {
            self.notes.push(note);
        }
    }

    pub fn not_loaded(&self) -> u64 {
        self.unsupported.count() + self.rejected.count()
    }

    pub fn print_findings(&self) {
        self.replaced.print("replaced key", |label| format!("key {label}: replaced the value that henge had"));
        for findings in [&self.unsupported, &self.rejected, &self.mismatched] {
            findings.tally().print("key", String::clone);
        }
    }

    fn failures(&self) -> [(u64, &'static str); 4] {
        [
            (self.mismatched.count(), "mismatched"),
            (self.rejected.count(), "rejected"),
            (self.unsupported.count(), "unsupported"),
            (self.unconfirmed, "unconfirmed"),
        ]
    }

    pub fn print(&self, notes: &[String], input_error: Option<&rdb::Error>, is_json: bool) -> Result<(), Exit> {
        let seconds = self.started.elapsed().as_secs_f64();
        let mut notes = [notes, &self.notes].concat();
        if self.shortened_expiries > 0 {
            notes.push(format!(
                "{} with too distant an expiry will expire in the year 9999",
                plural(self.shortened_expiries, "key")
            ));
        }

        if is_json {
            return print_line(json!({
                "records": self.keys, if self.is_verification { "equal" } else { "acked" }: self.matching,
                "deleted": self.deleted, "expired": self.expired, "mismatched": self.mismatched.json(),
                "rejected": self.rejected.json(), "unsupported": self.unsupported.json(),
                "replaced": { "count": self.replaced.count, "first": self.replaced.first },
                "unchanged": self.unchanged, "unconfirmed": self.unconfirmed,
                "serial_memory_bytes": self.serial_memory_bytes, "libraries": self.libraries, "notes": notes,
                "input_error": input_error.map(ToString::to_string), "seconds": seconds,
            }));
        }

        print_notes(&notes);
        self.print_findings();
        self.libraries.print("created")?;

        let verb = if self.is_verification { "matched" } else { "acknowledged" };
        let successes =
            [(self.matching, verb), (self.unchanged, "unchanged"), (self.deleted, "deleted"), (self.expired, "expired")];
        let counts = nonzero(&[successes, self.failures()].concat()).unwrap_or_else(|| "none processed".into());
        let replaced = match self.replaced.count {
            0 => String::new(),
            count => format!("; replaced {} that henge already had", plural(count, "key")),
        };
        let memory = self.serial_memory_bytes.map(|bytes| {
            format!(". They take {}, and need a --memory of {}", bytes_text(bytes), format_size(advised_memory(bytes)))
        });
        print_line(format!("{}: {counts}{replaced}; {seconds:.1} s{}", plural(self.keys, "key"), memory.unwrap_or_default()))
    }

    /// Fails if any key or library has a problem.
    pub fn check(&self) -> Result<(), Exit> {
        match nonzero(&self.failures()) {
            None => self.libraries.check(),
            Some(failures) if self.is_verification => Err(Exit::new(Exit::REFUSED, format!("verification failed: {failures}"))),
            Some(failures) if self.mismatched.count() + self.unconfirmed > 0 => {
                let advice = "--verify names the keys that only henge has; delete those that came from this server";
                Err(Exit::new(Exit::REFUSED, format!("henge differs from the server: {failures}. {advice}")))
            }
            Some(_) => Err(Exit::new(Exit::REFUSED, format!("{} not loaded", plural(self.not_loaded(), "key")))),
        }
    }
}

pub(super) fn print_notes(notes: &[String]) {
    for note in notes {
        eprint_line(format!("note: {note}"));
    }
}
