//! MULTI, EXEC, DISCARD, WATCH and UNWATCH.
//!
//! This file collects a connection's block. `atomic` runs it as one conditional write, with the help of `stage`; `batch` runs it
//! as a pipeline.

mod atomic;
mod batch;
mod stage;
mod watch;

use super::command::{self, Command, Handler, Step};
use super::feature::Feature;
use super::framing::Args;
use super::frontend::{Frontend, Shared};
use super::keys::check_key;
use super::queue::KeyAccess;
use super::request::AsyncHandler;
use super::response::Response;
use super::session::{CommandResult, Session};
use crate::limits::{PARTIAL_FRAME_BYTES_EXEMPT, RESP_BLOCK_BYTES_MAX, RESP_RESPONSE_BYTES_MAX, RESP_WATCHED_KEYS_MAX};
use crate::message::Transaction;
use crate::ring::routing_key;
use atomic::NotRun;
use bytes::Bytes;
pub(super) use stage::Stage;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use watch::Watch;
pub(super) use watch::Watches;

/// Approximate memory of a queued argument or a watch, besides its data.
const OVERHEAD_BYTES: usize = 128;

/// A connection's transaction state.
#[derive(Default)]
pub(super) struct Multi {
    block: Block,
    block_bytes: usize,
    watches: Rc<Watches>,
    watch_bytes: usize,
    /// A WATCH was refused. A client that pipelines it must not get an unguarded write.
    lacks_watch: bool,
}

