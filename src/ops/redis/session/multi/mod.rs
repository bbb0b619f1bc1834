//! MULTI, EXEC, DISCARD, WATCH and UNWATCH.
//!
//! This file collects a connection's block. `block` runs it as one conditional write, through `execution::optimistic`;
//! `batch` runs it as a pipeline. If it has scripts, `offload` makes it a `job` for another thread.
//! On the serial port, `serial` passes it to its database instead. `implicit` makes a block of a single command.

mod batch;
mod block;
mod implicit;
mod offload;
mod serial;

use super::dispatch::{self, Connection, Session, Step};
use super::key_access::{KeyAccess, Usage};
use super::shared::{Environment, Shared};
use super::turn::Turn;
use crate::broken::unless_mutant;
use crate::limits::{PARTIAL_FRAME_BYTES_EXEMPT, RESP_BLOCK_BYTES_MAX, RESP_BLOCK_INFO_BYTES_MAX, RESP_WATCHED_KEYS_MAX};
use crate::message::{KeyStep, TransactionRequest};
use crate::ops::redis::arguments::{check_key, share_tag};
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::execution::database::{Database, Mode};
use crate::ops::redis::execution::optimistic::NotRun;
use crate::ops::redis::execution::watch::{Watch, Watched, Watches};
use crate::ops::redis::feature::Feature;
use crate::ops::redis::response::{CommandFuture, CommandResult, Response};
use crate::ops::redis::sequencer::watches::Watch as SerialWatch;
use crate::ops::redis::table::command::{Args, Command, Control, Handler, Local};
use crate::ops::redis::table::property::Flag;
use crate::ops::redis::table::select::parse_database;
use crate::ops::redis::unsupported;
use crate::ops::{Backend, Part};
pub(super) use block::Block;
use bytes::Bytes;
pub(super) use implicit::{run_as_block, wrap_in_block};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

/// Approximate memory of a queued command or a watch, besides its data.
const OVERHEAD_BYTES: usize = 128;
/// Approximate memory of an argument of a queued command, besides its data. EXEC makes a second handle of it.
const ARGUMENT_BYTES: usize = 2 * size_of::<Bytes>();
/// Approximate size of the reply to INFO.
const INFO_BYTES: usize = 1 << 10;

/// A connection's transaction state.
pub(crate) struct Multi<B: 'static> {
    block: State<B>,
    block_bytes: usize,
    watches: Rc<Watches>,
    serial_watches: Vec<Arc<SerialWatch>>,
    watch_bytes: usize,
    /// A WATCH was refused. A client that pipelines it must not get an unguarded write.
    lacks_watch: bool,
}

