//! Finds and deletes the files that a directory no longer needs.

use super::{Directory, DirectoryError, OBJECTS, log_path};
use crate::message::Manifest;
use std::collections::HashSet;
use std::fs;
use std::io;
use std::path::PathBuf;

/// The files that no time within the retention needs.
#[derive(Default)]
pub(in crate::cli) struct Pruning {
    /// Oldest first.
    logs: Vec<PathBuf>,
    objects: HashSet<PathBuf>,
}

impl Directory {
    /// The files before the newest base that was complete at a time. Fails unless that base is intact.
    pub fn pruning(&self, time_ms: u64) -> Result<Pruning, DirectoryError> {
        let kept = self.logs.values().flatten().rfind(|start| start.is_after_base && start.time_ms <= time_ms);
        let Some(kept) = kept.filter(|kept| self.logs.range(..kept.base).next().is_some()) else { return Ok(Pruning::default()) };

        let path_of = |object: &Manifest| Directory::object_path(&self.path, object);
        let check = |object: &Manifest| match Directory::has_object(&self.path, object) {
            true => Ok(()),
            false => Err(DirectoryError::Object(path_of(object))),
        };
        self.audit(kept.base, kept.time_ms, check)?;

        // An object that arrives after this listing is in no danger.
        let directory = self.path.join(OBJECTS);
        let listed = fs::read_dir(&directory).and_then(|files| files.map(|file| Ok(file?.path())).collect());
        let mut objects: HashSet<PathBuf> = listed.map_err(|error| DirectoryError::of_file(directory, error))?;
        if !objects.is_empty() && self.visit_objects(kept.base, |object| Ok(_ = objects.remove(&path_of(&object)))).is_err() {
            // The logs after a damaged one may name any of them.
            objects.clear();
        }

        Ok(Pruning { logs: self.logs.range(..kept.base).map(|(number, _)| log_path(&self.path, *number)).collect(), objects })
    }
}

impl Pruning {
    /// Deletes the files, apart from the objects that the logs have named since they were read.
    pub fn delete(self, recent_objects: &HashSet<PathBuf>) -> io::Result<()> {
        self.logs.iter().chain(self.objects.difference(recent_objects)).try_for_each(fs::remove_file)
    }
}
