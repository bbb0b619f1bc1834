//! Directed runs for writes that rewrite what they have read: edits inside arrays, and expiry changes.

use super::directed::{SECOND, start_cluster, wait};
use crate::node::Down;
use crate::oracle::Violation;
use crate::replication::has_applies;
use crate::request::NativeRequest;
use crate::world::{Action, World};
use bytes::Bytes;
use henge::message::{Expire, PatchBody, Update, Value};
use henge::unstable::message::FetchMode;
use henge::unstable::peer::Origin;
use henge::unstable::peer_message::PeerMessage;
use henge::unstable::vclock::{Path, render};

/// Outside the workload's key space, so only these runs check its value.
const KEY: Bytes = Bytes::from_static(b"array");

/// Each peer in turn sets one element, after missing the previous write. All edits must end up in one array on every replica.
pub(crate) fn array_edits_at_stale_owners(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_cluster((seed, print_trace), 3, 4);
    for (step, (path, json)) in [("a", "[0,0,0]"), ("a.0", "1"), ("a.1", "2"), ("a.2", "3")].into_iter().enumerate() {
        let next = (step + 1) % 3;
        world.intercept(move |_, to, message| {
            let is_lost = matches!(message, PeerMessage::Exchange(..)) || (to == next && has_applies(message));
            if is_lost { Action::Drop } else { Action::Send }
        });
        let update = Update::of(KEY, PatchBody::Set { path: path.into(), json: json.into() });
        world.send_request(1, step % 3, Origin { client: 900, request: step as u64 }, NativeRequest::Update(update));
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

/// An owner misses the removal of one field and the extension of another. It is asked for a TTL, and during its read it loses
/// all but the fallback node.
pub(crate) fn expiry_at_stale_owner(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_cluster((seed, print_trace), 4, 4);
    let owners = world.owners_of(world.partition_of(&KEY));
    let stale = owners[0];
    let merge = |json: &'static str| NativeRequest::Update(Update::of(KEY, PatchBody::Merge { json: json.into() }));
    world.send_request(1, stale, Origin { client: 900, request: 0 }, merge(r#"{"kept":1,"removed":2}"#));
    let short_lived = Update { ttl_ms: 5_000, ..Update::of(KEY, PatchBody::Merge { json: r#"{"extended":3}"#.into() }) };
    world.send_request(1, stale, Origin { client: 900, request: 3 }, NativeRequest::Update(short_lived));
    wait(&mut world, 2 * SECOND);
    world.intercept(move |_, to, message| {
        let is_lost = matches!(message, PeerMessage::Exchange(..)) || (to == stale && has_applies(message));
        if is_lost { Action::Drop } else { Action::Send }
    });
    world.send_request(1, owners[1], Origin { client: 900, request: 1 }, merge(r#"{"removed":null}"#));
    world.send_request(1, owners[1], Origin { client: 900, request: 4 }, NativeRequest::Expire(Expire::of(KEY, 0)));
    wait(&mut world, 4 * SECOND);

    let others = [owners[1], owners[2]];
    world.intercept(move |from, to, _| if to == stale && others.contains(&from) { Action::Drop } else { Action::Send });
    let expire = Expire::of(KEY, world.latest_wall() + 86_400_000);
    world.send_request(1, stale, Origin { client: 900, request: 2 }, NativeRequest::Expire(expire));
    wait(&mut world, SECOND / 10);
    others.iter().for_each(|owner| world.go_down_for(*owner, Down::Kill, 20 * SECOND));
    wait(&mut world, 5 * SECOND);
    world.stop_intercepting();
    wait(&mut world, 150 * SECOND);
    for peer in owners {
        let value = stored_value(&mut world, peer);
        if value != Some(Value::Json(r#"{"extended":3,"kept":1}"#.into())) {
            world
                .violations
                .push(Violation::new("collection", format!("after a removal and a new TTL, peer {peer} holds {value:?}")));
        }
    }
    world.violations
}

fn stored_value(world: &mut World, peer: usize) -> Option<Value> {
    render(&world.fetch_entry(peer, &KEY, FetchMode::Full)?, &Path::ROOT, 0, false)?.value
}
