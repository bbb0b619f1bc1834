//! The file of `--state`. `spec/backup-format.md` has its format.
//!
//! A position is saved before its keys are written, together with their names. A crash may leave any of those in an earlier state,
//! which the feed would never report, so the next run reads them again.

use crate::backup::log::{Position, Scope};
use crate::base::msgpack;
use crate::cli::{Exit, locked_file};
use crate::ring::ClusterId;
use serde::{Deserialize, Serialize};
use std::cell::{Cell, RefCell};
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;

const MAGIC: &[u8] = b"henge mirror 1\n";

/// A state file that has not been read yet.
pub(super) struct LockedState {
    path: PathBuf,
    file: File,
}

pub(super) struct StateFile {
    path: PathBuf,
    /// True if an earlier run has written it.
    pub is_resumed: bool,
    state: RefCell<MirrorState>,
    /// Counts the changes of the state.
    version: Cell<u64>,
    /// Its holder writes the file, for all who wait.
    stored: Mutex<Stored>,
}

struct Stored {
    version: u64,
    _lock: File,
}

#[derive(Serialize, Deserialize)]
struct MirrorState {
    source: Scope,
    target: ClusterId,
    /// The target has had every write up to this time, in Unix milliseconds. It is 0 until all keys have been listed.
    as_of_ms: u64,
    /// By partition of the source.
    positions: Vec<Position>,
}

impl LockedState {
    /// A missing or empty file stands for a new mirror.
    pub fn load(self, source: Scope, target: ClusterId) -> Result<StateFile, Exit> {
        let unusable = |code, reason: &str| Exit::new(code, format!("cannot use state file {:?}: {reason}", self.path));
        // A wrong name may be that of a huge file.
        let mut contents = Vec::new();
        let mut read = |limit| (&self.file).take(limit).read_to_end(&mut contents);
        let is_resumed = read(MAGIC.len() as u64).map_err(|error| unusable(Exit::USAGE, &error.to_string()))? > 0;

        let state = if is_resumed {
            if std::mem::take(&mut contents) != MAGIC {
                return Err(unusable(Exit::USAGE, "it is not a state file of `henge mirror`; choose another name"));
            }
            (&self.file).read_to_end(&mut contents).map_err(|error| unusable(Exit::USAGE, &error.to_string()))?;
            MirrorState::decode(&contents)
                .ok_or_else(|| unusable(Exit::DAMAGED, "it is damaged; remove it, and add --overwrite"))?
        } else {
            MirrorState {
                positions: vec![Position::default(); source.partitions.into()],
                source: source.clone(),
                target,
                as_of_ms: 0,
            }
        };

        if (state.source.cluster, state.target) != (source.cluster, target) {
            let clusters = format!("it belongs to a mirror from cluster {} to cluster {}", state.source.cluster, state.target);
            return Err(unusable(Exit::REFUSED, &format!("{clusters}; choose another name")));
        }
        if state.source != source {
            return Err(unusable(Exit::REFUSED, "it belongs to a mirror with another --prefix or --db; choose another name"));
        }
        let stored = Mutex::new(Stored { version: 0, _lock: self.file });
        Ok(StateFile { path: self.path, is_resumed, state: RefCell::new(state), version: Cell::new(1), stored })
    }
}

impl StateFile {
    pub fn lock(path: &Path) -> Result<LockedState, Exit> {
        let lock = || {
            let path = std::path::absolute(path)?;
            let file = locked_file::lock(&path)?.ok_or_else(|| io::Error::other("another `henge mirror` is using it"))?;
            Ok(LockedState { path, file })
        };
        lock().map_err(|error: io::Error| Exit::new(Exit::USAGE, format!("cannot use state file {path:?}: {error}")))
    }

    pub fn as_of_ms(&self) -> u64 {
        self.state.borrow().as_of_ms
    }

    pub fn set_as_of(&self, as_of_ms: u64) {
        self.state.borrow_mut().as_of_ms = as_of_ms;
        self.version.update(|version| version + 1);
    }

    pub fn position(&self, partition: u16) -> Position {
        self.state.borrow().positions[usize::from(partition)].clone()
    }

    pub fn set_position(&self, partition: u16, position: Position) {
        self.state.borrow_mut().positions[usize::from(partition)] = position;
        self.version.update(|version| version + 1);
    }

    /// Makes all earlier changes durable.
    pub async fn save(&self) -> io::Result<()> {
        let wanted = self.version.get();
        let mut stored = self.stored.lock().await;
        if stored.version < wanted {
            let (version, path, contents) = (self.version.get(), self.path.clone(), self.state.borrow().encode());
            let file = spawn_blocking(move || locked_file::replace(&path, &contents)).await.map_err(io::Error::other)??;
            *stored = Stored { version, _lock: file };
        }
        Ok(())
    }
}

impl MirrorState {
    fn encode(&self) -> Vec<u8> {
        let body = msgpack::encode(self);
        [MAGIC, &crc32c::crc32c(&body).to_le_bytes(), &body].concat()
    }

    /// Takes what follows the first line.
    fn decode(contents: &[u8]) -> Option<MirrorState> {
        let (checksum, body) = contents.split_first_chunk()?;
        let state: MirrorState = msgpack::decode(body).ok().filter(|_| crc32c::crc32c(body) == u32::from_le_bytes(*checksum))?;
        (state.positions.len() == usize::from(state.source.partitions)).then_some(state)
    }
}
