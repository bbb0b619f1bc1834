//! Verifies the logs and the large objects of a directory.

use super::moment::Windows;
use super::scan::SerialPart;
use super::{Directory, DirectoryError};
use crate::backup::log::{Checkpoint, LogRecord};
use crate::message::Manifest;
use bytes::Bytes;
use std::collections::{HashMap, HashSet};
use std::fs;
use std::ops::RangeInclusive;

/// The result of reading the logs from a base on.
#[derive(Default)]
pub(in crate::cli) struct Audit {
    /// The times that can be restored, in Unix milliseconds.
    pub spans: Vec<RangeInclusive<u64>>,
    pub last: Checkpoint,
}

impl Directory {
    /// Checks all checksums, values and large objects.
    pub fn verify(&self) -> Result<Audit, DirectoryError> {
        let first = self.bases().next().ok_or_else(|| self.unrecorded(0))?;
        let audit = self.audit(first.number, u64::MAX, |object| self.check_object(object))?;
        if audit.spans.is_empty() { Err(self.unrecorded(0)) } else { Ok(audit) }
    }

    /// Reads the objects that the logs from a base on name, and renames the files of those that are damaged, so that the next listing
    /// downloads them again. Returns the damage.
    pub fn set_damaged_objects_aside(&self, base: u64) -> Result<Vec<String>, DirectoryError> {
        let mut damage = Vec::new();
        self.visit_objects(base, |object| {
            // One that is missing may have been replaced before its download.
            if let Err(error @ (DirectoryError::Object(path) | DirectoryError::File(path, _))) = &self.check_object(&object) {
                fs::rename(path, path.with_extension("damaged")).map_err(|error| DirectoryError::of_file(path.clone(), error))?;
                damage.push(error.to_string());
            }
            Ok(())
        })?;
        Ok(damage)
    }

    pub(super) fn visit_objects(
        &self,
        base: u64,
        mut visit: impl FnMut(Manifest) -> Result<(), DirectoryError>,
    ) -> Result<(), DirectoryError> {
        let mut scan = self.scan(base)?;
        while let Some(record) = scan.next()? {
            if let LogRecord::Objects(_, packed) = record {
                scan.snapshot(&packed)?.objects().try_for_each(&mut visit)?;
            }
        }
        Ok(())
    }

    /// Reads from a base to the first checkpoint from a time on.
    pub(super) fn audit(
        &self,
        base: u64,
        until_ms: u64,
        check: impl Fn(&Manifest) -> Result<(), DirectoryError>,
    ) -> Result<Audit, DirectoryError> {
        let mut audit = Audit::default();
        match self.fill_audit(base, until_ms, check, &mut audit) {
            Err(error) if !audit.spans.is_empty() => Err(DirectoryError::DamageAfter(error.into(), audit.last.time_ms)),
            result => result.map(|()| audit),
        }
    }

    fn fill_audit(
        &self,
        base: u64,
        until_ms: u64,
        check: impl Fn(&Manifest) -> Result<(), DirectoryError>,
        audit: &mut Audit,
    ) -> Result<(), DirectoryError> {
        let (mut scan, mut windows) = (self.scan(base)?, Windows::new(self, base));
        let mut serial = SerialPart::default();
        // By part. An object may have been replaced before its download, so only those of a closing must exist.
        let mut unclosed = vec![HashMap::<Bytes, Vec<Manifest>>::new(); self.part_count()];
        let mut checked = HashSet::new();

        while audit.last.time_ms < until_ms
            && let Some(record) = scan.next()?
        {
            serial.apply(&record).map_err(|reason| scan.invalid(reason))?;
            if let Some(moment) = windows.on_record(scan.place, &record) {
                audit.add(moment.checkpoint);
            }

            match record {
                LogRecord::Key(key, packed) | LogRecord::Objects(key, packed) => {
                    let snapshot = scan.snapshot(&packed)?;
                    snapshot.validate().map_err(|error| scan.invalid(error))?;

                    let objects = Vec::from_iter(snapshot.objects());
                    let of_part = &mut unclosed[self.part_of(&key)];
                    _ = if objects.is_empty() { of_part.remove(&key) } else { of_part.insert(key, objects) };
                }
                LogRecord::Gone(key) => _ = unclosed[self.part_of(&key)].remove(&key),
                LogRecord::Listing(part) => unclosed[usize::from(part)].clear(),
                LogRecord::Closed(part) => {
                    let objects = unclosed[usize::from(part)].drain().flat_map(|(_, objects)| objects);
                    objects.filter(|object| checked.insert(object.id)).try_for_each(|object| check(&object))?;
                }
                _ => {}
            }
        }
        Ok(())
    }
}

impl Audit {
    fn add(&mut self, checkpoint: Checkpoint) {
        let is_continued = self.last.stands_for(checkpoint.time_ms);
        self.last = checkpoint;
        match self.spans.last_mut() {
            Some(span) if is_continued => *span = *span.start()..=checkpoint.time_ms,
            _ if checkpoint.is_current() => self.spans.push(checkpoint.time_ms..=checkpoint.time_ms),
            _ => {}
        }
    }
}
