//! The directory of a continuous backup: one sequence of [logs](crate::backup::log), and a file for each large object.
//!
//! | Module | Job |
//! |---|---|
//! | `recorder` | Appends to the logs, and continues them after a crash |
//! | `scan` | Reads consecutive logs as one stream |
//! | `moment` | Finds the checkpoint for a time |
//! | `state` | Turns the state at a checkpoint into an ordinary backup |
//! | `changes` | Tells each change of some keys, with its time |
//! | `period` | Finds what has changed between two times |
//! | `audit` | Verifies the logs and the objects |
//! | `pruning` | Finds the files that are no longer needed |

mod audit;
mod changes;
mod moment;
mod period;
mod pruning;
mod recorder;
mod scan;
mod state;
#[cfg(test)]
mod tests;

pub(super) use audit::Audit;
pub(super) use changes::Change;
pub(super) use period::{Differences, Period};
pub(super) use pruning::Pruning;
pub(super) use recorder::Recorder;
pub(super) use scan::SerialPart;
pub(super) use state::State;

use super::Exit;
use crate::backup::ReadError;
use crate::backup::log::{LogReader, LogStart, Scope};
use crate::cli::backup::summary::quoted;
use crate::cli::point_in_time::rfc3339;
use crate::message::Manifest;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

const LOG_SUFFIX: &str = ".log";
const NUMBER_DIGITS: usize = 10;
const OBJECTS: &str = "objects";

/// The logs that a directory had when it was opened.
#[derive(Clone, Debug)]
pub(in crate::cli) struct Directory {
    path: PathBuf,
    /// That of most logs.
    pub scope: Scope,
    /// By number. `None` if the start is unreadable, or has another scope.
    logs: BTreeMap<u64, Option<LogStart>>,
}

/// Why a directory cannot give what was asked for.
#[derive(Debug, thiserror::Error)]
pub(in crate::cli) enum DirectoryError {
    #[error("{0:?} {1}")]
    File(PathBuf, ReadError),
    #[error("{0:?} is missing")]
    Missing(PathBuf),
    #[error("{0:?} is from another backup")]
    Foreign(PathBuf),
    #[error("{0:?} does not have the length and the checksum of its large object")]
    Object(PathBuf),
    #[error("{0}; it has the value of {key}. `--verify` names the last time before the damage", key = quoted(.1))]
    OfKey(Box<DirectoryError>, Bytes),
    #[error("{0}; the last time before that damage which can be restored is {time}", time = rfc3339(*.1))]
    DamageAfter(Box<DirectoryError>, u64),
    #[error("{0:?} is no continuous backup: it has no logs of `henge backup --follow`")]
    NoLogs(PathBuf),
    #[error("the first base in {0:?} is not complete, so no time can be restored yet")]
    NoBase(PathBuf),
    #[error("the backup does not have the state at {}; {}", rfc3339(*time_ms), nearest_text(*earlier_ms, *later_ms))]
    Unrecorded { time_ms: u64, earlier_ms: Option<u64>, later_ms: Option<u64> },
    #[error("the backup has not reached {}; it has the changes up to {}", rfc3339(*time_ms), rfc3339(*as_of_ms))]
    Behind { time_ms: u64, as_of_ms: u64 },
    #[error(
        "the backup was stopped or behind, so it cannot tell which changes were made in that period; it can from {} to {}",
        rfc3339(*from_ms),
        rfc3339(*to_ms)
    )]
    Uncertain { from_ms: u64, to_ms: u64 },
}

impl Directory {
    /// Reads the start of each log. Files with other names are ignored.
    pub fn open(path: &Path) -> Result<Directory, DirectoryError> {
        let mut starts = BTreeMap::new();
        for number in log_numbers(path).map_err(|error| DirectoryError::File(path.into(), error.into()))? {
            starts.insert(number, open_log(path, number).map(|reader| reader.start().clone()));
        }
        // A follower is creating this log, or was killed while it did.
        if starts.values().last().is_some_and(|start| start.as_ref().is_err_and(DirectoryError::is_torn_end)) {
            starts.pop_last();
        }

        let scopes = Vec::from_iter(starts.values().flatten().map(|start| &start.scope));
        let count_of = |scope: &&Scope| scopes.iter().filter(|other| *other == scope).count();
        let Some(scope) = scopes.iter().copied().rev().max_by_key(count_of).cloned() else {
            return Err(starts.into_values().find_map(Result::err).unwrap_or_else(|| DirectoryError::NoLogs(path.into())));
        };
        let logs = starts.into_iter().map(|(number, start)| (number, start.ok().filter(|start| start.scope == scope))).collect();
        Ok(Directory { path: path.into(), scope, logs })
    }

