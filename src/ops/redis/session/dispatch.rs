//! Checks a connection's commands, and starts or queues them.

use super::key_access::KeyAccess;
use super::multi::{self, Multi};
use super::plain::{Plain, Runner};
use super::shared::{Environment, Shared};
use super::turn::Turn;
use super::wait::AwaitedWrites;
use super::{monitored, scripts};
use crate::message::{DatabaseId, Quorum};
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::execution::database::{Database, Mode};
use crate::ops::redis::execution::quorums::Quorums;
use crate::ops::redis::reply_budget::read_within_budget;
use crate::ops::redis::response::{CommandFuture, CommandResult, Response, wrong_arity};
use crate::ops::redis::script::Host;
use crate::ops::redis::script::sharing::Sharing;
use crate::ops::redis::sequencer::client::{ClientHandle, SerialClient};
use crate::ops::redis::sequencer::{Invalidations, SerialDatabases};
use crate::ops::redis::table::command::{Args, Command, Handler, HandlerFn, Local};
use crate::ops::redis::table::property::Flag;
use crate::ops::redis::table::select::{parse_database, qualify_keys};
use bytes::Bytes;
use std::rc::Rc;
use std::sync::Arc;

/// The frontend's side of a client connection.
pub trait Connection {
    /// The connection's access to the cluster.
    type Backend: RedisBackend;

    /// The state that its commands keep.
    fn session(&mut self) -> &mut Session<Self::Backend>;

    /// True if the client has authenticated or no token is required.
    fn is_authenticated(&self) -> bool;

    /// True if it has subscriptions in RESP 2, where a client cannot tell their messages from replies.
    fn is_subscriber_only(&self) -> bool {
        false
    }

    /// The client's `HOST:PORT`, for MONITOR.
    fn address(&self) -> &str {
        ""
    }

    /// True if it may buffer more commands that cannot run yet.
    fn has_spare_budget(&self) -> bool;

    /// Records the name of its latest command.
    fn record_command(&self, name: &'static str);

    /// Runs a command that concerns the connection or the server.
    fn run(&mut self, command: Local, args: Args) -> Step;
}

/// A connection's rights, watches and open block.
pub struct Session<B: RedisBackend> {
    pub(super) db: Rc<Database<B>>,
    pub(super) env: Environment,
    pub(crate) multi: Multi<B>,
    /// The turn of the connection's queue.
    pub(crate) turn: Arc<Turn>,
    pub(super) awaited_writes: AwaitedWrites,
    pub(super) script_sharing: Sharing,
    /// Pipelines tend to repeat a command, so this saves searches of the table.
    last_command: Option<&'static Command<B>>,
}

/// The result of dispatching a command.
pub enum Step {
    /// An immediate response.
    Response(Response),
    /// Asynchronous work to queue.
    Async(CommandFuture, KeyAccess),
    /// A command for [`Queue::push_plain`](super::queue::Queue::push_plain).
    Plain(Plain, Rc<dyn Runner>),
    /// The asynchronous work of a MULTI block, with the memory that its commands take (bytes).
    Block(CommandFuture, KeyAccess, usize),
    /// A final response, after which the connection closes.
    Close(Response),
}

impl<B: RedisBackend> Session<B> {
    /// The state of a new connection.
    pub fn new(backend: B, shared: Rc<Shared>) -> Session<B> {
        Session {
            db: Rc::new(Database::new(backend, shared.engine.listener.clone())),
            awaited_writes: AwaitedWrites::new(&shared.engine.listener),
            env: Environment { shared, script_host: None, serial: None },
            multi: Multi::default(),
            turn: Arc::default(),
            script_sharing: Sharing::default(),
            last_command: None,
        }
    }

    /// The backend of new commands.
    pub(crate) fn backend(&self) -> &B {
        &self.db.backend
    }

    /// Gives later commands other rights.
    pub(crate) fn set_backend(&mut self, backend: B) {
        if let Some(serial) = &self.env.serial {
            serial.set_authorizer(backend.authorizer());
        }
        self.db = Rc::new(Database { backend: Rc::new(backend), ..self.db.in_mode(Mode::Direct) });
    }

    /// Runs later scripts on this host.
    pub(crate) fn set_script_host(&mut self, host: Rc<dyn Host>) {
        self.env.script_host = Some(host);
    }

    /// Sends later commands to these databases. Requires: the listener has the [serial policy](crate::ops::redis::Policy::serial).
    pub fn set_serial_databases(&mut self, databases: Arc<SerialDatabases>) {
        self.env.serial.insert(SerialClient::new(databases)).set_authorizer(self.db.backend.authorizer());
    }

