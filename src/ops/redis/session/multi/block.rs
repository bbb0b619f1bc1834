//! Runs the commands of a block as one conditional write.
//!
//! A block without WATCH holds the locks of its keys from its read to its commit, so other Redis commands cannot make it start
//! over. Blocks that wait for the same keys run on one copy, and share a commit.

use super::offload;
use crate::broken::{mutant, unless_mutant};
use crate::limits::{RESP_COMBINED_BYTES_MAX, RESP_EXEC_ATTEMPTS_MAX, TRANSACTION_OPERATIONS_MAX};
use crate::message::channel::ChannelCall;
use crate::ops::redis::backend::{Authorizer, RedisBackend};
use crate::ops::redis::execution::combine::Job;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::execution::optimistic::{self, NotRun, Plan};
use crate::ops::redis::execution::staging::StagingArea;
use crate::ops::redis::execution::watch::Watched;
use crate::ops::redis::response::Response;
use crate::ops::redis::script::job::Progress;
use crate::ops::redis::script::replies::Replies;
use crate::ops::redis::script::{Abort, Lane, Script};
use crate::ops::redis::session::shared::Environment;
use crate::ops::redis::table::command::{Args, Command, Handler};
use crate::ops::redis::table::property::{Group, Members, TypeGuard};
use crate::ops::{Backend, Part, Runtime};
use bytes::Bytes;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use twox_hash::XxHash3_64;

/// A command's share of a group's size, which leaves the command two operations of the commit.
const COMMAND_BYTES: usize = 2 * RESP_COMBINED_BYTES_MAX / TRANSACTION_OPERATIONS_MAX;

/// The commands of a block that access keys or channels.
#[derive(Clone)]
pub(in crate::ops::redis::session) struct Block {
    /// The environment of the block's connection. A group runs in the environment of its leader, which is its first block.
    pub(super) env: Environment,
    pub(super) commands: Arc<[Args]>,
    /// The script of a block that is one command.
    pub(super) script: Option<Arc<Script>>,
    /// The rights of the block's scripts, if it has any. The leader of its group may have other rights.
    pub(super) authorizer: Option<Authorizer>,
    pub(super) lane: Lane,
    /// True once its connection has room for [large replies](super::replies).
    pub(super) has_room: bool,
    pub(super) progress: Rc<RefCell<Progress>>,
    /// The block's share of [`RESP_COMBINED_BYTES_MAX`].
    bytes: usize,
}

/// An array of replies, a null one if a watch has tripped, or the error for which the block was undone.
type BlockResult = Result<Response, NotRun>;

impl Block {
    pub(super) fn new<B: RedisBackend>(
        env: Environment,
        db: &Database<B>,
        commands: Arc<[Args]>,
        script: Option<Arc<Script>>,
    ) -> Block {
        let mut has_scripts = false;
        let mut bytes = 0;
        for args in commands.iter() {
            let command = Command::<B>::of(args);
            has_scripts |= matches!(command.handler, Handler::Script);
            bytes += command_bytes(command, args);
        }

        let authorizer = has_scripts.then(|| db.backend.authorizer());
        Block { env, commands, script, authorizer, lane: Lane::Light, has_room: false, progress: Rc::default(), bytes }
    }

    fn has_scripts(&self) -> bool {
        self.authorizer.is_some()
    }

    /// `keys` are sorted, and include the watched ones.
    pub(super) async fn run<B: RedisBackend>(self, db: &Database<B>, keys: &[Bytes], watched: &Watched<'_>) -> BlockResult {
        let progress = self.progress.clone();
        let mut result = self.run_in_either_lane(db, keys, watched).await;

        let unfit_bytes = progress.borrow().unfit_bytes;
        if let Some(bytes) = unfit_bytes
            && matches!(result, Err(NotRun::TooLarge(_)))
        {
            progress.take();
            db.backend.reserve_replies(bytes).await;
            result = Box::pin(Block { has_room: true, ..self }.run_in_either_lane(db, keys, watched)).await;
        }

        let Progress { messages, is_aborted, .. } = progress.take();
        if matches!(result, Ok(Response::Array(_))) && !messages.is_empty() {
            // This fails only if the peer has stopped. The block has committed all the same, and delivery is at most once.
            _ = Box::pin(db.backend.call_channels(ChannelCall::Publish(messages))).await;
        }
        match result {
            // A group passes on any error reply as a failure.
            Err(NotRun::Failed(error)) if is_aborted => Ok(error),
            result => result,
        }
    }

