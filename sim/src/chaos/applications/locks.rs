//! Leases, as docs/use/guarantees.md describes them: acquired with SET NX PX, renewed with IFEQ, and released with DELEX IFEQ.
//! Half are renewed and released by scripts instead, as lock libraries do.

use super::client::Client;
use super::outcome::{Call, Failure, Outcome};
use super::resp::Reply;
use super::{Application, Shared, Task, lines};
use crate::workload::redis::scripts::RELEASE;
use std::ops::Range;
use std::time::Duration;
use tokio::time::sleep;

const TTL: Duration = Duration::from_secs(2);
/// Allows for rounding, and for drift between the peers' wall clock and the harness's monotonic one.
const CLOCK_SKEW: Duration = Duration::from_millis(20);
const RENEWALS_MAX: u64 = 2;
const WORK_MS_MAX: u64 = 150;
/// The share of leases that are left to expire.
const ABANDONED_SHARE: f64 = 0.05;
/// The share of failed acquisitions that are released anyway, which shows whether they took effect.
const PROBED_SHARE: f64 = 0.2;
/// Sets the TTL of a key that has the token. A command has no spaces but those between its words.
const RENEW: &str = "return\tredis.call('GET',KEYS[1])==ARGV[1]and\tredis.call('PEXPIRE',KEYS[1],ARGV[2])or\t0";

pub(super) struct Lock {
    key: String,
    leases: Shared<Vec<Lease>>,
}

/// The requests with one token. After one that is not acknowledged, only a release follows.
#[derive(Clone, Debug)]
struct Lease {
    acquire: Call,
    renewals: Vec<Call>,
    release: Option<Call>,
    /// When the holder learnt that the key lacks its token.
    lost_at: Option<Duration>,
}

impl Lock {
    pub fn new(key: &str) -> Lock {
        Lock { key: key.to_string(), leases: Shared::default() }
    }

    async fn hold(&self, client: &mut Client) -> Result<(), Failure> {
        let (key, token, ttl) = (&self.key, client.unique(), TTL.as_millis());
        let (renew, release) = if client.rng.chance(0.5) {
            (format!("EVAL {RENEW} 1 {key} {token} {ttl}"), format!("EVAL {RELEASE} 1 {key} {token}"))
        } else {
            (format!("SET {key} {token} IFEQ {token} PX {ttl}"), format!("DELEX {key} IFEQ {token}"))
        };
        let (acquire, mut result) = send(client, &format!("SET {key} {token} NX PX {ttl}")).await;
        let mut lease = Lease { acquire, renewals: Vec::new(), release: None, lost_at: None };
        for _ in 0..client.rng.between(0, RENEWALS_MAX) {
            if result != Ok(true) {
                break;
            }
            sleep(Duration::from_millis(client.rng.below(WORK_MS_MAX))).await;
            let renewal;
            (renewal, result) = send(client, &renew).await;
            lease.lost_at = (result == Ok(false)).then_some(renewal.ended);
            lease.renewals.push(renewal);
        }
        if client.rng.chance(if acquire.may_apply() { 1.0 - ABANDONED_SHARE } else { PROBED_SHARE }) {
            let (release, released) = send(client, &release).await;
            lease.lost_at = lease.lost_at.or((released == Ok(false)).then_some(release.ended));
            lease.release = Some(release);
            result = if matches!(released, Err(Failure::Unexpected(_))) { released } else { result.and(released) };
        }
        self.leases.lock().push(lease);
        result.map(drop)
    }
}

async fn send(client: &mut Client, command: &str) -> (Call, Result<bool, Failure>) {
    let start = client.start();
    let result = client.command(command).await.and_then(Reply::flag);
    (client.end_write(start, &result), result)
}

impl Application for Lock {
    fn step<'a>(&'a self, client: &'a mut Client) -> Task<'a, ()> {
        Box::pin(self.hold(client))
    }

