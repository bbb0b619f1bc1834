//! Directed runs in clusters that earlier releases have formed and written to.

use super::directed::{SECOND, quiet_plan, start, wait};
use super::ring_changes::{expect, finish};
use super::sites::{MAJORITY, TAG, expect_reply, neighbour, start_sites};
use crate::node::Down;
use crate::oracle::Violation;
use crate::plan::Plan;
use crate::plan::conditions::OldPeer;
use crate::world::World;
use bytes::Bytes;
use henge::message::{Apply, DotReport, Message, OperationId};
use henge::unstable::redis::Response::{Bulk, Integer};
use henge::unstable::{Event, PeerMessage};
use henge::vclock::{Actor, Dot, DotSet, Entry, Generation, Kind, Path, Timestamp, Version, pack};

/// The cluster has protocol 1. A member links at 4, is away while the others restart, and returns with 6.
pub(super) fn last_member_reaches_protocol_6(seed: u64, print_trace: bool) -> Vec<Violation> {
    let old_peers = [1, 2].map(|node| OldPeer { node, upgrade_after: None }).into();
    let mut world = start(Plan { old_peers, old_protocol: 4, is_upgraded: false, ..quiet_plan(seed, 3, 1) }, print_trace);
    expect_protocol(&mut world, 1);

    world.plan.old_protocol = 6;
    for (peer, seconds) in [(0, 1), (1, 1), (2, 20)] {
        world.go_down_for(peer, Down::Kill, seconds * SECOND);
    }
    wait(&mut world, 15 * SECOND);
    expect_protocol(&mut world, 1);

    wait(&mut world, 20 * SECOND);
    expect_protocol(&mut world, 6);
    finish(world)
}

fn expect_protocol(world: &mut World, expected: u16) {
    let protocol = world.nodes[0].peer.as_ref().and_then(|peer| peer.cluster_protocol());
    expect(world, "ring", protocol == Some(expected), &format!("the cluster requires {protocol:?} instead of protocol {expected}"));
}

/// Commands read and change a hash and two counters whose expiries are marks.
pub(super) fn keys_have_marks(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, owners) = start_sites(seed, print_trace);
    let now_ms = world.latest_wall();
    let mut counter = Generation(1).base();
    let mut version = |path: &str, kind: Kind, written_s: i64, expiry_s: i64| {
        let at = |seconds: i64| now_ms.saturating_add_signed(1_000 * seconds);
        let (value, expiry_ms) = match kind {
            Kind::Amount => (Bytes::copy_from_slice(&5_i64.to_le_bytes()), 0),
            Kind::Term => (Bytes::new(), at(expiry_s)),
            _ => ("1".into(), at(expiry_s)),
        };
        counter += 1;
        let path = Path::parse(path).expect("the path is valid");
        Version {
            dot: Dot { actor: Actor(1), counter },
            path,
            kind,
            value,
            time: Timestamp::from_wall_ms(at(written_s)),
            expiry_ms,
        }
    };

    // The first field had expired before the extension began.
    let hash = vec![
        version("ended", Kind::Scalar, -9, -6),
        version("ended", Kind::Term, -9, -6),
        version("extended", Kind::Scalar, -4, -2),
        version("extended", Kind::Term, -4, -2),
        version("\x7fhenge:extension\x7f", Kind::Term, -5, 10),
    ];
    // A fast clock has dated the amount after its TTL's end.
    let ended = vec![version("", Kind::Amount, -1, 0), version("", Kind::Term, -1, -2)];
    let running = vec![version("", Kind::Amount, -2, 0), version("", Kind::Term, -1, 10)];
    for (name, versions) in [("hash", hash), ("ended", ended), ("running", running)] {
        plant(&mut world, owners, name, versions);
    }
    wait(&mut world, SECOND);

    expect_reply(&mut world, owners[0], MAJORITY, "HLEN #hash", Integer(1));
    expect_reply(&mut world, owners[0], MAJORITY, "HSET #hash new 1; PERSIST #hash", Integer(1));
    expect_reply(&mut world, owners[1], MAJORITY, "INCR #ended", Integer(1));
    expect_reply(&mut world, owners[2], MAJORITY, "INCR #running", Integer(6));

    wait(&mut world, 120 * SECOND);
    for (command, reply) in [("HLEN #hash", Integer(2)), ("GET #ended", Bulk("1".into())), ("EXISTS #running", Integer(0))] {
        expect_reply(&mut world, owners[1], MAJORITY, command, reply);
    }
    world.violations
}

/// Hands versions to each owner as a read repair.
fn plant(world: &mut World, owners: [usize; 3], name: &str, versions: Vec<Version>) {
    let apply = Apply {
        operation: OperationId(0),
        key: format!("{TAG}{name}").into(),
        entry: pack(&Entry::new(versions, DotSet::new())),
        naming: DotReport::Nothing,
        owed: Default::default(),
        relief: false,
    };
    for owner in owners {
        let sender = &world.nodes[neighbour(owner)];
        let message = PeerMessage::Data(Message::Apply(apply.clone()));
        world.step(owner, Event::Message { from: sender.member, generation: sender.start, message });
    }
}
