//! An in-memory disk whose only fault is running out of space. The simulator models crashes.

use crate::storage::{Call, Disk, DiskError, Mode, Reason};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

#[derive(Clone, Default, Debug)]
pub(crate) struct MemoryDisk {
    files: Arc<RwLock<BTreeMap<String, Vec<u8>>>>,
    /// Total capacity in bytes; 0 means unlimited.
    capacity: Arc<AtomicU64>,
}

impl MemoryDisk {
    fn with<T>(&self, act: impl FnOnce(&mut BTreeMap<String, Vec<u8>>) -> T) -> T {
        act(&mut self.files.write().unwrap_or_else(PoisonError::into_inner))
    }
}

impl MemoryDisk {
    /// Switches between no free space and unlimited capacity.
    pub(crate) fn set_full(&self, is_full: bool) {
        self.set_capacity(u64::from(is_full));
    }

    /// Sets the total capacity; 0 means unlimited.
    pub(crate) fn set_capacity(&self, bytes: u64) {
        self.capacity.store(bytes, Ordering::Relaxed);
    }

    /// Bytes of all files.
    pub(crate) fn used(&self) -> u64 {
        self.with(|files| files.values().map(|bytes| bytes.len() as u64).sum())
    }

    fn no_space(&self, call: Call, path: &str) -> DiskError {
        DiskError { call, path: path.into(), reason: Reason::Full, message: "no space".into() }
    }

    /// Flips a bit.
    pub(crate) fn flip(&self, path: &str, at: usize) {
        self.with(|files| files.get_mut(path).expect("a file")[at] ^= 0x10);
    }

    /// The paths and contents of all files with this path prefix.
    pub(crate) fn files(&self, prefix: &str) -> Vec<(String, Vec<u8>)> {
        self.with(|files| files.iter().filter(|(name, _)| name.starts_with(prefix)).map(|(n, b)| (n.clone(), b.clone())).collect())
    }

    /// Removes all files with this path prefix.
    pub(crate) fn forget(&self, prefix: &str) {
        self.with(|files| files.retain(|name, _| !name.starts_with(prefix)));
    }

    /// Creates or replaces a file.
    pub(crate) fn put(&self, path: &str, bytes: Vec<u8>) {
        self.with(|files| drop(files.insert(path.into(), bytes)));
    }

    /// A snapshot of all files.
    pub(crate) fn clone_files(&self) -> BTreeMap<String, Vec<u8>> {
        self.with(|files| files.clone())
    }

    /// Restores a snapshot.
    pub(crate) fn restore(&self, snapshot: &BTreeMap<String, Vec<u8>>) {
        self.with(|files| files.clone_from(snapshot));
    }

    /// Removes all files.
    pub(crate) fn wipe(&self) {
        self.with(BTreeMap::clear);
    }
}

impl Disk for MemoryDisk {
    type File = String;

    fn make_dir(&self, _path: &str) -> Result<(), DiskError> {
        Ok(())
    }

    fn open(&self, path: &str, mode: Mode) -> Result<String, DiskError> {
        let has_space = mode != Mode::Create || self.free() > 0;
        self.with(|files| match mode {
            Mode::Create if !has_space && !files.contains_key(path) => Err(self.no_space(Call::Open, path)),
            Mode::Create => {
                files.insert(path.into(), Vec::new());
                Ok(path.to_string())
            }
            Mode::Read | Mode::Write if files.contains_key(path) => Ok(path.to_string()),
            Mode::Read | Mode::Write => {
                Err(DiskError { call: Call::Open, path: path.into(), reason: Reason::NotFound, message: "no such file".into() })
            }
        })
    }

    fn read_at(&self, file: &String, offset: u64, into: &mut [u8]) -> Result<usize, DiskError> {
        Ok(self.with(|files| {
            // A file removed after it was opened reads as empty.
            let rest = files.get(file).and_then(|bytes| bytes.get(offset as usize..)).unwrap_or_default();
            let count = rest.len().min(into.len());
            into[..count].copy_from_slice(&rest[..count]);
            count
        }))
    }

    fn write_at(&self, file: &String, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        let free = self.free();
        self.with(|files| {
            let contents = files.get_mut(file).expect("an open file");
            let end = offset as usize + bytes.len();
            if end.saturating_sub(contents.len()) as u64 > free {
                return Err(self.no_space(Call::Write, file));
            }
            contents.resize(contents.len().max(end), 0);
            contents[offset as usize..end].copy_from_slice(bytes);
            Ok(())
        })
    }

    fn sync(&self, _file: &String) -> Result<(), DiskError> {
        Ok(())
    }

    fn sync_dir(&self, _path: &str) -> Result<(), DiskError> {
        Ok(())
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        self.with(|files| {
            let bytes = files.remove(from).expect("a file");
            files.insert(to.into(), bytes);
        });
        Ok(())
    }

    fn remove(&self, path: &str) -> Result<(), DiskError> {
        self.with(|files| files.remove(path));
        Ok(())
    }

    fn list(&self, path: &str) -> Result<Vec<String>, DiskError> {
        let dir = format!("{path}/");
        Ok(self.with(|files| files.keys().filter_map(|name| name.strip_prefix(&dir)).map(String::from).collect()))
    }

    fn size(&self, file: &String) -> Result<u64, DiskError> {
        Ok(self.with(|files| files[file].len() as u64))
    }

    fn free(&self) -> u64 {
        match self.capacity.load(Ordering::Relaxed) {
            0 => u64::MAX,
            capacity => capacity.saturating_sub(self.used()),
        }
    }
}
