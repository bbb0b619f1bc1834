//! Looks after the finished files on another thread: deletes the old ones, and finds damaged objects.

use crate::backup::log::LogStart;
use crate::cli::directory::{Directory, DirectoryError, Pruning};
use crate::cli::follow::Follower;
use std::cell::{Cell, RefCell};
use std::collections::HashSet;
use std::io;
use std::path::{Path, PathBuf};
use tokio::task::{JoinHandle, spawn_blocking};

pub(super) struct Upkeep {
    path: PathBuf,
    keep_ms: u64,
    /// The log at whose start the last search began, and the last base whose objects have been read.
    searched_log: Cell<u64>,
    checked_base: Cell<u64>,
    search: RefCell<Option<JoinHandle<Findings>>>,
    /// The objects that have been logged since the running search began.
    recent_objects: RefCell<Option<HashSet<PathBuf>>>,
}

struct Findings {
    pruning: Result<Pruning, DirectoryError>,
    damage: Vec<String>,
}

impl Upkeep {
    pub fn new(path: &Path, keep_ms: u64, log: &LogStart) -> Upkeep {
        Upkeep {
            path: path.into(),
            keep_ms,
            searched_log: Cell::new(0),
            checked_base: Cell::new(if log.is_after_base { log.base } else { 0 }),
            search: RefCell::new(None),
            recent_objects: RefCell::new(None),
        }
    }

    /// Keeps an object's file from a running search, which may have missed its record.
    pub fn spare(&self, object: &Path) {
        if let Some(recent_objects) = self.recent_objects.borrow_mut().as_mut() {
            recent_objects.insert(object.into());
        }
    }

    /// Searches once for each log. Requires: all records have reached the log.
    pub fn begin_search(&self, log: &LogStart, now_ms: u64) {
        if self.search.borrow().is_some() || self.searched_log.replace(log.number) == log.number {
            return;
        }
        let (path, time_ms) = (self.path.clone(), now_ms.saturating_sub(self.keep_ms));
        let new_base = Some(log.base).filter(|base| log.is_after_base && self.checked_base.replace(*base) != *base);

        let search = move || {
            let check = |base| Directory::open(&path)?.set_damaged_objects_aside(base);
            let damage = new_base.map_or(Ok(Vec::new()), check).unwrap_or_else(|error| vec![error.to_string()]);
            Findings { pruning: Directory::open(&path).and_then(|directory| directory.pruning(time_ms)), damage }
        };
        self.search.replace(Some(spawn_blocking(search)));
        self.recent_objects.replace(Some(HashSet::new()));
    }

    /// Acts on a search if it has ended. True if the newest base is damaged.
    pub async fn end_search(&self, follower: &Follower) -> io::Result<bool> {
        let Some(search) = self.search.borrow_mut().take_if(|search| search.is_finished()) else { return Ok(false) };
        let Findings { pruning, damage } = search.await.map_err(io::Error::other)?;
        let recent_objects = self.recent_objects.take().unwrap_or_default();

        damage.iter().for_each(|damage| follower.note(format!("a new base begins, since {damage}")));
        match pruning {
            Ok(pruning) => pruning.delete(&recent_objects)?,
            Err(error) => follower.note(format!("no old file is deleted, since {error}")),
        }
        Ok(!damage.is_empty())
    }
}

/// Deletes the files that are older than a time, while nothing is being recorded.
pub(super) async fn prune(path: &Path, time_ms: u64) -> io::Result<()> {
    let path = path.to_owned();
    spawn_blocking(move || Directory::open(&path)?.pruning(time_ms)?.delete(&HashSet::new())).await.map_err(io::Error::other)?
}
