//! Finds the checkpoint that stands for a time.

use super::scan::{Place, Scan};
use super::{Directory, DirectoryError};
use crate::backup::log::{Checkpoint, LogRecord};
use std::ops::Range;

/// A checkpoint that can be restored.
#[derive(Clone, Debug)]
pub(super) struct Moment {
    /// The log from which it must be read.
    pub base: u64,
    pub place: Place,
    pub checkpoint: Checkpoint,
    /// The records that count in each part: from its last closed listing to its last closing.
    pub windows: Vec<Range<Place>>,
    /// True for each part that has a later listing, which has not closed.
    pub is_listing: Vec<bool>,
}

/// Follows the listings and closings of all parts.
pub(super) struct Windows {
    base: u64,
    listings: Vec<Option<Place>>,
    closed: Vec<Option<Range<Place>>>,
}

impl Windows {
    pub fn new(directory: &Directory, base: u64) -> Windows {
        Windows { base, listings: vec![None; directory.part_count()], closed: vec![None; directory.part_count()] }
    }

    /// Returns the moment of a checkpoint, if all parts have closed a listing.
    pub fn on_record(&mut self, place: Place, record: &LogRecord) -> Option<Moment> {
        match *record {
            LogRecord::Listing(part) => self.listings[usize::from(part)] = Some(place),
            LogRecord::Closed(part) => self.closed[usize::from(part)] = self.listings[usize::from(part)].map(|start| start..place),
            LogRecord::Checkpoint(checkpoint) => {
                let windows: Vec<_> = self.closed.iter().cloned().collect::<Option<_>>()?;
                let is_listing = windows.iter().zip(&self.listings).map(|(window, start)| *start != Some(window.start)).collect();
                return Some(Moment { base: self.base, place, checkpoint, windows, is_listing });
            }
            _ => {}
        }
        None
    }

    fn next_moment(&mut self, scan: &mut Scan<'_>) -> Result<Option<Moment>, DirectoryError> {
        while let Some(record) = scan.next()? {
            if let Some(moment) = self.on_record(scan.place, &record) {
                return Ok(Some(moment));
            }
        }
        Ok(None)
    }
}

impl Directory {
    /// The last checkpoint up to a time, or the last of all.
    pub(super) fn moment(&self, time_ms: Option<u64>) -> Result<Moment, DirectoryError> {
        let limit_ms = time_ms.unwrap_or(u64::MAX);
        let mut damage = None;
        // The newest base may not have been complete by then.
        for base in self.bases().rev().filter(|base| base.time_ms <= limit_ms) {
            let mut last = None;
            match (self.find_last(base.number, limit_ms, &mut last), last) {
                (Ok(()), Some(moment)) if time_ms.is_none_or(|time_ms| moment.checkpoint.stands_for(time_ms)) => return Ok(moment),
                (Ok(()), Some(_)) => return Err(self.unrecorded(limit_ms)),
                (Ok(()), None) => {}
                (Err(error), Some(moment)) => return Err(DirectoryError::DamageAfter(error.into(), moment.checkpoint.time_ms)),
                (Err(error), None) => damage = Some(error),
            }
        }
        Err(damage.unwrap_or_else(|| self.unrecorded(limit_ms)))
    }

    /// Sets `last` to each checkpoint up to a time in turn, so that it survives an error.
    fn find_last(&self, base: u64, limit_ms: u64, last: &mut Option<Moment>) -> Result<(), DirectoryError> {
        let (mut scan, mut windows) = (self.scan(base)?, Windows::new(self, base));
        while last.as_ref().is_none_or(|last| last.checkpoint.time_ms < limit_ms)
            && let Some(moment) = windows.next_moment(&mut scan)?
            && moment.checkpoint.time_ms <= limit_ms
        {
            *last = Some(moment);
        }
        Ok(())
    }

    /// The error for a time that has no checkpoint, with the nearest ones that do.
    pub(super) fn unrecorded(&self, time_ms: u64) -> DirectoryError {
        let (mut earlier_ms, mut later_ms) = (None, None);
        let mut has_moments = false;
        let bases = Vec::from_iter(self.bases());
        // The base before the newest has the times until that was complete.
        let first = bases.partition_point(|base| base.time_ms <= time_ms).saturating_sub(2);

        for base in &bases[first..] {
            let Ok(mut scan) = self.scan(base.number) else { continue };
            let mut windows = Windows::new(self, base.number);
            while later_ms.is_none()
                && let Ok(Some(Moment { checkpoint, .. })) = windows.next_moment(&mut scan)
            {
                has_moments = true;
                let nearest_ms = if checkpoint.time_ms <= time_ms { &mut earlier_ms } else { &mut later_ms };
                *nearest_ms = checkpoint.is_current().then_some(checkpoint.time_ms).max(*nearest_ms);
            }
        }

        if has_moments {
            return DirectoryError::Unrecorded { time_ms, earlier_ms, later_ms };
        }
        let newest_base = self.logs.values().flatten().last().expect("an open directory has a readable log").base;
        self.find_last(newest_base, u64::MAX, &mut None).err().unwrap_or_else(|| DirectoryError::NoBase(self.path.clone()))
    }
}
