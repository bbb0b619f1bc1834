//! An in-memory disk that models durability and supports fault injection.
//!
//! Each file has three views: *durable* data, *unsynced* writes, and the contents *visible* to the running system. A power cut
//! keeps the durable data and a chosen subset of the unsynced writes, which are split into 512-byte sectors that persist in any
//! order. Directory changes (create, rename, remove) are unsynced until the directory is synced; the two halves of a
//! cross-directory rename persist separately. Sectors are written whole, so persisting a write also persists all earlier writes to
//! that sector. Tearing within a sector can be requested too.
//!
//! As on Linux, a failed sync discards the pending writes but leaves them visible, and the next sync succeeds (Rebello et al., ATC
//! 2020).

use henge::unstable::storage::{Call, Disk, DiskError, Mode, Reason};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

/// The unit of atomic writes.
pub const SECTOR_BYTES: u64 = 512;

/// The error message of a full disk.
pub const NO_SPACE: &str = "no space left on device";

/// The disk of one peer.
#[derive(Default)]
pub struct SimDisk {
    state: Mutex<State>,
}

/// An open file.
pub struct SimFile {
    inode: usize,
    path: String,
}

/// Faults to inject. Calls are numbered from 0, starting when the faults are set.
#[derive(Clone, Copy, Default, Debug)]
pub struct Faults {
    /// This call fails. A write stores half of its bytes; a sync discards the pending writes.
    pub fail: Option<u64>,
    /// Power fails during this call. A write stores half of its bytes; other calls have no effect. All later calls fail.
    pub crash: Option<u64>,
    /// The next call of this kind fails, as for `fail`.
    pub fail_next: Option<Call>,
    /// Total capacity in bytes. A write beyond it fails with `Reason::Full`.
    pub capacity: Option<u64>,
    /// Syncs report success but do nothing. A test harness must detect this.
    pub sync_lies: bool,
}

/// The effect of a power cut on an unsynced piece.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WriteFate {
    /// The write never reached the disk.
    Lost,
    /// The write reached the disk.
    Kept,
    /// Only this many of its bytes reached the disk, along with all earlier writes to the sector. Applies to file data only.
    Torn(usize),
}

#[derive(Clone, Default)]
struct State {
    inodes: Vec<Inode>,
    durable_names: Arc<BTreeMap<String, usize>>,
    names: Arc<BTreeMap<String, usize>>,
    unsynced_names: Vec<NameChange>,
    faults: Faults,
    calls: u64,
    syncs: u64,
    dead: bool,
    /// The last call that hit an injected fault.
    failed: Option<Call>,
    /// A snapshot after each mutating call, for testing every crash point.
    snapshots: Option<Vec<(Call, State)>>,
}

#[derive(Clone, Default)]
struct Inode {
    durable: Arc<Vec<u8>>,
    visible: Arc<Vec<u8>>,
    unsynced: Vec<SectorWrite>,
}

/// The part of a write that falls in one sector.
#[derive(Clone)]
struct SectorWrite {
    offset: u64,
    bytes: Arc<[u8]>,
    from: usize,
    to: usize,
}

#[derive(Clone)]
struct NameChange {
    path: String,
    inode: Option<usize>,
}

impl SimDisk {
    /// An empty disk.
    pub fn new() -> SimDisk {
        SimDisk::default()
    }

