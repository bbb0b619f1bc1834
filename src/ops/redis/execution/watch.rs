//! The keys that a connection watches.
//!
//! EXEC compares each key's tag with the one that WATCH saw. That protects the client only if its reads in between returned that
//! same state, which a plain read need not. So those reads run as transactions too. Each also checks the tag, because a tag returns
//! to its old value if a key or member is created and deleted again.

use crate::broken::mutant;
use crate::message::ETag;
use crate::ring::routing_key;
use bytes::Bytes;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

/// Watched keys, which share a hash tag. Clones share the state of each key.
#[derive(Clone, Default)]
pub(crate) struct Watches(pub(crate) BTreeMap<Bytes, Rc<Cell<Watch>>>);

/// The tag that each watched key must have.
pub(crate) type Watched<'a> = BTreeMap<&'a Bytes, Option<ETag>>;

/// The state of one watched key.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Watch {
    /// WATCH has not succeeded.
    #[default]
    Pending,
    /// The key's tag, or `None` if it was absent.
    Seen(Option<ETag>),
    /// A later read found another tag.
    Tripped,
}

impl Watches {
    /// True if the key has the hash tag of the watched ones. A watch on one key commonly guards others that are written with it.
    pub(super) fn shares_tag_with(&self, key: &[u8]) -> bool {
        self.0.keys().next().is_some_and(|watched| routing_key(watched) == routing_key(key))
    }

    /// True if this very key is watched.
    pub(super) fn contains(&self, key: &[u8]) -> bool {
        self.0.contains_key(key)
    }

    /// Records the tag that a key had when it was read.
    pub(super) fn on_read(&self, key: &[u8], tag: Option<ETag>) {
        mutant!(WatchMissesCreation, return);
        if let Some(watch) = self.0.get(key)
            && let Watch::Seen(seen) = watch.get()
            && seen != tag
        {
            watch.set(Watch::Tripped);
        }
    }
}
