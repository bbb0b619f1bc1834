//! Membership oracle: a peer's view of a member regresses, or differs from that member's own record.

use super::Trial;
use henge::message::MemberId;
use henge::unstable::message::{MemberRecord, Rank};
use henge::unstable::vclock::{Actor, Generation};
use sim::oracle::views::{MemberView, ViewTracker, differs};

const MEMBER: MemberId = MemberId(1);

fn rank(start: u32, incarnation: u32) -> Rank {
    Rank { actors: 0, generation: Generation(start), incarnation }
}

fn record(incarnation: u32) -> MemberRecord {
    let (name, address) = ("A".to_string(), "A:7400".to_string());
    let actor = Actor(1);
    let generation = Generation(5);
    MemberRecord {
        member: MEMBER,
        actor,
        retired_actors: Vec::new(),
        generation,
        nonce: 1,
        incarnation,
        name,
        address,
        incomplete: 0,
    }
}

pub const TRIALS: &[Trial] = &[
    Trial {
        anomaly: "an older record takes the place of a newer one",
        expected: &[("membership", "of 00000000000000000000000000000001 regressed")],
        build: |fixture| {
            let mut view_tracker = ViewTracker::default();
            fixture.violations.extend(view_tracker.record(MEMBER, (rank(5, 1), rank(5, 1))));
            let next = fixture.either(rank(6, 0), rank(5, 0));
            fixture.violations.extend(view_tracker.record(MEMBER, (next, rank(6, 0))));
        },
    },
    Trial {
        anomaly: "a member's state regresses to an earlier generation",
        expected: &[("membership", "of 00000000000000000000000000000001 regressed")],
        build: |fixture| {
            let mut view_tracker = ViewTracker::default();
            fixture.violations.extend(view_tracker.record(MEMBER, (rank(5, 1), rank(5, 2))));
            let next = fixture.either(rank(5, 2), rank(4, 9));
            fixture.violations.extend(view_tracker.record(MEMBER, (rank(5, 1), next)));
        },
    },
    Trial {
        anomaly: "a stale member record remains after healing",
        expected: &[("membership", "A has the record")],
        build: |fixture| {
            let known = fixture.either(record(2), record(1));
            let member_view = MemberView { rank: known.rank(), record: Some(known), is_dead: false };
            fixture.violations.extend(differs(&record(2), &member_view));
        },
    },
    Trial {
        anomaly: "a live member is marked dead after healing",
        expected: &[("membership", "A has the record")],
        build: |fixture| {
            let member_view = MemberView { rank: rank(5, 2), record: Some(record(2)), is_dead: fixture.either(false, true) };
            fixture.violations.extend(differs(&record(2), &member_view));
        },
    },
];
