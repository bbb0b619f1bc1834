//! The dot oracle (dot uniqueness) and the other checks on write receipts.

use super::Trial;
use super::testing::versions::{dot, version};
use super::testing::{Fixture, delete, json, put, remove, set};
use henge::message::{FallbackAck, MemberId};
use sim::history::WriteId;
use sim::oracle::receipts::{self, Participants};
use std::collections::BTreeSet;

/// The owners of key 0.
const OWNERS: &[u128] = &[1, 2, 3];

fn members(ids: &[u128]) -> BTreeSet<MemberId> {
    ids.iter().map(|id| MemberId(*id)).collect()
}

impl Fixture {
    /// Checks a receipt that reports these dots in partition 0.
    fn check_dots(&mut self, id: WriteId, dots: &[u64]) {
        let dots: Vec<_> = dots.iter().map(|counter| dot(*counter)).collect();
        self.violations.extend(self.dots.record_receipt(self.history.write(id), 0, &dots));
    }

    /// Checks a W=2 receipt with these acks and these (fallback node, hint targets) pairs.
    fn check_acks(&mut self, id: WriteId, acked: &[u128], stood_in: &[(u128, &[u128])]) {
        let fallback = |(member, targets): &(u128, &[u128])| FallbackAck {
            member: MemberId(*member),
            hint_targets: members(targets).into_iter().collect(),
        };
        let (owners, acked, stood_in) = (members(OWNERS), members(acked), stood_in.iter().map(fallback).collect::<Vec<_>>());
        let participants = Participants { owners: &owners, acked: &acked, stood_in: &stood_in };
        self.violations.extend(receipts::check_acks(self.history.write(id), 2, &participants));
    }

    /// Checks that a write superseded only values within its scope.
    fn check_scope(&mut self, id: WriteId) {
        self.violations.extend(receipts::check_scope(&self.history, self.history.write(id)));
    }
}

