//! Opens what a restore reads: a file, standard input, or the directory of a continuous backup.

use super::bookmark::FileCursor;
use super::{append, unreadable};
use crate::backup::{ReadError, check_blocks};
use crate::cli::backup::summary;
use crate::cli::clock::RemoteClock;
use crate::cli::directory::{Differences, Directory, DirectoryError, Period, State};
use crate::cli::key_filter::KeyFilter;
use crate::cli::layout::plural;
use crate::cli::point_in_time::{PointInTime, rfc3339};
use crate::cli::{Exit, output};
use bytes::Bytes;
use std::fs::File;
use std::io::{self, IsTerminal, Read, Seek};
use std::os::fd::AsFd;
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::task::spawn_blocking;

/// An undo up to the present waits this long for the backup to get there.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
const CATCH_UP_POLL: Duration = Duration::from_millis(250);

/// A backup file, or a stream.
pub(in crate::cli) struct BackupFile {
    pub name: String,
    pub file: File,
    /// Present for a regular file.
    pub length: Option<u64>,
    is_stdin: bool,
}

/// A backup that is ready to be restored.
pub(super) struct Source {
    pub name: String,
    pub input: Box<dyn Read + Send>,
    pub length: Option<u64>,
    pub cursor: Option<FileCursor>,
    /// Present for an undo, whose input has only the keys to put back.
    pub differences: Option<Differences>,
}

impl BackupFile {
    /// `-` is standard input.
    pub fn open(path: &Path) -> Result<BackupFile, Exit> {
        let is_stdin = path == Path::new("-");
        if is_stdin && io::stdin().is_terminal() {
            return Err(Exit::new(Exit::USAGE, "standard input is a terminal; pipe a backup to it, or name a file"));
        }

        let name = if is_stdin { "standard input".to_string() } else { format!("{path:?}") };
        let file = if is_stdin { io::stdin().as_fd().try_clone_to_owned().map(File::from) } else { File::open(path) };
        let file = file.map_err(|error| unreadable(&name, &error.into()))?;
        let length = file.metadata().ok().filter(|metadata| metadata.is_file()).map(|metadata| metadata.len());
        Ok(BackupFile { name, file, length, is_stdin })
    }
}

impl Source {
    pub async fn of_file(BackupFile { name, file, length, is_stdin }: BackupFile) -> Result<Source, Exit> {
        let file = if length.is_some() && !is_stdin { check_first(file, length, &name).await? } else { file };
        let cursor = length.map(|_| FileCursor::new(&file)).transpose().map_err(|error| unreadable(&name, &error.into()))?;
        Ok(Source { name, input: Box::new(file), length, cursor, differences: None })
    }

    /// The state at a time, or the latest.
    pub async fn of_state(path: &Path, time_ms: Option<u64>, filter: KeyFilter) -> Result<Source, Exit> {
        let state = read_directory(path, move |directory| directory.state(time_ms, &filter)).await?;
        output::eprint_line(format!("note: this state has every write up to {}", rfc3339(state.checkpoint.as_of_ms)));
        Source::new(path, state, None)
    }

    /// The keys that have changed in a period, as they were at its start.
    pub async fn of_period(
        path: &Path,
        [from, to]: [PointInTime; 2],
        filter: &KeyFilter,
        clock: RemoteClock,
    ) -> Result<Source, Exit> {
        let now_ms = clock.earliest_ms();
        let (from_ms, to_ms) = (from.resolve(now_ms), to.resolve(now_ms));
        if from_ms > to_ms {
            return Err(Exit::new(
                Exit::USAGE,
                format!("the period begins at {}, after its end at {}", rfc3339(from_ms), rfc3339(to_ms)),
            ));
        }

        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        let is_recent = to_ms.abs_diff(now_ms) < CATCH_UP_TIMEOUT.as_millis() as u64;
        loop {
            let filter = filter.clone();
            match read_directory(path, move |directory| directory.period(from_ms..=to_ms, &filter, now_ms)).await {
                Ok(Period { earlier, differences, doubtful }) => {
                    note_doubts(&doubtful);
                    return Source::new(path, earlier, Some(differences));
                }
                Err(DirectoryError::Behind { .. }) if is_recent && Instant::now() < deadline => {
                    tokio::time::sleep(CATCH_UP_POLL).await
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    fn new(path: &Path, state: State, differences: Option<Differences>) -> Result<Source, Exit> {
        let name = format!("{path:?}");
        let input = Box::new(state.into_backup().map_err(|error| unreadable(&name, &error.into()))?);
        Ok(Source { name, input, length: None, cursor: None, differences })
    }
}

fn note_doubts(keys: &[Bytes]) {
    const NAMES_MAX: usize = 5;
    if !keys.is_empty() {
        let names = Vec::from_iter(keys.iter().take(NAMES_MAX).map(|key| summary::quoted(key))).join(", ");
        let (count, rest) = (plural(keys.len() as u64, "key"), if keys.len() > NAMES_MAX { ", …" } else { "" });
        let doubt = "a delete or a new TTL has no exact time, and counts as within the period if it may be";
        output::eprint_line(format!("note: {doubt}; that concerns {count}: {names}{rest}"));
    }
}

/// Runs on another thread, so that the connections to the cluster stay alive.
async fn read_directory<T: Send + 'static>(
    path: &Path,
    read: impl FnOnce(Directory) -> Result<T, DirectoryError> + Send + 'static,
) -> Result<T, DirectoryError> {
    let _progress = summary::progress(None).with_message("checking");
    let owned = path.to_owned();
    let result = spawn_blocking(move || read(Directory::open(&owned)?)).await;
    result.map_err(|error| DirectoryError::File(path.into(), io::Error::other(error).into()))?
}

/// Reads a file once before restoring it, so that a damaged one changes nothing.
async fn check_first(mut file: File, length: Option<u64>, name: &str) -> Result<File, Exit> {
    let progress = summary::progress(length).with_message("checking");
    let check = move || check_blocks(progress.wrap_read(&file)).and_then(|()| Ok(file.rewind()?)).map(|()| file);
    let checked = spawn_blocking(check).await.map_err(|error| io::Error::other(error).into()).flatten();
    checked.map_err(|error| match error {
        ReadError::Unfinished(_) | ReadError::Damaged { .. } => {
            append(unreadable(name, &error), "nothing was restored. To restore the keys before that, pipe it to `henge restore -`")
        }
        _ => unreadable(name, &error),
    })
}
