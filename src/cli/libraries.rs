//! Reads and writes the function libraries of a running cluster, for `backup`, `export`, `load` and `restore`.

use super::Exit;
use super::layout::nonzero;
use super::output::{eprint_line, print_line};
use super::patience::Patience;
use crate::client::Client;
use crate::message::{Failure, FailureKind, Quorum, RestoreMode};
use crate::ops::libraries::{self, Libraries};
use crate::ops::redis::script::functions::{install, library_name};
use crate::wire::escaped;
use bytes::Bytes;
use serde::Serialize;
use std::collections::BTreeMap;

/// The outcome of a command for each library, by name.
#[derive(Default, Serialize)]
pub(super) struct LibraryReport(BTreeMap<String, LibraryResult>);

#[derive(Clone, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
enum LibraryResult {
    Created,
    Replaced,
    Unchanged,
    /// The cluster has another source under that name, and keeps it.
    Conflict,
    /// The token may not change libraries.
    Skipped,
    /// A verification has not found this source.
    Mismatched,
    Rejected(String),
}

/// The sources of all libraries. With a number for `r`, this needs no majority.
pub(super) async fn read_sources(client: &Client, patience: &Patience, r: Quorum) -> Result<Vec<Bytes>, Failure> {
    let libraries = patience.retry(|| libraries::read_from(client, r)).await?;
    Ok(libraries.sources.into_values().collect())
}

impl LibraryReport {
    /// Reports what a new cluster would do with these libraries. Fails if they are too large together.
    pub fn survey(sources: &[Bytes]) -> Result<LibraryReport, String> {
        let mut libraries = Libraries::default();
        let report = merge(&mut libraries, sources, RestoreMode::Replace);
        libraries.encode().map(|_| report).map_err(|failure| failure.to_string())
    }

    /// Compares these libraries with those of the cluster.
    pub async fn verify(client: &Client, patience: &Patience, sources: &[Bytes]) -> Result<LibraryReport, Failure> {
        let stored = read_sources(client, patience, Quorum::Default).await?;
        let compare = |source| if stored.contains(source) { LibraryResult::Unchanged } else { LibraryResult::Mismatched };
        Ok(LibraryReport(sources.iter().map(|source| (label(source), compare(source))).collect()))
    }

    /// Reports what [`LibraryReport::write`] would do.
    pub async fn preview(
        client: &Client,
        patience: &Patience,
        sources: &[Bytes],
        outdated: &[Bytes],
        mode: RestoreMode,
    ) -> Result<LibraryReport, Failure> {
        let (_, mut libraries) = patience.retry(|| libraries::read(client)).await?;
        Ok(replace(&mut libraries, sources, outdated, mode))
    }

    /// Adds libraries to those of the cluster in one transaction. It first deletes those that have one of the `outdated` sources.
    pub async fn write(
        client: &Client,
        patience: &Patience,
        sources: &[Bytes],
        outdated: &[Bytes],
        mode: RestoreMode,
    ) -> Result<LibraryReport, Failure> {
        let attempt = || async {
            let (version, before) = libraries::read(client).await?;
            let mut after = before.clone();
            let report = replace(&mut after, sources, outdated, mode);
            if after == before {
                return Ok(report);
            }

            match libraries::swap(client, &version, &after).await {
                Ok(true) => Ok(report),
                Ok(false) => Err(Failure::new(FailureKind::Overloaded, "other clients keep changing the function libraries")),
                Err(failure) if failure.is_permission_denied() => Ok(report.undone(&LibraryResult::Skipped)),
                Err(failure) if failure.kind == FailureKind::BadRequest => {
                    Ok(report.undone(&LibraryResult::Rejected(failure.to_string())))
                }
                Err(failure) => Err(failure),
            }
        };
        patience.retry(attempt).await
    }

    /// The report after its changes have failed for this reason.
    fn undone(mut self, reason: &LibraryResult) -> LibraryReport {
        for result in self.0.values_mut().filter(|result| result.is_change()) {
            *result = reason.clone();
        }
        self
    }

    /// Continues the report with that of a second copy from the same source.
    pub fn update(&mut self, mut later: LibraryReport) {
        for (name, result) in &mut later.0 {
            if let Some(earlier) = self.0.get(name)
                && earlier.is_change()
                && (result.is_change() || *result == LibraryResult::Unchanged)
            {
                *result = earlier.clone();
            }
        }
        *self = later;
    }

