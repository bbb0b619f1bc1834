//! Starts a connection's scripts and function calls: as a block on the sharded port, and in a sequencer on the serial port.

use super::shared::Environment;
use super::{libraries, multi};
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::response::{CommandFuture, Response};
use crate::ops::redis::table::command::{Args, Command};
use crate::ops::redis::table::property::Flag;
use crate::ops::redis::{script, unsupported};
use std::future::ready;
use std::rc::Rc;

/// `EVAL`, `EVALSHA`, their `_RO` forms and `SCRIPT`. They use the cache at once, and so in the order of a pipeline.
pub(super) fn start<B: RedisBackend>(
    env: &Environment,
    db: Rc<Database<B>>,
    command: &Command<B>,
    mut args: Args,
) -> CommandFuture {
    if command.has(Flag::Function) {
        return start_function(env, db, command, args);
    }
    if !command.runs_script() && !script::is_load(command, &args) {
        return Box::pin(ready(script::manage(&env.shared.engine, &db, &args)));
    }

    let script = match script::find(&env.shared.engine, command, &args) {
        Ok(script) => script,
        Err(error) => return Box::pin(ready(Err(error))),
    };
    if command.runs_script() && !script.may_write {
        args[0] = "eval_ro".into();
    }
    match &env.serial {
        Some(serial) => serial.run_script(db, args, script),
        None => Box::pin(multi::run_as_block(env.clone(), db, args, Some(script))),
    }
}

/// `FUNCTION`, `FCALL` and `FCALL_RO`.
fn start_function<B: RedisBackend>(env: &Environment, db: Rc<Database<B>>, command: &Command<B>, args: Args) -> CommandFuture {
    let Some(client) = env.serial.clone() else { return Box::pin(ready(Err(Response::error(unsupported::SERIAL_ONLY)))) };
    if command.runs_script() {
        return client.run_function(db, args);
    }

    Box::pin(async move { libraries::manage(&client, &db, &args).await })
}