    fn from_state(state: State) -> SimDisk {
        SimDisk { state: Mutex::new(state) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("lock poisoned")
    }

    /// Replaces the faults, resets the call counter and revives a crashed disk.
    pub fn set_faults(&self, faults: Faults) {
        let mut state = self.state();
        state.faults = faults;
        state.calls = 0;
        state.dead = false;
    }

    /// The last call that hit an injected fault.
    pub fn failed(&self) -> Option<Call> {
        self.state().failed
    }

    /// Makes the next call of this kind fail; `None` disarms the fault. Returns whether an earlier such fault was still armed.
    pub fn fail_next(&self, call: Option<Call>) -> bool {
        std::mem::replace(&mut self.state().faults.fail_next, call).is_some()
    }

    /// Total size of all files, in bytes.
    pub fn used(&self) -> u64 {
        self.state().used()
    }

    /// Number of calls since the faults were set.
    pub fn calls(&self) -> u64 {
        self.state().calls
    }

    /// Total number of file syncs.
    pub fn syncs(&self) -> u64 {
        self.state().syncs
    }

    /// An independent copy of the disk.
    pub fn copy(&self) -> SimDisk {
        SimDisk::from_state(State { snapshots: None, ..self.state().clone() })
    }

    /// Starts taking a snapshot after each mutating call.
    pub fn start_recording(&self) {
        self.state().snapshots = Some(Vec::new());
    }

    /// Number of snapshots taken.
    pub fn recorded(&self) -> usize {
        self.state().snapshots.as_ref().map_or(0, Vec::len)
    }

    /// Stops recording and returns the snapshots, each with the call that produced it.
    pub fn take_recording(&self) -> Vec<(Call, SimDisk)> {
        let taken = self.state().snapshots.take().unwrap_or_default();
        taken.into_iter().map(|(call, state)| (call, SimDisk::from_state(state))).collect()
    }

    /// Number of unsynced pieces. Sector writes are numbered first, then directory changes.
    pub fn unsynced(&self) -> usize {
        let state = self.state();
        state.inodes.iter().map(|inode| inode.unsynced.len()).sum::<usize>() + state.unsynced_names.len()
    }

    /// The size in bytes of each unsynced sector write, in the order used by [`after_power_cut`](SimDisk::after_power_cut).
    pub fn unsynced_sizes(&self) -> Vec<usize> {
        self.state().inodes.iter().flat_map(|inode| inode.unsynced.iter().map(|piece| piece.to - piece.from)).collect()
    }

    /// The disk's state after a power cut. `fate` is called with the index of each unsynced piece.
    pub fn after_power_cut(&self, mut fate: impl FnMut(usize) -> WriteFate) -> SimDisk {
        let state = self.state();
        let mut number = 0;
        let mut next = || {
            number += 1;
            fate(number - 1)
        };
        let mut after = State::default();
        for inode in &state.inodes {
            let mut durable = inode.durable.clone();
            if !inode.unsynced.is_empty() {
                let fates: Vec<_> = inode.unsynced.iter().map(|_| next()).collect();
                cut(Arc::make_mut(&mut durable), &inode.unsynced, &fates);
            }
            after.inodes.push(Inode { visible: durable.clone(), durable, unsynced: Vec::new() });
        }
        let mut names = state.durable_names.clone();
        for change in &state.unsynced_names {
            if next() != WriteFate::Lost {
                change.apply(Arc::make_mut(&mut names));
            }
        }
        after.durable_names = names.clone();
        after.names = names;
        SimDisk::from_state(after)
    }

    /// The durable bytes of all files, by path.
    pub fn durable_files(&self) -> Vec<(String, Arc<Vec<u8>>)> {
        let state = self.state();
        state.durable_names.iter().map(|(path, inode)| (path.clone(), state.inodes[*inode].durable.clone())).collect()
    }

    /// Silently corrupts a file's durable bytes. The file must exist and have no unsynced writes.
    pub fn damage(&self, path: &str, change: impl FnOnce(&mut Vec<u8>)) {
        let mut state = self.state();
        let inode = state.names[path];
        let inode = &mut state.inodes[inode];
        change(Arc::make_mut(&mut inode.durable));
        inode.visible = inode.durable.clone();
    }

    /// Like `damage`, but does nothing and returns false if the file is missing, has unsynced writes, or has replaced another
    /// whose directory entry is still the durable one.
    pub fn damage_if_synced(&self, path: &str, change: impl FnOnce(&mut Vec<u8>)) -> bool {
        let is_synced = {
            let state = self.state();
            let is_replacement = |inode: &usize| state.durable_names.get(path).is_some_and(|durable| durable != inode);
            state.names.get(path).is_some_and(|inode| state.inodes[*inode].unsynced.is_empty() && !is_replacement(inode))
        };
        if is_synced {
            self.damage(path, change);
        }
        is_synced
    }

    /// Silently removes a directory entry.
    pub fn lose(&self, path: &str) {
        let mut state = self.state();
        Arc::make_mut(&mut state.names).remove(path);
        Arc::make_mut(&mut state.durable_names).remove(path);
    }

    /// Counts a call and returns any injected error.
    fn enter(&self, call: Call, path: &str) -> Result<MutexGuard<'_, State>, (DiskError, MutexGuard<'_, State>)> {
        let mut state = self.state();
        let number = state.calls;
        state.calls += 1;
        let error = |message: &str| DiskError { call, path: path.into(), reason: Reason::Other, message: message.into() };
        if state.dead {
            // After a power failure not even a partial write is stored.
            return Err((error("the power has failed"), state));
        }
        if state.faults.crash == Some(number) {
            state.failed = Some(call);
            return Err((error("the power fails"), state));
        }
        if state.faults.fail == Some(number) || state.faults.fail_next == Some(call) {
            state.faults.fail_next = None;
            state.failed = Some(call);
            return Err((error("input/output error"), state));
        }
        Ok(state)
    }

