//! Lifecycle rules, which delete objects by age or by date, and abort old uploads.
//!
//! They are not TTLs, since removing a rule must save its objects. Instead a *pass* examines the bucket after each change of the
//! rules, and then daily. Its progress is stored beside the rules and changes by compare-and-swap, so one peer runs it at a time,
//! and any other can continue it. Safety does not depend on that: each delete checks the rules, the clock and the version itself.

mod expirer;
mod pass;
mod rule;

pub use expirer::Expirer;
pub use pass::PageReport;
pub use rule::{Candidate, Expiration, Filter, LifecycleRule, UploadRule};

use super::{Bucket, Code, Error, S3Backend};
use crate::broken::mutant;
use crate::limits::CLOCK_AHEAD_MS_MAX;
use crate::vclock::CheckedTime;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub const DAY_MS: u64 = 86_400_000;
/// Rules act this long after their time: the clock that dated an object may be behind, and the one that expires it ahead.
const SKEW_MARGIN_MS: u64 = 2 * CLOCK_AHEAD_MS_MAX;

/// The rules of a bucket, and the state of their latest pass.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Lifecycle {
    /// The rules that expire objects.
    pub rules: Vec<LifecycleRule>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub upload_rules: Vec<UploadRule>,
    /// All rules as XML, in the form that their client chose. Terraform waits until it reads exactly that form back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub document: Option<String>,
    /// A setting for transitions, which are refused. It is stored only because clients read it back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transition_minimum: Option<String>,
    pass: Pass,
}

#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
struct Pass {
    /// The day on which it began; 0 if these rules have had none.
    day: u64,
    /// The id of the [`Expirer`] that runs it, until it is complete.
    runner: Option<u32>,
    /// The position of the pass: an index into [`Lifecycle::stages`], and the last name that was examined there.
    prefix: usize,
    after: Bytes,
    /// How often the page at this position has had failures.
    repeats: u8,
}

/// The names that one part of a pass examines.
#[derive(Clone, Copy)]
enum Stage<'a> {
    Objects { prefix: &'a str },
    Uploads,
}

impl From<Vec<LifecycleRule>> for Lifecycle {
    fn from(rules: Vec<LifecycleRule>) -> Lifecycle {
        Lifecycle { rules, ..Lifecycle::default() }
    }
}

impl Lifecycle {
    /// The earliest time at which a rule expires this object, in Unix milliseconds, and that rule.
    pub fn expiry(&self, object: Candidate<'_>) -> Option<(u64, &LifecycleRule)> {
        self.rules.iter().filter_map(|rule| Some((rule.expiry_ms(object)?, rule))).min_by_key(|(time_ms, _)| *time_ms)
    }

    /// The earliest time at which a rule aborts an upload, in Unix milliseconds, and that rule.
    pub fn abort_time(&self, name: &[u8], initiated_ms: u64) -> Option<(u64, &UploadRule)> {
        let times = self.upload_rules.iter().filter_map(|rule| Some((rule.abort_ms(name, initiated_ms)?, rule)));
        times.min_by_key(|(time_ms, _)| *time_ms)
    }

    /// True unless the pass of this day is complete.
    pub fn needs_pass(&self, wall_ms: u64) -> bool {
        // Around midnight, another peer may be a day ahead. Any later day comes from clocks that were wrong.
        let today = day_of(wall_ms);
        self.pass.runner.is_some() || !(today..=today + 1).contains(&self.pass.day)
    }

    /// The uploads come last, so that a peer that knows only the objects can continue a pass.
    fn stages(&self) -> impl Iterator<Item = Stage<'_>> {
        let objects = self.prefixes().into_iter().map(|prefix| Stage::Objects { prefix });
        objects.chain((!self.upload_rules.is_empty()).then_some(Stage::Uploads))
    }

    /// Disjoint prefixes that cover the enabled rules.
    fn prefixes(&self) -> Vec<&str> {
        let mut prefixes: Vec<&str> = self.rules.iter().filter(|rule| rule.is_enabled).map(|rule| &*rule.filter.prefix).collect();
        prefixes.sort_unstable();
        prefixes.dedup_by(|later, earlier| later.starts_with(*earlier));
        prefixes
    }
}

impl<B: S3Backend> Bucket<B> {
    /// Replaces the lifecycle rules, which makes a new pass due.
    pub async fn set_lifecycle(&self, rules: impl Into<Lifecycle>) -> Result<(), Error> {
        let lifecycle = Lifecycle { pass: Pass::default(), ..rules.into() };
        self.configure(|configuration| configuration.lifecycle = Some(lifecycle.clone())).await
    }
}

/// The days since 1970 that have certainly ended.
fn day_of(wall_ms: u64) -> u64 {
    wall_ms.saturating_sub(SKEW_MARGIN_MS) / DAY_MS
}

/// The only time by which objects may be deleted.
fn checked_time(backend: &impl S3Backend) -> Result<CheckedTime, Error> {
    mutant!(LifecycleTrustsOwnClock, {
        #[cfg(henge_broken)]
        return Ok(CheckedTime::of_only_clock(crate::ops::Runtime::wall_ms(backend.runtime())));
    });
    let unconfirmed = || Code::ServiceUnavailable.because("the other members' clocks do not confirm this one; see `henge status`");
    backend.checked_time().ok_or_else(unconfirmed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pass_visits_each_name_once() {
        let rule = |prefix: &str| LifecycleRule {
            id: prefix.into(),
            is_enabled: !prefix.is_empty(),
            filter: Filter { prefix: prefix.into(), ..Filter::default() },
            expiration: Expiration::Days(1),
        };
        let rules = ["tmp/a", "logs/", "", "tmp/", "tmp/b", "logs/"].map(rule).into();
        assert_eq!(Lifecycle { rules, ..Lifecycle::default() }.prefixes(), ["logs/", "tmp/"]);
    }

    #[test]
    fn the_next_pass_is_due_once_midnight_is_certain_or_a_wrong_date_is_corrected() {
        let lifecycle = Lifecycle { pass: Pass { day: 100, ..Pass::default() }, ..Lifecycle::default() };
        assert!(!lifecycle.needs_pass(100 * DAY_MS));
        assert!(!lifecycle.needs_pass(101 * DAY_MS + SKEW_MARGIN_MS - 1));
        assert!(lifecycle.needs_pass(101 * DAY_MS + SKEW_MARGIN_MS));
        assert!(lifecycle.needs_pass(50 * DAY_MS));
    }

    #[test]
    fn an_age_is_rounded_up_to_midnight() {
        assert_eq!(Expiration::Days(3).time_ms(DAY_MS + 1), 5 * DAY_MS);
        assert_eq!(Expiration::Days(u32::MAX).time_ms(u64::MAX), u64::MAX);
    }
}
