//! Runs a block like a pipeline: in order on each key, and concurrently otherwise.

use super::{Item, Replies};
use crate::gateway::resp::frontend::Frontend;
use crate::gateway::resp::queue::Queue;
use crate::gateway::resp::response::{Protocol, Response};
use crate::limits::{RESP_IN_FLIGHT_BYTES_MAX, RESP_IN_FLIGHT_MAX};
use std::future::poll_fn;
use std::rc::Rc;

pub(super) async fn run(frontend: &Rc<Frontend>, items: Vec<Item>) -> Response {
    let (mut items, mut queue, mut replies) = (items.into_iter(), Queue::default(), Replies::default());
    loop {
        while (queue.is_empty() || (queue.weight() < RESP_IN_FLIGHT_MAX && queue.projected_bytes() < RESP_IN_FLIGHT_BYTES_MAX))
            && let Some(item) = items.next()
        {
            // The reply of EXEC is encoded as a whole, so the protocol of its elements is not used.
            match item {
                Item::Done(response) => queue.push_response(response, Protocol::default()),
                Item::Pending(command, run, args) => {
                    let access = command.access(&args);
                    queue.push(run(frontend.clone(), args), access, Protocol::default(), 0);
                }
            }
        }
        if queue.is_empty() {
            return Response::Array(replies.items);
        }
        poll_fn(|context| queue.poll(context)).await;
        while let Some((response, _)) = queue.take() {
            replies.push(response);
        }
    }
}
