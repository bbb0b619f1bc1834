//! Durability oracle: a peer recovers without data that it had acknowledged or returned.

use super::Trial;
use super::testing::Fixture;
use super::testing::versions::{dot, entry};
use bytes::Bytes;
use henge::message::MemberId;
use henge::unstable::vclock::Entry;

const KEY: Bytes = Bytes::from_static(b"key:0");

const HINT_TARGET: MemberId = MemberId(9);

impl Fixture {
    /// The peer acknowledges a hint for key 0.
    fn acknowledges_hint(&mut self, acked: Entry) {
        self.shadow.on_hint_stored(&KEY, &acked, &[HINT_TARGET]);
    }

    /// The peer crashes with the hint `held` for key 0 and recovers with `found`.
    fn crashes_with_hint(&mut self, held: Entry, found: Option<Entry>) {
        self.shadow.hints_before_crash(|_| Some((held.clone(), vec![HINT_TARGET])));
        let targets = found.as_ref().map(|_| HINT_TARGET).into_iter().collect::<Vec<_>>();
        self.violations.extend(self.shadow.hints_after_recovery(|_| Some((found.clone().unwrap_or_default(), targets.clone()))));
    }

    /// The peer acknowledges an entry of key 0.
    fn acknowledges(&mut self, acked: Entry) {
        self.shadow.on_applied(&KEY, &acked);
    }

    /// The peer crashes with this entry for key 0.
    fn crashes_with(&mut self, held: Entry) {
        self.shadow.before_crash(|_| Some(held.clone()));
    }

    /// The peer recovers with this entry for key 0; `None` if it is not serving yet.
    fn recovers(&mut self, found: Option<Entry>) {
        self.violations.extend(self.shadow.after_recovery(|_| found.clone()));
    }
}

pub const TRIALS: &[Trial] = &[
    Trial {
        anomaly: "a peer recovers without an acknowledged value",
        expected: &[("durability", "of key:0, acknowledged: not recovered")],
        build: |fixture| {
            fixture.acknowledges(entry(&[1], &[]));
            fixture.crashes_with(entry(&[1], &[]));
            fixture.recovers(Some(fixture.either(entry(&[1], &[]), entry(&[], &[]))));
        },
    },
    Trial {
        anomaly: "a peer recovers without a value that it returned",
        expected: &[("durability", "of key:0, acknowledged: not recovered")],
        build: |fixture| {
            fixture.shadow.on_reported(&KEY, [dot(1)]);
            fixture.crashes_with(entry(&[1], &[]));
            fixture.recovers(Some(fixture.either(entry(&[1], &[]), entry(&[], &[]))));
        },
    },
    Trial {
        anomaly: "a peer recovers as an older state of itself",
        expected: &[
            ("durability", "1:0.2 of key:0, acknowledged: not recovered"),
            ("durability", "1:0.1 of key:0, acknowledged: resurrected"),
        ],
        build: |fixture| {
            fixture.acknowledges(entry(&[1], &[]));
            fixture.acknowledges(entry(&[2], &[1]));
            fixture.crashes_with(entry(&[2], &[1]));
            fixture.recovers(Some(fixture.either(entry(&[2], &[1]), entry(&[1], &[]))));
        },
    },
    Trial {
        anomaly: "recovery resurrects a value superseded by an acknowledged write",
        expected: &[("durability", "of key:0, acknowledged: resurrected")],
        build: |fixture| {
            fixture.acknowledges(entry(&[2], &[1]));
            fixture.crashes_with(entry(&[2], &[1]));
            fixture.recovers(Some(fixture.either(entry(&[2], &[1]), entry(&[1, 2], &[]))));
        },
    },
    Trial {
        anomaly: "recovery resurrects a value reported as superseded",
        expected: &[("durability", "of key:0, acknowledged: resurrected")],
        build: |fixture| {
            fixture.shadow.on_superseded(&KEY, [dot(1)]);
            fixture.crashes_with(entry(&[], &[1]));
            fixture.recovers(Some(fixture.either(entry(&[], &[1]), entry(&[1], &[]))));
        },
    },
    Trial {
        anomaly: "recovery loses a dot reported as superseded",
        expected: &[("durability", "of key:0, acknowledged: not recovered")],
        build: |fixture| {
            fixture.shadow.on_superseded(&KEY, [dot(1)]);
            fixture.crashes_with(entry(&[], &[1]));
            fixture.recovers(Some(fixture.either(entry(&[], &[1]), entry(&[], &[]))));
        },
    },
    Trial {
        anomaly: "a peer recovers a dot without its live value",
        expected: &[("durability", "of key:0, acknowledged: live before the crash, missing after it")],
        build: |fixture| {
            fixture.acknowledges(entry(&[1], &[]));
            fixture.crashes_with(entry(&[1], &[]));
            fixture.recovers(Some(fixture.either(entry(&[1], &[]), entry(&[], &[1]))));
        },
    },
    Trial {
        anomaly: "a value that was live at the crash is superseded after recovery",
        expected: &[("durability", "of key:0, acknowledged: live before the crash, missing after it")],
        build: |fixture| {
            fixture.acknowledges(entry(&[1], &[]));
            fixture.crashes_with(fixture.either(entry(&[2], &[1]), entry(&[1, 2], &[])));
            fixture.recovers(Some(entry(&[2], &[1])));
        },
    },
    Trial {
        anomaly: "a peer drops a key that it still owns",
        expected: &[("durability", "of key:0, acknowledged: not recovered")],
        build: |fixture| {
            fixture.acknowledges(entry(&[1], &[]));
            let dropped = fixture.either(KEY, Bytes::from_static(b"key:1"));
            fixture.shadow.forget(|key| *key == dropped);
            fixture.recovers(Some(entry(&[], &[])));
        },
    },
    Trial {
        anomaly: "a peer resumes serving without an acknowledged value",
        expected: &[("durability", "of key:0, acknowledged: not recovered")],
        build: |fixture| {
            fixture.acknowledges(entry(&[1], &[]));
            fixture.recovers(fixture.either(None, Some(entry(&[], &[]))));
        },
    },
    Trial {
        anomaly: "recovery loses an acknowledged hint",
        expected: &[("durability", "of key:0, acknowledged as a hint for")],
        build: |fixture| {
            fixture.acknowledges_hint(entry(&[1], &[]));
            let found = fixture.either(Some(entry(&[1], &[])), None);
            fixture.crashes_with_hint(entry(&[1], &[]), found);
        },
    },
    Trial {
        anomaly: "a peer recovers a stale hint",
        expected: &[("durability", "1:0.2 of key:0, acknowledged as a hint for")],
        build: |fixture| {
            fixture.acknowledges_hint(entry(&[1], &[]));
            fixture.acknowledges_hint(entry(&[2], &[1]));
            let found = fixture.either(entry(&[2], &[1]), entry(&[1], &[]));
            fixture.crashes_with_hint(entry(&[2], &[1]), Some(found));
        },
    },
    Trial {
        anomaly: "a peer loses an undelivered hint",
        expected: &[("durability", "of key:0, acknowledged as a hint for")],
        build: |fixture| {
            fixture.acknowledges_hint(entry(&[1], &[]));
            let is_pending = fixture.either(false, true);
            fixture.shadow.on_hint_delivered(HINT_TARGET, |_| is_pending);
            fixture.crashes_with_hint(entry(&[1], &[]), None);
        },
    },
];
