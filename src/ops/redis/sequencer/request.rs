//! A command, block or script on its way to a sequencer, and its reply.

use super::confirmations::Arrival;
use super::memory::reply_room::ReplyRoom;
use super::tracking::{Mailbox, Tracking};
use super::watches::Watch;
use crate::abandonment::SharedRequester;
use crate::auth::Action;
use crate::limits::SERIAL_REPLY_BYTES_MAX;
use crate::message::channel::Published;
use crate::message::key_name;
use crate::ops::redis::backend::Authorizer;
use crate::ops::redis::commands::flush::check_options;
use crate::ops::redis::reply_budget::ReplyCharge;
use crate::ops::redis::response::Response;
use crate::ops::redis::script::{Detached, Script};
use crate::ops::redis::table::command::{Args, Command, Handler};
use crate::ops::redis::table::property::Flag;
use crate::serial::{HoldId, Notifications};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

pub(super) struct Request {
    pub program: Program,
    pub may_write: bool,
    /// The result of [`Program::is_keyed_read`].
    pub is_keyed_read: bool,
    /// The request's arrival, if a worker could need it for its job: a keyed read, or a write other than a blocking pop.
    pub arrival: Option<Arrival>,
    /// The journal's position when the request first returned jobs that it could not record. It knows of no later pop.
    pub refused_at: Option<u64>,
    /// True once the request has had to wait for memory.
    pub awaits_eviction: bool,
    pub authorizer: Authorizer,
    pub requester: Option<SharedRequester>,
    pub sender: Arc<Sender>,
    pub tracking: Option<Tracking>,
    pub reply_room: Arc<ReplyRoom>,
}

impl Drop for Request {
    fn drop(&mut self) {
        self.reply_room.close();
    }
}

/// The state of a request's connection.
#[derive(Default)]
pub(super) struct Sender {
    pub is_closing: AtomicBool,
    pub discards_replies: AtomicBool,
    /// The size of the replies that it has yet to encode, and of the messages that it has yet to publish.
    pub reply_bytes: AtomicUsize,
    /// The index of the database of its running requests.
    pub database: AtomicUsize,
    /// True once the socket has taken the reply of any pop. Until then the client has no job to record.
    pub has_received_pop: AtomicBool,
    last_hold: Mutex<Option<HoldId>>,
    /// The messages of its committed requests, oldest first, until the connection publishes them.
    messages: Mutex<Vec<Published>>,
    pub mailbox: Mailbox,
    /// The name of its token.
    user: Mutex<String>,
}

impl Sender {
    pub fn new(mailbox: Mailbox) -> Sender {
        Sender { mailbox, ..Sender::default() }
    }

    pub fn set_user(&self, user: &str) {
        user.clone_into(&mut self.user.lock().unwrap_or_else(PoisonError::into_inner));
    }

    pub fn has_user(&self, user: &str) -> bool {
        *self.user.lock().unwrap_or_else(PoisonError::into_inner) == user
    }

    pub fn messages(&self) -> MutexGuard<'_, Vec<Published>> {
        self.messages.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The hold of the connection's latest pop, which may have ended.
    pub fn last_hold(&self) -> MutexGuard<'_, Option<HoldId>> {
        self.last_hold.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The connections of some requests.
#[derive(Default)]
pub(super) struct Senders(BTreeSet<*const Sender>);

impl Senders {
    pub fn insert(&mut self, request: &Request) {
        self.0.insert(Arc::as_ptr(&request.sender));
    }

