//! GET and SET in their plain forms. Consecutive ones of a connection form a *run*, which is one call to the backend.

use super::backend::RedisBackend;
use super::command::{Args, Command};
use super::database::Database;
use super::expiry::parse_expiry;
use super::property::PlainForm;
use super::queue::CommandFuture;
use super::response::Response;
use super::string_options::SetOptions;
use super::text::{Text, text_reply};
use crate::limits::VALUE_BYTES_MAX;
use crate::message::values::{BriefReply, ValueWrite};
use crate::message::{Expiry, is_internal_key};
use bytes::Bytes;
use std::mem::take;
use std::rc::Rc;

/// The capacity of a run once it has a second command.
const RUN_CAPACITY: usize = 16;

/// A command that is one majority read, or one majority write.
pub enum Plain {
    /// `GET`.
    Get(Bytes),
    /// `SET` without a condition, `SETEX` or `PSETEX`.
    Set(ValueWrite),
}

/// Commands of one kind, none of which must wait for another.
pub enum Run {
    /// The keys to read.
    Gets(Vec<Bytes>),
    /// The writes, which have distinct keys.
    Sets(Vec<ValueWrite>),
}

/// Starts runs.
pub trait Runner {
    /// The future's result is an array with the response to each command.
    fn start(self: Rc<Self>, run: Run) -> CommandFuture;
}

impl Plain {
    /// Moves a command out of its arguments if it is plain. Requires: its arity has been checked.
    #[inline]
    pub(super) fn take<B: RedisBackend>(db: &Database<B>, command: &Command<B>, args: &mut Args) -> Option<Plain> {
        let (value, expiry) = match command.plain? {
            PlainForm::Get => (None, Expiry::Never),
            PlainForm::Set => match SetOptions::parse(&args[3..]).ok()? {
                SetOptions { condition: None, returns_previous: false, expiry } => (Some(2), expiry),
                _ => return None,
            },
            PlainForm::SetSeconds => (Some(3), parse_expiry(b"EX", &args[2], command.name).ok()?),
            PlainForm::SetMilliseconds => (Some(3), parse_expiry(b"PX", &args[2], command.name).ok()?),
        };

        let is_batched = if value.is_some() { db.batches_write(&args[1]) } else { db.batches_read(&args[1]) };
        // A reserved key would fail its whole run.
        if !is_batched || is_internal_key(&args[1]) {
            return None;
        }

        let Some(value) = value else { return Some(Plain::Get(take(&mut args[1]))) };
        let ttl_ms = match expiry {
            _ if args[value].len() > VALUE_BYTES_MAX => return None,
            Expiry::Never => 0,
            Expiry::After(ms) => ms,
            Expiry::At(_) | Expiry::Keep => return None,
        };
        Some(Plain::Set(ValueWrite { key: take(&mut args[1]), value: take(&mut args[value]), ttl_ms }))
    }

    /// The key that the command reads or writes.
    #[inline]
    pub fn key(&self) -> &Bytes {
        let (Plain::Get(key) | Plain::Set(ValueWrite { key, .. })) = self;
        key
    }
}

impl Run {
    pub(super) fn of(command: Plain) -> Run {
        match command {
            Plain::Get(key) => Run::Gets(vec![key]),
            Plain::Set(write) => Run::Sets(vec![write]),
        }
    }

    /// Adds a command, or returns it if it is of the other kind.
    #[inline]
    pub(super) fn push(&mut self, command: Plain) -> Result<(), Plain> {
        fn push<T>(all: &mut Vec<T>, item: T) {
            all.reserve(RUN_CAPACITY.saturating_sub(all.len()));
            all.push(item);
        }

        match (self, command) {
            (Run::Gets(keys), Plain::Get(key)) => push(keys, key),
            (Run::Sets(writes), Plain::Set(write)) => push(writes, write),
            (_, command) => return Err(command),
        }
        Ok(())
    }
}

impl<B: RedisBackend> Runner for Database<B> {
    fn start(self: Rc<Self>, run: Run) -> CommandFuture {
        match run {
            Run::Gets(keys) => Box::pin(async move {
                let respond = |reply| match reply {
                    BriefReply::Bytes(bytes) => Text::Inline(bytes).reply(),
                    BriefReply::Other(reply) => text_reply(self.finish_get(*reply)?),
                    BriefReply::Missing | BriefReply::Written => Ok(Response::Null),
                };

                let replies = self.backend.read_all(keys).await.into_iter();
                Ok(Response::Array(replies.map(|reply| respond(reply).unwrap_or_else(|error| error)).collect()))
            }),
            Run::Sets(writes) => Box::pin(async move { Ok(Response::Array(self.put_all(writes).await)) }),
        }
    }
}
