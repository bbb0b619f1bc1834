//! Rebuilds a dataset from the parts of a snapshot, and from the entries after it.

use super::format::{FIRST, FormatError, Head, ends_record};
use super::{Dataset, Effect, RecordReader};
use crate::broken::mutant;
use bytes::Bytes;

/// A database as of one position of its journal.
#[derive(Clone, PartialEq, Default, Debug)]
pub(crate) struct Replay {
    pub head: Head,
    pub dataset: Dataset,
    /// The data of a record whose last fragment has not arrived.
    unfinished: Vec<Bytes>,
}

impl Replay {
    pub fn at(head: Head, dataset: Dataset) -> Replay {
        Replay { head, dataset, unfinished: Vec::new() }
    }

    /// The number of entries that it includes.
    pub fn position(&self) -> u64 {
        self.head.position
    }

    pub fn is_inside_record(&self) -> bool {
        !self.unfinished.is_empty()
    }

    /// Applies the next fragment, and returns the effects that it completes. After an error the replay must be discarded.
    ///
    /// For a record of several fragments, it returns only the [outlines](Effect::into_outline), without repeated changes.
    pub fn push(&mut self, fragment: &Bytes) -> Result<Vec<Effect>, FormatError> {
        let flags = *fragment.first().ok_or(FormatError::Incomplete)?;
        self.head = self.head.then(fragment);

        if flags & FIRST != 0 {
            self.discard_unfinished();
        } else if !self.is_inside_record() {
            return Err(FormatError::Incomplete);
        }
        self.unfinished.push(fragment.slice(1..));
        if !ends_record(fragment) {
            return Ok(Vec::new());
        }

        let is_large = self.unfinished.len() > 1;
        let reader = RecordReader::new(std::mem::take(&mut self.unfinished))?;
        self.dataset.time_ms = reader.time_ms;
        if is_large {
            return self.apply_large(reader);
        }

        let effects = reader.collect::<Result<Vec<_>, _>>()?;
        self.dataset.apply_all(&effects)?;
        Ok(effects)
    }

    fn apply_large(&mut self, reader: RecordReader) -> Result<Vec<Effect>, FormatError> {
        let mut outlines = Vec::new();
        for effect in reader {
            let effect = effect?;
            self.dataset.apply_decoded(&effect)?;

            let outline = effect.into_outline();
            if outlines.last() != Some(&outline) || matches!(outline, Effect::Notify { .. }) {
                outlines.push(outline);
            }
        }
        Ok(outlines)
    }

    /// The memory of the fragments of an unfinished record.
    pub fn unfinished_bytes(&self) -> usize {
        self.unfinished.iter().map(Bytes::len).sum()
    }

    /// Drops the fragments of a record whose writer has lost the race for the head, or has failed.
    fn discard_unfinished(&mut self) {
        mutant!(UnfinishedRecordKept, return);
        self.unfinished.clear();
    }

    /// The dataset after the last part of a snapshot.
    pub fn finish(self) -> Result<Dataset, FormatError> {
        if self.is_inside_record() { Err(FormatError::Incomplete) } else { Ok(self.dataset) }
    }
}
