//! The properties of a command, which are columns of the command table.

use crate::message::operation::Operation;
use crate::ops::redis::response::{ReadAs, Response};
use crate::serial::Class;
use bytes::Bytes;

/// The group of a command, as in Redis's documentation.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::ops::redis) enum Group {
    Bitmaps,
    Connection,
    Generic,
    Geo,
    Hashes,
    HyperLogLogs,
    Json,
    Lists,
    PubSub,
    Scripting,
    Server,
    Sets,
    SortedSets,
    Streams,
    Strings,
    Transactions,
    /// An unsupported command whose group the table does not record.
    Other,
}

/// A property that a command either has or lacks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::ops::redis) enum Flag {
    /// Needs no authentication.
    NoAuth,
    /// Runs at once, even after MULTI.
    NotQueued,
    /// Is refused after MULTI.
    NoBlock,
    /// Runs on a RESP 2 connection that has subscriptions.
    WhileSubscribed,
    /// Describes the server or its clients. A block limits the total size of such replies.
    Introspection,
    /// Runs a script that must not write.
    ReadOnlyScript,
    /// Takes the SHA-1 of a cached script instead of its source.
    ScriptByDigest,
    /// Runs or manages the functions of libraries, instead of cached scripts.
    Function,
    /// Is one transaction for any number of keys, and so needs no block to be linearizable.
    OneTransaction,
    /// Takes several steps that must be atomic on any key, and so runs as a block even on its own.
    AlwaysBlock,
    /// Is a plain write of its first key, unless it names others, although it cannot be part of a run.
    PlainWrite,
    /// Is not limited to the selected database.
    AllDatabases,
    /// Sends a message to the channel in its first argument.
    Publishes,
    /// Exists only on the serial port.
    SerialOnly,
    /// Takes a value that may be larger than an ordinary one, although it is not a command on strings.
    LargeValue,
    /// May read keys besides those in its arguments.
    FormsKeys,
    /// May wait for one of its keys.
    Blocking,
}

/// The syntax of a command that can be part of a [run](super::plain::Run).
#[derive(Clone, Copy)]
pub(in crate::ops::redis) enum PlainForm {
    /// `key`
    Get(ReadAs),
    /// Any arguments for which this function returns a plain operation.
    Update(fn(&[Bytes]) -> Result<Operation, Response>),
}

/// The arguments that name set members or hash fields, for a command that depends on no other members.
#[derive(Clone, Copy)]
pub(in crate::ops::redis) enum Members {
    /// The first argument after the key.
    First,
    /// The argument after two keys.
    Moved,
    /// All arguments after the key.
    All,
    /// Alternating fields and values.
    Pairs,
    /// Alternating scores and members, after any options.
    Scored,
}

/// When the commit of a block may guard only the types of a command's keys, and not their values.
#[derive(Clone, Copy)]
pub(in crate::ops::redis) enum TypeGuard {
    Never,
    Always,
    /// If the command has only its required arguments.
    WithoutOptions,
    /// Unless one of SET's options reads the previous value or expiry.
    UnlessSetReads,
}

impl Group {
    /// The class of its usual keyspace events.
    pub(in crate::ops::redis) fn event_class(self) -> Class {
        match self {
            Group::Strings | Group::Bitmaps | Group::HyperLogLogs => Class::String,
            Group::Hashes => Class::Hash,
            Group::Lists => Class::List,
            Group::Sets => Class::Set,
            Group::SortedSets | Group::Geo => Class::SortedSet,
            Group::Streams => Class::Stream,
            _ => Class::Generic,
        }
    }

    pub(in crate::ops::redis) fn name(self) -> &'static str {
        match self {
            Group::Bitmaps => "bitmap",
            Group::Connection => "connection",
            Group::Generic => "generic",
            Group::Geo => "geo",
            Group::Hashes => "hash",
            Group::HyperLogLogs => "hyperloglog",
            Group::Json => "json",
            Group::Lists => "list",
            Group::PubSub => "pubsub",
            Group::Scripting => "scripting",
            Group::Server => "server",
            Group::Sets => "set",
            Group::SortedSets => "sorted-set",
            Group::Streams => "stream",
            Group::Strings => "string",
            Group::Transactions => "transactions",
            Group::Other => "other",
        }
    }
}