#[derive(Default)]
enum Block {
    #[default]
    Closed,
    Open(Vec<(&'static Command, Args)>),
    /// A command was refused, so EXEC will fail.
    Aborted,
}

/// A command of a block that EXEC has started.
enum Item {
    /// It concerns the connection, and has run.
    Done(Response),
    Pending(&'static Command, AsyncHandler, Args),
}

impl Multi {
    /// True between MULTI and EXEC.
    pub(super) fn is_open(&self) -> bool {
        !matches!(self.block, Block::Closed)
    }

    /// The memory of the block and the watches.
    pub(super) fn bytes(&self) -> usize {
        self.block_bytes + self.watch_bytes
    }

    /// The frontend for a command outside a block.
    #[inline]
    pub(super) fn attach_watches(&self, frontend: &Rc<Frontend>) -> Rc<Frontend> {
        if self.watches.0.is_empty() {
            return frontend.clone();
        }
        Rc::new(Frontend { watches: Some(self.watches.clone()), ..Frontend::clone(frontend) })
    }

    /// Makes the open block fail, if there is one.
    pub(super) fn abort(&mut self) {
        if self.is_open() {
            (self.block, self.block_bytes) = (Block::Aborted, 0);
        }
    }

    /// Records that a command failed its checks, and returns the reply.
    pub(super) fn refuse(&mut self, command: &str, error: Response) -> Response {
        self.abort();
        match error {
            Response::Error(reason) if command == "exec" && !reason.starts_with("NO") => {
                *self = Multi::default();
                Response::error(format!("EXECABORT Transaction discarded because of: {}", reason.trim_start_matches("ERR ")))
            }
            error => error,
        }
    }

    /// Records a command that was dropped from a pipeline. The rest of its block must not run, neither in it nor outside.
    pub(super) fn skip(&mut self, command: &str) {
        match command {
            "multi" => (self.block, self.block_bytes) = (Block::Aborted, 0),
            "exec" | "discard" => *self = Multi::default(),
            "watch" if !self.is_open() => self.lacks_watch = true,
            _ => self.abort(),
        }
    }

    /// Checks that the state may grow by `bytes`.
    fn admit(&self, shared: &Shared, bytes: usize) -> Result<(), Response> {
        match self.bytes() + bytes {
            total if total > RESP_BLOCK_BYTES_MAX => {
                Err(Response::error(format!("ERR a MULTI block must be at most {RESP_BLOCK_BYTES_MAX} bytes: send smaller ones")))
            }
            total if total > PARTIAL_FRAME_BYTES_EXEMPT && !shared.has_spare_budget() => Err(Response::error(
                "RETRY the transaction exceeds this peer's client buffers: send smaller ones or raise --memory",
            )),
            _ => Ok(()),
        }
    }

    /// Returns those of the keys that were not watched yet.
    fn add_watches(&mut self, shared: &Shared, keys: &[Bytes]) -> Result<Watches, Response> {
        keys.iter().try_for_each(|key| check_key(key))?;
        if !share_tag(keys.iter().chain(self.watches.0.keys().next())) {
            return Err(Response::error(
                "CROSSSLOT Keys in request don't hash to the same slot: watched keys must share a {hash tag}",
            ));
        }
        let new = keys.iter().filter(|key| !self.watches.0.contains_key(*key));
        let new: BTreeMap<_, _> = new.map(|key| (Bytes::copy_from_slice(key), Rc::default())).collect();
        if self.watches.0.len() + new.len() > RESP_WATCHED_KEYS_MAX {
            return Err(Response::error(format!("ERR at most {RESP_WATCHED_KEYS_MAX} keys can be watched")));
        }
        let bytes = memory(new.keys());
        self.admit(shared, bytes)?;
        self.watch_bytes += bytes;
        Rc::make_mut(&mut self.watches).0.extend(new.clone());
        Ok(Watches(new))
    }
}

fn memory<'a>(items: impl Iterator<Item = &'a Bytes>) -> usize {
    items.map(|item| item.len() + OVERHEAD_BYTES).sum()
}

/// Keys that share a partition only by chance do not count, so that the result is the same on any cluster.
fn share_tag<'a>(keys: impl Iterator<Item = &'a Bytes>) -> bool {
    let mut tags = keys.map(|key| routing_key(key));
    tags.next().is_none_or(|first| tags.all(|tag| tag == first))
}

fn ok(session: &Session) -> Result<Step, Response> {
    Ok(Step::Response(Response::OK, session.protocol))
}

/// Adds an admitted command to the open block.
pub(super) fn enqueue(session: &mut Session, command: &'static Command, args: &Args) -> Response {
    let bytes = memory(args.iter());
    let admitted = match command.handler {
        Handler::NoAuth(_) => Err(Response::error("ERR Command not allowed inside a transaction")),
        _ => session.multi.admit(session.shared(), bytes),
    };
    if let Err(error) = admitted {
        return session.multi.refuse(command.name, error);
    }
    if let Block::Open(commands) = &mut session.multi.block {
        // A slice would keep its whole input buffer alive.
        commands.push((command, args.iter().map(|arg| Bytes::copy_from_slice(arg)).collect()));
        session.multi.block_bytes += bytes;
    }
    Response::Simple("QUEUED")
}

/// `MULTI`.
pub(super) fn multi(session: &mut Session, _: &Args) -> Result<Step, Response> {
    if session.multi.is_open() {
        return Err(Response::error("ERR MULTI calls can not be nested"));
    }
    session.multi.block = Block::Open(Vec::new());
    ok(session)
}

/// `DISCARD`.
pub(super) fn discard(session: &mut Session, args: &Args) -> Result<Step, Response> {
    if session.multi.is_open() { unwatch(session, args) } else { Err(Response::error("ERR DISCARD without MULTI")) }
}

/// `UNWATCH`.
pub(super) fn unwatch(session: &mut Session, _: &Args) -> Result<Step, Response> {
    session.multi = Multi::default();
    ok(session)
}

/// `WATCH key …`: a linearizable read of the keys' tags.
pub(super) fn watch(session: &mut Session, args: &Args) -> Result<Step, Response> {
    if session.multi.is_open() {
        return Err(Response::error("ERR WATCH inside MULTI is not allowed"));
    }
    let frontend = session.latest_frontend().clone();
    let Watches(new) = session.multi.add_watches(&frontend.shared, &args[1..]).inspect_err(|_| session.multi.lacks_watch = true)?;
    if new.is_empty() {
        return ok(session);
    }
    // Ordered like a write: a pipelined GET that overtook it could return a value older than the tag.
    let access = KeyAccess::keys(new.keys().map(|key| &key[..]), true);
    let read = async move {
        let outcome = frontend.transact(Transaction::new(new.keys().map(atomic::operation))).await?;
        new.values().zip(outcome.results).for_each(|(watch, result)| watch.set(Watch::Seen(result.previous_etag)));
        Ok(Response::OK)
    };
    Ok(Step::Async(Box::pin(read), access))
}

/// `EXEC`.
pub(super) fn exec(session: &mut Session, _: &Args) -> Result<Step, Response> {
    if !session.multi.is_open() {
        return Err(Response::error("ERR EXEC without MULTI"));
    }
    let bytes = session.multi.bytes();
    let Multi { block, watches, lacks_watch, .. } = std::mem::take(&mut session.multi);
    let Block::Open(commands) = block else {
        return Err(Response::error("EXECABORT Transaction discarded because of previous errors."));
    };
    if lacks_watch {
        return Err(failed_watch());
    }
    let named = commands.iter().flat_map(|(command, args)| command.keys(args));
    let keys: BTreeSet<Bytes> = named.map(Bytes::copy_from_slice).chain(watches.0.keys().cloned()).collect();
    let scans = commands.iter().any(|(command, _)| matches!(command.handler, Handler::Scan(_) | Handler::Flush(_)));
    let is_one_group = !scans && share_tag(keys.iter());
    let frontend = session.latest_frontend().clone();
    if !is_one_group && !may_batch(&frontend, &watches) {
        return Err(Response::error(format!(
            "CROSSSLOT Keys in request don't hash to the same slot: a transaction is atomic only on one key or one {{hash tag}}. \
             {BATCH_ADVICE}"
        )));
    }
    let access = if scans { KeyAccess::All } else { KeyAccess::keys(keys.iter().map(|key| &key[..]), true) };
    let items = commands.into_iter().map(|(command, args)| start(session, command, args)).collect();
    Ok(Step::Block(Box::pin(run(frontend, items, is_one_group.then_some(keys), watches)), access, bytes))
}

const BATCH_ADVICE: &str = "With --resp-allow batch-multi, a peer runs such a block as a non-atomic batch, unless it uses WATCH";

fn may_batch(frontend: &Frontend, watches: &Watches) -> bool {
    watches.0.is_empty() && frontend.shared.allowed.contains(&Feature::BatchMulti)
}

fn failed_watch() -> Response {
    Response::error("EXECABORT Transaction discarded because a WATCH failed: watch the keys again")
}

fn start(session: &mut Session, command: &'static Command, args: Args) -> Item {
    match command.handler {
        Handler::Read(run) | Handler::Write(run) | Handler::Peer(run) | Handler::Scan(run) | Handler::Flush(run) => {
            Item::Pending(command, run, args)
        }
        _ => match command::start(session, command, args) {
            Step::Response(response, _) => Item::Done(response),
            _ => unreachable!("other queued commands reply at once"),
        },
    }
}

/// `group` holds the keys, if they share a hash tag.
async fn run(frontend: Rc<Frontend>, items: Vec<Item>, group: Option<BTreeSet<Bytes>>, watches: Rc<Watches>) -> CommandResult {
    if let Some(keys) = group {
        let mut tags = BTreeMap::new();
        for (key, watch) in &watches.0 {
            match watch.get() {
                Watch::Pending => return Err(failed_watch()),
                Watch::Created => return Ok(Response::NullArray),
                Watch::Seen(tag) => tags.insert(key, tag),
            };
        }
        match atomic::run(&frontend, &items, &keys, &tags).await {
            Ok(response) => return Ok(response),
            Err(NotRun::Failed(error)) => return Err(error),
            Err(NotRun::TooLarge(_)) if may_batch(&frontend, &watches) => {}
            Err(NotRun::TooLarge(reason)) => {
                return Err(Response::error(format!(
                    "EXECABORT Transaction discarded as too large for one write: {reason}. {BATCH_ADVICE}"
                )));
            }
        }
    }
    Ok(batch::run(&frontend, items).await)
}

/// The replies of a block, up to the size limit.
#[derive(Default)]
struct Replies {
    items: Vec<Response>,
    bytes: usize,
}

impl Replies {
    fn push(&mut self, response: Response) {
        self.bytes += response.bytes();
        self.items.push(match response {
            Response::Bulk(_) | Response::Array(_) | Response::Map(_) | Response::Set(_) | Response::Text(_)
                if self.bytes > RESP_RESPONSE_BYTES_MAX =>
            {
                Response::error("UNKNOWN the command ran, but the reply of EXEC is too large: send smaller blocks")
            }
            response => response,
        });
    }
}
