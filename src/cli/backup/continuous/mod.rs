//! `henge backup --follow`: records every change in a [directory](crate::cli::directory).

mod partition;
mod serial;
mod upkeep;

use super::announce;
use super::pace::Pace;
use super::source::Source;
use crate::backup::log::{Checkpoint, LogRecord, Scope};
use crate::cli::directory::{Directory, Recorder};
use crate::cli::follow::{Connection, Destination, Follower, Stop};
use crate::cli::key_filter::KeyFilter;
use crate::cli::{Exit, GlobalArgs, locked_file};
use crate::message::Quorum;
use crate::server::file_sync::{sync_if_supported, sync_parent};
use partition::RecordedPartition;
use serial::RecordedSerial;
use std::cell::RefCell;
use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use upkeep::Upkeep;

const LOCK_FILE: &str = "LOCK";
/// A new base begins at least this often, so that no error can last and old logs can go.
const BASE_INTERVAL_MS_MAX: u64 = 24 * 3_600_000;
/// The large objects that are downloaded at a time, and the partitions that a later base lists at a time.
const DOWNLOADS_MAX: usize = 16;
const BASE_LISTINGS_MAX: usize = 4;

/// One run of the backup, until an error of its disk.
struct Session<'a> {
    follower: &'a Follower,
    global: &'a GlobalArgs,
    path: &'a Path,
    filter: &'a KeyFilter,
    recorder: RefCell<Recorder>,
    pace: Pace,
    downloads: Arc<Semaphore>,
    /// The listings for a new base that run. They begin only with a round, which leaves the cluster to its clients.
    base_listings: Semaphore,
    upkeep: Upkeep,
}

pub(super) async fn run(path: &Path, filter: KeyFilter, keep_ms: u64, global: &GlobalArgs) -> Result<(), Exit> {
    let (path, _lock) = lock(path).map_err(|error| Exit::new(Exit::USAGE, format!("cannot use directory {path:?}: {error}")))?;
    let recorded = Directory::scope_of(&path)?;
    let source = Connection::open(global, true).await?;
    let scope = source.scope(&filter);
    if let Some(recorded) = recorded {
        check_scope(&path, &recorded, &scope)?;
    }

    let follower = Follower::new(source, format!("backup {}", path.display()), global.json);
    let ring = follower.source.client().known_ring();
    let peers = ring.map_or(1, |ring| ring.members.len());
    if let Err(refusal @ Exit { code: Exit::REFUSED, .. }) =
        Source::new(follower.source.client(), filter.clone(), Quorum::Default, follower.patience.clone(), peers)
            .check_rights()
            .await
    {
        return Err(refusal);
    }

    let record = async || {
        let now_ms = follower.source.clock().latest_ms();
        let (recorder, damage) = Recorder::open(&path, &scope, now_ms, keep_ms.min(BASE_INTERVAL_MS_MAX))?;
        damage.inspect(|damage| follower.note(format!("a new base begins, since {damage}")));
        let session = Session {
            follower: &follower,
            global,
            path: &path,
            filter: &filter,
            upkeep: Upkeep::new(&path, keep_ms, recorder.start()),
            recorder: RefCell::new(recorder),
            pace: Pace::new(peers),
            downloads: Arc::new(Semaphore::new(DOWNLOADS_MAX)),
            base_listings: Semaphore::new(BASE_LISTINGS_MAX),
        };
        session.run().await
    };
    let session = async || {
        let ended = record().await;
        if let Err(Stop::Disk(_)) = ended {
            // The disk may be full of files that have aged meanwhile. The first error is the one to report.
            _ = upkeep::prune(&path, follower.source.clock().earliest_ms().saturating_sub(keep_ms)).await;
        }
        ended
    };
    follower.run(false, session).await
}

/// Creates the directory if it is missing. Also returns its canonical path.
fn lock(path: &Path) -> io::Result<(PathBuf, File)> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    sync_parent(path)?;
    let file = locked_file::lock(&path.join(LOCK_FILE))?.ok_or_else(|| io::Error::other("another `henge backup` is using it"))?;
    Ok((path.canonicalize()?, file))
}

/// After a disaster, a follower of the new cluster would age the good data away.
fn check_scope(path: &Path, recorded: &Scope, wanted: &Scope) -> Result<(), Exit> {
    let problem = if recorded.cluster != wanted.cluster {
        format!("of cluster {}, and this is cluster {}", recorded.cluster, wanted.cluster)
    } else if recorded != wanted {
        "with another --prefix or --db".to_string()
    } else {
        return Ok(());
    };
    Err(Exit::new(Exit::REFUSED, format!("{path:?} has a backup {problem}; name another directory")))
}

impl Session<'_> {
    async fn run(&self) -> Result<(), Stop> {
        let source = &self.follower.source;
        let partitions = Vec::from_iter(source.copies(self.filter).into_iter().map(|copy| RecordedPartition::new(self, copy)));
        let as_of_ms = self.recorder.borrow().last_checkpoint().as_of_ms;
        let unused =
            (0..source.partitions).filter(|number| partitions.iter().all(|partition| partition.number != *number)).collect();
        self.follower.follow(partitions, RecordedSerial::new(self, unused), self, as_of_ms).await
    }

    fn push(&self, record: &LogRecord) -> io::Result<()> {
        self.recorder.borrow_mut().push(record)
    }
}

impl Destination for Session<'_> {
    async fn check(&self) -> Result<(), Exit> {
        Ok(())
    }

    async fn commit(&self, checkpoint: Checkpoint) -> Result<(), Stop> {
        let had_base = self.recorder.borrow().start().is_after_base;
        self.recorder.borrow_mut().checkpoint(checkpoint)?;
        self.upkeep.begin_search(self.recorder.borrow().start(), checkpoint.time_ms);

        let file = self.recorder.borrow().file();
        spawn_blocking(move || sync_if_supported(&file)).await.map_err(io::Error::other)??;
        if self.upkeep.end_search(self.follower).await? {
            self.recorder.borrow_mut().hasten_base();
        }

        let has_base = self.recorder.borrow().start().is_after_base;
        if has_base && !had_base && *self.filter == KeyFilter::AllDatabases {
            let global = self.global.clone();
            tokio::spawn(async move { announce(&global).await });
        }
        Ok(())
    }
}
