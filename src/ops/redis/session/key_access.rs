//! The order among a connection's commands.
//!
//! A command waits for earlier commands that share a key with it, if either one writes. A command on many keys is a barrier for all
//! commands that access keys. Pipelining clients therefore read their own writes on each key.
//!
//! Writes of one hash tag keep their order too, as on one node of a Redis Cluster. And a plain write waits for earlier transactions,
//! which take longer, so that it would nearly always overtake them.

use crate::broken::{mutant, unless_mutant};
use crate::message::DatabaseId;
use crate::ring::routing_key;
use smallvec::SmallVec;
use twox_hash::XxHash3_64;

/// The keys that a command accesses.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum KeyAccess {
    /// No stored data.
    Nothing,
    /// Channels. Such commands take effect in the order in which they start, so they need not wait for each other. They do wait for
    /// writes, which a message often announces.
    Channels,
    /// A serial database. It runs commands in the order in which they start, so those need not wait for each other either.
    Serial(DatabaseId),
    /// Specific keys.
    Keys {
        /// Hashes of the keys. A collision only makes a command wait for another of its connection.
        hashes: SmallVec<u64, 2>,
        /// Hashes of the hash tags that it may write. A key without one has no entry.
        tags: SmallVec<u64, 1>,
        usage: Usage,
    },
    /// All keys, or more than `KEYS_MAX`.
    All {
        /// True if the command may write them.
        writes: bool,
    },
}

/// The way in which a command accesses its keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Usage {
    Read,
    PlainWrite,
    Transaction,
}

/// Commands with more keys than this count as touching all. It is also the length of a run.
pub(super) const KEYS_MAX: usize = 32;

impl KeyAccess {
    #[inline]
    pub(crate) fn keys<'a>(keys: impl ExactSizeIterator<Item = &'a [u8]>, usage: Usage) -> KeyAccess {
        if keys.len() > KEYS_MAX {
            return KeyAccess::All { writes: usage != Usage::Read };
        }

        let mut hashes = SmallVec::new();
        let mut tags = SmallVec::new();
        for key in keys {
            hashes.push(XxHash3_64::oneshot(key));
            if usage != Usage::Read
                && let tag = routing_key(key)
                && tag.len() < key.len()
            {
                tags.push(XxHash3_64::oneshot(tag));
            }
        }
        KeyAccess::Keys { hashes, tags, usage }
    }

    /// True if a command with the `other` access may join the run that has this one.
    #[inline]
    pub(super) fn has_room_for(&self, other: &KeyAccess) -> bool {
        matches!((self, other), (KeyAccess::Keys { hashes, usage, .. }, KeyAccess::Keys { usage: next, .. })
            if usage == next && hashes.len() < KEYS_MAX)
    }

    /// Adds the keys of a command that joins a run.
    #[inline]
    pub(super) fn extend(&mut self, other: &KeyAccess) {
        if let (KeyAccess::Keys { hashes, tags, .. }, KeyAccess::Keys { hashes: new, tags: new_tags, .. }) = (self, other) {
            hashes.reserve((KEYS_MAX / 2).saturating_sub(hashes.len()));
            hashes.push(new[0]);
            if let Some(tag) = new_tags.first() {
                tags.push(*tag);
            }
        }
    }

    pub(super) fn weight(&self) -> usize {
        match self {
            KeyAccess::Nothing | KeyAccess::Channels | KeyAccess::Serial(_) => 1,
            KeyAccess::Keys { hashes, .. } => hashes.len().max(1),
            KeyAccess::All { .. } => KEYS_MAX,
        }
    }

    pub(super) fn writes(&self) -> bool {
        !matches!(self, KeyAccess::Nothing | KeyAccess::Keys { usage: Usage::Read, .. } | KeyAccess::All { writes: false })
    }

    /// True if a read may have to wait for this command.
    pub(super) fn may_block(&self) -> bool {
        !matches!(self, KeyAccess::Nothing | KeyAccess::Channels | KeyAccess::Keys { usage: Usage::Read, .. })
    }

    /// True if a later command must wait for this one.
    #[inline]
    pub(super) fn conflicts_with(&self, other: &KeyAccess) -> bool {
        match (self, other) {
            (KeyAccess::Nothing, _) | (_, KeyAccess::Nothing) => false,
            (KeyAccess::All { .. }, _) | (_, KeyAccess::All { .. }) => true,
            (KeyAccess::Serial(_), _) | (_, KeyAccess::Serial(_)) => self != other,
            (KeyAccess::Channels, _) => false,
            (KeyAccess::Keys { usage, .. }, KeyAccess::Channels) => {
                mutant!(MessageOvertakesWrite, return false);
                *usage != Usage::Read
            }
            (KeyAccess::Keys { hashes, tags, usage }, KeyAccess::Keys { hashes: later, tags: later_tags, usage: later_usage }) => {
                let would_overtake = unless_mutant!(
                    WriteOvertakesWrite,
                    (*usage, *later_usage) == (Usage::Transaction, Usage::PlainWrite)
                        || tags.iter().any(|tag| later_tags.contains(tag)),
                    false
                );

                let is_read_only = (*usage, *later_usage) == (Usage::Read, Usage::Read);
                would_overtake || (!is_read_only && hashes.iter().any(|hash| later.contains(hash)))
            }
        }
    }
}