enum State<B: 'static> {
    Closed,
    Open(Vec<(&'static Command<B>, Args)>),
    /// A command was refused, so EXEC will fail.
    Aborted,
}

/// A command of a block that EXEC has started.
enum Item<B: 'static> {
    /// The reply of a command that concerns the connection or the server, and has already run.
    Done(Response),
    Pending(&'static Command<B>, Args),
}

impl<B> Default for Multi<B> {
    fn default() -> Multi<B> {
        Multi {
            block: State::Closed,
            block_bytes: 0,
            watches: Rc::default(),
            serial_watches: Vec::new(),
            watch_bytes: 0,
            lacks_watch: false,
        }
    }
}

impl<B: RedisBackend> Multi<B> {
    /// True between MULTI and EXEC.
    pub(crate) fn is_open(&self) -> bool {
        !matches!(self.block, State::Closed)
    }

    /// The commands of the open block.
    pub(super) fn commands(&self) -> &[(&'static Command<B>, Args)] {
        if let State::Open(commands) = &self.block { commands } else { &[] }
    }

    /// The memory of the block and the watches.
    pub(crate) fn bytes(&self) -> usize {
        self.block_bytes + self.watch_bytes
    }

    /// True from the first WATCH or MULTI until the end of the transaction, at either port.
    pub(crate) fn is_in_transaction(&self) -> bool {
        self.is_open() || self.has_watches() || !self.serial_watches.is_empty()
    }

    #[inline]
    pub(super) fn has_watches(&self) -> bool {
        !self.watches.0.is_empty()
    }

    /// The database for a command outside a block.
    #[inline]
    pub(super) fn attach_watches(&self, db: &Rc<Database<B>>) -> Rc<Database<B>> {
        if self.has_watches() { Rc::new(db.in_mode(Mode::Watching(self.watches.clone()))) } else { db.clone() }
    }

    /// Makes the open block fail, if there is one.
    pub(crate) fn abort(&mut self) {
        if self.is_open() {
            self.block = State::Aborted;
            self.block_bytes = 0;
        }
    }

    /// Records that a command failed its checks, and returns the reply. `command` is `None` if it is unknown.
    pub(super) fn refuse(&mut self, command: Option<&Command<B>>, error: Response) -> Response {
        self.abort();

        let (Some(Control::Exec), Response::Error(reply)) = (command.and_then(Command::control), &error) else { return error };
        let reason = match reply.code {
            ErrorCode::NoAuth | ErrorCode::NoPerm => return error,
            ErrorCode::Generic | ErrorCode::Invalid | ErrorCode::TooLarge => reply.message.to_string(),
            _ => reply.to_string(),
        };

        *self = Multi::default();
        ErrorCode::ExecAbort.reply(format!("Transaction discarded because of: {reason}"))
    }

    /// Records a command that was dropped from a pipeline. The rest of its block must not run, neither in it nor outside.
    pub(crate) fn skip(&mut self, name: &[u8]) {
        match Command::<B>::find(name).and_then(Command::control) {
            Some(Control::Multi) => {
                self.block = State::Aborted;
                self.block_bytes = 0;
            }
            Some(Control::Exec | Control::Discard) => *self = Multi::default(),
            Some(Control::Watch) if !self.is_open() => self.lacks_watch = true,
            _ => self.abort(),
        }
    }

    /// Checks that the state may grow by `bytes`.
    fn admit(&self, shared: &Shared, has_spare_budget: bool, bytes: usize) -> Result<(), Response> {
        let total = self.bytes() + bytes;
        let bytes_max = shared.engine.allowance().value_bytes().max(RESP_BLOCK_BYTES_MAX);
        if total > bytes_max {
            return Err(Response::error(format!("a MULTI block must be at most {bytes_max} bytes: raise --script-memory")));
        }
        if total > PARTIAL_FRAME_BYTES_EXEMPT && !has_spare_budget {
            return Err(
                ErrorCode::Retry.reply("the transaction exceeds this peer's client buffers: send smaller ones or raise --memory")
            );
        }
        Ok(())
    }

    /// Returns the watches of the keys that were not watched yet.
    fn add_watches(&mut self, shared: &Shared, has_spare_budget: bool, keys: &[Bytes]) -> Result<Watches, Response> {
        for key in keys {
            check_key(key)?;
        }
        if !share_tag(keys.iter().chain(self.watches.0.keys().next())) {
            let refusal = "Keys in request don't hash to the same slot: watched keys must share a {hash tag}";
            return Err(ErrorCode::CrossSlot.sharded_limit(refusal));
        }

        let new = keys.iter().filter(|key| !self.watches.0.contains_key(*key));
        let new: BTreeMap<_, _> = new.map(|key| (Bytes::copy_from_slice(key), Rc::default())).collect();
        if self.watches.0.len() + new.len() > RESP_WATCHED_KEYS_MAX {
            return Err(Response::error(format!("at most {RESP_WATCHED_KEYS_MAX} keys can be watched")));
        }

        let bytes = memory(new.keys());
        self.admit(shared, has_spare_budget, bytes)?;
        self.watch_bytes += bytes;
        Rc::make_mut(&mut self.watches).0.extend(new.clone());
        Ok(Watches(new))
    }
}

fn memory<'a>(items: impl Iterator<Item = &'a Bytes>) -> usize {
    items.map(|item| item.len() + OVERHEAD_BYTES).sum()
}

/// Adds an admitted command to the open block.
pub(super) fn enqueue<C: Connection>(connection: &mut C, command: &'static Command<C::Backend>, args: &Args) -> Response {
    let bytes = OVERHEAD_BYTES + args.iter().map(|arg| ARGUMENT_BYTES + arg.len()).sum::<usize>();
    let has_spare_budget = connection.has_spare_budget();
    let Session { db, multi, env, .. } = connection.session();

    if matches!(command.handler, Handler::Local(Local::Select)) && parse_database(&args[1]).is_ok_and(|other| other != db.selected)
    {
        return multi.refuse(Some(command), Response::error(unsupported::SELECT_IN_BLOCK));
    }
    if command.has(Flag::NoBlock) {
        return multi.refuse(Some(command), Response::error("Command not allowed inside a transaction"));
    }
    // No job queue repeats a refused block. So on the serial port, the connection waits for memory before it reads more of one.
    if let Err(error) = multi.admit(&env.shared, has_spare_budget || env.serial.is_some(), bytes) {
        return multi.refuse(Some(command), env.shared.engine.report_abort(error));
    }

    if let State::Open(commands) = &mut multi.block {
        // A slice would keep its whole input buffer alive.
        let mut copy = Bytes::from(args.concat());
        commands.push((command, args.iter().map(|arg| copy.split_to(arg.len())).collect()));
        multi.block_bytes += bytes;
    }
    Response::Simple("QUEUED")
}

/// Runs a command that controls a block.
pub(super) fn control(connection: &mut impl Connection, command: Control, args: &Args) -> Result<Step, Response> {
    let multi = &mut connection.session().multi;
    match (command, multi.is_open()) {
        (Control::Multi, false) => multi.block = State::Open(Vec::new()),
        (Control::Multi, true) => return Err(Response::error("MULTI calls can not be nested")),
        (Control::Exec, true) => return exec(connection),
        (Control::Exec, false) => return Err(Response::error("EXEC without MULTI")),
        (Control::Discard, true) | (Control::Unwatch, _) => *multi = Multi::default(),
        (Control::Discard, false) => return Err(Response::error("DISCARD without MULTI")),
        (Control::Watch, false) => return watch(connection, &args[1..]),
        (Control::Watch, true) => return Err(Response::error("WATCH inside MULTI is not allowed")),
    }
    Ok(Step::Response(Response::OK))
}

/// `WATCH key …`: a linearizable read of the keys' tags.
fn watch(connection: &mut impl Connection, keys: &[Bytes]) -> Result<Step, Response> {
    let has_spare_budget = connection.has_spare_budget();
    let session = connection.session();
    if let Some(client) = session.env.serial.clone() {
        return serial::watch(session, &client, has_spare_budget, keys);
    }

    let new = match session.multi.add_watches(&session.env.shared, has_spare_budget, keys) {
        Ok(Watches(new)) => new,
        Err(error) => {
            session.multi.lacks_watch = true;
            return Err(error);
        }
    };
    if new.is_empty() {
        return Ok(Step::Response(Response::OK));
    }

    // WATCH is a barrier: a pipelined read of any key with this hash tag could otherwise overtake it, and return an older value.
    let access = unless_mutant!(
        WatchOvertaken,
        KeyAccess::All { writes: false },
        KeyAccess::keys(new.keys().map(|key| &key[..]), Usage::Transaction)
    );

    let db = session.db.clone();
    let read = async move {
        let outcome = db
            .transact(TransactionRequest::new(new.keys().map(|key| KeyStep::on(Bytes::clone(key), Part::whole_sample()))))
            .await?;
        for (watch, result) in new.values().zip(outcome.results) {
            watch.set(Watch::Seen(result.previous_etag));
        }
        Ok(Response::OK)
    };
    Ok(Step::Async(Box::pin(read), access))
}

/// `EXEC`.
fn exec(connection: &mut impl Connection) -> Result<Step, Response> {
    let Session { env, multi, script_sharing, .. } = connection.session();
    let detour = match &multi.block {
        State::Open(commands) => {
            script_sharing.detour(&env.shared.engine, commands.iter().map(|(command, args)| (*command, &args[..])))
        }
        State::Closed | State::Aborted => None,
    };

    Ok(match (start_block(connection)?, detour) {
        (Step::Block(run, _, bytes), Some(detour)) => {
            Step::Block(detour.around(connection.session().db.clone(), run), KeyAccess::All { writes: true }, bytes)
        }
        (step, _) => step,
    })
}

fn start_block(connection: &mut impl Connection) -> Result<Step, Response> {
    let session = connection.session();
    let db = session.db.clone();
    let env = session.env.clone();
    let turn = session.turn.clone();
    let bytes = session.multi.bytes();
    let Multi { block, watches, serial_watches, lacks_watch, .. } = std::mem::take(&mut session.multi);

    let State::Open(commands) = block else {
        return Err(ErrorCode::ExecAbort.reply("Transaction discarded because of previous errors."));
    };
    if lacks_watch {
        return Err(failed_watch());
    }
    if let Some(client) = env.serial.clone() {
        return serial::exec(connection, client, commands, serial_watches, bytes);
    }

    let named = commands.iter().flat_map(|(command, args)| command.keys(args));
    let keys: BTreeSet<Bytes> = named.map(Bytes::copy_from_slice).chain(watches.0.keys().cloned()).collect();
    let scans = commands.iter().any(|(command, _)| matches!(command.handler, Handler::Scan(_) | Handler::Flush(_)));
    let is_one_group = !scans && share_tag(keys.iter());
    if !is_one_group && !may_batch(&db, &watches) {
        let refusal = format!(
            "Keys in request don't hash to the same slot: a transaction is atomic only on one key or one {{hash tag}}. \
             {BATCH_ADVICE}"
        );
        return Err(ErrorCode::CrossSlot.reply(refusal).recommending_serial());
    }

    let is_barrier = scans || commands.iter().any(|(command, args)| command.may_publish(&env.shared, args));
    let access = if is_barrier {
        KeyAccess::All { writes: true }
    } else {
        KeyAccess::keys(keys.iter().map(|key| &key[..]), Usage::Transaction)
    };
    let items = start_all(connection, commands);
    Ok(Step::Block(Box::pin(run(env, db, items, is_one_group.then_some(keys), watches, turn)), access, bytes))
}

const BATCH_ADVICE: &str = "The serial port (--resp-serial) runs any block atomically. With --resp-allow batch-multi, a peer \
     runs such a block as a non-atomic batch, unless it uses WATCH";

fn may_batch(db: &Database<impl RedisBackend>, watches: &Watches) -> bool {
    watches.0.is_empty() && db.listener.policy.allowed.contains(&Feature::BatchMulti)
}

fn failed_watch() -> Response {
    ErrorCode::ExecAbort.reply("Transaction discarded because a WATCH failed: watch the keys again")
}

/// A command of a block, or the future of one that concerns the server.
enum Started<B: 'static> {
    Item(Item<B>),
    Local { future: CommandFuture, is_info: bool },
}