    pub fn contains(&self, request: &Request) -> bool {
        self.0.contains(&Arc::as_ptr(&request.sender))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<'a> FromIterator<&'a Request> for Senders {
    fn from_iter<I: IntoIterator<Item = &'a Request>>(requests: I) -> Senders {
        let mut senders = Vec::from_iter(requests.into_iter().map(|request| Arc::as_ptr(&request.sender)));
        // The requests of a pipeline are neighbours.
        senders.dedup();
        Senders(BTreeSet::from_iter(senders))
    }
}

/// The work of a request, whose commands have been admitted.
pub(super) enum Program {
    Command(Args),
    /// The script has been looked up, since the cache may evict it.
    Script(Args, Arc<Script>),
    /// FCALL. Its function is looked up in the batch, once the libraries are known to be current.
    Function(Args),
    Block(Vec<Args>, Vec<Arc<Watch>>),
    Watch(Arc<Watch>),
    /// Returns the database's setting, and changes it if there is another.
    Configure(Option<Notifications>),
}

impl Program {
    /// True if the program only reads the keys that it names, and never blocks.
    pub fn is_keyed_read(&self) -> bool {
        let is_keyed_read = |args: &Args| {
            let command = Command::<Detached>::of(args);
            let is_read = matches!(command.handler, Handler::Read(_)) && command.reads_only_named_keys();
            is_read && command.keys(args).next().is_some() && !command.may_block(args)
        };
        match self {
            Program::Command(args) => is_keyed_read(args),
            Program::Block(commands, watches) => watches.is_empty() && commands.iter().all(is_keyed_read),
            Program::Script(..) | Program::Function(_) | Program::Watch(_) | Program::Configure(_) => false,
        }
    }

    pub fn calls_function(&self) -> bool {
        let is_call = |args: &Args| Command::<Detached>::of(args).has(Flag::Function);
        match self {
            Program::Function(_) => true,
            Program::Block(commands, _) => commands.iter().any(is_call),
            _ => false,
        }
    }

    /// The keys of a command or block, without the prefix of their database.
    pub fn key_names(&self) -> impl Iterator<Item = &[u8]> {
        let commands = match self {
            Program::Command(args) => std::slice::from_ref(args),
            Program::Block(commands, _) => commands,
            Program::Script(..) | Program::Function(_) | Program::Watch(_) | Program::Configure(_) => &[],
        };
        commands.iter().flat_map(|args| Command::<Detached>::of(args).keys(args)).map(key_name)
    }
}

pub(super) struct Reply {
    pub response: Response,
    /// The size of the messages that the request has added to [`Sender::messages`].
    pub message_bytes: usize,
    /// The memory of the response, until the connection's queue counts it.
    pub charge: Option<ReplyCharge>,
}

impl Reply {
    /// Messages count too, or a pipeline of small scripts could send more at once than a subscriber can take.
    pub fn bytes(&self) -> usize {
        self.response.bytes() + self.message_bytes
    }
}

impl Request {
    pub fn is_abandoned(&self) -> bool {
        self.reply_room.is_deserted() || self.is_given_up()
    }

    /// True for a write that Redis would have run, and that this peer drops.
    pub fn is_given_up_write(&self) -> bool {
        self.may_write && self.is_given_up()
    }

    /// True if the client has left while a pause or a cut held the request up.
    fn is_given_up(&self) -> bool {
        self.requester.as_ref().is_some_and(|requester| requester.has_given_up())
    }

    /// True if nobody will read the reply.
    pub fn discards_reply(&self) -> bool {
        self.sender.discards_replies.load(Ordering::Relaxed) || self.reply_room.is_deserted()
    }

    /// True while the request must not run, because its reply would have no memory.
    pub fn is_paused(&self) -> bool {
        let is_behind = self.sender.reply_bytes.load(Ordering::Relaxed) >= SERIAL_REPLY_BYTES_MAX;
        (is_behind || self.reply_room.is_awaited()) && !self.discards_reply()
    }

    /// True for a block or script.
    pub fn is_compound(&self) -> bool {
        matches!(self.program, Program::Block(..) | Program::Script(..) | Program::Function(_))
    }

    pub fn is_flush(&self) -> bool {
        matches!(&self.program, Program::Command(args) if args[0].eq_ignore_ascii_case(b"flushdb") && check_options(args).is_ok())
    }

    pub fn may_wait(&self) -> bool {
        let is_revoked = !self.authorizer.may(Action::Status);
        !self.sender.is_closing.load(Ordering::Relaxed) && !self.is_abandoned() && !is_revoked
    }

    pub fn respond(self, reply: impl Into<Reply>) {
        let reply = reply.into();
        self.sender.reply_bytes.fetch_add(reply.bytes(), Ordering::Relaxed);

        // If the connection has gone, the reply is dropped, which returns any popped elements.
        self.reply_room.put(reply);
    }
}

impl From<Response> for Reply {
    fn from(response: Response) -> Reply {
        Reply { response, message_bytes: 0, charge: None }
    }
}
