//! Session oracle: reads in a session are monotonic for any R.

use super::Trial;
use super::testing::{json, put, read, set};

pub const TRIALS: &[Trial] = &[
    Trial {
        anomaly: "a session goes backwards",
        expected: &[("session", "the session had seen v1 of key 0, but the response lacks it")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.read(read(&[]).from(1).in_session(fixture.either(&[], &[1])));
        },
    },
    Trial {
        anomaly: "a session does not find its own write",
        expected: &[("session", "the session had seen v2 of key 0, but the response lacks it")],
        build: |fixture| {
            fixture.write(put(1).acked_by(1));
            fixture.write(put(2).context(&[1]).acked_by(1));
            fixture.read(read(fixture.either(&[2], &[1])).from(1).in_session(&[2]));
        },
    },
    Trial {
        anomaly: "a session loses an unacknowledged value that it has read",
        expected: &[("session", "the session had seen v1 of key 0, but the response lacks it")],
        build: |fixture| {
            fixture.write(put(1).unanswered());
            fixture.read(read(&[1]).from(1));
            fixture.read(read(fixture.either(&[1], &[])).from(1).in_session(&[1]));
        },
    },
    Trial {
        anomaly: "a session reads a value that it has superseded, although R + W > N",
        expected: &[("quorum-read", "v1 of key 0, replaced by a write acknowledged")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.write(put(2).context(&[1]));
            fixture.read(read(&[1, 2]).from(fixture.either(1, 2)).in_session(&[1, 2]));
        },
    },
    Trial {
        anomaly: "a session asks for a path, and its leaf is gone",
        expected: &[("session", "the session had seen v1 of key 0, but the response lacks it")],
        build: |fixture| {
            fixture.write(json(&[("a", 1), ("b", 2)]).acked_by(1));
            fixture.read(read(fixture.either(&[1], &[])).at("a").from(1).in_session(&[1, 2]));
        },
    },
    Trial {
        anomaly: "a session finds its leaf gone after an unrelated patch",
        expected: &[("session", "the session had seen v1 of key 0, but the response lacks it")],
        build: |fixture| {
            fixture.write(json(&[("a", 1), ("b", 2)]).acked_by(1));
            fixture.write(set(fixture.either("a", "b"), 3).context(&[1, 2]).acked_by(1));
            fixture.read(read(&[2, 3]).from(1).in_session(&[1]));
        },
    },
];