fn start_all<C: Connection>(connection: &mut C, commands: Vec<(&'static Command<C::Backend>, Args)>) -> Vec<Started<C::Backend>> {
    let mut info_bytes = 0;
    commands.into_iter().map(|(command, args)| start(connection, command, args, &mut info_bytes)).collect()
}

/// `info_bytes` counts the replies that describe the server.
fn start<C: Connection>(
    connection: &mut C,
    command: &'static Command<C::Backend>,
    args: Args,
    info_bytes: &mut usize,
) -> Started<C::Backend> {
    if !matches!(command.handler, Handler::Local(_) | Handler::Transaction(_) | Handler::Unsupported(_)) {
        return Started::Item(Item::Pending(command, args));
    }

    let is_info = command.has(Flag::Introspection);
    if is_info && *info_bytes > RESP_BLOCK_INFO_BYTES_MAX {
        return Started::Item(Item::Done(too_much_info()));
    }

    let (bytes, started) = match dispatch::start(connection, command, args) {
        Step::Response(response) | Step::Close(response) => (response.bytes(), Started::Item(Item::Done(response))),
        Step::Async(future, _) | Step::Block(future, ..) => (INFO_BYTES, Started::Local { future, is_info }),
        Step::Plain(..) => unreachable!("a command on keys is pending"),
    };
    if is_info {
        *info_bytes += bytes;
    }
    started
}

fn too_much_info() -> Response {
    Response::error("not executed: too many CLIENT, COMMAND, CONFIG and INFO commands in the block")
}

async fn finish_local<B>(started: Vec<Started<B>>) -> Vec<Item<B>> {
    let mut items = Vec::with_capacity(started.len());
    // A list of the cluster's clients can be far larger than `INFO_BYTES`.
    let mut info_bytes = 0;
    for command in started {
        items.push(match command {
            Started::Item(item) => item,
            Started::Local { is_info: true, .. } if info_bytes > RESP_BLOCK_INFO_BYTES_MAX => Item::Done(too_much_info()),
            Started::Local { future, .. } => {
                let response = future.await.unwrap_or_else(|error| error);
                info_bytes += response.bytes();
                Item::Done(response)
            }
        });
    }
    items
}

fn pending<B>(items: &[Item<B>]) -> impl Iterator<Item = Args> {
    items.iter().filter_map(|item| if let Item::Pending(_, args) = item { Some(args.clone()) } else { None })
}

/// The reply of EXEC, given those of the pending commands.
fn merge_replies<B>(items: Vec<Item<B>>, replies: Vec<Response>) -> Response {
    let mut replies = replies.into_iter();
    let reply = |item| if let Item::Done(response) = item { Some(response) } else { replies.next() };
    Response::Array(items.into_iter().filter_map(reply).collect())
}

/// `group` holds the keys, if they share a hash tag.
async fn run<B: RedisBackend>(
    env: Environment,
    db: Rc<Database<B>>,
    started: Vec<Started<B>>,
    group: Option<BTreeSet<Bytes>>,
    watches: Rc<Watches>,
    turn: Arc<Turn>,
) -> CommandResult {
    let items = finish_local(started).await;
    if let Some(keys) = group {
        let mut tags = Watched::new();
        for (key, watch) in &watches.0 {
            match watch.get() {
                Watch::Pending => return Err(failed_watch()),
                Watch::Tripped => return Ok(Response::NullArray),
                Watch::Seen(tag) => tags.insert(key, tag),
            };
        }

        match Block::new(env.clone(), &db, pending(&items).collect(), None).run(&db, &Vec::from_iter(keys), &tags).await {
            Ok(Response::Array(replies)) => return Ok(merge_replies(items, replies)),
            Err(NotRun::TooLarge(_)) if may_batch(&db, &watches) => {}
            Err(NotRun::TooLarge(reason)) => {
                return Err(env
                    .shared
                    .engine
                    .report_abort(NotRun::TooLarge(format!("{reason}. {BATCH_ADVICE}")))
                    .recommending_serial());
            }
            Ok(error @ Response::Error(_)) => return Err(env.shared.engine.report_abort(error)),
            result => return Ok(result?),
        }
    }

    Ok(batch::run(&env, &db, items, turn).await)
}