    /// The handle by which other connections reach this one. `None` on the sharded port.
    pub fn handle(&self) -> Option<ClientHandle> {
        self.env.serial.as_ref().map(SerialClient::handle)
    }

    /// The invalidations that the connection is to write. Call it once. `None` on the sharded port.
    pub fn invalidations(&self) -> Option<Invalidations> {
        self.env.serial.as_ref().map(SerialClient::invalidations)
    }

    /// Reports replies that have left the queue, or with `usize::MAX` all of them. A serial database waits for that.
    pub(crate) fn release_replies(&self, bytes: usize) {
        if let Some(serial) = &self.env.serial {
            serial.release_replies(bytes);
        }
    }

    /// Reports that the queue has been abandoned, so that its last commands end.
    pub(crate) fn discard_replies(&self) {
        if let Some(serial) = &self.env.serial {
            serial.discard_replies();
        }
    }

    /// Reports that the socket has taken the replies of all pops so far.
    pub fn on_pops_sent(&self) {
        if let Some(serial) = &self.env.serial {
            serial.on_pops_sent();
        }
    }

    /// Makes blocked commands fail, since the connection is closing.
    pub fn stop_waiting(&self) {
        if let Some(serial) = &self.env.serial {
            serial.stop_waiting();
        }
    }

    /// `CONFIG GET notify-keyspace-events`, or with a value `CONFIG SET`. `None` on the sharded port.
    pub fn configure_notifications(&self, value: Option<Bytes>) -> Option<CommandFuture> {
        Some(Box::pin(self.env.serial.clone()?.configure_notifications(self.db.clone(), value)))
    }

    /// `SELECT index`.
    pub fn select(&mut self, index: &[u8]) -> CommandResult {
        self.db = Rc::new(Database { selected: parse_database(index)?, ..self.db.in_mode(Mode::Direct) });
        Ok(Response::OK)
    }

    /// True if this would wait for a key, were it the next command.
    pub(crate) fn may_block(&self, args: &[Bytes]) -> bool {
        !self.multi.is_open() && Command::<B>::find(&args[0]).is_some_and(|command| command.may_block(args))
    }

    pub(crate) fn is_last_command_blocking(&self) -> bool {
        self.last_command.is_some_and(Command::is_blocking)
    }

    pub(crate) fn selected(&self) -> DatabaseId {
        self.db.selected
    }

    /// The quorums of later commands.
    pub(crate) fn quorums(&self) -> Quorums {
        self.db.quorums
    }

    /// `READONLY`: later commands that only read ask one replica.
    pub fn read_one_replica(&mut self) {
        self.set_quorums(Quorums { r: Quorum::Exactly(1), ..self.db.quorums });
    }

    /// `READWRITE`: later commands have the listener's quorums.
    pub fn reset_quorums(&mut self) {
        self.set_quorums(self.db.listener.policy.quorums);
    }

    fn set_quorums(&mut self, quorums: Quorums) {
        self.db = Rc::new(Database { quorums, ..self.db.in_mode(Mode::Direct) });
    }

    #[inline]
    fn take_plain(&self, command: &Command<B>, args: &mut Args) -> Option<Plain> {
        if self.multi.has_watches() { None } else { Plain::take(&self.db, command, args) }
    }

    /// CLIENT CACHING concerns the next command other than CLIENT, or the whole of the next block. A refused one counts too.
    pub(crate) fn end_caching_choice(&mut self) {
        if let Some(serial) = &mut self.env.serial
            && !self.multi.is_open()
        {
            serial.end_caching_choice();
        }
    }

    /// Looks up the next command by its name.
    #[inline]
    pub(crate) fn find(&mut self, name: &[u8]) -> Option<&'static Command<B>> {
        let repeated = self.last_command.filter(|last| last.name.as_bytes().eq_ignore_ascii_case(name));
        self.last_command = repeated.or_else(|| Command::find(name));
        self.last_command
    }
}

/// Dispatches a command. `args` must not be empty.
pub fn dispatch<C: Connection>(connection: &mut C, args: Args) -> Step {
    let found = connection.session().find(&args[0]);
    dispatch_found(connection, found, args)
}

