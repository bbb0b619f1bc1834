//! Lua scripts: EVAL, EVALSHA and SCRIPT. `docs/use/scripts.md` has their guarantees and limits.
//!
//! A script is a block whose commands are found as it runs. It runs on a copy of its keys, where `redis.call` reaches the usual
//! handlers and never waits. Its writes are then committed as one conditional write, with those of the scripts that waited with it.
//!
//! The interpreter never runs on a thread that serves clients, not even to compile: see `host`.

mod abort;
mod bit;
pub mod brackets;
mod cache;
mod detached;
mod host;
mod json;
mod library;
mod meter;
pub mod pattern;
mod random;
mod run;
mod values;
mod vm;

pub(crate) use super::multi::{Job, Outcome};
pub(super) use abort::Abort;
pub(super) use cache::{Cache, Script};
pub(super) use detached::{Detached, Fetched, Objects};
pub(super) use host::CountingClock;
pub(crate) use host::{Clock, Host, HostError, HostFuture, Lane};
pub(super) use meter::Meter;
pub(super) use vm::Vm;

use super::backend::RedisBackend;
use super::command::{Args, Command};
use super::database::Database;
use super::keys::check_key;
use super::multi::{self, Stage};
use super::property::Flag;
use super::queue::CommandFuture;
use super::response::{CommandResult, Response};
use super::strings::parse_integer;
use crate::auth::{Action, Rights};
use crate::limits::TRANSACTION_OPERATIONS_MAX;
use crate::ops::{Backend, Runtime};
use bytes::Bytes;
use cache::{names_publish, sha1_hex};
use random::Random;
use run::Invocation;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

/// The keys that `EVAL script numkeys key … arg …` declares.
pub(super) fn declared_keys(args: &[Bytes]) -> Result<&[Bytes], Response> {
    let count = usize::try_from(parse_integer(&args[2])?).map_err(|_| Response::error("ERR Number of keys can't be negative"))?;
    args[3..].get(..count).ok_or_else(|| Response::error("ERR Number of keys can't be greater than number of args"))
}

/// `EVAL`, `EVALSHA` and their `_RO` forms. The script is cached or looked up at once, and so in the order of a pipeline.
pub(super) fn eval<B: RedisBackend>(db: Rc<Database<B>>, mut args: Args) -> CommandFuture {
    let found = find(&db, Command::<B>::of(&args), &args);
    Box::pin(async move {
        let script = found?;
        if !script.may_write {
            args[0] = "eval_ro".into();
        }
        multi::run_script(&db, args, script).await
    })
}

/// True if a script or one of its arguments names PUBLISH.
pub(super) fn may_publish<B: RedisBackend>(db: &Database<B>, command: &Command<B>, args: &[Bytes]) -> bool {
    if args[3..].iter().any(|arg| arg.eq_ignore_ascii_case(b"publish")) {
        return true;
    }
    if !command.has(Flag::ScriptByDigest) {
        return names_publish(&args[1]);
    }
    // An earlier command of its block may load it.
    db.shared.global.scripts().get(&args[1]).is_none_or(|script| script.names_publish)
}

/// `SCRIPT LOAD`, `EXISTS`, `FLUSH` and `KILL`. They take effect at once, like the lookup of [`eval`].
pub(super) fn manage<B: RedisBackend>(db: Rc<Database<B>>, args: Args) -> CommandFuture {
    let command = Command::<B>::of(&args);
    if !is_load(command, &args) {
        return Box::pin(std::future::ready(manage_now(&db, &args)));
    }
    let found = find(&db, command, &args);
    Box::pin(async move { multi::run_script(&db, args, found?).await })
}

