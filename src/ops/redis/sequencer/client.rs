//! A connection's side of the serial databases.

use super::SerialDatabases;
use super::inbox::Unblock;
use super::memory::reply_room::ReplyRoom;
use super::request::{Program, Reply, Request, Sender};
use super::tracking::{Invalidations, Mailbox, Tracking};
use super::watches::Watch;
use crate::auth::Action;
use crate::limits::SERIAL_REPLY_BYTES_MAX;
use crate::message::channel::ChannelCall;
use crate::message::{DatabaseId, Failure, FailureKind};
use crate::ops::redis::backend::{Authorizer, RedisBackend};
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::response::{CommandFuture, CommandResult, Response};
use crate::ops::redis::script::Script;
use crate::ops::redis::table::command::{Args, Command};
use crate::ops::redis::table::property::Flag;
use crate::serial::{Dataset, Notifications};
use bytes::Bytes;
use futures_channel::oneshot;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// A connection's access to the serial databases. Its requests to one database run in the order of their first polls.
#[derive(Clone)]
pub(in crate::ops::redis) struct SerialClient {
    pub(super) databases: Arc<SerialDatabases>,
    pub(super) sender: Arc<Sender>,
    /// A clone keeps the state that this had when its command arrived.
    pub(super) tracking: Option<Tracking>,
}

/// Lets the other connections of a peer reach one at the serial port.
#[derive(Clone)]
pub struct ClientHandle {
    databases: Arc<SerialDatabases>,
    pub(super) sender: Arc<Sender>,
}

impl ClientHandle {
    /// Ends the connection's blocked command with this reply. Returns false if it has none.
    pub(crate) async fn unblock(self, reply: Response) -> bool {
        let (done, is_unblocked) = oneshot::channel();
        let inbox = &self.databases.inboxes[self.sender.database.load(Ordering::Relaxed)];
        inbox.update(|mail| mail.unblocks.push(Unblock { sender: self.sender.clone(), reply, done }));
        is_unblocked.await.unwrap_or(false)
    }
}

impl SerialClient {
    pub fn new(databases: Arc<SerialDatabases>) -> SerialClient {
        let sender = Arc::new(Sender::new(Mailbox::new(databases.trackers.clone())));
        SerialClient { databases, sender, tracking: None }
    }

    pub fn handle(&self) -> ClientHandle {
        ClientHandle { databases: self.databases.clone(), sender: self.sender.clone() }
    }

    pub fn invalidations(&self) -> Invalidations {
        Invalidations::new(self.sender.clone(), self.databases.trackers.clone())
    }

    /// Notes the connection's token, which decides the invalidations that it gets.
    pub fn set_authorizer(&self, authorizer: Authorizer) {
        self.sender.set_user(authorizer.user());
        if let Some(tracking) = &self.tracking {
            tracking.tracker.set_authorizer(authorizer);
        }
    }

    /// Ends the choice of CLIENT CACHING, after the command that it concerns.
    pub fn end_caching_choice(&mut self) {
        if let Some(tracking) = &mut self.tracking {
            tracking.end_exception();
        }
    }

    /// Adopts the tracking after a block's CLIENT commands, unless that would track fewer of the block's reads.
    pub fn extend_tracking(&mut self, later: &SerialClient) {
        if !self.tracking.as_ref().is_some_and(Tracking::tracks_reads) {
            self.tracking.clone_from(&later.tracking);
        }
    }

    /// Makes the connection's commands fail instead of waiting for a key.
    pub fn stop_waiting(&self) {
        self.sender.is_closing.store(true, Ordering::Relaxed);
    }

    pub fn discard_replies(&self) {
        self.stop_waiting();
        self.sender.discards_replies.store(true, Ordering::Relaxed);
        self.release_replies(usize::MAX);
    }

    pub fn on_pops_sent(&self) {
        self.sender.has_received_pop.store(true, Ordering::Relaxed);
    }

    pub fn release_replies(&self, bytes: usize) {
        let before = self.sender.reply_bytes.update(Ordering::Relaxed, Ordering::Relaxed, |held| held.saturating_sub(bytes));
        if before >= SERIAL_REPLY_BYTES_MAX {
            self.databases.inboxes[self.sender.database.load(Ordering::Relaxed)].update(|_| {});
        }
    }

    pub fn run_command<B: RedisBackend>(&self, db: Rc<Database<B>>, command: &Command<B>, args: Args) -> CommandFuture {
        if command.has(Flag::AllDatabases) {
            return Box::pin(self.clone().flush_all(db, args));
        }
        self.run(db, Program::Command(args), command.may_write())
    }

    pub fn run_script<B: RedisBackend>(&self, db: Rc<Database<B>>, args: Args, script: Arc<Script>) -> CommandFuture {
        let may_write = Command::<B>::of(&args).may_write();
        self.run(db, Program::Script(args, script), may_write)
    }

    pub fn run_function<B: RedisBackend>(&self, db: Rc<Database<B>>, args: Args) -> CommandFuture {
        let may_write = Command::<B>::of(&args).may_write();
        self.run(db, Program::Function(args), may_write)
    }

    /// Runs a block. The result is an array of replies, or a null one if a watch has tripped.
    pub fn run_block<B: RedisBackend>(&self, db: Rc<Database<B>>, commands: Vec<Args>, watches: Vec<Arc<Watch>>) -> CommandFuture {
        let may_write = commands.iter().any(|args| Command::<B>::of(args).may_write());
        self.run(db, Program::Block(commands, watches), may_write)
    }

