//! WATCH and EXEC on the serial port, where a block may have any keys of its database.

use super::{Item, finish_local, memory, merge_replies, pending, start_all};
use crate::limits::RESP_RESPONSE_BYTES_MAX;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::response::{Response, response_too_large};
use crate::ops::redis::session::command::{Args, Command, Handler};
use crate::ops::redis::session::dispatch::{Connection, Session, Step};
use crate::ops::redis::session::property::Flag;
use crate::ops::redis::session::queue::KeyAccess;
use crate::ops::redis::session::serial::client::SerialClient;
use crate::ops::redis::session::serial::watches::Watch;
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
    let Session { db, env, .. } = connection.session();
    let db = db.clone();
    if watches.iter().any(|watch| watch.database != db.selected) {
        return Err(ErrorCode::ExecAbort.reply("Transaction discarded because a watched key is in another database"));
    }

    // A command such as INFO delays the request, which later ones must not overtake.
    let is_barrier = commands.iter().any(|(command, args)| {
        matches!(command.handler, Handler::Local(_) | Handler::Channel(_)) || command.may_publish(&env.shared, args)
    });
    let access = if is_barrier { KeyAccess::All { writes: true } } else { KeyAccess::Serial(db.selected) };

    let started = start_all(connection, commands);
    if let Some(later) = &connection.session().env.serial {
        client.extend_tracking(later);
    }

    let run = async move {
        let mut items = finish_local(started).await;
        answer_pubsub(&db, &mut items).await?;
        match client.run_block(db, pending(&items).collect(), watches).await? {
            Response::Array(replies) => Ok(merge_replies(items, replies)),
            tripped => Ok(tripped),
        }
    };
    Ok(Step::Block(Box::pin(run), access, bytes))
}

/// PUBSUB needs the peer, which a batch cannot wait for, and no key.
async fn answer_pubsub<B: RedisBackend>(db: &Rc<Database<B>>, items: &mut [Item<B>]) -> Result<(), Response> {
    let mut bytes = 0;
    for item in items {
        if let Item::Pending(command, args) = item
            && let Handler::Channel(run) = command.handler
            && !command.has(Flag::Publishes)
        {
            let reply = run(db.clone(), args.clone()).await.unwrap_or_else(|error| error);
            bytes += reply.bytes();
            if bytes > RESP_RESPONSE_BYTES_MAX {
                return Err(response_too_large("nothing was written; send smaller blocks"));
            }
            *item = Item::Done(reply);
        }
    }
    Ok(())
}
