//! Single commands that take several operations, and run as a block in order to be atomic.

use super::Block;
use crate::broken::mutant;
use crate::ops::redis::arguments::{require_one_tag, share_tag};
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::execution::optimistic::NotRun;
use crate::ops::redis::execution::watch::Watched;
use crate::ops::redis::feature::Feature;
use crate::ops::redis::response::{CommandFuture, CommandResult, Response};
use crate::ops::redis::script::Script;
use crate::ops::redis::session::shared::Environment;
use crate::ops::redis::table::command::{Args, Command, HandlerFn};
use crate::ops::redis::table::property::Flag;
use bytes::Bytes;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

/// Runs a command as a block, if it needs one.
#[inline]
pub(in crate::ops::redis::session) fn wrap_in_block<B: RedisBackend>(
    env: &Environment,
    db: &Rc<Database<B>>,
    command: &Command<B>,
    args: &Args,
) -> Option<CommandFuture> {
    if command.needs_block(args) || is_linearizable_compound(db, command, args) {
        return Some(Box::pin(run_as_block(env.clone(), db.clone(), args.clone(), None)));
    }

    mutant!(MsetInterleaves, return None);
    let run = command.block_or_batch(args)?;
    Some(Box::pin(run_as_block_or_batch(env.clone(), db.clone(), args.clone(), run)))
}

/// True if a command is on linearizable keys of one hash tag, and takes several operations.
#[inline]
fn is_linearizable_compound<B: RedisBackend>(db: &Database<B>, command: &Command<B>, args: &Args) -> bool {
    if !command.keys(args).any(|key| db.is_linearizable(key)) {
        return false;
    }

    let keys = distinct_keys(command, args);
    let is_compound = keys.len() > 1 && !command.has(Flag::OneTransaction);
    is_compound && share_tag(keys.iter())
}

/// Runs one command as a block. If its script has been looked up, the block keeps it, since the cache may evict it.
pub(in crate::ops::redis::session) async fn run_as_block<B: RedisBackend>(
    env: Environment,
    db: Rc<Database<B>>,
    args: Args,
    script: Option<Arc<Script>>,
) -> CommandResult {
    let command = Command::<B>::of(&args);
    let keys = distinct_keys(command, &args);
    require_one_tag(&keys)?;

    let shared = env.shared.clone();
    let error = match Block::new(env, &db, [args].into(), script).run(&db, &keys, &Watched::new()).await {
        Ok(Response::Array(mut replies)) => return Ok(replies.swap_remove(0)),
        Ok(error) => error,
        Err(NotRun::TooLarge(reason)) => {
            ErrorCode::Generic.sharded_limit(format!("the command is too large for one linearizable operation: {reason}"))
        }
        Err(not_run) => return Err(not_run.into()),
    };
    Err(if command.runs_script() { shared.engine.report_abort(error) } else { error })
}

/// Runs one command as a block. If that cannot be done, `run` writes its keys one by one, if the listener allows batches.
async fn run_as_block_or_batch<B: RedisBackend>(
    env: Environment,
    db: Rc<Database<B>>,
    args: Args,
    run: HandlerFn<B>,
) -> CommandResult {
    // Such a listener has given up the order of writes, and must not wait for a majority.
    if db.writes_to_minority().await {
        return run(db, args).await;
    }

    let command = Command::<B>::of(&args);
    let keys = distinct_keys(command, &args);
    keys.iter().try_for_each(|key| db.check_key(key))?;

    let (code, cause) = if share_tag(keys.iter()) {
        match Block::new(env, &db, [args.clone()].into(), None).run(&db, &keys, &Watched::new()).await {
            Ok(Response::Array(mut replies)) => return Ok(replies.swap_remove(0)),
            Ok(error) => return Err(error),
            Err(NotRun::TooLarge(reason)) => (ErrorCode::Generic, format!("the command is too large to be atomic: {reason}")),
            Err(not_run) => return Err(not_run.into()),
        }
    } else {
        (ErrorCode::CrossSlot, "Keys in request don't hash to the same slot: it is atomic only within a {hash tag}".to_string())
    };

    if db.listener.policy.allowed.contains(&Feature::BatchMulti) {
        return run(db, args).await;
    }
    Err(code.sharded_limit(format!("{cause}; nothing was written. With --resp-allow batch-multi, a peer sets the keys one by one")))
}

fn distinct_keys<B: RedisBackend>(command: &Command<B>, args: &Args) -> Vec<Bytes> {
    Vec::from_iter(BTreeSet::from_iter(command.keys(args).map(Bytes::copy_from_slice)))
}
