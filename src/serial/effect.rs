//! The changes that a journal records. Commands cannot be recorded: scripts are not deterministic, and handlers change over time.
//!
//! These types are part of the stored format. Variants are stored by name, and fields by position.

use super::hold::{End, Hold, HoldId, Popped};
use super::item::Item;
use super::notifications::Notifications;
use super::stream::{StreamChange, StreamId};
use crate::vclock::sorted::Scored;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The approximate encoded size of an effect or an element, without its data.
pub(super) const OVERHEAD_BYTES: usize = 16;

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum Effect {
    /// Deletes all keys and holds.
    Flush,
    Key(Bytes, KeyChange),
    /// Creates a hold in a snapshot, or after a pop from a set.
    Hold(HoldId, Hold),
    Release(HoldId),
    SetNotifications(Notifications),
    /// Changes nothing. Each peer tells its own subscribers.
    Notify {
        event: Bytes,
        key: Bytes,
    },
}

/// A change creates its key if necessary. A collection other than a stream is deleted with its last element.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum KeyChange {
    /// Also drops the key's holds.
    Delete,
    /// Sets the Unix time in milliseconds at which the key is to be deleted.
    Expire(Option<u64>),
    /// Moves the value, its expiry and its holds to another key.
    Rename(Bytes),
    /// Replaces a value of any type with a string.
    Put(Bytes),
    /// Overwrites a part of a string, which is padded with zeros if necessary.
    Patch {
        offset: usize,
        bytes: Bytes,
    },
    /// Also removes the expiries of those fields.
    SetFields(Vec<(Bytes, Bytes)>),
    AddMembers(Vec<Bytes>),
    SetScores(Vec<Scored>),
    /// Removes from a hash, set or sorted set.
    RemoveMembers(Vec<Bytes>),
    /// Inserts into a list.
    Insert {
        index: usize,
        elements: Vec<Bytes>,
    },
    /// Removes from a list.
    Remove {
        index: usize,
        count: usize,
    },
    /// Removes from an end of a list or sorted set. With a hold, the elements are kept until their client has them.
    Pop {
        end: End,
        count: usize,
        hold: Option<HoldId>,
    },
    Stream(StreamChange),
    /// Sets the Unix times in milliseconds at which existing fields of a hash are to be removed.
    ExpireFields(Vec<(Bytes, Option<u64>)>),
    /// Removes the first `count` of the fields that expire by this time, or all if there are fewer. It names none of them, since a
    /// read must be able to record the expiry of millions.
    RemoveExpiredFields {
        time_ms: u64,
        count: usize,
    },
}

/// An effect was computed for another state than the one that it is applied to.
#[derive(Debug, thiserror::Error)]
#[error("a change does not fit the state of its key")]
pub struct Mismatch;

impl Effect {
    /// The effects that give a key this item, or delete it. They fit any dataset.
    pub fn replacing(name: &Bytes, item: Option<&Item>) -> impl Iterator<Item = Effect> {
        let changes = [KeyChange::Delete].into_iter().chain(item.into_iter().flat_map(Item::changes));
        changes.map(|change| Effect::Key(name.clone(), change))
    }

    /// The effect's approximate encoded size, in bytes.
    pub fn bytes(&self) -> usize {
        OVERHEAD_BYTES
            + match self {
                Effect::Flush | Effect::Release(_) | Effect::SetNotifications(_) => OVERHEAD_BYTES,
                Effect::Notify { event, key } => event.len() + key.len(),
                Effect::Key(key, change) => key.len() + change.bytes(),
                Effect::Hold(_, hold) => hold.bytes(),
            }
    }

    /// The keys whose value or expiry it changes, unless it is a flush.
    pub fn keys(&self) -> impl Iterator<Item = &Bytes> {
        let keys = match self {
            Effect::Key(key, KeyChange::Rename(target)) => [Some(key), Some(target)],
            Effect::Key(key, _) => [Some(key), None],
            Effect::Flush | Effect::Hold(..) | Effect::Release(_) | Effect::SetNotifications(_) | Effect::Notify { .. } => {
                [None, None]
            }
        };
        keys.into_iter().flatten()
    }

