//! The conditions for which blocked commands wait.

use crate::serial::stream::StreamId;
use crate::serial::{Dataset, Value};
use bytes::Bytes;
use std::time::Duration;

/// How a blocked command waits for its keys.
pub(crate) struct Wait {
    /// `None` to wait forever.
    pub timeout: Option<Duration>,
    /// The condition for each key, in the order of the arguments. A single one applies to all keys.
    pub awaited: Vec<Awaited>,
    /// Replacements for the arguments that depend on when the wait began, by index.
    pub resolved: Vec<(usize, Bytes)>,
}

/// The state of a key that ends a wait. It is tested once for all commands that share it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Awaited {
    List,
    SortedSet,
    /// A stream with an entry after this id.
    EntryAfter(StreamId),
    /// An entry that this group has not read. The loss of the group or its stream also ends the wait, with an error.
    EntryForGroup(Bytes),
}

impl Awaited {
    pub fn holds(&self, dataset: &Dataset, name: &[u8]) -> bool {
        match (self, dataset.get(name).map(|item| item.value)) {
            (Awaited::List, Some(Value::List(_))) | (Awaited::SortedSet, Some(Value::SortedSet(_))) => true,
            (Awaited::EntryAfter(id), Some(Value::Stream(stream))) => stream.newest_entry() > Some(*id),
            (Awaited::EntryForGroup(group), Some(Value::Stream(stream))) => {
                stream.groups.get(group).is_none_or(|group| stream.newest_entry() > Some(group.cursor.last_id))
            }
            (Awaited::EntryForGroup(_), _) => true,
            _ => false,
        }
    }
}
