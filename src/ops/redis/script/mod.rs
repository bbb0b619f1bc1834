//! Lua scripts: EVAL, EVALSHA and SCRIPT, and the `functions` of libraries. `docs/use/scripts.md` has their guarantees and limits.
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
mod engine;
pub mod functions;
mod host;
pub(super) mod job;
mod json;
pub mod json_tokens;
pub mod layout;
mod library;
mod meter;
mod msgpack;
mod packing;
pub mod pattern;
mod raised;
mod random;
pub(super) mod replies;
mod run;
pub(super) mod sharing;
mod values;
mod vm;

pub(super) use abort::Abort;
pub(super) use cache::{Cache, Script};
pub(super) use detached::{Detached, Fetched, Objects};
pub use engine::Engine;
pub(crate) use engine::Global;
pub(super) use host::CountingClock;
pub(crate) use host::{Clock, Host, HostError, HostFuture, Lane};
pub(crate) use job::{ScriptJob, ScriptOutcome};
pub(super) use meter::Meter;
pub(super) use vm::Vm;

use crate::auth::{Action, Rights};
use crate::limits::{RESP_LIGHT_SCRIPT_MEMORY_MAX, TRANSACTION_OPERATIONS_MAX};
use crate::ops::redis::arguments::{check_key, require_one_tag};
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::execution::database::{Database, Mode};
use crate::ops::redis::grants::Grant;
use crate::ops::redis::response::{CommandResult, Response};
use crate::ops::redis::table::command::{Command, declared_keys};
use crate::ops::redis::table::property::Flag;
use crate::ops::{Backend, Runtime};
use bytes::Bytes;
use cache::{names_publish, sha1_hex};
use run::{Caller, Invocation};
use std::rc::Rc;
use std::sync::Arc;
use vm::Entry;

/// The memory that the interpreter of the serial port may keep between scripts.
const SERIAL_IDLE_BYTES_MAX: usize = 8 << 20;

/// True if a script or one of its arguments names PUBLISH or SPUBLISH.
pub(super) fn may_publish<B: RedisBackend>(engine: &Engine, command: &Command<B>, args: &[Bytes]) -> bool {
    if args[3..].iter().any(|arg| arg.eq_ignore_ascii_case(b"publish") || arg.eq_ignore_ascii_case(b"spublish")) {
        return true;
    }
    if !command.has(Flag::ScriptByDigest) {
        return names_publish(&args[1]);
    }
    // An earlier command of its block may load it.
    engine.scripts().get(&args[1]).is_none_or(|script| script.names_publish)
}

/// Runs any of these commands on a copy. `found` is its script, if that has been looked up.
pub(super) fn run_staged(
    engine: &Engine,
    db: &Rc<Database<Detached>>,
    meter: &Meter,
    found: Option<Arc<Script>>,
    command: &Command<Detached>,
    args: &[Bytes],
) -> Result<Response, Abort> {
    if command.has(Flag::Function) {
        return functions::run_staged(engine, db, meter, command, args);
    }
    if !command.runs_script() && !is_load(command, args) {
        return Ok(manage(engine, db, args).unwrap_or_else(|error| error));
    }
    let script = match found.map_or_else(|| find(engine, command, args), Ok) {
        Ok(script) => script,
        Err(error) => return Ok(error),
    };

    let outcome = if is_load(command, args) {
        with_interpreter(engine, db, |vm| Ok(vm.compile(&script, meter)?.map(|_| Response::Bulk(script.sha1.clone().into()))))?
    } else {
        let entry = Entry { script: &script, name: &script.sha1, function: None };
        call(engine, db, meter, &entry, command.has(Flag::ReadOnlyScript) || !script.may_write, args)?
    };
    Ok(outcome.unwrap_or_else(|reason| {
        engine.scripts().remove(&script);
        Response::invalid(format!("Error compiling script (new function): {reason}"))
    }))
}

/// Runs a script or function with the keys and arguments of its command. The inner error is one of syntax.
fn call(
    engine: &Engine,
    db: &Rc<Database<Detached>>,
    meter: &Meter,
    entry: &Entry,
    is_read_only: bool,
    args: &[Bytes],
) -> Result<Result<Response, String>, Abort> {
    let keys = declared_keys(args).unwrap_or_default();
    let attempt = |grant: Rc<Grant>, lists_arguments| {
        let meter = &meter.with_memory_max(grant.bytes);
        let serial_address = engine.serial_address().cloned();
        let caller = Caller { db: db.clone(), grant, serial_address, keys: keys.into(), is_read_only };
        with_interpreter(engine, db, |vm| match vm.compile(entry.script, meter)? {
            Ok(chunk) => vm.run(chunk, entry, &caller, meter, &args[3 + keys.len()..], lists_arguments).map(Ok),
            Err(reason) => Ok(Err(reason)),
        })
    };

    // A light script that runs into a limit starts over in the heavy lane.
    if meter.lane == Lane::Light {
        return attempt(Rc::new(engine.grant(meter.memory_max)), false);
    }

    let mut lists_arguments = !db.is_serial();
    let mut has_claimed_cache = false;
    loop {
        let undo = savepoint(db);
        let grant = Rc::new(engine.grant(meter.memory_max));
        match attempt(grant.clone(), lists_arguments) {
            // The script has passed nearly 8,000 arguments to a command.
            Err(Abort::StackOverflow) if !lists_arguments => lists_arguments = true,
            Err(Abort::OutOfMemory) if !has_claimed_cache && grant.claim_cache() => has_claimed_cache = true,
            outcome => return outcome,
        }
        undo();
    }
}

