//! Convergence oracle: after healing, all peers agree and scans return exactly the live keys.

use super::Trial;
use super::testing::versions::entry;
use super::testing::{Fixture, ids, put};
use henge::unstable::vclock::{Entry, ExpiresAt, Version};
use sim::history::KeyId;
use sim::oracle::owners::{self, OwnerState};

impl Fixture {
    /// An R=all read of key 0 returns `live` while the owners hold `entries`. Dot n carries value n.
    fn owners_hold(&mut self, live: &[u64], entries: [Option<Entry>; 2], wall_ms: u64) {
        let hold = |(name, entry): (&str, Option<Entry>)| {
            let named: Vec<u64> = entry.iter().flat_map(Entry::dots).map(|dot| dot.counter).collect();
            OwnerState { owner: name.to_string(), entry, values: ids(&named) }
        };
        let held: Vec<OwnerState> = ["A", "B"].into_iter().zip(entries).map(hold).collect();
        self.violations.extend(owners::check(&self.history, (KeyId(0), &ids(live)), &held, wall_ms));
    }
}

/// Dot 1 with a later timestamp.
fn later() -> Entry {
    let (versions, context) = entry(&[1], &[]).split();
    let later = versions.into_iter().map(|version| Version { time: henge::unstable::vclock::Timestamp(9), ..version });
    Entry::new(later.collect::<Vec<_>>(), context)
}

pub const TRIALS: &[Trial] = &[
    Trial {
        anomaly: "peers disagree about a key",
        expected: &[("convergence", "peers disagree about key 0")],
        build: |fixture| {
            fixture.write(put(1).context(&[]));
            fixture.write(put(2).context(&[]).unanswered());
            fixture.peer_returns("A", 0, &[1, 2]);
            fixture.peer_returns("B", 0, fixture.either(&[1, 2], &[1]));
        },
    },
    Trial {
        anomaly: "one of several peers has lost a value",
        expected: &[("convergence", "peers disagree about key 0"), ("lost-write", "LOST v1, acknowledged")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.peer_returns("A", 0, &[1]);
            fixture.peer_returns("B", 0, fixture.either(&[1], &[]));
        },
    },
    Trial {
        anomaly: "a scan misses a live key",
        expected: &[("convergence", "B does not list a live key: 0")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.ends_with(&[1]);
            fixture.lists("B", fixture.either(&["key:0"], &[]));
        },
    },
    Trial {
        anomaly: "a scan returns a key that is gone",
        expected: &[("convergence", "B lists a deleted key: 1")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.ends_with(&[1]);
            fixture.key_ends_with(1, &[]);
            fixture.lists("B", fixture.either(&["key:0"], &["key:0", "key:1"]));
        },
    },
    Trial {
        anomaly: "a scan returns a key that was never written",
        expected: &[("phantom", "B lists b\"nonsense\", which was never written")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.ends_with(&[1]);
            fixture.lists("B", fixture.either(&["key:0"], &["key:0", "nonsense"]));
        },
    },
    Trial {
        anomaly: "a scan returns a key twice",
        expected: &[("convergence", "B lists a key twice: 0")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.ends_with(&[1]);
            fixture.lists("B", fixture.either(&["key:0"], &["key:0", "key:0"]));
        },
    },
    Trial {
        anomaly: "an owner differs from the R=all read",
        expected: &[("convergence", "B holds {} of key 0, and R=all read {v1}"), ("convergence", "B and A differ in key 0")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.owners_hold(&[1], [Some(entry(&[1], &[])), Some(fixture.either(entry(&[1], &[]), entry(&[], &[])))], 0);
        },
    },
    Trial {
        anomaly: "all owners hold a value that the R=all read missed",
        expected: &[
            ("convergence", "A holds {v1} of key 0, and R=all read {}"),
            ("convergence", "B holds {v1} of key 0, and R=all read {}"),
        ],
        build: |fixture| {
            fixture.write(put(1));
            fixture.owners_hold(fixture.either(&[1], &[]), [Some(entry(&[1], &[])), Some(entry(&[1], &[]))], 0);
        },
    },
    Trial {
        anomaly: "owners hold the same dot with another timestamp",
        expected: &[("convergence", "B and A differ in key 0")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.owners_hold(&[1], [Some(entry(&[1], &[])), Some(fixture.either(entry(&[1], &[]), later()))], 0);
        },
    },
    Trial {
        anomaly: "an owner does not return its entry",
        expected: &[("convergence", "B did not return its entry for key 0")],
        build: |fixture| {
            fixture.write(put(1));
            fixture.owners_hold(&[1], [Some(entry(&[1], &[])), fixture.either(Some(entry(&[1], &[])), None)], 0);
        },
    },
    Trial {
        anomaly: "an owner has dropped a value that has not expired",
        expected: &[("convergence", "B holds {} of key 0, and R=all read {v1}"), ("convergence", "B and A differ in key 0")],
        build: |fixture| {
            fixture.write(put(1).until_ms(1_000));
            let (held, wall_ms) = (entry_until(1_000), fixture.either(100_000, 999));
            fixture.owners_hold(&[1], [Some(held), Some(entry(&[], &[]))], wall_ms);
        },
    },
];

/// Dot 1 with an expiry.
fn entry_until(expiry_ms: u64) -> Entry {
    let (versions, context) = entry(&[1], &[]).split();
    Entry::new(
        versions
            .into_iter()
            .map(|version| Version { expires_at: ExpiresAt::from_stored(expiry_ms), ..version })
            .collect::<Vec<_>>(),
        context,
    )
}
