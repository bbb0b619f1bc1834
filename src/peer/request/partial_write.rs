//! Writes into the current value of a key: patches, increments and changes of a set's members.
//!
//! Such a write must fit the key's type, and unless it names an expiry, it takes the key's. The local replica may have missed a put
//! that has changed both, so the write first reads a majority. It does without that if its W is smaller or, unless it is strict, no
//! majority responds, since the key must stay writable. A Redis command has read its key already.

use super::operation::PendingWrite;
use super::prepare::{NotPrepared, as_view};
use super::prior_read::{Extent, PriorRead, live_majority};
use crate::broken::mutant;
use crate::coordinator::{Intent, View};
use crate::message::{KeyRead, PlainWrite, WriteExpiry};
use crate::peer::env::Cx;
use crate::peer::replica::Replica;
use crate::vclock::{Entry, ExpiresAt};

/// The facts that the coordinator has to learn from the key's current value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::peer) enum Inquiry {
    /// The write replaces or removes a value, or is the edit of a Redis command.
    Nothing,
    Type,
    TypeAndExpiry,
}

impl Inquiry {
    #[inline]
    pub fn of(write: &PlainWrite) -> Inquiry {
        match write.expiry {
            _ if write.is_type_checked || !write.change.is_partial() => Inquiry::Nothing,
            WriteExpiry::Unset => Inquiry::TypeAndExpiry,
            _ => Inquiry::Type,
        }
    }
}

impl PendingWrite {
    /// Fails if the write must read other owners first, or does not fit the type of its key.
    #[inline]
    pub(super) fn check_partial(&self, cx: &Cx<'_>, view: View<'_>) -> Result<(), NotPrepared> {
        let needs_check = self.inquiry != Inquiry::Nothing;
        let checked = if needs_check { self.intent.check_type(view) } else { Ok(()) };
        mutant!(TypeUnchecked, return Ok(()));

        // A refusal is worth a read whatever W is, since this replica may have missed the delete of what is in the way.
        let mut is_worth_reading = needs_check && self.waits_for_majority(cx);
        mutant!(PartialWriteUnread, is_worth_reading = false);
        mutant!(StaleArrayEdit, is_worth_reading &= !self.intent.may_index());
        mutant!(StaleTypeRefuses, self.intent.check_type(view)?);
        if is_worth_reading
            && self.concern.strict
            && !self.has_read_majority(Extent::OwnPaths)
            && self.may_read(cx, Extent::OwnPaths)
        {
            return Err(NotPrepared::ReadFirst(Extent::OwnPaths, PriorRead::Majority));
        }
        if (is_worth_reading || checked.is_err()) && self.may_read_majority(cx, Extent::OwnPaths) {
            return Err(NotPrepared::ReadFirst(Extent::OwnPaths, PriorRead::Optional));
        }

        // A numeric segment may be an array index or a field name. A stale replica could mistake one for the other, or edit the
        // wrong element.
        if self.intent.may_index() && self.may_read(cx, Extent::OwnPaths) {
            mutant!(StaleArrayEdit, return Ok(checked?));
            return Err(NotPrepared::ReadFirst(Extent::OwnPaths, live_majority(cx.cluster, self.partition)));
        }
        Ok(checked?)
    }

    /// Takes the expiry that the key has in the local replica, if the write names none.
    #[inline]
    pub(super) fn inherit_expiry(&mut self, cx: &Cx<'_>, replica: &Replica, entry: &Entry) {
        mutant!(PartOutlivesKey, return);
        if self.inquiry == Inquiry::TypeAndExpiry {
            let expires_at = as_view(cx, replica, entry, self.partition).key_expiry(self.signed.as_deref());
            self.expires_at = expires_at.unwrap_or(ExpiresAt::NEVER);
            self.kept = Some(KeyRead { expires_at, is_majority: self.has_read_majority(Extent::OwnPaths) });
        }
    }

    /// True for a put that keeps the expiry of what it replaces, other than Redis's KEEPTTL.
    #[inline]
    pub(super) fn is_revision(&self) -> bool {
        self.kept.is_some() && !self.is_type_checked && matches!(self.intent, Intent::Whole(_))
    }

    /// True if the write needs a sample of a collection, which shows the expiry of all of it.
    #[inline]
    pub(super) fn keeps_expiry(&self) -> bool {
        self.kept.is_some() || self.inquiry == Inquiry::TypeAndExpiry
    }
}
