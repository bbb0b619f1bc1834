//! WATCH and EXEC on the serial port, where a block may have any keys of its database.

use super::{Item, finish_local, memory, merge_replies, pending, start_all};
use crate::limits::RESP_RESPONSE_BYTES_MAX;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::response::{Response, response_too_large};
use crate::ops::redis::sequencer::client::SerialClient;
use crate::ops::redis::sequencer::watches::Watch;
use crate::ops::redis::session::dispatch::{Connection, Session, Step};
use crate::ops::redis::session::key_access::KeyAccess;
use crate::ops::redis::session::libraries;
use crate::ops::redis::table::command::{Args, Command, Handler};
use crate::ops::redis::table::property::Flag;
use bytes::Bytes;
use std::rc::Rc;
use std::sync::Arc;

pub(super) fn watch(
    session: &mut Session<impl RedisBackend>,
    client: &SerialClient,
    has_spare_budget: bool,
    keys: &[Bytes],
) -> Result<Step, Response> {
    let Session { db, multi, env, .. } = session;
    let bytes = memory(keys.iter());
    multi.admit(&env.shared, has_spare_budget, bytes).inspect_err(|_| multi.lacks_watch = true)?;

    let watch = Arc::new(Watch::new(db.selected, keys));
    multi.serial_watches.push(watch.clone());
    multi.watch_bytes += bytes;

    // A watch begins at the end of its batch, so no later command may share that.
    Ok(Step::Async(client.watch(db.clone(), watch), KeyAccess::All { writes: false }))
}

/// `bytes` is the memory of the block.
pub(super) fn exec<C: Connection>(
    connection: &mut C,
    mut client: SerialClient,
    commands: Vec<(&'static Command<C::Backend>, Args)>,
    watches: Vec<Arc<Watch>>,
    bytes: usize,
) -> Result<Step, Response> {
    let db = connection.session().db.clone();
    if watches.iter().any(|watch| watch.database != db.selected) {
        return Err(ErrorCode::ExecAbort.reply("Transaction discarded because a watched key is in another database"));
    }

    check_library_changes(&commands, !watches.is_empty())?;

    // A command such as INFO delays the request, which later ones must not overtake.
    let is_barrier = commands
        .iter()
        .any(|(command, _)| matches!(command.handler, Handler::Local(_) | Handler::Channel(_)) || command.manages_functions());
    let access = if is_barrier { KeyAccess::All { writes: true } } else { KeyAccess::Serial(db.selected) };

    let started = start_all(connection, commands);
    if let Some(later) = &connection.session().env.serial {
        client.extend_tracking(later);
    }

    let run = async move {
        let mut items = finish_local(started).await;
        answer_outside_batch(&client, &db, &mut items).await?;
        match client.run_block(db, pending(&items).collect(), watches).await? {
            Response::Array(replies) => Ok(merge_replies(items, replies)),
            tripped => Ok(tripped),
        }
    };
    Ok(Step::Block(Box::pin(run), access, bytes))
}

/// Refuses a block whose result would show that its FUNCTION commands run before the others.
fn check_library_changes<B: RedisBackend>(commands: &[(&Command<B>, Args)], has_watches: bool) -> Result<(), Response> {
    let is_change = |(command, args): &(&Command<B>, Args)| command.manages_functions() && libraries::is_change(args);
    let Some(last_change) = commands.iter().rposition(is_change) else { return Ok(()) };

    let follows_call = commands[..last_change].iter().any(|(command, _)| command.has(Flag::Function) && command.runs_script());
    if has_watches || follows_call {
        let reason = "Transaction discarded because it changes a library after WATCH or FCALL: send that change on its own";
        return Err(ErrorCode::ExecAbort.reply(reason));
    }
    Ok(())
}

/// Answers PUBSUB and FUNCTION. They need the peer, which a batch cannot wait for, and no key.
async fn answer_outside_batch<B: RedisBackend>(
    client: &SerialClient,
    db: &Rc<Database<B>>,
    items: &mut [Item<B>],
) -> Result<(), Response> {
    let mut bytes = 0;
    for item in items {
        let Item::Pending(command, args) = item else { continue };
        let result = match command.handler {
            Handler::Channel(run) if !command.has(Flag::Publishes) => run(db.clone(), args.clone()).await,
            _ if command.manages_functions() => Box::pin(libraries::manage(client, db, args)).await,
            _ => continue,
        };

        let reply = result.unwrap_or_else(|error| error);
        bytes += reply.bytes();
        if bytes > RESP_RESPONSE_BYTES_MAX {
            return Err(response_too_large("no key was written; send smaller blocks"));
        }
        *item = Item::Done(reply);
    }
    Ok(())
}
