//! The keyspace events of a change to a serial database, under the names that Redis gives them.

use crate::serial::stream::{Stream, StreamChange};
use crate::serial::{Class, End, KeyChange, Popped, Value};

/// A kind of keyspace notification.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Event {
    pub class: Class,
    pub name: &'static str,
}

impl Event {
    pub(super) const NEW: Event = Event { class: Class::New, name: "new" };
    pub(super) const EXPIRED: Event = Event { class: Class::Expired, name: "expired" };
    pub(crate) const FIELDS_EXPIRED: Event = Event { class: Class::Expired, name: "hexpired" };
    pub(super) const EVICTED: Event = Event { class: Class::Evicted, name: "evicted" };
    pub(super) const DELETED: Event = Event::generic("del");
    pub(super) const RENAMED_TO: Event = Event::generic("rename_to");

    const fn generic(name: &'static str) -> Event {
        Event { class: Class::Generic, name }
    }

    /// True for COPY and RESTORE, which report a key that they replace as new. The commands that store a result do not.
    pub(super) fn recreates_key(self) -> bool {
        self.class == Class::Generic
    }

    /// The event of elements that return to their key.
    pub(super) fn of_return(popped: &Popped) -> Event {
        match popped {
            Popped::Elements(End::Left, _) => Event { class: Class::List, name: "lpush" },
            Popped::Elements(End::Right, _) => Event { class: Class::List, name: "rpush" },
            Popped::Members(_) => Event { class: Class::SortedSet, name: "zadd" },
            Popped::SetMembers(_) => Event { class: Class::Set, name: "sadd" },
        }
    }

    /// The event of a change by a command whose usual event is this one. `before` is the key's value, if it has one.
    pub(super) fn of_change(self, change: &KeyChange, before: Option<&Value>) -> Option<Event> {
        let name = match (change, before) {
            (KeyChange::Delete, _) => return before.map(|_| Event::DELETED),
            (KeyChange::Rename(_), _) => return Some(Event::generic("rename_from")),
            (KeyChange::Expire(Some(_)), _) => return Some(Event::generic("expire")),
            (KeyChange::Expire(None), _) => return (self.name != "set").then_some(Event::generic("persist")),

            (KeyChange::Pop { end: End::Left, .. }, Some(Value::List(_))) => "lpop",
            (KeyChange::Pop { end: End::Right, .. }, Some(Value::List(_))) => "rpop",
            (KeyChange::Pop { .. }, _) if self.name.starts_with("zremrange") => self.name,
            (KeyChange::Pop { end: End::Left, .. }, _) => "zpopmin",
            (KeyChange::Pop { end: End::Right, .. }, _) => "zpopmax",
            (KeyChange::AddMembers(_), _) => "sadd",
            (KeyChange::Stream(change), _) => self.name_in_stream(change, before.and_then(Value::as_stream))?,
            _ => self.name,
        };
        Some(Event { name, ..self })
    }

    /// Deliveries and acknowledgements have no events.
    fn name_in_stream(self, change: &StreamChange, before: Option<&Stream>) -> Option<&'static str> {
        let group_of = |name| before.and_then(|stream| stream.groups.get(name));
        match change {
            StreamChange::Add(..) => Some("xadd"),
            StreamChange::Remove(_) => Some("xdel"),
            StreamChange::Trim(_) => Some("xtrim"),
            StreamChange::SetHistory(_) => Some("xsetid"),
            StreamChange::SetGroup { group, .. } if group_of(group).is_none() => Some("xgroup-create"),
            StreamChange::SetGroup { .. } => (self.name == "xgroup").then_some("xgroup-setid"),
            StreamChange::RemoveGroup { .. } => Some("xgroup-destroy"),
            StreamChange::SetConsumer { group, consumer, .. } => {
                group_of(group)?.consumers.get(consumer).is_none().then_some("xgroup-createconsumer")
            }
            StreamChange::RemoveConsumer { .. } => Some("xgroup-delconsumer"),
            StreamChange::SetPending { .. } | StreamChange::RemovePending { .. } => None,
        }
    }
}