    /// The file of a large object. Its name changes with its data, so a finished file is never written again.
    pub fn object_path(path: &Path, object: &Manifest) -> PathBuf {
        path.join(OBJECTS).join(format!("{}-{:016x}", object.id, object.checksum))
    }

    /// True if that file exists, and has the right length.
    pub fn has_object(path: &Path, object: &Manifest) -> bool {
        fs::metadata(Directory::object_path(path, object)).is_ok_and(|file| file.len() == object.length)
    }

    /// The starts of the logs in which a base begins, oldest first.
    fn bases(&self) -> impl DoubleEndedIterator<Item = &LogStart> {
        self.logs.iter().filter_map(|(number, start)| start.as_ref().filter(|start| start.base == *number))
    }

    fn last_number(&self) -> u64 {
        *self.logs.keys().last().expect("an open directory has a log")
    }
}

impl DirectoryError {
    /// True if the contents of the directory are wrong, and not the request or the machine.
    pub fn is_damage(&self) -> bool {
        use DirectoryError::{DamageAfter, File, Foreign, Missing, Object, OfKey};
        match self {
            File(_, error) => !matches!(error, ReadError::Io(_) | ReadError::Newer(..)),
            DamageAfter(cause, _) | OfKey(cause, _) => cause.is_damage(),
            _ => matches!(self, Missing(_) | Foreign(_) | Object(_)),
        }
    }

    fn is_torn_end(&self) -> bool {
        matches!(self, DirectoryError::File(_, ReadError::Unfinished(_)))
    }

    fn of_file(path: PathBuf, error: io::Error) -> DirectoryError {
        if error.kind() == io::ErrorKind::NotFound {
            DirectoryError::Missing(path)
        } else {
            DirectoryError::File(path, error.into())
        }
    }
}

impl From<DirectoryError> for Exit {
    fn from(error: DirectoryError) -> Exit {
        use DirectoryError::{Behind, NoBase, Uncertain, Unrecorded};
        let code = match error {
            _ if error.is_damage() => Exit::DAMAGED,
            NoBase(_) | Unrecorded { .. } | Behind { .. } | Uncertain { .. } => Exit::REFUSED,
            _ => Exit::USAGE,
        };
        Exit::new(code, error.to_string())
    }
}

fn nearest_text(earlier_ms: Option<u64>, later_ms: Option<u64>) -> String {
    match (earlier_ms.map(rfc3339), later_ms.map(rfc3339)) {
        (Some(earlier), Some(later)) => format!("the nearest times that it has are {earlier} and {later}"),
        (Some(earlier), None) => format!("its latest time is {earlier}"),
        (None, Some(later)) => format!("its earliest time is {later}"),
        (None, None) => "it has never caught up with its cluster".to_string(),
    }
}

fn log_path(directory: &Path, number: u64) -> PathBuf {
    directory.join(format!("{number:0NUMBER_DIGITS$}{LOG_SUFFIX}"))
}

/// In ascending order.
fn log_numbers(directory: &Path) -> io::Result<Vec<u64>> {
    let mut numbers = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let number = path.file_stem().and_then(|stem| stem.to_str()?.parse::<u32>().ok()).map(u64::from);
        numbers.extend(number.filter(|number| path == log_path(directory, *number)));
    }
    numbers.sort_unstable();
    Ok(numbers)
}

fn open_log(directory: &Path, number: u64) -> Result<LogReader<File>, DirectoryError> {
    let path = log_path(directory, number);
    let file = File::open(&path).map_err(|error| DirectoryError::of_file(path.clone(), error))?;
    match LogReader::open(file) {
        Ok(reader) if reader.start().number == number => Ok(reader),
        Ok(_) => Err(DirectoryError::Foreign(path)),
        Err(error) => Err(DirectoryError::File(path, error)),
    }
}
