//! Runs a block like a pipeline: in order on each key, and concurrently otherwise.

use super::{Item, wrap_in_block};
use crate::limits::{RESP_IN_FLIGHT_BYTES_MAX, RESP_IN_FLIGHT_MAX};
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::response::{CommandFuture, Response};
use crate::ops::redis::script::replies::Replies;
use crate::ops::redis::session::queue::Queue;
use crate::ops::redis::session::scripts;
use crate::ops::redis::session::shared::Environment;
use crate::ops::redis::session::turn::Turn;
use crate::ops::redis::table::command::{Args, Command, Handler};
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;

/// `turn` is that of the connection's queue.
pub(super) async fn run<B: RedisBackend>(
    env: &Environment,
    db: &Rc<Database<B>>,
    items: Vec<Item<B>>,
    turn: Arc<Turn>,
) -> Response {
    let mut items = items.into_iter();
    let mut queue = Queue::within(turn);
    // Each large read waits for its own room.
    let mut replies = Replies::new(true);

    loop {
        while (queue.is_empty() || (queue.weight() < RESP_IN_FLIGHT_MAX && queue.projected_bytes() < RESP_IN_FLIGHT_BYTES_MAX))
            && let Some(item) = items.next()
        {
            match item {
                Item::Done(response) => queue.push_response(response, ()),
                Item::Pending(command, args) => {
                    let access = command.access(&env.shared, db, &args);
                    let future = wrap_in_block(env, db, command, &args).unwrap_or_else(|| start(env, db.clone(), command, args));
                    queue.push(future, access, (), 0);
                }
            }
        }

        if queue.is_empty() {
            return replies.into_array();
        }

        poll_fn(|context| queue.poll(context)).await;
        while let Some((response, ())) = queue.take() {
            replies.push_committed(response);
        }
    }
}

fn start<B: RedisBackend>(env: &Environment, db: Rc<Database<B>>, command: &Command<B>, args: Args) -> CommandFuture {
    match command.handler {
        Handler::Read(run) | Handler::Write(run) | Handler::Scan(run) | Handler::Flush(run) | Handler::Channel(run) => {
            run(db, args)
        }
        Handler::Script => scripts::start(env, db, command, args),
        Handler::Local(_) | Handler::Transaction(_) | Handler::Unsupported(_) => unreachable!("{} is never pending", command.name),
    }
}
