//! The expiry oracle (expiry), and the lost-write and sibling oracles applied to expiring values.

use super::Trial;
use super::testing::versions::{entry, version};
use super::testing::{Fixture, ids, put, read};
use henge::unstable::vclock::{Entry, ExpiresAt, Version};
use sim::history::KeyId;
use sim::oracle::expiry;
use sim::plan::EPOCH_MS;

impl Fixture {
    /// A peer returns these values of key 0 at wall-clock time `wall_ms`.
    fn shows(&mut self, values: &[u64], wall_ms: u64) {
        self.violations.extend(expiry::check_response(&self.history, ("A", wall_ms), KeyId(0), &ids(values)));
    }

    /// A second into the run, long before any purge is due, the owners hold only these values of key 0.
    fn holds(&mut self, values: &[u64]) {
        self.violations.extend(expiry::check_no_early_purge(&self.history, KeyId(0), &ids(values), EPOCH_MS + 1_000, false));
    }

    /// An owner still holds a value that expires at `expiry_ms`, when everything expired by `due_ms` must have been dropped.
    fn keeps_until(&mut self, expiry_ms: u64, due_ms: u64) {
        let kept = Entry::new(
            vec![Version { expires_at: ExpiresAt::from_stored(expiry_ms), ..version(1, "", "v1") }],
            entry(&[], &[]).context().clone(),
        );
        self.violations.extend(expiry::check_purged("A", KeyId(0), &kept, due_ms));
    }
}

pub const TRIALS: &[Trial] = &[
    Trial {
        anomaly: "a value is gone before it expires",
        expected: &[("lost-write", "LOST v1, acknowledged")],
        build: |fixture| {
            fixture.write(put(1).until_ms(1_000));
            fixture.set_wall_ms(fixture.either(1_000, 999));
            fixture.ends_with(&[]);
        },
    },
    Trial {
        anomaly: "expiry removes a sibling",
        expected: &[("lost-write", "LOST v1, acknowledged")],
        build: |fixture| {
            fixture.write(put(1).context(&[]));
            fixture.write(put(2).context(&[]).until_ms(1_000));
            fixture.set_wall_ms(5_000);
            fixture.ends_with(fixture.either(&[1], &[]));
        },
    },
    Trial {
        anomaly: "a value that never expires is gone when another one expires",
        expected: &[("lost-write", "LOST v2, acknowledged")],
        build: |fixture| {
            fixture.write(put(1).context(&[]).until_ms(1_000));
            fixture.write(fixture.either(put(2).context(&[]).until_ms(1_000), put(2).context(&[])));
            fixture.set_wall_ms(5_000);
            fixture.ends_with(&[]);
        },
    },
    Trial {
        anomaly: "expiry resurrects a superseded value",
        expected: &[("false-sibling", "[v1] of key 0 is live, though the write of v2")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.write(put(2).context(&[1]).until_ms(1_000));
            fixture.set_wall_ms(5_000);
            fixture.ends_with(fixture.either(&[], &[1]));
        },
    },
    Trial {
        anomaly: "a read misses a value that has not expired yet",
        expected: &[("quorum-read", "v1 of key 0 path ``, acknowledged")],
        build: |fixture| {
            fixture.write(put(1).until_ms(1_000));
            fixture.read(read(&[]).at_wall_ms(fixture.either(1_000, 999)));
        },
    },
    Trial {
        anomaly: "a peer returns a value that has expired by its own clock",
        expected: &[("expiry", "A returned v1 of key 0 path `` at 1000 ms, expired at 1000 ms")],
        build: |fixture| {
            fixture.write(put(1).until_ms(1_000));
            fixture.shows(&[1], fixture.either(999, 1_000));
        },
    },
    Trial {
        anomaly: "an owner keeps a value that expired long ago",
        expected: &[("expiry", "A keeps 0000000000000001:0.1 of key 0, due for purging 4 s ago")],
        build: |fixture| fixture.keeps_until(fixture.either(5_001, 1_000), 5_000),
    },
    Trial {
        anomaly: "a value is purged early, and was not yet hidden from the next writer",
        expected: &[("expiry", "v1 of key 0 path `` was purged early")],
        build: |fixture| {
            fixture.write(put(1).until_ms(EPOCH_MS + fixture.either(15, 500)));
            fixture.write(put(2).context(&[]));
            fixture.holds(&[2]);
        },
    },
    Trial {
        anomaly: "a value is gone with a hidden one that had not superseded it",
        expected: &[("expiry", "v1 of key 0 path `` was purged early")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.write(put(2).context(fixture.either(&[1], &[])).until_ms(EPOCH_MS + 25));
            fixture.write(put(3).context(&[]));
            fixture.holds(&[3]);
        },
    },
    Trial {
        anomaly: "two copies of a value expire at different moments",
        expected: &[("expiry", "a version of v1 expires at 1004 ms")],
        build: |fixture| {
            fixture.write(put(1).not_before_ms(1_000));
            fixture.expires(1, 1_003);
            fixture.expires(1, fixture.either(1_003, 1_004));
        },
    },
    Trial {
        anomaly: "a value expires earlier than it was written for",
        expected: &[("expiry", "a version of v1 expires at 999 ms")],
        build: |fixture| {
            fixture.write(put(1).not_before_ms(1_000));
            fixture.expires(1, fixture.either(1_000, 999));
        },
    },
    Trial {
        anomaly: "a copy has lost its expiry",
        expected: &[("expiry", "a version of v1 expires at 0 ms")],
        build: |fixture| {
            fixture.write(put(1).not_before_ms(1_000));
            fixture.expires(1, fixture.either(1_000, 0));
        },
    },
    Trial {
        anomaly: "a copy of a value without a TTL expires",
        expected: &[("expiry", "a version of v1 expires at 1000 ms")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.expires(1, fixture.either(0, 1_000));
        },
    },
];