    fn check<'a>(&'a self, _: &'a mut Client) -> Task<'a, Vec<String>> {
        Box::pin(async move { Ok(check(&self.leases.lock())) })
    }

    fn history(&self) -> String {
        lines(&self.leases.lock())
    }
}

impl Lease {
    /// The earliest time at which it may expire.
    fn expiry(&self) -> Duration {
        self.renewals.iter().rfind(|call| call.is_acknowledged()).unwrap_or(&self.acquire).sent + TTL - CLOCK_SKEW
    }

    /// The time during which the key certainly held its token.
    fn held(&self) -> Option<Range<Duration>> {
        let end = match self.release.filter(Call::may_apply) {
            Some(release) if release.is_acknowledged() => release.sent,
            Some(release) => release.sent.min(self.expiry()),
            None => self.expiry(),
        };
        Some(self.acquire.ended..end).filter(|held| self.acquire.is_acknowledged() && !held.is_empty())
    }
}

fn check(leases: &[Lease]) -> Vec<String> {
    let mut violations = Vec::new();
    let acquired = || leases.iter().filter(|lease| lease.acquire.is_acknowledged());
    for lease in leases {
        if lease.acquire.outcome == Outcome::NotDone && lease.release.is_some_and(|release| release.is_acknowledged()) {
            violations.push(format!("a refused acquisition took effect: {lease:?}"));
        }
        if lease.acquire.is_acknowledged() && lease.lost_at.is_some_and(|time| time < lease.expiry()) {
            violations.push(format!("LOST a lease before its expiry: {lease:?}"));
        }
        let Some(held) = lease.held() else { continue };
        // A short lease may have no certain interval, but it began at some time during its request.
        let overlaps = |other: &&Lease| {
            let Call { sent, ended, .. } = other.acquire;
            (held.start < sent && ended < held.end) || other.held().is_some_and(|other| held.contains(&other.start))
        };
        if let Some(other) = acquired().filter(|other| !std::ptr::eq(*other, lease)).find(overlaps) {
            violations.push(format!("two clients held the lock at once: {lease:?} and {other:?}"));
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;
    use Outcome::{Acknowledged, NotDone, Unknown};

    fn lease(acquired_ms: u64, release: Option<(u64, Outcome)>) -> Lease {
        let release = release.map(|(at, outcome)| Call::at(at, outcome));
        Lease { acquire: Call::at(acquired_ms, Acknowledged), renewals: Vec::new(), release, lost_at: None }
    }

    fn renewed(outcome: Outcome) -> Lease {
        Lease { renewals: vec![Call::at(1_000, outcome)], ..lease(0, None) }
    }

    #[test]
    fn a_lock_is_free_after_a_possible_release_or_its_ttl() {
        let expired = Lease { lost_at: Some(TTL), ..lease(0, Some((2_000, NotDone))) };
        for first in [lease(0, Some((50, Acknowledged))), lease(0, Some((50, Unknown))), renewed(Unknown), expired] {
            assert_eq!(check(&[first, lease(2_100, None)]), Vec::<String>::new());
        }
        assert_eq!(check(&[lease(0, Some((50, Unknown))), lease(60, None)]), Vec::<String>::new());
    }

    #[test]
    fn falsified_leases_are_found() {
        let is_found = |leases: &[Lease], expected: &str| check(leases).join("\n").contains(expected);
        assert!(is_found(&[lease(0, Some((50, NotDone))), lease(60, None)], "at once"));
        assert!(is_found(&[lease(0, None), lease(60, Some((61, Acknowledged)))], "at once"));
        assert!(is_found(&[renewed(Acknowledged), lease(2_100, None)], "at once"));
        assert!(is_found(&[lease(0, Some((3_000, Acknowledged))), lease(2_100, None)], "at once"));
        assert!(is_found(&[Lease { lost_at: Some(TTL / 2), ..lease(0, None) }], "LOST"));
        assert!(is_found(&[Lease { acquire: Call::at(0, NotDone), ..lease(0, Some((50, Acknowledged))) }], "refused"));
    }
}