/// Returns a function that undoes the writes from now on.
fn savepoint(db: &Database<Detached>) -> impl FnOnce() {
    let serial = db.workspace().map(|workspace| workspace.savepoint());
    let staged = if let Mode::Staged(staging) = &db.mode { Some((staging, staging.savepoint())) } else { None };
    move || {
        if let Some((mut workspace, start)) = db.workspace().zip(serial) {
            workspace.roll_back(start);
        }
        if let Some((staging, start)) = staged {
            staging.roll_back(start);
        }
    }
}

/// Lends out the thread's interpreter, and keeps it unless `work` is aborted.
fn with_interpreter<T>(engine: &Engine, db: &Database<Detached>, work: impl FnOnce(&Vm) -> Result<T, Abort>) -> Result<T, Abort> {
    let vm = engine.interpreter.take().map_or_else(Vm::new, Ok)?;
    let initial_bytes = vm.used_memory();
    let outcome = work(&vm)?;

    let bytes_max = if db.is_serial() { SERIAL_IDLE_BYTES_MAX } else { RESP_LIGHT_SCRIPT_MEMORY_MAX / 2 };
    engine.interpreter.set(vm.recycle(initial_bytes, bytes_max));
    Ok(outcome)
}

/// True for `SCRIPT LOAD`. Requires: the command runs or manages scripts.
pub(super) fn is_load(command: &Command<impl RedisBackend>, args: &[Bytes]) -> bool {
    !command.runs_script() && matches!(args, [_, action, _] if action.eq_ignore_ascii_case(b"load"))
}

fn check_keys(keys: &[Bytes]) -> Result<(), Response> {
    if keys.len() > TRANSACTION_OPERATIONS_MAX {
        return Err(ErrorCode::Generic.sharded_limit(format!("a script can declare at most {TRANSACTION_OPERATIONS_MAX} keys")));
    }

    for key in keys {
        check_key(key)?;
    }
    require_one_tag(keys)
}

pub(super) fn find<B: RedisBackend>(engine: &Engine, command: &Command<B>, args: &[Bytes]) -> Result<Arc<Script>, Response> {
    if is_load(command, args) {
        return load(engine, &args[2]);
    }

    let keys = declared_keys(args)?;
    if !engine.listener.policy.is_serial {
        check_keys(keys)?;
    }

    if !command.has(Flag::ScriptByDigest) {
        return load(engine, &args[1]);
    }
    engine.scripts().get(&args[1]).ok_or_else(|| ErrorCode::NoScript.reply("No matching script. Please use EVAL."))
}

/// Adds a script to the cache. It is removed again if it does not compile.
fn load(engine: &Engine, source: &[u8]) -> Result<Arc<Script>, Response> {
    let known = engine.scripts().get(sha1_hex(source).as_bytes());
    if let Some(script) = known.filter(|script| *script.original == *source) {
        return Ok(script);
    }

    let script = Arc::new(Script::new(source)?);
    engine.scripts().insert(script.clone());
    Ok(script)
}

/// `SCRIPT EXISTS`, `FLUSH` and `KILL`.
pub(super) fn manage(engine: &Engine, db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let is_mode = |mode: &Bytes| mode.eq_ignore_ascii_case(b"SYNC") || mode.eq_ignore_ascii_case(b"ASYNC");
    match (&args[1].to_ascii_uppercase()[..], &args[2..]) {
        (b"EXISTS", digests @ [_, ..]) => {
            let mut cache = engine.scripts();
            Ok(Response::Array(digests.iter().map(|sha1| Response::Integer(cache.get(sha1).is_some().into())).collect()))
        }
        (b"FLUSH", modes) if modes.len() <= 1 && modes.iter().all(is_mode) => {
            // The cache is that of all clients.
            db.backend.authorize(Action::Unlimited(Rights::Write))?;
            engine.scripts().flush(db.runtime().wall_ms());
            Ok(Response::OK)
        }
        (b"FLUSH", _) => Err(Response::invalid("SCRIPT FLUSH only support SYNC|ASYNC option")),
        (b"KILL", []) => Err(ErrorCode::NotBusy.reply("No scripts in execution right now. Long ones are stopped at their limits")),
        _ => Err(Response::error(format!(
            "unknown subcommand or wrong number of arguments for '{}'. Try SCRIPT LOAD, EXISTS, FLUSH",
            args[1][..args[1].len().min(64)].escape_ascii()
        ))),
    }
}