    /// The strings, fields and elements that it stores, in the order of its encoding.
    pub(super) fn values(&self) -> Box<dyn Iterator<Item = &Bytes> + '_> {
        use KeyChange::{AddMembers, Insert, Patch, Put, SetFields, SetScores, Stream};
        match self {
            Effect::Key(_, Put(bytes) | Patch { bytes, .. }) => Box::new(std::iter::once(bytes)),
            Effect::Key(_, SetFields(fields)) => Box::new(fields.iter().flat_map(|(name, value)| [name, value])),
            Effect::Key(_, AddMembers(all) | Insert { elements: all, .. } | Stream(StreamChange::Add(_, all)))
            | Effect::Hold(_, Hold { popped: Popped::Elements(_, all) | Popped::SetMembers(all), .. }) => Box::new(all.iter()),
            Effect::Key(_, SetScores(members)) | Effect::Hold(_, Hold { popped: Popped::Members(members), .. }) => {
                Box::new(members.iter().map(|member| &member.name))
            }
            _ => Box::new(std::iter::empty()),
        }
    }

    /// The effect without the data that it adds. That tells an observer which key has changed in what way, and cannot be applied.
    pub(super) fn into_outline(self) -> Effect {
        let Effect::Key(key, change) = self else { return self };
        let outline = match change {
            KeyChange::Put(_) | KeyChange::Patch { .. } => KeyChange::Put(Bytes::new()),
            KeyChange::SetFields(_) => KeyChange::SetFields(Vec::new()),
            KeyChange::ExpireFields(_) => KeyChange::ExpireFields(Vec::new()),
            KeyChange::AddMembers(_) => KeyChange::AddMembers(Vec::new()),
            KeyChange::SetScores(_) => KeyChange::SetScores(Vec::new()),
            KeyChange::Insert { .. } => KeyChange::Insert { index: 0, elements: Vec::new() },
            KeyChange::Stream(StreamChange::Add(..)) => KeyChange::Stream(StreamChange::Add(StreamId::MIN, Vec::new())),
            other => other,
        };
        Effect::Key(key, outline)
    }

    /// True if the releases that read only format 1 of the journal do not know the effect.
    pub fn needs_format_2(&self) -> bool {
        matches!(self, Effect::Key(_, KeyChange::ExpireFields(_) | KeyChange::RemoveExpiredFields { .. }))
    }

    /// False if the effect can enlarge a dataset only by expiries. Those of a small hash count as data, since they are inside the
    /// record of its key.
    pub fn may_add_data(&self) -> bool {
        use KeyChange::{Delete, Expire, ExpireFields, RemoveExpiredFields, RemoveMembers};
        match self {
            Effect::Key(_, Delete | Expire(_) | ExpireFields(_) | RemoveExpiredFields { .. } | RemoveMembers(_)) => false,
            Effect::Key(..) | Effect::Hold(..) => true,
            Effect::Flush | Effect::Release(_) | Effect::SetNotifications(_) | Effect::Notify { .. } => false,
        }
    }

    pub fn sets_field_expiry(&self) -> bool {
        matches!(self, Effect::Key(_, KeyChange::ExpireFields(fields)) if fields.iter().any(|(_, expiry_ms)| expiry_ms.is_some()))
    }

    /// True if it adds to a list or stream, as a producer does.
    pub fn enqueues(&self) -> bool {
        matches!(self, Effect::Key(_, KeyChange::Insert { .. } | KeyChange::Stream(StreamChange::Add(..))))
    }

    /// True if it takes an element from a list, from a stream or from an end of a sorted set, or holds one, as a worker does.
    pub fn consumes(&self) -> bool {
        use KeyChange::{Pop, Remove, Stream};
        matches!(self, Effect::Hold(..) | Effect::Key(_, Pop { .. } | Remove { .. } | Stream(StreamChange::SetPending { .. })))
    }
}

impl KeyChange {
    /// True if it applies to a missing key. No such change deletes an existing one.
    pub(super) fn may_create(&self) -> bool {
        use KeyChange::{AddMembers, Insert, Patch, Put, SetFields, SetScores, Stream};
        matches!(self, Put(_) | Patch { .. } | SetFields(_) | AddMembers(_) | SetScores(_) | Insert { .. } | Stream(_))
    }

    /// The approximate memory of the change in a record, if it shares its strings with a dataset.
    pub fn shared_memory_bytes(&self) -> usize {
        size_of::<Effect>()
            + match self {
                KeyChange::SetFields(fields) => size_of_val(&fields[..]),
                KeyChange::ExpireFields(fields) => size_of_val(&fields[..]),
                KeyChange::SetScores(members) => size_of_val(&members[..]),
                KeyChange::AddMembers(all)
                | KeyChange::RemoveMembers(all)
                | KeyChange::Insert { elements: all, .. }
                | KeyChange::Stream(StreamChange::Add(_, all)) => size_of_val(&all[..]),
                _ => 0,
            }
    }

    /// The change's approximate encoded size, in bytes.
    pub fn bytes(&self) -> usize {
        match self {
            KeyChange::Delete | KeyChange::Expire(_) | KeyChange::Remove { .. } => 0,
            KeyChange::Pop { .. } | KeyChange::RemoveExpiredFields { .. } => 2 * OVERHEAD_BYTES,
            KeyChange::ExpireFields(fields) => total_bytes(fields.iter().map(|(name, _)| name)),
            KeyChange::Rename(bytes) | KeyChange::Put(bytes) | KeyChange::Patch { bytes, .. } => bytes.len(),
            KeyChange::SetFields(fields) => total_bytes(fields.iter().flat_map(|(name, value)| [name, value])),
            KeyChange::AddMembers(all) | KeyChange::RemoveMembers(all) | KeyChange::Insert { elements: all, .. } => {
                total_bytes(all)
            }
            KeyChange::SetScores(members) => total_bytes(members.iter().map(|member| &member.name)),
            KeyChange::Stream(change) => change.bytes(),
        }
    }
}

pub(super) fn total_bytes<'a>(elements: impl IntoIterator<Item = &'a Bytes>) -> usize {
    elements.into_iter().map(|element| OVERHEAD_BYTES + element.len()).sum()
}
