//! Reads of whole keys, and updates, in their plain forms. Consecutive ones of a connection form a *run*, which is one call to the
//! backend.

use super::key_access::Usage;
use crate::message::operation::Operation;
use crate::message::update::KeyUpdate;
use crate::message::values::BriefReply;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::execution::{document_limits, objects};
use crate::ops::redis::response::{CommandFuture, ReadAs, Response, wrong_type};
use crate::ops::redis::table::command::{Args, Command};
use crate::ops::redis::table::property::PlainForm;
use crate::ops::redis::text::Text;
use bytes::Bytes;
use std::mem::take;
use std::rc::Rc;

/// The capacity of a run once it has a second command.
const RUN_CAPACITY: usize = 16;

/// A command that is one majority read, or one update.
pub enum Plain {
    /// Such as `GET` or `HGETALL`.
    Get(Bytes, ReadAs),
    /// Such as `SET`, `INCR` or `HSET`.
    Update(KeyUpdate),
}

/// Commands of one kind, none of which must wait for another.
pub enum Run {
    /// The keys to read.
    Gets(Vec<Bytes>, ReadAs),
    /// The writes, which have distinct keys.
    Updates(Vec<KeyUpdate>),
}

/// Starts runs.
pub trait Runner {
    /// The future's result is an array with the response to each command, or [`Response::Unread`] in its place.
    fn start(self: Rc<Self>, run: Run) -> CommandFuture;
}

impl Plain {
    /// Moves a command out of its arguments if it is plain. Its handler reports any error. Requires: its arity has been checked.
    #[inline]
    pub(super) fn take<B: RedisBackend>(db: &Database<B>, command: &Command<B>, args: &mut Args) -> Option<Plain> {
        match command.plain? {
            PlainForm::Get(read_as) => db.batches_read(&args[1]).then(|| Plain::Get(take(&mut args[1]), read_as)),
            PlainForm::Update(_) if !db.batches_write(&args[1]) => None,
            PlainForm::Update(parse) => {
                let mut operation = parse(args).ok().filter(|operation| operation.is_plain() && !objects::is_large(operation))?;
                document_limits::check(&operation).ok()?;
                db.limit_expiry(&mut operation);
                Some(Plain::Update(KeyUpdate { key: take(&mut args[1]), operation }))
            }
        }
    }

    #[inline]
    pub(super) fn usage(&self) -> Usage {
        match self {
            Plain::Get(..) => Usage::Read,
            Plain::Update(update) => usage_of(&update.operation),
        }
    }

    /// The key that the command reads or writes.
    #[inline]
    pub fn key(&self) -> &Bytes {
        let (Plain::Get(key, _) | Plain::Update(KeyUpdate { key, .. })) = self;
        key
    }
}

/// How an operation is committed while all peers are healthy.
#[inline]
pub(super) fn usage_of(operation: &Operation) -> Usage {
    if operation.is_plain() && !matches!(operation, Operation::Add(_)) { Usage::PlainWrite } else { Usage::Transaction }
}

impl Run {
    pub(super) fn of(command: Plain) -> Run {
        match command {
            Plain::Get(key, read_as) => Run::Gets(vec![key], read_as),
            Plain::Update(update) => Run::Updates(vec![update]),
        }
    }

    /// Adds a command, or returns it if it is of another kind.
    #[inline]
    pub(super) fn push(&mut self, command: Plain) -> Result<(), Plain> {
        fn push<T>(all: &mut Vec<T>, item: T) {
            all.reserve(RUN_CAPACITY.saturating_sub(all.len()));
            all.push(item);
        }

        match (self, command) {
            (Run::Gets(keys, read_as), Plain::Get(key, next)) if *read_as == next => push(keys, key),
            (Run::Updates(all), Plain::Update(next)) if all[0].operation.request_kind() == next.operation.request_kind() => {
                push(all, next)
            }
            (_, command) => return Err(command),
        }
        Ok(())
    }
}

impl<B: RedisBackend> Runner for Database<B> {
    fn start(self: Rc<Self>, run: Run) -> CommandFuture {
        match run {
            Run::Gets(keys, read_as) => Box::pin(async move {
                let respond = |reply| match reply {
                    BriefReply::Bytes(bytes) if read_as == ReadAs::Text => Text::Inline(bytes).reply(),
                    BriefReply::Bytes(_) => Err(wrong_type()),
                    BriefReply::Other(reply) => read_as.reply(self.finish_get(*reply)?),
                    BriefReply::Missing => read_as.reply(None),
                    BriefReply::Large { key, .. } => Ok(Response::Unread(key, read_as)),
                };

                let replies = self.counted(self.backend.read_all(keys).await).into_iter();
                Ok(Response::Array(replies.map(|reply| respond(reply).unwrap_or_else(|error| error)).collect()))
            }),
            Run::Updates(updates) => Box::pin(async move { Ok(Response::Array(self.update_all(updates).await)) }),
        }
    }
}
