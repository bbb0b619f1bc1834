//! Counters with a TTL through [`Intent::draft`], which learns the expiry last.

use super::*;

const HOUR_MS: u64 = 3_600_000;
const EXPIRE: Intent = Intent::Expire { never: false };

#[derive(Default)]
struct Counter {
    entry: Entry,
    wall_ms: u64,
    dots: u64,
}

fn increment(has_ttl: bool) -> Intent {
    Intent::Increment { path: Path::ROOT, amount: 1, ends: has_ttl }
}

impl Counter {
    /// Writes at the peer whose timestamps are `lead_ms` ahead.
    fn write(&mut self, intent: Intent, lead_ms: u64, expiry_ms: u64) {
        let actor = Actor(lead_ms + 1);
        let time = Timestamp::from_wall_ms(self.wall_ms + lead_ms);
        let folds = Some(Dot { actor, counter: 0 });
        let view = View { entry: &self.entry, clock: &DotSet::new(), folds, wall_ms: self.wall_ms, time };

        self.dots += 100;
        let plan = intent
            .draft(view, None)
            .unwrap()
            .into_plan(
                Bytes::new(),
                Dot { actor, counter: self.dots },
                time,
                crate::vclock::ExpiresAt::from_stored(expiry_ms),
                true,
            )
            .0;
        self.entry.merge(unpack(&plan.entry).unwrap());
    }

    fn value(&self) -> i64 {
        let expiries = self.entry.expiries();
        self.entry.live().iter().filter(|version| !expiries.has_expired(version, self.wall_ms)).map(Version::amount).sum()
    }
}

#[test]
fn a_counter_expires_as_on_one_clock_however_far_timestamps_are_ahead() {
    let leads = prop::sample::select(vec![0, 1, 3, 20, HOUR_MS, HOUR_MS + 2]);
    let steps = prop::collection::vec((0..6, leads, 1..8_u64), 1..60);
    check("periods", 1_000, steps, |steps| {
        let mut counter = Counter { wall_ms: 1_000, ..Counter::default() };
        let mut expected = 0;
        let mut expiry_ms = None;

        for (action, lead_ms, ms) in steps {
            let later_ms = counter.wall_ms + ms;
            match action {
                0 | 1 => {
                    counter.write(increment(false), lead_ms, 0);
                    expected += 1;
                }
                2 => {
                    counter.write(increment(true), lead_ms, later_ms);
                    expected += 1;
                    expiry_ms = Some(later_ms);
                }
                3 if expected > 0 => {
                    counter.write(EXPIRE, lead_ms, later_ms);
                    expiry_ms = Some(later_ms);
                }
                _ => counter.wall_ms = later_ms,
            }

            if expiry_ms.take_if(|expiry_ms| *expiry_ms <= counter.wall_ms).is_some() {
                expected = 0;
            }
            prop_assert_eq!(counter.value(), expected);
        }
        Ok(())
    });
}

#[test]
fn an_ended_ttl_spares_the_increment_of_a_peer_that_does_not_know_it() {
    for lead_ms in [0, 20_000, HOUR_MS] {
        let mut counter = Counter { wall_ms: 1_000, ..Counter::default() };
        counter.write(increment(false), lead_ms, 0);
        counter.write(EXPIRE, lead_ms, 2_000);

        // A deadline ends by the hybrid clock, which both peers share.
        let mut other = Counter { wall_ms: 3_000, dots: 1_000, ..Counter::default() };
        other.write(increment(false), lead_ms, 0);
        other.entry.merge(counter.entry);
        assert_eq!(other.value(), 1);
    }
}
