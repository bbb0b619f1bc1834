//! Lua scripts: EVAL, EVALSHA and SCRIPT. `docs/scripts.md` has their guarantees and limits.
//!
//! A script is a block whose commands are found as it runs. It runs on a copy of its keys, where `redis.call` reaches the usual
//! handlers and never waits. Its writes are then committed as one conditional write, with those of the scripts that waited with it.

mod cache;
pub mod dialect;
pub mod pattern;
mod run;
mod turns;
mod values;
mod vm;

pub(super) use cache::Cache;

use super::backend::RedisBackend;
use super::command::Args;
use super::database::{Database, Mode};
use super::keys::check_key;
use super::multi::{self, Stage};
use super::queue::CommandFuture;
use super::response::{CommandResult, Response};
use super::strings::parse_integer;
use crate::auth::Action;
use crate::broken::mutant;
use crate::limits::{
    RESP_RESPONSE_BYTES_MAX, RESP_SCRIPT_DEPTH_MAX, RESP_SCRIPT_MEMORY_MAX, RESP_SCRIPT_PATTERN_STEPS_MAX, RESP_SCRIPT_RUN_MS_MAX,
    RESP_SCRIPT_STRING_BYTES_MAX, TRANSACTION_OPERATIONS_MAX, VALUE_BYTES_MAX,
};
use bytes::Bytes;
use cache::{Script, sha1_hex};
use run::Invocation;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use turns::Turns;
use vm::Vm;

/// The scripts of one thread.
#[derive(Default)]
pub(super) struct Scripts {
    /// A script takes it along while it is suspended.
    idle: Cell<Option<Vm>>,
    turns: Turns,
}