    pub fn watch<B: RedisBackend>(&self, db: Rc<Database<B>>, watch: Arc<Watch>) -> CommandFuture {
        self.run(db, Program::Watch(watch), false)
    }

    /// Returns the setting of the selected database. Redis has one for all, so a change goes to each that the user may write whole.
    pub async fn configure_notifications<B: RedisBackend>(self, db: Rc<Database<B>>, value: Option<Bytes>) -> CommandResult {
        let Some(letters) = value else { return self.submit(&*db.backend, db.selected, Program::Configure(None), false).await };
        let invalid = || Response::error("Invalid event class character. Use 'Ag$lshzxeKEtdn'; there are no events for misses");
        let wanted = Notifications::parse(&letters).ok_or_else(invalid)?;

        db.backend.authorize(Action::Write(&db.selected.key(b"")))?;
        for database in DatabaseId::all().filter(|database| db.backend.may(Action::Write(&database.key(b"")))) {
            if let Err(Response::Error(error)) = self.submit(&*db.backend, database, Program::Configure(Some(wanted)), true).await {
                return Err(ErrorCode::Unknown.reply(format!("not all databases may have the setting, so repeat it: {error}")));
            }
        }
        Ok(Response::OK)
    }

    fn run<B: RedisBackend>(&self, db: Rc<Database<B>>, program: Program, may_write: bool) -> CommandFuture {
        let client = self.clone();
        // The future of `submit` would keep further copies of the program.
        Box::pin(async move {
            let room = client.enqueue(&*db.backend, db.selected, program, may_write)?;
            client.await_reply(&*db.backend, db.selected, room).await
        })
    }

    async fn flush_all<B: RedisBackend>(self, db: Rc<Database<B>>, mut args: Args) -> CommandResult {
        args[0] = "flushdb".into();
        for database in DatabaseId::all() {
            match self.submit(&*db.backend, database, Program::Command(args.clone()), true).await {
                Err(Response::Error(error)) if !database.is_default() => {
                    return Err(ErrorCode::Unknown.reply(format!("the flush stopped halfway, so repeat it: {error}")));
                }
                result => result?,
            };
        }
        Ok(Response::OK)
    }

    /// Waits until this peer's copy of a database has every earlier write.
    pub(super) async fn synchronize(&self, backend: &impl RedisBackend, database: DatabaseId) -> CommandResult {
        self.submit(backend, database, Program::Configure(None), false).await
    }

    /// A clone of a database that has every earlier write.
    pub(super) async fn current_copy(&self, backend: &impl RedisBackend, database: DatabaseId) -> Result<Dataset, Failure> {
        let copies = self.databases.usage.request_copies();
        if let Err(Response::Error(error)) = self.synchronize(backend, database).await {
            return Err(Failure::new(FailureKind::Unavailable, error.message.into_owned()));
        }
        Ok(copies.take(database).expect("every batch offers its copy"))
    }

    async fn submit<B: RedisBackend>(&self, backend: &B, database: DatabaseId, program: Program, may_write: bool) -> CommandResult {
        let room = self.enqueue(backend, database, program, may_write)?;
        self.await_reply(backend, database, room).await
    }

    fn enqueue<B: RedisBackend>(
        &self,
        backend: &B,
        database: DatabaseId,
        program: Program,
        may_write: bool,
    ) -> Result<Arc<ReplyRoom>, Response> {
        let inbox = &self.databases.inboxes[database.index()];
        let is_keyed_read = !may_write && program.is_keyed_read();
        let may_record = may_write && !matches!(&program, Program::Command(args) if Command::<B>::of(args).is_blocking());

        let sender = self.sender.clone();
        sender.database.store(database.index(), Ordering::Relaxed);
        let room = Arc::new(ReplyRoom::new(backend.reply_budget()));
        let request = Request {
            is_keyed_read,
            program,
            may_write,
            arrival: (may_record || is_keyed_read).then(|| inbox.confirmations().next_arrival()),
            refused_at: None,
            awaits_eviction: false,
            authorizer: backend.authorizer(),
            requester: backend.requester(),
            sender,
            tracking: self.tracking.clone(),
            reply_room: room.clone(),
        };
        inbox.push_request(request);
        Ok(room)
    }

    async fn await_reply(&self, backend: &impl RedisBackend, database: DatabaseId, room: Arc<ReplyRoom>) -> CommandResult {
        let inbox = &self.databases.inboxes[database.index()];
        let replied = poll_fn(|context| room.poll(context.waker(), || inbox.update(|_| {})));
        let stopped = || ErrorCode::Unknown.reply("this peer is stopping; it is not known whether the command took effect");
        let Reply { response, message_bytes, charge } = replied.await.ok_or_else(stopped)?;
        if message_bytes > 0 {
            // The connection may see this reply before that of an earlier request, whose messages must still go first.
            let messages = std::mem::take(&mut *self.sender.messages());
            // This fails only if the peer has stopped. The request has committed all the same, and delivery is at most once.
            _ = Box::pin(backend.call_channels(ChannelCall::Publish(messages))).await;
            self.release_replies(message_bytes);
        }

        drop(charge);
        if let Response::Error(_) = response { Err(response) } else { Ok(response) }
    }
}