pub const TRIALS: &[Trial] = &[
    Trial {
        anomaly: "a write is applied twice",
        expected: &[("dot", "v1 was applied twice: as dot ")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.observe(&version(1, "", "v1"));
            fixture.observe(&version(fixture.either(1, 2), "", "v1"));
        },
    },
    Trial {
        anomaly: "a write is applied in two partitions",
        expected: &[("dot", "v1 was applied twice: as dot ")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.observe(&version(1, "", "v1"));
            fixture.observe_in(fixture.either(0, 1), &version(1, "", "v1"));
        },
    },
    Trial {
        anomaly: "a dot maps to two values",
        expected: &[("dot", "of partition 0 maps to both DotValue { key: KeyId(0), path: \"\", value: v1 } and")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.write(put(2).context(&[1]));
            fixture.observe(&version(1, "", "v1"));
            fixture.observe(&version(fixture.either(2, 1), "", "v2"));
        },
    },
    Trial {
        anomaly: "a receipt reuses the dot of another value",
        expected: &[("dot", "of partition 0 maps to both DotValue { key: KeyId(0), path: \"\", value: v1 } and")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.observe(&version(1, "", "v1"));
            let second = fixture.write(put(2).context(&[1]));
            fixture.check_dots(second, fixture.either(&[2], &[1]));
        },
    },
    Trial {
        anomaly: "a retried write is given new dots",
        expected: &[("dot", "v1 was applied twice: as dot ")],
        build: |fixture| {
            let write = fixture.write(put(1));
            fixture.check_dots(write, &[1]);
            fixture.check_dots(write, fixture.either(&[1], &[2]));
        },
    },
    Trial {
        anomaly: "a document of two leaves is given one dot",
        expected: &[("dot", "a write of 2 leaves of key 0 made 1 dots")],
        build: |fixture| {
            let write = fixture.write(json(&[("a", 1), ("b", 2)]));
            fixture.check_dots(write, fixture.either(&[1, 2], &[1]));
        },
    },
    Trial {
        anomaly: "the dots of a receipt are not in path order",
        expected: &[
            ("dot", "maps to both DotValue { key: KeyId(0), path: \"b\", value: v2 } and"),
            ("dot", "path: \"a\", value: v1 } and"),
        ],
        build: |fixture| {
            let write = fixture.write(json(&[("b", 2), ("a", 1)]));
            fixture.observe(&version(1, "a", "v1"));
            fixture.observe(&version(2, "b", "v2"));
            fixture.check_dots(write, fixture.either(&[1, 2], &[2, 1]));
        },
    },
    Trial {
        anomaly: "a write is acknowledged by fewer than W",
        expected: &[("lost-write", "a write of key 0 with W=2 is acknowledged by")],
        build: |fixture| {
            let write = fixture.write(put(1));
            fixture.check_acks(write, fixture.either(&[1, 2], &[1]), &[]);
        },
    },
    Trial {
        anomaly: "a write is acknowledged by a peer that is neither owner nor fallback node",
        expected: &[("lost-write", "a write of key 0 with W=2 is acknowledged by")],
        build: |fixture| {
            let write = fixture.write(put(1));
            fixture.check_acks(write, fixture.either(&[1, 2, 9], &[1, 2, 8]), &[(9, &[3])]);
        },
    },
    Trial {
        anomaly: "an owner acts as a fallback node",
        expected: &[("lost-write", "a write of key 0 with W=2 is acknowledged by")],
        build: |fixture| {
            let write = fixture.write(put(1));
            fixture.check_acks(write, &[1, 2], &[(fixture.either(9, 2), &[3])]);
        },
    },
    Trial {
        anomaly: "a hint target is not an owner",
        expected: &[("lost-write", "a write of key 0 with W=2 is acknowledged by")],
        build: |fixture| {
            let write = fixture.write(put(1));
            fixture.check_acks(write, &[1, 9], &[(9, fixture.either(&[3], &[8]))]);
        },
    },
    Trial {
        anomaly: "a fallback node and its hint target count as two copies",
        expected: &[("lost-write", "a write of key 0 with W=2 is acknowledged by")],
        build: |fixture| {
            let write = fixture.write(put(1));
            fixture.check_acks(write, &[1, 9], &[(9, fixture.either(&[1, 3], &[1]))]);
        },
    },
    Trial {
        anomaly: "a removal without a context counts a fallback node",
        expected: &[("lost-write", "a removal of key 0 with W=2 is acknowledged by")],
        build: |fixture| {
            fixture.write(put(1));
            let removal = fixture.write(fixture.either(delete().context(&[1]), delete()));
            fixture.check_acks(removal, &[1, 9], &[(9, &[3])]);
        },
    },
    Trial {
        anomaly: "a patch supersedes a leaf outside its path",
        expected: &[("scope", "v2 at `b` of key 0 was superseded by a write of Paths")],
        build: |fixture| {
            fixture.write(json(&[("a", 1), ("b", 2)]));
            let patch = fixture.write(set("a", 3).superseding(fixture.either(&[1], &[1, 2])));
            fixture.check_scope(patch);
        },
    },
    Trial {
        anomaly: "the removal of a path supersedes another path",
        expected: &[("scope", "v2 at `ca` of key 0 was superseded by a write of Paths")],
        build: |fixture| {
            fixture.write(json(&[("c.x", 1), ("ca", 2)]));
            let removal = fixture.write(remove("c").superseding(fixture.either(&[1], &[1, 2])));
            fixture.check_scope(removal);
        },
    },
    Trial {
        anomaly: "a write supersedes a value of another key",
        expected: &[("scope", "v1 at `` of key 1 was superseded by a write of Whole")],
        build: |fixture| {
            fixture.write(put(1).of_key(fixture.either(0, 1)));
            let write = fixture.write(put(2).superseding(&[1]));
            fixture.check_scope(write);
        },
    },
];
