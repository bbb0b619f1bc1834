//! Sibling oracle: a value is stored or returned where it was never written.

use super::Trial;
use super::testing::versions::version;
use super::testing::{json, put, read, set};

pub const TRIALS: &[Trial] = &[
    Trial {
        anomaly: "a value is live that was never written",
        expected: &[("phantom", "v77 of key 0 was never written (after healing)")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.ends_with(fixture.either(&[1], &[1, 77]));
        },
    },
    Trial {
        anomaly: "a value is live that was written to another key",
        expected: &[("phantom", "v1 was written to key 0 and is in key 1 (after healing)")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.write(put(2).of_key(1));
            fixture.ends_with(&[1]);
            fixture.key_ends_with(1, fixture.either(&[2], &[1, 2]));
        },
    },
    Trial {
        anomaly: "a rejected write is live",
        expected: &[("phantom", "v1 of key 0 is live, although its write was rejected (after healing)")],
        build: |fixture| {
            fixture.write(fixture.either(put(1).unanswered(), put(1).refused()));
            fixture.ends_with(&[1]);
        },
    },
    Trial {
        anomaly: "a read returns a value that was never written",
        expected: &[("phantom", "v77 of key 0 was never written (read by client 2 at 20 ms)")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.read(read(fixture.either(&[1], &[1, 77])));
        },
    },
    Trial {
        anomaly: "a read returns a value of another key",
        expected: &[("phantom", "v1 was written to key 0 and is in key 1 (read by client 2")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.read(read(&[1]).of_key(fixture.either(0, 1)));
        },
    },
    Trial {
        anomaly: "a read returns a value that was refused",
        expected: &[("phantom", "v1 of key 0 is live, although its write was rejected (read by client 2")],
        build: |fixture| {
            fixture.write(put(1).refused());
            fixture.read(read(fixture.either(&[], &[1])));
        },
    },
    Trial {
        anomaly: "a read returns a value before it was written",
        expected: &[("phantom", "v1 was returned before it was written (read by client 2 at 10 ms)")],
        build: |fixture| {
            fixture.read(read(&[1]));
            fixture.write(fixture.either(put(1).concurrent(), put(1).sequential()));
        },
    },
    Trial {
        anomaly: "a read of a path returns a leaf that lies beside it",
        expected: &[("phantom", "v2 of key 0 path `b` was returned at `a` (read by client 2")],
        build: |fixture| {
            fixture.write(json(&[("a", 1), ("b", 2)]));
            fixture.read(read(fixture.either(&[1], &[1, 2])).at("a"));
        },
    },
    Trial {
        anomaly: "a message holds a value at another path than it was written to",
        expected: &[("phantom", "v1 was never written to key 0 path `b`")],
        build: |fixture| {
            fixture.write(set("a", 1));
            fixture.observe(&version(1, fixture.either("a", "b"), "v1"));
        },
    },
    Trial {
        anomaly: "a message holds a value of another key",
        expected: &[("phantom", "v1 was never written to key 0 path ``")],
        build: |fixture| {
            fixture.write(put(1).of_key(fixture.either(0, 1)));
            fixture.observe(&version(1, "", "v1"));
        },
    },
    Trial {
        anomaly: "a message holds a malformed value",
        expected: &[("phantom", "of key 0 holds \"rubbish\"")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.observe(&version(1, "", fixture.either("v1", "rubbish")));
        },
    },
    Trial {
        anomaly: "a version holds two values at once",
        expected: &[("phantom", "of key 0 holds ")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.write(put(2));
            fixture.observe(&version(1, "", fixture.either("\"v1\"", "\"v1\",\"v2\"")));
        },
    },
    Trial {
        anomaly: "a response contains a value without its dot",
        expected: &[("phantom", "a response for key 0 contains {v1, v2}, but its dots map to {v1}")],
        build: |fixture| {
            fixture.write(put(1).context(&[]));
            fixture.write(put(2).context(&[]));
            fixture.observe(&version(1, "", "v1"));
            fixture.observe(&version(2, "", "v2"));
            fixture.check_response(&[1, 2], fixture.either(&[1, 2], &[1]), true);
        },
    },
    Trial {
        anomaly: "a response omits a value without reporting it as hidden",
        expected: &[("phantom", "a response for key 0 contains {v1}, but its dots map to {v1, v2}")],
        build: |fixture| {
            fixture.write(put(1).context(&[]));
            fixture.write(put(2).context(&[]));
            fixture.observe(&version(1, "", "v1"));
            fixture.observe(&version(2, "", "v2"));
            fixture.check_response(&[1], &[1, 2], fixture.either(true, false));
        },
    },
];
