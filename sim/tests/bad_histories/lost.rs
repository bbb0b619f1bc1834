//! The lost-write and sibling oracles: an acknowledged value is missing although no write could have superseded it.

use super::Trial;
use super::testing::{delete, json, put, remove, set};

pub const TRIALS: &[Trial] = &[
    Trial {
        anomaly: "an acknowledged value is gone",
        expected: &[("lost-write", "LOST v1, acknowledged, of key 0 path ``; left {}")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.ends_with(fixture.either(&[1], &[]));
        },
    },
    Trial {
        anomaly: "one of two concurrent writes is lost",
        expected: &[("lost-write", "LOST v3, acknowledged, of key 0")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.write(put(2).context(&[1]));
            fixture.write(put(3).context(&[1]).concurrent());
            fixture.ends_with(fixture.either(&[2, 3], &[2]));
        },
    },
    Trial {
        anomaly: "a write replaces a value outside its context",
        expected: &[("lost-write", "LOST v1, acknowledged")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.write(put(2).context(fixture.either(&[1], &[])));
            fixture.ends_with(&[2]);
        },
    },
    Trial {
        anomaly: "a removal deletes a value outside its context",
        expected: &[("lost-write", "LOST v2, acknowledged")],
        build: |fixture| {
            fixture.write(put(1).context(&[]));
            fixture.write(put(2).context(&[]).concurrent());
            fixture.write(delete().context(fixture.either(&[1, 2], &[1])));
            fixture.ends_with(&[]);
        },
    },
    Trial {
        anomaly: "a removal deletes a value outside its context, and its receipt lists it",
        expected: &[
            ("swallowed-write", "the removal of client 1 at 21 ms"),
            ("swallowed-write", "superseded [v2] of key 0, which its context had not seen"),
        ],
        build: |fixture| {
            fixture.write(put(1).context(&[]));
            fixture.write(put(2).context(&[]).concurrent());
            fixture.write(delete().context(fixture.either(&[1, 2], &[1])).superseding(&[1, 2]));
            fixture.ends_with(&[]);
        },
    },
    Trial {
        anomaly: "a rejected delete takes effect",
        expected: &[("lost-write", "LOST v1, acknowledged")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.write(fixture.either(delete().context(&[1]).unanswered(), delete().context(&[1]).refused()));
            fixture.ends_with(&[]);
        },
    },
    Trial {
        anomaly: "a chain of replacements lacks a link",
        expected: &[("lost-write", "LOST v1, acknowledged")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.write(put(2).context(fixture.either(&[1], &[])).unanswered());
            fixture.write(put(3).context(&[2]));
            fixture.ends_with(&[3]);
        },
    },
    Trial {
        anomaly: "an unknown blind write supersedes a later write",
        expected: &[("lost-write", "LOST v2, acknowledged")],
        build: |fixture| {
            fixture.write(fixture.either(put(1).pending_forever(), put(1).unanswered()));
            fixture.write(put(2).context(&[]));
            fixture.ends_with(&[1]);
        },
    },
    Trial {
        anomaly: "a blind write supersedes a value that its receipt does not list",
        expected: &[("lost-write", "LOST v1, acknowledged")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.write(put(2).superseding(fixture.either(&[1], &[])));
            fixture.ends_with(&[2]);
        },
    },
    Trial {
        anomaly: "a patch deletes an unrelated leaf",
        expected: &[("lost-write", "LOST v2, acknowledged, of key 0 path `b`")],
        build: |fixture| {
            fixture.write(json(&[("a", 1), ("b", 2)]));
            fixture.write(set("a", 3).context(&[1, 2]).superseding(&[1]));
            fixture.ends_with(fixture.either(&[2, 3], &[3]));
        },
    },
    Trial {
        anomaly: "one of two concurrent patches is lost",
        expected: &[
            ("lost-write", "LOST v4, acknowledged, of key 0 path `b`"),
            ("lost-write", "LOST v2, acknowledged, of key 0 path `b`"),
        ],
        build: |fixture| {
            fixture.write(json(&[("a", 1), ("b", 2)]));
            fixture.write(set("a", 3).context(&[1, 2]).superseding(&[1]));
            fixture.write(set("b", 4).context(&[1, 2]).superseding(&[2]).concurrent());
            fixture.ends_with(fixture.either(&[3, 4], &[3]));
        },
    },
    Trial {
        anomaly: "the removal of a path takes another path",
        expected: &[("lost-write", "LOST v2, acknowledged, of key 0 path `c.x`")],
        build: |fixture| {
            fixture.write(json(&[("a", 1), ("c.x", 2)]));
            fixture.write(remove(fixture.either("c", "ca")).context(&[1, 2]));
            fixture.ends_with(&[1]);
        },
    },
    Trial {
        anomaly: "half of a document has arrived",
        expected: &[("lost-write", "LOST v2, acknowledged, of key 0 path `b`")],
        build: |fixture| {
            fixture.write(json(&[("a", 1), ("b", 2)]));
            fixture.ends_with(fixture.either(&[1, 2], &[1]));
        },
    },
    Trial {
        anomaly: "a disk loss destroys a replicated value",
        expected: &[("lost-write", "LOST v1, acknowledged")],
        build: |fixture| {
            fixture.set_disk_lost(true);
            fixture.write(put(1));
            fixture.ends_with(fixture.either(&[1], &[]));
        },
    },
];
