//! The dependencies of a command in its connection's queue.

use super::key_access::{KeyAccess, Usage};
use super::plain::usage_of;
use super::shared::Shared;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::script;
use crate::ops::redis::table::command::{Args, Command, Handler};
use crate::ops::redis::table::property::{Flag, PlainForm};

impl<B: RedisBackend> Command<B> {
    /// True if it must keep its place among all of a connection's messages, at the sharded port.
    pub(super) fn may_publish(&self, shared: &Shared, args: &Args) -> bool {
        self.has(Flag::Publishes) || (self.runs_script() && script::may_publish(&shared.engine, self, args))
    }

    /// True for FUNCTION.
    pub(super) fn manages_functions(&self) -> bool {
        self.has(Flag::Function) && !self.runs_script()
    }

    pub(super) fn access(&self, shared: &Shared, db: &Database<B>, args: &Args) -> KeyAccess {
        match self.handler {
            Handler::Channel(_) if self.has(Flag::Publishes) => KeyAccess::Channels,
            // PUBSUB may wait for memory, and no later subscription may overtake it.
            Handler::Channel(_) => KeyAccess::All { writes: false },
            // FUNCTION changes or reads what the calls around it run.
            Handler::Script if self.manages_functions() => KeyAccess::All { writes: true },
            _ if self.has(Flag::Blocking) || self.has(Flag::AllDatabases) => KeyAccess::All { writes: true },
            _ if db.is_serial() => KeyAccess::Serial(db.selected),
            Handler::Script if self.may_publish(shared, args) => KeyAccess::All { writes: true },
            Handler::Scan(_) => KeyAccess::All { writes: false },
            Handler::Flush(_) => KeyAccess::All { writes: true },
            Handler::Read(_) => KeyAccess::keys(self.keys(args), Usage::Read),
            Handler::Script if self.has(Flag::ReadOnlyScript) => KeyAccess::keys(self.keys(args), Usage::Read),
            Handler::Script | Handler::Write(_) => KeyAccess::keys(self.keys(args), self.write_usage(args)),
            _ => KeyAccess::Nothing,
        }
    }

    fn write_usage(&self, args: &Args) -> Usage {
        match self.plain {
            // DEL of several keys is not one operation, but each is plain.
            Some(PlainForm::Update(parse)) => parse(args).map_or(Usage::PlainWrite, |operation| usage_of(&operation)),
            _ if self.has(Flag::PlainWrite) && self.keys(args).len() == 1 => Usage::PlainWrite,
            _ => Usage::Transaction,
        }
    }
}
