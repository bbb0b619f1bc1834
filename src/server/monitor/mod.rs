//! Observes the clients of all frontends: it keeps the slow log, and samples their requests while an operator watches.
//!
//! A request for a report begins a *watch*, which ends when those requests stop. Without one, a request costs one atomic load.

mod keys;
mod largest;
mod slow_log;

pub(crate) use keys::KeyList;
pub(crate) use slow_log::SLOW_LOG_ENTRIES_MAX;

use super::driver::SharedDriver;
use crate::activity::{KeyName, Report, Sample, Sampler, sample_weight};
use crate::ops::redis::ScriptUsage;
use crate::transport::host_of;
use slow_log::SlowLog;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

/// A watch ends this long after the last report.
const WATCH_LEASE: Duration = Duration::from_secs(5);
/// The number of slow commands in a report.
const REPORTED_SLOW_MAX: usize = 50;

/// Stands for the token of a client that has yet to authenticate, or has failed to.
pub(crate) const UNAUTHENTICATED: &str = "(unauthenticated)";

/// The sender of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Caller<'a> {
    pub frontend: &'static str,
    /// `HOST:PORT`.
    pub address: &'a str,
    /// See `Principal::token_name`.
    pub token: &'a str,
}

/// All threads share it.
#[derive(Default, Debug)]
pub(crate) struct Monitor {
    /// A copy of the sampler's period, or 0 without a watch.
    period: AtomicU32,
    watch: Mutex<Option<Watch>>,
    watch_began: Notify,
    pub slow_log: SlowLog,
    pub scripts: Arc<ScriptUsage>,
}

#[derive(Debug)]
struct Watch {
    began: Instant,
    ends: Instant,
    sampler: Sampler,
    largest: Vec<(KeyName, u64)>,
    is_largest_complete: bool,
}

impl Monitor {
    /// False if callers need not count anything.
    #[inline]
    pub fn is_watched(&self) -> bool {
        self.period.load(Relaxed) > 0
    }

    /// Counts a request, with bytes that it has sent or received. Its keys share them equally.
    #[inline]
    pub fn count_request(&self, caller: Caller<'_>, keys: &KeyList, bytes: usize) {
        self.count(caller, keys, Some(keys.len()), equal_shares(keys, bytes));
    }

    /// Counts further bytes of a request, or ones that belong to none.
    #[inline]
    pub fn count_bytes(&self, caller: Caller<'_>, keys: &KeyList, bytes: usize) {
        self.count(caller, keys, None, equal_shares(keys, bytes));
    }

    /// Like `count_bytes`, with the size of each key's own part.
    pub fn count_parts(&self, caller: Caller<'_>, keys: &KeyList, sizes: impl Iterator<Item = usize>) {
        self.count(caller, keys, None, sizes);
    }

    #[inline(always)]
    fn count(&self, caller: Caller<'_>, keys: &KeyList, request_keys: Option<u32>, sizes: impl Iterator<Item = usize>) {
        for (index, bytes) in sizes.enumerate() {
            if let period @ 1.. = self.period.load(Relaxed)
                && let Some(weight) = sample_weight(period, bytes as u64, rand::random())
            {
                self.add_sample(caller, keys.get(index), request_keys, bytes as u64, weight);
            }
        }
    }

    #[cold]
    fn add_sample(&self, caller: Caller<'_>, key: Option<KeyName>, request_keys: Option<u32>, bytes: u64, weight: f64) {
        let sample = Sample { host: host_of(caller.address).into(), token: caller.token.into(), key, request_keys, bytes, weight };
        if let Some(watch) = &mut *self.lock() {
            watch.sampler.add(watch.age_ms(Instant::now()), sample);
            self.period.store(watch.sampler.period(), Relaxed);
        }
    }

    /// The activity of the last `span_ms`, but only since the watch began. This begins or prolongs it.
    pub(super) fn report(&self, span_ms: u64) -> Report {
        self.report_at(Instant::now(), span_ms)
    }

    fn report_at(&self, now: Instant, span_ms: u64) -> Report {
        let mut watch = self.lock();
        let watch = watch.get_or_insert_with(|| {
            self.watch_began.notify_one();
            Watch { began: now, ends: now, sampler: Sampler::default(), largest: Vec::new(), is_largest_complete: false }
        });
        watch.ends = now + WATCH_LEASE;

        let traffic = watch.sampler.report(watch.age_ms(now), span_ms);
        self.period.store(watch.sampler.period(), Relaxed);
        Report {
            largest: watch.largest.clone(),
            is_largest_complete: watch.is_largest_complete,
            slow: self.slow_log.latest(REPORTED_SLOW_MAX, |_| true),
            ..traffic
        }
    }

    /// A partial result does not replace a complete one.
    fn publish_largest(&self, largest: &[(KeyName, u64)], is_complete: bool) {
        if let Some(watch) = self.lock().as_mut().filter(|watch| is_complete || !watch.is_largest_complete) {
            watch.largest = largest.to_vec();
            watch.is_largest_complete = is_complete;
        }
    }

    /// Ends the watch if that is due, and otherwise returns when it will be.
    fn end_watch(&self, now: Instant) -> Option<Instant> {
        let mut watch = self.lock();
        if watch.take_if(|watch| watch.ends <= now).is_some() {
            self.period.store(0, Relaxed);
        }
        watch.as_ref().map(|watch| watch.ends)
    }

    fn lock(&self) -> MutexGuard<'_, Option<Watch>> {
        self.watch.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[inline]
fn equal_shares(keys: &KeyList, bytes: usize) -> impl Iterator<Item = usize> + use<> {
    let parts = keys.len().max(1) as usize;
    std::iter::repeat_n(bytes / parts, parts)
}

impl Watch {
    fn age_ms(&self, now: Instant) -> u64 {
        (now - self.began).as_millis() as u64
    }
}

/// Searches for the largest keys during each watch, and ends it.
pub(super) async fn serve_watches(driver: SharedDriver) {
    let monitor = driver.borrow().frontends.monitor().clone();
    loop {
        monitor.watch_began.notified().await;
        let lease = async {
            while let Some(ends) = monitor.end_watch(Instant::now()) {
                sleep_until(ends).await;
            }
        };
        tokio::select! {
            () = lease => {}
            never = largest::keep_searching(&driver, &monitor) => match never {},
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_sampled_only_while_reports_are_asked_for() {
        let monitor = Monitor::default();
        let request = || monitor.count_request(Caller { frontend: "f", address: "[::1]:5", token: "t" }, &KeyList::default(), 9);
        request();
        assert!(!monitor.is_watched());

        let began = Instant::now();
        monitor.report_at(began, 0);
        request();
        let report = monitor.report_at(began + WATCH_LEASE, u64::MAX);
        assert_eq!(report.clients, [("::1".into(), crate::activity::Traffic { requests: 1, bytes: 9 })]);

        assert!(monitor.end_watch(began + WATCH_LEASE).is_some() && monitor.is_watched());
        assert!(monitor.end_watch(began + 2 * WATCH_LEASE).is_none() && !monitor.is_watched());
    }
}