    async fn run_in_either_lane<B: RedisBackend>(&self, db: &Database<B>, keys: &[Bytes], watched: &Watched<'_>) -> BlockResult {
        let result = self.clone().run_in_lane(db, keys, watched).await;
        if self.progress.borrow().failure.is_none() {
            return result;
        }

        // The block was left out of the light lane's commit, so it is safe to run again whether or not that commit succeeded.
        self.progress.take();
        Box::pin(Block { lane: Lane::Heavy, ..self.clone() }.run_heavy(db, keys, watched)).await
    }

    async fn run_heavy<B: RedisBackend>(self, db: &Database<B>, keys: &[Bytes], watched: &Watched<'_>) -> BlockResult {
        // A block without scripts gets here if it shared a failed job with blocks that have scripts.
        let Some(host) = self.env.script_host.clone().filter(|_| self.has_scripts()) else {
            return self.run_in_lane(db, keys, watched).await;
        };

        host.begin_heavy().await.map_err(|error| Response::from(Abort::from(error)))?;
        let result = self.run_in_lane(db, keys, watched).await;
        host.end_heavy(result.as_ref().map_or(0, Response::bytes));
        result
    }

    async fn run_in_lane<B: RedisBackend>(self, db: &Database<B>, keys: &[Bytes], watched: &Watched<'_>) -> BlockResult {
        let writes = self
            .commands::<B>()
            .any(|(command, args)| matches!(command.handler, Handler::Write(_)) || command.is_writing_script(db, args));
        let is_optimistic = unless_mutant!(BlockUnlocked, !writes || !watched.is_empty(), true);

        // Blocks that have only some of their keys in common cannot be combined. Without exclusive locks, they still share rounds.
        if is_optimistic || (keys.len() > 1 && self.depends_only_on_types::<B>()) {
            let attempts = if is_optimistic { RESP_EXEC_ATTEMPTS_MAX } else { 1 };
            match commit_all(db, keys, std::slice::from_ref(&self), watched, attempts).await {
                Err(NotRun::Contended) if !is_optimistic => {}
                Err(NotRun::Tripped) => return Ok(Response::NullArray),
                result => return Ok(result?.swap_remove(0)),
            }
        }

        let hash = keys.iter().fold(0, |hash, key| XxHash3_64::oneshot_with_seed(hash, key));
        let shared = self.env.shared.clone();
        shared.blocks.run(db, hash, keys, self).await.result
    }

    fn commands<B: RedisBackend>(&self) -> impl Iterator<Item = (&'static Command<B>, &Args)> {
        self.commands.iter().map(|args| (Command::of(args), args))
    }

    fn depends_only_on_types<B: RedisBackend>(&self) -> bool {
        self.commands::<B>().all(|(command, args)| depends_only_on_types(command, args))
    }

    /// Runs the commands' usual handlers on a copy of their keys. Requires: the block has no scripts.
    async fn stage<B: RedisBackend>(&self, copy: &Rc<Database<B>>, staging: &StagingArea) -> Response {
        let mut replies = Replies::new(self.has_room || staging.is_committed());
        let savepoint = staging.savepoint();
        for (command, args) in self.commands::<B>().take_while(|_| staging.refusal().is_none()) {
            let (Handler::Read(run) | Handler::Write(run) | Handler::Channel(run)) = command.handler else {
                unreachable!("{} has no keys", command.name)
            };

            // Staged commands on keys never wait, so without a yield they would starve the thread's other tasks.
            if staging.begin_command(command.keys(args), command.may_write()) {
                copy.runtime().yield_now().await;
            }
            let reply = run(copy.clone(), args.clone()).await.unwrap_or_else(|error| staging.record_error(error));
            if staging.is_committed() {
                replies.push_committed(reply);
            } else if let Err(abort) = replies.push(reply) {
                staging.roll_back(savepoint);
                return staging.record_error(abort.into());
            }
        }

        let mut progress = self.progress.borrow_mut();
        progress.messages = staging.take_messages();
        replies.finish(staging, &mut progress)
    }
}

impl Job for Block {
    type Error = NotRun;