    /// Like `enter`, for calls that cannot have a partial effect.
    fn begin(&self, call: Call, path: &str) -> Result<MutexGuard<'_, State>, DiskError> {
        self.enter(call, path).map_err(|(error, mut state)| {
            state.apply_crash();
            error
        })
    }
}

/// For each sector, applies all pieces up to the last one that survived.
fn cut(durable: &mut Vec<u8>, pieces: &[SectorWrite], fates: &[WriteFate]) {
    for (index, piece) in pieces.iter().enumerate() {
        let newest =
            pieces.iter().zip(fates).rposition(|(other, fate)| other.sector() == piece.sector() && *fate != WriteFate::Lost);
        match newest {
            Some(newest) if index < newest => piece.apply(durable, usize::MAX),
            Some(newest) if index == newest => match fates[index] {
                WriteFate::Torn(bytes) => piece.apply(durable, bytes),
                _ => piece.apply(durable, usize::MAX),
            },
            _ => {}
        }
    }
}

impl SectorWrite {
    fn sector(&self) -> u64 {
        self.offset / SECTOR_BYTES
    }

    fn apply(&self, to: &mut Vec<u8>, bytes_max: usize) {
        let bytes = &self.bytes[self.from..self.to];
        put(to, self.offset, &bytes[..bytes.len().min(bytes_max)]);
    }
}

fn put(to: &mut Vec<u8>, offset: u64, bytes: &[u8]) {
    let start = offset as usize;
    if to.len() < start + bytes.len() {
        to.resize(start + bytes.len(), 0);
    }
    to[start..start + bytes.len()].copy_from_slice(bytes);
}

impl NameChange {
    fn apply(&self, names: &mut BTreeMap<String, usize>) {
        match self.inode {
            Some(inode) => names.insert(self.path.clone(), inode),
            None => names.remove(&self.path),
        };
    }
}

impl State {
    fn write(&mut self, inode: usize, offset: u64, bytes: &[u8]) {
        let inode = &mut self.inodes[inode];
        put(Arc::make_mut(&mut inode.visible), offset, bytes);
        let bytes: Arc<[u8]> = bytes.into();
        let mut from = 0;
        while from < bytes.len() {
            let at = offset + from as u64;
            let to = bytes.len().min(from + (SECTOR_BYTES - at % SECTOR_BYTES) as usize);
            inode.unsynced.push(SectorWrite { offset: at, bytes: bytes.clone(), from, to });
            from = to;
        }
    }

    fn has_space(&self, inode: usize, end: u64) -> bool {
        let Some(capacity) = self.faults.capacity else { return true };
        let grows = end.saturating_sub(self.inodes[inode].visible.len() as u64);
        grows == 0 || self.used() + grows <= capacity
    }

    fn used(&self) -> u64 {
        self.names.values().map(|inode| self.inodes[*inode].visible.len() as u64).sum()
    }

    fn rename(&mut self, change: NameChange) {
        change.apply(Arc::make_mut(&mut self.names));
        self.unsynced_names.push(change);
    }

    fn apply_crash(&mut self) {
        if self.faults.crash.is_some_and(|call| self.calls > call) {
            self.dead = true;
        }
    }

    fn snapshot(&mut self, call: Call) {
        if self.snapshots.is_some() {
            let copy = State { snapshots: None, ..self.clone_without_snapshots() };
            self.snapshots.as_mut().expect("recording is enabled").push((call, copy));
        }
    }

    fn clone_without_snapshots(&mut self) -> State {
        let snapshots = self.snapshots.take();
        let copy = self.clone();
        self.snapshots = snapshots;
        copy
    }
}

fn parent_dir(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(dir, _)| dir)
}

impl Disk for SimDisk {
    type File = SimFile;

    fn make_dir(&self, path: &str) -> Result<(), DiskError> {
        // Directories are implicit in file paths.
        self.begin(Call::MakeDir, path).map(|_| ())
    }