/// Like [`dispatch`], with the result of [`Session::find`].
#[inline]
pub(crate) fn dispatch_found<C: Connection>(
    connection: &mut C,
    found: Option<&'static Command<C::Backend>>,
    mut args: Args,
) -> Step {
    let command = match admit(connection, found, &mut args) {
        Ok(command) => command,
        Err(error) => {
            let session = connection.session();
            let reply = session.multi.refuse(found, error);
            session.end_caching_choice();
            return Step::Response(reply);
        }
    };

    if connection.session().env.shared.engine.monitor().is_on() {
        monitored::show(connection, command, &args);
    }

    connection.session().note_for_wait(command);
    if connection.session().multi.is_open() && command.is_queued() {
        return Step::Response(multi::enqueue(connection, command, &args));
    }

    match connection.session().take_plain(command, &mut args) {
        Some(plain) => Step::Plain(plain, connection.session().db.clone()),
        None => {
            let step = start(connection, command, args);
            if !matches!(command.handler, Handler::Local(Local::Client)) {
                connection.session().end_caching_choice();
            }
            step
        }
    }
}

/// The checks that a command must pass to be run, or to be queued after MULTI.
fn admit<C: Connection>(
    connection: &mut C,
    found: Option<&'static Command<C::Backend>>,
    args: &mut Args,
) -> Result<&'static Command<C::Backend>, Response> {
    if !connection.is_authenticated() && found.is_none_or(Command::needs_authentication) {
        return Err(ErrorCode::NoAuth.reply("Authentication required."));
    }

    let command = found.ok_or_else(|| unknown(args))?;
    connection.record_command(command.name);
    if !command.accepts_count(args.len()) {
        return Err(wrong_arity(command.name));
    }

    if connection.is_subscriber_only() && !command.has(Flag::WhileSubscribed) {
        return Err(Response::error(format!(
            "Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context",
            command.name
        )));
    }

    let db = &connection.session().db;
    qualify_keys(db.selected, db.is_serial(), command, args)?;
    command.check(db, args)?;
    Ok(command)
}

/// Runs an admitted command, or creates its future.
pub(super) fn start<C: Connection>(connection: &mut C, command: &Command<C::Backend>, args: Args) -> Step {
    match command.handler {
        Handler::Local(local) => connection.run(local, args),
        Handler::Transaction(control) => multi::control(connection, control, &args).unwrap_or_else(Step::Response),
        Handler::Scan(_) | Handler::Flush(_) | Handler::Read(_) | Handler::Write(_)
            if let Session { db, env: Environment { shared, serial: Some(serial), .. }, .. } = connection.session() =>
        {
            let access = command.access(shared, db, &args);
            Step::Async(serial.run_command(db.clone(), command, args), access)
        }
        Handler::Scan(run) | Handler::Flush(run) | Handler::Read(run) | Handler::Write(run) | Handler::Channel(run) => {
            let Session { db, env, multi, .. } = connection.session();
            let access = command.access(&env.shared, db, &args);
            let db = multi.attach_watches(db);
            Step::Async(multi::wrap_in_block(env, &db, command, &args).unwrap_or_else(|| run_alone(db, command, run, args)), access)
        }
        Handler::Script => start_script(connection.session(), command, args),
        Handler::Unsupported(reason) => Step::Response(Response::error(reason)),
    }
}

fn start_script<B: RedisBackend>(session: &Session<B>, command: &Command<B>, args: Args) -> Step {
    let Session { db, env, multi, script_sharing, .. } = session;
    let watching = multi.attach_watches(db);
    let detour = script_sharing.detour(&env.shared.engine, std::iter::once((command, &args[..])));
    let Some(detour) = detour else {
        let access = command.access(&env.shared, db, &args);
        return Step::Async(scripts::start(env, watching, command, args), access);
    };

    let env = env.clone();
    let run = async move { scripts::start(&env, watching, Command::of(&args), args).await };
    Step::Async(detour.around(db.clone(), run), KeyAccess::All { writes: true })
}

/// Creates the future of a command that needs no block. A write that returns a large value waits for memory at the peer's port.
fn run_alone<B: RedisBackend>(db: Rc<Database<B>>, command: &Command<B>, run: HandlerFn<B>, args: Args) -> CommandFuture {
    if command.may_write() || command.has(Flag::Publishes) {
        return run(db, args);
    }
    Box::pin(async move { read_within_budget(&*db.backend, || run(db.clone(), args.clone())).await })
}

fn unknown(args: &Args) -> Response {
    /// Maximum bytes echoed per argument.
    const ECHO_BYTES_MAX: usize = 64;

    let escape = |arg: &Bytes| arg[..arg.len().min(ECHO_BYTES_MAX)].escape_ascii().to_string();
    let mut arguments = String::new();
    for arg in args[1..].iter().take(3) {
        arguments.push_str(&format!("'{}' ", escape(arg)));
    }
    Response::error(format!("unknown command '{}', with args beginning with: {arguments}", escape(&args[0])))
}
