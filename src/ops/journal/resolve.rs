//! Decides an append whose outcome is unknown.

use super::Journal;
use crate::broken::mutant;
use crate::message::journal_key::JournalKey;
use crate::message::{Failure, Quorum};
use crate::ops::Backend;
use crate::serial::{Fragments, Head, Record};

/// The fate of a record.
pub(crate) enum Resolution {
    /// The journal has the record, which ends at this head.
    Committed(Head),
    /// The journal does not have the record, and never will.
    Discarded,
    /// The fate could not be learned, for example because the record's position has been trimmed.
    Unknown,
}

impl<B: Backend> Journal<'_, B> {
    /// Finds out whether the fragments of a unique record follow `base`, whose time is `time_ms`. A failed call can be repeated.
    pub(crate) async fn resolve(&self, base: Head, fragments: &Fragments, time_ms: u64) -> Result<Resolution, Failure> {
        let mut head = base;
        for fragment in fragments.clone() {
            if self.fence(head, time_ms).await? {
                return Ok(Resolution::Discarded);
            }

            head = head.then(&fragment);
            match self.read_plain(JournalKey::Entry(head.position), Quorum::Default).await? {
                Some(entry) if entry == fragment => {}
                Some(_) => return Ok(Resolution::Discarded),
                None => return Ok(Resolution::Unknown),
            }
        }
        Ok(Resolution::Committed(head))
    }

    /// Appends an empty record at `head`, so that an append that is still on its way fails. False if the head has moved already.
    async fn fence(&self, head: Head, time_ms: u64) -> Result<bool, Failure> {
        mutant!(UnknownAppendUnfenced, return Ok(self.read::<Head>(JournalKey::Head).await? == head));
        let empty = Record { time_ms, effects: Vec::new() }.fragments(self.settings.fragment_bytes);
        Ok(self.append(head, empty).await?.is_some())
    }
}