    fn open(&self, path: &str, mode: Mode) -> Result<SimFile, DiskError> {
        let mut state = self.begin(Call::Open, path)?;
        let known = state.names.get(path).copied();
        let inode = match (known, mode) {
            (Some(inode), Mode::Read | Mode::Write) => inode,
            (None, Mode::Read | Mode::Write) => {
                let message = "no such file".into();
                return Err(DiskError { call: Call::Open, path: path.into(), reason: Reason::NotFound, message });
            }
            (_, Mode::Create) => {
                // Model truncation as a new inode. That is the harder case: the old contents survive until the directory is synced.
                state.inodes.push(Inode::default());
                let inode = state.inodes.len() - 1;
                state.rename(NameChange { path: path.into(), inode: Some(inode) });
                state.snapshot(Call::Open);
                inode
            }
        };
        Ok(SimFile { inode, path: path.into() })
    }

    fn read_at(&self, file: &SimFile, offset: u64, into: &mut [u8]) -> Result<usize, DiskError> {
        let state = self.begin(Call::Read, &file.path)?;
        let bytes = state.inodes[file.inode].visible.get(offset as usize..).unwrap_or_default();
        let count = bytes.len().min(into.len());
        into[..count].copy_from_slice(&bytes[..count]);
        Ok(count)
    }

    fn write_at(&self, file: &SimFile, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        match self.enter(Call::Write, &file.path) {
            Ok(mut state) if !state.has_space(file.inode, offset + bytes.len() as u64) => {
                // A full disk stores a partial write.
                state.write(file.inode, offset, &bytes[..bytes.len() / 2]);
                let message = NO_SPACE.into();
                Err(DiskError { call: Call::Write, path: file.path.clone(), reason: Reason::Full, message })
            }
            Ok(mut state) => {
                state.write(file.inode, offset, bytes);
                state.snapshot(Call::Write);
                Ok(())
            }
            Err((error, mut state)) => {
                if !state.dead {
                    state.write(file.inode, offset, &bytes[..bytes.len() / 2]);
                }
                state.apply_crash();
                Err(error)
            }
        }
    }

    fn sync(&self, file: &SimFile) -> Result<(), DiskError> {
        match self.enter(Call::Sync, &file.path) {
            Ok(mut state) => {
                state.syncs += 1;
                if !state.faults.sync_lies {
                    let inode = &mut state.inodes[file.inode];
                    let durable = Arc::make_mut(&mut inode.durable);
                    for piece in inode.unsynced.drain(..) {
                        piece.apply(durable, usize::MAX);
                    }
                }
                state.snapshot(Call::Sync);
                Ok(())
            }
            Err((error, mut state)) => {
                state.apply_crash();
                if !state.dead {
                    state.inodes[file.inode].unsynced.clear();
                }
                Err(error)
            }
        }
    }

    fn sync_dir(&self, path: &str) -> Result<(), DiskError> {
        let mut state = self.begin(Call::SyncDir, path)?;
        if !state.faults.sync_lies {
            let state = &mut *state;
            let names = Arc::make_mut(&mut state.durable_names);
            state.unsynced_names.retain(|change| {
                let inside = parent_dir(&change.path) == path;
                if inside {
                    change.apply(names);
                }
                !inside
            });
        }
        state.snapshot(Call::SyncDir);
        Ok(())
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        let mut state = self.begin(Call::Rename, from)?;
        let Some(inode) = state.names.get(from).copied() else {
            return Err(DiskError {
                call: Call::Rename,
                path: from.into(),
                reason: Reason::NotFound,
                message: "no such file".into(),
            });
        };
        state.rename(NameChange { path: from.into(), inode: None });
        state.rename(NameChange { path: to.into(), inode: Some(inode) });
        state.snapshot(Call::Rename);
        Ok(())
    }

    fn remove(&self, path: &str) -> Result<(), DiskError> {
        let mut state = self.begin(Call::Remove, path)?;
        state.rename(NameChange { path: path.into(), inode: None });
        state.snapshot(Call::Remove);
        Ok(())
    }

    fn list(&self, path: &str) -> Result<Vec<String>, DiskError> {
        let state = self.begin(Call::List, path)?;
        let inside = |file: &&String| parent_dir(file) == path;
        Ok(state.names.keys().filter(inside).map(|file| file.rsplit('/').next().unwrap_or(file).to_string()).collect())
    }

    fn size(&self, file: &SimFile) -> Result<u64, DiskError> {
        Ok(self.begin(Call::Size, &file.path)?.inodes[file.inode].visible.len() as u64)
    }

    fn free(&self) -> u64 {
        let state = self.state();
        state.faults.capacity.map_or(u64::MAX, |capacity| capacity.saturating_sub(state.used()))
    }
}
