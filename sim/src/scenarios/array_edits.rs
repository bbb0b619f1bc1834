//! A directed run for edits inside arrays, which the random workload does not generate.

use super::directed::{SECOND, start_cluster, wait};
use crate::oracle::Violation;
use crate::world::{Action, World};
use bytes::Bytes;
use henge::message::{FetchMode, Message, PatchBody, Request, Update, Value};
use henge::peer::Origin;
use henge::vclock::{Path, render};

/// Outside the workload's key space, so only this run checks its value.
const KEY: Bytes = Bytes::from_static(b"array");

/// Each peer in turn sets one element, after missing the previous write. All edits must end up in one array on every replica.
pub(crate) fn stale_coordinators(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_cluster((seed, print_trace), 3, 4);
    for (step, (path, json)) in [("a", "[0,0,0]"), ("a.0", "1"), ("a.1", "2"), ("a.2", "3")].into_iter().enumerate() {
        let next = (step + 1) % 3;
        world.intercept(move |_, to, message| {
            let is_lost = matches!(message, Message::Comparing(..)) || (to == next && !message.applies().is_empty());
            if is_lost { Action::Drop } else { Action::Send }
        });
        let update = Update::of(KEY, PatchBody::Set { path: path.into(), json: json.into() });
        world.send_request(1, step % 3, Origin { client: 900, request: step as u64 }, &Request::Update(update));
        wait(&mut world, 2 * SECOND);
    }
    world.stop_intercepting();
    wait(&mut world, 150 * SECOND);
    for peer in 0..3 {
        let value = stored_value(&mut world, peer);
        if value != Some(Value::Json(r#"{"a":[1,2,3]}"#.into())) {
            world.violations.push(Violation::new("arrays", format!("after three sequential edits, peer {peer} holds {value:?}")));
        }
    }
    world.violations
}

fn stored_value(world: &mut World, peer: usize) -> Option<Value> {
    render(&world.fetch_entry(peer, &KEY, FetchMode::Full)?, &Path::ROOT, 0, false)?.value
}