/// Runs any of these commands in a job. `found` is its script, if that has been looked up.
pub(super) fn run_staged(
    db: &Rc<Database<Detached>>,
    stage: &Rc<Stage>,
    meter: &Meter,
    found: Option<Arc<Script>>,
    command: &Command<Detached>,
    args: &[Bytes],
) -> Result<Response, Abort> {
    if !command.runs_script() && !is_load(command, args) {
        return Ok(manage_now(db, args).unwrap_or_else(|error| error));
    }
    let script = match found.map_or_else(|| find(db, command, args), Ok) {
        Ok(script) => script,
        Err(error) => return Ok(error),
    };

    let vm = db.shared.interpreter.take().map_or_else(Vm::new, Ok)?;
    let reply = match vm.compile(&script, meter)? {
        Err(error) => {
            db.shared.global.scripts().remove(&script);
            error
        }
        Ok(_) if is_load(command, args) => Response::Bulk(script.sha1.clone().into()),
        Ok(function) => {
            let keys = declared_keys(args).unwrap_or_default();
            let invocation = Invocation {
                db: db.clone(),
                stage: stage.clone(),
                keys: keys.into(),
                is_read_only: command.has(Flag::ReadOnlyScript) || !script.may_write,
                script,
                meter: meter.clone(),
                random: Random::from_fraction(db.runtime().random_fraction()),
                error_line: Cell::new(None),
            };
            vm.run(function, invocation, &args[3 + keys.len()..])?
        }
    };

    db.shared.interpreter.set(vm.recycle());
    Ok(reply)
}

/// True for `SCRIPT LOAD`. Requires: the command runs or manages scripts.
fn is_load(command: &Command<impl RedisBackend>, args: &[Bytes]) -> bool {
    !command.runs_script() && matches!(args, [_, action, _] if action.eq_ignore_ascii_case(b"load"))
}

fn check_keys(args: &[Bytes]) -> Result<(), Response> {
    let keys = declared_keys(args)?;
    if keys.len() > TRANSACTION_OPERATIONS_MAX {
        return Err(Response::error(format!("ERR a script can declare at most {TRANSACTION_OPERATIONS_MAX} keys")));
    }

    for key in keys {
        check_key(key)?;
    }
    multi::require_one_tag(keys)
}

fn find<B: RedisBackend>(db: &Database<B>, command: &Command<B>, args: &[Bytes]) -> Result<Arc<Script>, Response> {
    if is_load(command, args) {
        return load(db, &args[2]);
    }

    check_keys(args)?;
    if !command.has(Flag::ScriptByDigest) {
        return load(db, &args[1]);
    }
    db.shared.global.scripts().get(&args[1]).ok_or_else(|| Response::error("NOSCRIPT No matching script. Please use EVAL."))
}

/// Adds a script to the cache. It is removed again if it does not compile.
fn load(db: &Database<impl RedisBackend>, source: &[u8]) -> Result<Arc<Script>, Response> {
    let known = db.shared.global.scripts().get(sha1_hex(source).as_bytes());
    if let Some(script) = known.filter(|script| *script.original == *source) {
        return Ok(script);
    }

    let script = Arc::new(Script::new(source)?);
    db.shared.global.scripts().insert(script.clone());
    Ok(script)
}

fn manage_now(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let is_mode = |mode: &Bytes| mode.eq_ignore_ascii_case(b"SYNC") || mode.eq_ignore_ascii_case(b"ASYNC");
    match (&args[1].to_ascii_uppercase()[..], &args[2..]) {
        (b"EXISTS", digests @ [_, ..]) => {
            let mut cache = db.shared.global.scripts();
            Ok(Response::Array(digests.iter().map(|sha1| Response::Integer(cache.get(sha1).is_some().into())).collect()))
        }
        (b"FLUSH", modes) if modes.len() <= 1 && modes.iter().all(is_mode) => {
            // The cache is that of all clients.
            db.backend.authorize(Action::Unlimited(Rights::Write))?;
            *db.shared.global.scripts() = Cache::default();
            Ok(Response::OK)
        }
        (b"FLUSH", _) => Err(Response::error("ERR SCRIPT FLUSH only support SYNC|ASYNC option")),
        (b"KILL", []) => Err(Response::error("NOTBUSY No scripts in execution right now. Long ones are stopped at their limits")),
        _ => Err(Response::error(format!(
            "ERR unknown subcommand or wrong number of arguments for '{}'. Try SCRIPT LOAD, EXISTS, FLUSH",
            args[1][..args[1].len().min(64)].escape_ascii()
        ))),
    }
}
