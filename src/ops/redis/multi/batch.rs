//! Runs a block like a pipeline: in order on each key, and concurrently otherwise.

use super::{Item, Replies, wrap_linearizable};
use crate::limits::{RESP_IN_FLIGHT_BYTES_MAX, RESP_IN_FLIGHT_MAX};
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::database::Database;
use crate::ops::redis::queue::Queue;
use crate::ops::redis::response::Response;
use std::future::poll_fn;
use std::rc::Rc;

pub(super) async fn run<B: RedisBackend>(db: &Rc<Database<B>>, items: Vec<Item<B>>) -> Response {
    let mut items = items.into_iter();
    let mut queue = Queue::default();
    let mut replies = Replies::default();

    loop {
        while (queue.is_empty() || (queue.weight() < RESP_IN_FLIGHT_MAX && queue.projected_bytes() < RESP_IN_FLIGHT_BYTES_MAX))
            && let Some(item) = items.next()
        {
            match item {
                Item::Done(response) => queue.push_response(response, ()),
                Item::Pending(command, run, args) => {
                    let access = command.access(db, &args);
                    let future = wrap_linearizable(db, command, &args).unwrap_or_else(|| run(db.clone(), args));
                    queue.push(future, access, (), 0);
                }
            }
        }

        if queue.is_empty() {
            return Response::Array(replies.items);
        }

        poll_fn(|context| queue.poll(context)).await;
        while let Some((response, ())) = queue.take() {
            replies.push(response);
        }
    }
}