    /// Prints the libraries that need attention, and the counts. Prints nothing if there are no libraries.
    pub fn print(&self, created_label: &'static str) -> Result<(), Exit> {
        for (name, result) in &self.0 {
            let problem = match result {
                LibraryResult::Created | LibraryResult::Unchanged => continue,
                LibraryResult::Replaced => "replaced the source that henge had",
                LibraryResult::Conflict => "exists with another source",
                LibraryResult::Skipped => "left out, since changing a library needs a token with write rights on all keys",
                LibraryResult::Mismatched => "not found, or it has another source",
                LibraryResult::Rejected(reason) => reason,
            };
            eprint_line(format!("function library {name}: {}", escaped(problem)));
        }

        let counts = nonzero(&[
            (self.count(&LibraryResult::Created), created_label),
            (self.count(&LibraryResult::Replaced), "replaced"),
            (self.count(&LibraryResult::Unchanged), "matching"),
            (self.count(&LibraryResult::Conflict), "kept with another source"),
            (self.count(&LibraryResult::Skipped), "left out"),
            (self.count(&LibraryResult::Mismatched), "mismatched"),
            (self.rejected(), "rejected"),
        ]);
        counts.map_or(Ok(()), |counts| print_line(format!("function libraries: {counts}")))
    }

    fn count(&self, wanted: &LibraryResult) -> u64 {
        self.0.values().filter(|result| *result == wanted).count() as u64
    }

    pub fn rejected(&self) -> u64 {
        self.0.values().filter(|result| matches!(result, LibraryResult::Rejected(_))).count() as u64
    }

    /// Fails if the cluster lacks a library. One that is skipped does not count, so that a limited token can move its own keys.
    pub fn check(&self) -> Result<(), Exit> {
        if self.rejected() > 0 {
            return Err(Exit::new(Exit::REFUSED, "not all function libraries could be stored"));
        }
        if self.count(&LibraryResult::Mismatched) > 0 {
            return Err(Exit::new(Exit::REFUSED, "verification failed: the function libraries differ"));
        }
        if self.count(&LibraryResult::Conflict) > 0 {
            let message = "not all function libraries were restored: use --overwrite to replace existing ones";
            return Err(Exit::new(Exit::CONDITION_FAILED, message));
        }
        Ok(())
    }
}

impl LibraryResult {
    fn is_change(&self) -> bool {
        matches!(self, LibraryResult::Created | LibraryResult::Replaced)
    }
}

fn label(source: &[u8]) -> String {
    library_name(source).unwrap_or_else(|| {
        let first_line = source.split(|byte| *byte == b'\n').next().unwrap_or_default();
        format!("\"{}\"", first_line[..first_line.len().min(64)].escape_ascii())
    })
}

/// Like [`merge`], after deleting the libraries that have one of the `outdated` sources.
fn replace(libraries: &mut Libraries, sources: &[Bytes], outdated: &[Bytes], mode: RestoreMode) -> LibraryReport {
    libraries.sources.retain(|_, source| !outdated.contains(source));
    merge(libraries, sources, mode)
}

/// Validates the sources, and adds them to `libraries`.
fn merge(libraries: &mut Libraries, sources: &[Bytes], mode: RestoreMode) -> LibraryReport {
    let mut results = BTreeMap::new();
    let mut pending = Vec::new();
    for source in sources {
        let name = label(source);
        match libraries.sources.get(&name) {
            Some(stored) if stored == source => _ = results.insert(name, LibraryResult::Unchanged),
            Some(_) if mode == RestoreMode::Keep => _ = results.insert(name, LibraryResult::Conflict),
            Some(_) => pending.push((name, source, LibraryResult::Replaced)),
            None => pending.push((name, source, LibraryResult::Created)),
        }
    }

    let changed = Vec::from_iter(pending.iter().map(|(_, source, _)| Bytes::clone(source)));
    for ((name, _, success), installed) in pending.into_iter().zip(install(libraries, &changed)) {
        results.insert(name, installed.map_or_else(LibraryResult::Rejected, |()| success));
    }
    LibraryReport(results)
}
