//! Quorum-read oracle: a quorum read misses a write acknowledged before the read began.

use super::Trial;
use super::testing::{delete, json, put, read, set};

pub const TRIALS: &[Trial] = &[
    Trial {
        anomaly: "a read misses an acknowledged value",
        expected: &[("quorum-read", "v1 of key 0 path ``, acknowledged at 15 ms, was not seen (read by client 2 at 20 ms)")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.read(read(fixture.either(&[1], &[])));
        },
    },
    Trial {
        anomaly: "a read misses a write acknowledged before it began",
        expected: &[("quorum-read", "v1 of key 0 path ``, acknowledged")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.read(fixture.either(read(&[]).concurrent(), read(&[]).sequential()));
        },
    },
    Trial {
        anomaly: "a read with an overlapping quorum misses a write",
        expected: &[("quorum-read", "v1 of key 0 path ``, acknowledged")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.read(read(&[]).from(fixture.either(1, 2)));
        },
    },
    Trial {
        anomaly: "a disk was lost, and a read misses a value that a majority had acknowledged",
        expected: &[("quorum-read", "v1 of key 0 path ``, acknowledged")],
        build: |fixture| {
            fixture.set_disk_lost(true);
            fixture.write(put(1).acked_by(fixture.either(1, 2)));
            fixture.read(read(&[]).from(3));
        },
    },
    Trial {
        anomaly: "a read is stale",
        expected: &[
            ("quorum-read", "v2 of key 0 path ``, acknowledged at 25 ms, was not seen"),
            ("quorum-read", "v1 of key 0, replaced by a write"),
        ],
        build: |fixture| {
            fixture.write(put(1));
            fixture.write(put(2).context(&[1]));
            fixture.read(read(fixture.either(&[2], &[1])));
        },
    },
    Trial {
        anomaly: "a read returns a replaced value alongside its successor",
        expected: &[("quorum-read", "v1 of key 0, replaced by a write acknowledged at 25 ms, was returned")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.write(put(2).context(&[1]));
            fixture.read(read(fixture.either(&[2], &[1, 2])));
        },
    },
    Trial {
        anomaly: "a read returns a value that was deleted",
        expected: &[("quorum-read", "v1 of key 0, replaced by a write acknowledged at 25 ms, was returned")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.write(delete().context(&[1]));
            fixture.read(read(fixture.either(&[], &[1])));
        },
    },
    Trial {
        anomaly: "a read returns a value that a blind write superseded",
        expected: &[("quorum-read", "v1 of key 0, replaced by a write acknowledged at 25 ms, was returned")],
        build: |fixture| {
            fixture.write(put(1).acked_by(1));
            fixture.write(put(2).superseding(fixture.either(&[], &[1])));
            fixture.read(read(&[1, 2]));
        },
    },
    Trial {
        anomaly: "a read misses one leaf of a document",
        expected: &[("quorum-read", "v2 of key 0 path `b`, acknowledged")],
        build: |fixture| {
            fixture.write(json(&[("a", 1), ("b", 2)]));
            fixture.read(read(fixture.either(&[1, 2], &[1])));
        },
    },
    Trial {
        anomaly: "a read returns the leaf that a patch replaced",
        expected: &[("quorum-read", "v1 of key 0, replaced by a write acknowledged at 25 ms, was returned")],
        build: |fixture| {
            fixture.write(json(&[("a", 1), ("b", 2)]));
            fixture.write(set("a", 3).context(&[1, 2]).superseding(&[1]));
            fixture.read(read(fixture.either(&[2, 3], &[1, 2, 3])));
        },
    },
    Trial {
        anomaly: "a read of a path misses its leaf",
        expected: &[("quorum-read", "v2 of key 0 path `c.x`, acknowledged")],
        build: |fixture| {
            fixture.write(json(&[("a", 1), ("c.x", 2), ("c.y", 3)]));
            fixture.read(read(fixture.either(&[2, 3], &[3])).at("c"));
        },
    },
    Trial {
        anomaly: "a read of a path misses its leaf after an unrelated patch",
        expected: &[("quorum-read", "v1 of key 0 path `c.x`, acknowledged")],
        build: |fixture| {
            fixture.write(json(&[("c.x", 1)]));
            fixture.write(set(fixture.either("c", "a"), 2).context(&[1]));
            fixture.read(read(&[]).at("c.x"));
        },
    },
    Trial {
        anomaly: "a read of a path returns the leaf that a patch replaced",
        expected: &[("quorum-read", "v1 of key 0, replaced by a write acknowledged at 25 ms, was returned")],
        build: |fixture| {
            fixture.write(json(&[("a", 1), ("b", 2)]));
            fixture.write(set("a", 3).context(&[1, 2]).superseding(&[1]));
            fixture.read(read(fixture.either(&[3], &[1, 3])).at("a"));
        },
    },
];
