//! Sibling oracle: a value is live although it was overwritten or deleted, or a write without a context should have superseded it.

use super::Trial;
use super::testing::{delete, json, put, read, remove, set};

pub const TRIALS: &[Trial] = &[
    Trial {
        anomaly: "a deleted value is resurrected",
        expected: &[("resurrection", "[v1] of key 0 is live, though the removal of client 1 at 20 ms")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.write(delete().context(&[1]));
            fixture.ends_with(fixture.either(&[], &[1]));
        },
    },
    Trial {
        anomaly: "a value deleted without a context is resurrected",
        expected: &[("resurrection", "[v1] of key 0 is live"), ("blind-write", "v1 of key 0 was acknowledged before the removal")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.write(delete().superseding(&[1]));
            fixture.ends_with(fixture.either(&[], &[1]));
        },
    },
    Trial {
        anomaly: "a removed path is resurrected",
        expected: &[("resurrection", "[v2] of key 0 is live")],
        build: |fixture| {
            fixture.write(json(&[("a", 1), ("c.x", 2)]));
            fixture.write(remove("c").context(&[1, 2]));
            fixture.ends_with(fixture.either(&[1], &[1, 2]));
        },
    },
    Trial {
        anomaly: "a deleted value is resurrected where a disk was lost",
        expected: &[("resurrection", "[v1] of key 0 is live")],
        build: |fixture| {
            fixture.set_disk_lost(true);
            fixture.write(put(1));
            fixture.write(delete().context(&[1]));
            fixture.ends_with(fixture.either(&[], &[1]));
        },
    },
    Trial {
        anomaly: "a superseded value remains as a sibling",
        expected: &[("false-sibling", "[v1] of key 0 is live, though the write of v2 at `` of client 1 at 20 ms")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.write(put(2).context(&[1]));
            fixture.ends_with(fixture.either(&[2], &[1, 2]));
        },
    },
    Trial {
        anomaly: "a superseded value survives instead of its successor",
        expected: &[("false-sibling", "[v1] of key 0 is live"), ("lost-write", "LOST v2")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.write(put(2).context(&[1]));
            fixture.ends_with(fixture.either(&[2], &[1]));
        },
    },
    Trial {
        anomaly: "one sibling is in the causal context of the other",
        expected: &[("false-sibling", "[v1] of key 0 is live")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.write(put(2).context(fixture.either(&[], &[1])));
            fixture.ends_with(&[1, 2]);
        },
    },
    Trial {
        anomaly: "a value superseded by an unknown write survives after that write was read",
        expected: &[("false-sibling", "[v1] of key 0 is live, though the write of v2")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.write(put(2).context(&[1]).unanswered());
            fixture.read(read(fixture.either(&[1], &[2])));
            fixture.ends_with(&[1]);
        },
    },
    Trial {
        anomaly: "a value that a receipt lists as superseded survives",
        expected: &[("false-sibling", "[v1] of key 0 is live")],
        build: |fixture| {
            fixture.write(put(1).acked_by(1));
            fixture.write(put(2).superseding(fixture.either(&[], &[1])));
            fixture.ends_with(&[1, 2]);
        },
    },
    Trial {
        anomaly: "an extra sibling exists without disk loss",
        expected: &[("false-sibling", "[v1] of key 0 is live")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.write(put(2).context(&[1]));
            fixture.set_disk_lost(fixture.either(true, false));
            fixture.ends_with(&[1, 2]);
        },
    },
    Trial {
        anomaly: "a patch leaves a value that it replaced at its path",
        expected: &[("false-sibling", "[v1] of key 0 is live, though the write of v3 at `a`")],
        build: |fixture| {
            fixture.write(json(&[("a", 1), ("b", 2)]));
            fixture.write(set("a", 3).context(&[1, 2]).superseding(&[1]));
            fixture.ends_with(fixture.either(&[2, 3], &[1, 2, 3]));
        },
    },
    Trial {
        anomaly: "a leaf is set above another, and that stays",
        expected: &[("false-sibling", "[v1] of key 0 is live, though the write of v2 at `c`")],
        build: |fixture| {
            fixture.write(json(&[("c.x", 1)]));
            fixture.write(set("c", 2).context(&[1]));
            fixture.ends_with(fixture.either(&[2], &[1, 2]));
        },
    },
    Trial {
        anomaly: "a leaf is set below another, and that stays",
        expected: &[("false-sibling", "[v1] of key 0 is live, though the write of v2 at `c.x`")],
        build: |fixture| {
            fixture.write(json(&[("c", 1)]));
            fixture.write(set("c.x", 2).context(&[1]));
            fixture.ends_with(fixture.either(&[2], &[1, 2]));
        },
    },
    Trial {
        anomaly: "a blind write leaves a value that was acknowledged before it began",
        expected: &[("blind-write", "v1 of key 0 was acknowledged before the write of v2")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.write(fixture.either(put(2).concurrent(), put(2).sequential()));
            fixture.ends_with(&[1, 2]);
        },
    },
    Trial {
        anomaly: "a blind removal leaves a value that was acknowledged before it began",
        expected: &[("blind-write", "v1 of key 0 was acknowledged before the removal")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.write(fixture.either(delete().concurrent(), delete().sequential()));
            fixture.ends_with(&[1]);
        },
    },
    Trial {
        anomaly: "a blind patch leaves a value that was acknowledged at its path before it began",
        expected: &[("blind-write", "v2 of key 0 was acknowledged before the write of v3 at `b`")],
        build: |fixture| {
            fixture.write(json(&[("a", 1), ("b", 2)]));
            fixture.write(set(fixture.either("c", "b"), 3));
            fixture.ends_with(&[1, 2, 3]);
        },
    },
    Trial {
        anomaly: "a blind write leaves a value acknowledged by an overlapping quorum",
        expected: &[("blind-write", "v1 of key 0 was acknowledged before the write of v2")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.write(put(2).acked_by(fixture.either(1, 2)));
            fixture.ends_with(&[1, 2]);
        },
    },
    Trial {
        anomaly: "a blind write leaves an older value, and no clock ever jumped",
        expected: &[("blind-write", "v1 of key 0 was acknowledged before the write of v2")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.write(put(2));
            fixture.set_clock_jumped(fixture.either(true, false));
            fixture.ends_with(&[1, 2]);
        },
    },
];
