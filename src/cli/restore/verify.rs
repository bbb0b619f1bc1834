//! `henge restore --verify`: checks a backup without a cluster.

use super::source::BackupFile;
use super::{check_whole, unreadable};
use crate::backup::{ReadError, Reader, Record};
use crate::cli::backup::summary::{self, Summary, quoted};
use crate::cli::directory::{Audit, Directory};
use crate::cli::point_in_time::rfc3339;
use crate::cli::why::time_text;
use crate::cli::{Exit, output};
use serde_json::json;
use std::io::Read;
use std::path::Path;

pub(super) fn of_file(BackupFile { name, file, length, .. }: BackupFile, json: bool) -> Result<(), Exit> {
    report_verified(&name, verify(summary::progress(length).wrap_read(file)), json)
}

pub(super) fn of_directory(path: &Path, json: bool) -> Result<(), Exit> {
    let progress = summary::progress(None).with_message("checking");
    let verified = Directory::open(path).and_then(|directory| Ok((directory.verify()?, directory.scope.cluster)));
    progress.finish_and_clear();

    let (Audit { spans, last, .. }, cluster) = match verified {
        Ok(verified) => verified,
        Err(error) if json => {
            let state = if error.is_damage() { "damaged" } else { "unreadable" };
            output::print_line(json!({ "state": state, "error": error.to_string(), "backup": null }))?;
            return Err(error.into());
        }
        Err(error) => return Err(error.into()),
    };

    if json {
        let spans = Vec::from_iter(spans.iter().map(|span| json!({ "from_ms": span.start(), "to_ms": span.end() })));
        return output::print_line(
            json!({ "state": "whole", "cluster": cluster.to_string(), "as_of_ms": last.as_of_ms, "times": spans }),
        );
    }
    let spans = Vec::from_iter(spans.iter().map(|span| format!("from {} to {}", rfc3339(*span.start()), rfc3339(*span.end()))));
    output::print_line(format!("{path:?} is whole: it can restore cluster {cluster} {}", spans.join(", and ")))
}

fn verify(input: impl Read) -> Result<Summary, ReadError> {
    let mut reader = Reader::open(input)?;
    loop {
        match reader.read()? {
            Record::Key { key, snapshot, .. } => {
                snapshot.validate().map_err(|error| reader.damaged(format!("key {}: {error}", quoted(&key))))?
            }
            Record::Data(_) | Record::Cancel => {}
            Record::End(totals, losses) => return Ok(Summary::of(&reader, totals, losses)),
        }
    }
}

fn report_verified(name: &str, verified: Result<Summary, ReadError>, json: bool) -> Result<(), Exit> {
    let state = match &verified {
        Ok(summary) if summary.losses().is_none() => "whole",
        Ok(_) => "partial",
        Err(ReadError::Unfinished(_)) => "unfinished",
        Err(ReadError::Damaged { .. } | ReadError::NotABackup) => "damaged",
        Err(_) => "unreadable",
    };

    match &verified {
        Ok(summary) if json => output::print_line(summary.json(json!({ "state": state })))?,
        Err(error) if json => output::print_line(json!({ "state": state, "error": format!("{name} {error}"), "backup": null }))?,
        Ok(summary @ Summary { origin, .. }) => {
            let time = time_text(origin.started_ms);
            output::print_line(format!(
                "{name} is {state}: {}; taken at {time} from cluster {}",
                summary.contents(),
                origin.cluster
            ))?;
        }
        Err(_) => {}
    }
    check_whole(name, &verified.map_err(|error| unreadable(name, &error))?)
}