    const WORK_MS_MAX: u32 = crate::limits::LOCK_HOLD_MS_MAX as u32;

    fn combines_with(&self, other: &Block) -> bool {
        self.lane == Lane::Light && other.lane == Lane::Light
    }

    fn bytes(&self) -> usize {
        self.bytes
    }

    async fn run_all(db: &Database<impl RedisBackend>, keys: &[Bytes], jobs: &[Block]) -> Result<Vec<Response>, NotRun> {
        commit_all(db, keys, jobs, &Watched::new(), RESP_EXEC_ATTEMPTS_MAX).await
    }
}

/// Runs blocks one after the other, as one write.
async fn commit_all<B: RedisBackend>(
    db: &Database<B>,
    keys: &[Bytes],
    blocks: &[Block],
    watched: &Watched<'_>,
    attempts_max: u32,
) -> Result<Vec<Response>, NotRun> {
    let is_move = |(command, _): (&Command<B>, _)| matches!(command.members, Some(Members::Moved));
    let may_sample = keys.len() == 1 || blocks.iter().flat_map(Block::commands::<B>).all(is_move);
    let members = if may_sample && watched.is_empty() { named_members::<B>(blocks) } else { None };
    let sample = members.unwrap_or_else(Part::whole_sample);
    let may_guard_types = watched.is_empty() && blocks.iter().all(Block::depends_only_on_types::<B>);

    let program = async |copy: &Rc<Database<B>>, staging: &StagingArea| {
        if blocks.iter().any(Block::has_scripts) {
            return Box::pin(offload::stage_all(copy, staging, blocks)).await;
        }

        let mut replies = Vec::with_capacity(blocks.len());
        for block in blocks {
            replies.push(block.stage(copy, staging).await);
        }
        replies
    };

    let replies = optimistic::run(db, Plan { keys, sample, watched, may_guard_types, attempts_max }, program).await?;
    for (block, reply) in blocks.iter().zip(&replies) {
        block.progress.borrow_mut().is_aborted = matches!(reply, Response::Error(_));
    }
    Ok(replies)
}

/// A command's share of [`RESP_COMBINED_BYTES_MAX`].
fn command_bytes(command: &Command<impl RedisBackend>, args: &[Bytes]) -> usize {
    let bytes = |args: &[Bytes]| args.iter().map(Bytes::len).sum::<usize>();
    // The text of a script is not written, and most scripts make a few writes.
    if command.runs_script() { 2 * COMMAND_BYTES + bytes(&args[2..]) } else { COMMAND_BYTES + bytes(args) }
}

/// True if, unless the command fails, its writes and the types that they leave are the same for all values of one type.
fn depends_only_on_types(command: &Command<impl RedisBackend>, args: &Args) -> bool {
    let reads_value =
        |option: &Bytes| ["GET", "IFEQ", "IFNE", "KEEPTTL"].iter().any(|name| option.eq_ignore_ascii_case(name.as_bytes()));
    mutant!(
        ScriptGuardsTypes,
        if command.name == "eval" {
            return true;
        }
    );

    match command.type_guard {
        TypeGuard::Never => false,
        TypeGuard::Always => true,
        TypeGuard::WithoutOptions => args.len() as u64 == command.arity.unsigned_abs(),
        TypeGuard::UnlessSetReads => !args[3..].iter().any(reads_value),
    }
}

/// The sample on which the replies and writes of a block depend, if there is one, so that its cost does not depend on the other
/// members. Commands of two types also depend on whether the first removes the last member.
fn named_members<B: RedisBackend>(blocks: &[Block]) -> Option<Part> {
    let mut members = Vec::new();
    let mut group = None;
    for (command, args) in blocks.iter().flat_map(Block::commands::<B>).filter(|(command, _)| command.group != Group::PubSub) {
        match command.members? {
            Members::Pairs => members.extend(args[2..].iter().step_by(2).cloned()),
            // An option that is taken for a member only enlarges the sample.
            Members::Scored => members.extend(args[3..].iter().rev().step_by(2).cloned()),
            Members::First => members.push(args[2].clone()),
            Members::Moved => members.push(args[3].clone()),
            Members::All => members.extend_from_slice(&args[2..]),
        }

        if *group.get_or_insert(command.group) != command.group {
            return None;
        }
    }
    Some(Part::sample_of(&members))
}