/// Why a script was stopped. It cannot catch these, and its writes are undone.
#[derive(Debug, thiserror::Error)]
enum Abort {
    #[error("ERR the script ran for more than {RESP_SCRIPT_RUN_MS_MAX} ms")]
    TooSlow,
    #[error("RETRY too many long scripts are running at this peer")]
    Busy,
    #[error("ERR the script needs more than {RESP_SCRIPT_MEMORY_MAX} bytes of memory for its values and stack")]
    OutOfMemory,
    #[error("ERR the script recursed too deeply (stack overflow)")]
    StackOverflow,
    #[error("ERR a pattern in the script needs more than {RESP_SCRIPT_PATTERN_STEPS_MAX} steps")]
    SlowPattern,
    #[error("ERR the script's result or JSON is nested more than {RESP_SCRIPT_DEPTH_MAX} deep")]
    DeepValue,
    #[error("ERR the script built a string of more than {RESP_SCRIPT_STRING_BYTES_MAX} bytes")]
    LongString,
    #[error("RETRY the results of the scripts that run together on these keys exceed {RESP_RESPONSE_BYTES_MAX} bytes")]
    LargeResults,
    #[error("ERR the script accessed the undeclared key '{0}': pass every key in KEYS")]
    UndeclaredKey(String),
    #[error("ERR a script cannot read or write a string above {VALUE_BYTES_MAX} bytes")]
    LargeObject,
    #[error("ERR the script is too large for one write: {0}")]
    TooLarge(String),
    #[error("{0}")]
    Unsupported(&'static str),
    /// `cjson.decode` turns this one into an ordinary error.
    #[error("ERR invalid JSON: {0}")]
    InvalidJson(#[from] serde_json::Error),
    #[error("ERR the interpreter failed: {0}")]
    Interpreter(mlua::Error),
}

impl From<mlua::Error> for Abort {
    fn from(error: mlua::Error) -> Abort {
        if matches!(error, mlua::Error::MemoryError(_)) { Abort::OutOfMemory } else { Abort::Interpreter(error) }
    }
}

impl From<Abort> for Response {
    fn from(abort: Abort) -> Response {
        Response::error(format!("{abort}; the script wrote nothing"))
    }
}

impl Scripts {
    fn take_vm(&self) -> Result<Vm, Abort> {
        Ok(self.idle.take().map_or_else(Vm::new, Ok)?)
    }

    fn put_back(&self, vm: Vm) {
        if !vm.is_large() {
            self.idle.set(Some(vm));
        }
    }
}

/// The keys that `EVAL script numkeys key … arg …` declares.
pub(super) fn declared_keys(args: &[Bytes]) -> Result<&[Bytes], Response> {
    let count = usize::try_from(parse_integer(&args[2])?).map_err(|_| Response::error("ERR Number of keys can't be negative"))?;
    args[3..].get(..count).ok_or_else(|| Response::error("ERR Number of keys can't be greater than number of args"))
}

/// `EVAL`, `EVALSHA` and their `_RO` forms. The script is cached or looked up at once, and so in the order of a pipeline.
pub(super) fn eval<B: RedisBackend>(db: Rc<Database<B>>, mut args: Args) -> CommandFuture {
    let found = check_keys(&args).and_then(|()| find(&db, &args));
    Box::pin(async move {
        let script = found?;
        if let Mode::Staged(stage) = &db.mode {
            return run_staged(&db, stage, &script, &args).await;
        }
        // It may be evicted while it waits for its keys.
        args[0] = if is_read_only_form(&args[0]) || !script.may_write { "eval_ro" } else { "eval" }.into();
        args[1] = Bytes::copy_from_slice(&script.original);
        multi::run_as_block(&db, args).await
    })
}

fn is_read_only_form(name: &[u8]) -> bool {
    name.contains(&b'_')
}

fn check_keys(args: &[Bytes]) -> Result<(), Response> {
    let keys = declared_keys(args)?;
    if keys.len() > TRANSACTION_OPERATIONS_MAX {
        return Err(Response::error(format!("ERR a script can declare at most {TRANSACTION_OPERATIONS_MAX} keys")));
    }
    keys.iter().try_for_each(|key| check_key(key))?;
    multi::require_one_tag(keys)
}

fn find(db: &Database<impl RedisBackend>, args: &[Bytes]) -> Result<Arc<Script>, Response> {
    if args[0].len() < "evalsha".len() || args[0].eq_ignore_ascii_case(b"eval_ro") {
        return load(db, &args[1]);
    }
    db.shared.global.scripts().get(&args[1]).ok_or_else(|| Response::error("NOSCRIPT No matching script. Please use EVAL."))
}

/// Adds a script to the cache, unless it does not compile.
fn load(db: &Database<impl RedisBackend>, source: &[u8]) -> Result<Arc<Script>, Response> {
    let known = db.shared.global.scripts().get(sha1_hex(source).as_bytes());
    if let Some(script) = known.filter(|script| *script.original == *source) {
        return Ok(script);
    }
    let (script, vm) = (Arc::new(Script::new(source)?), db.shared.scripts.take_vm()?);
    let compiled = vm.compile(&script).map(drop);
    db.shared.scripts.put_back(vm);
    compiled?;
    db.shared.global.scripts().insert(script.clone());
    Ok(script)
}

async fn run_staged<B: RedisBackend>(db: &Rc<Database<B>>, stage: &Stage, script: &Script, args: &[Bytes]) -> CommandResult {
    let (keys, is_read_only) = (declared_keys(args)?, is_read_only_form(&args[0]) || !script.may_write);
    let invocation = Invocation { db, stage, script, keys, args: &args[3 + keys.len()..], is_read_only };
    let (mut vm, savepoint) = (db.shared.scripts.take_vm()?, stage.savepoint());
    let function = vm.compile(script)?;
    match invocation.run(&mut vm, function).await {
        Ok(reply) => {
            db.shared.scripts.put_back(vm);
            if let Response::Error(_) = reply { Err(reply) } else { Ok(reply) }
        }
        Err(abort) => {
            mutant!(AbortedScriptWrites, return Err(abort.into()));
            stage.roll_back(savepoint);
            if matches!(abort, Abort::TooSlow | Abort::Busy | Abort::OutOfMemory | Abort::StackOverflow | Abort::SlowPattern) {
                stage.forbid_repeat();
            }
            Err(abort.into())
        }
    }
}

/// `SCRIPT LOAD`, `EXISTS`, `FLUSH` and `KILL`. They take effect at once, like the lookup of [`eval`].
pub(super) fn manage<B: RedisBackend>(db: Rc<Database<B>>, args: Args) -> CommandFuture {
    Box::pin(std::future::ready(manage_now(&db, &args)))
}

fn manage_now(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let is_mode = |mode: &Bytes| mode.eq_ignore_ascii_case(b"SYNC") || mode.eq_ignore_ascii_case(b"ASYNC");
    match (&args[1].to_ascii_uppercase()[..], &args[2..]) {
        (b"LOAD", [source]) => Ok(Response::Bulk(load(db, source)?.sha1.clone().into())),
        (b"EXISTS", digests @ [_, ..]) => {
            let mut cache = db.shared.global.scripts();
            Ok(Response::Array(digests.iter().map(|sha1| Response::Integer(cache.get(sha1).is_some().into())).collect()))
        }
        (b"FLUSH", modes) if modes.len() <= 1 && modes.iter().all(is_mode) => {
            // The cache is that of all clients. Only a token for all keys covers the empty one.
            db.backend.authorize(Action::Write(b""))?;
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
