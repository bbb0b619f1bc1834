//! The client's per-peer state: connection, redial backoff and latency.

use super::channel::Channel;
use super::{ClientError, Connector};
use crate::base::backoff::REDIAL;
use crate::hedging::Latency;
use crate::limits;
use crate::message::{Failure, FailureReason};
use crate::ring::MemberId;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// How long after the last sign of a restart an unavailable cluster is expected to recover. It outlasts the longest redial backoff.
const RESTART_WINDOW: Duration = Duration::from_millis(2 * limits::REDIAL_MS_MAX);

/// A peer's address and its connection, if open.
pub(super) struct Endpoint {
    address: String,
    /// The member expected at this address, if known from the ring.
    member: Option<MemberId>,
    state: Mutex<State>,
    /// Held while dialling, so that concurrent requests share one dial.
    dialing: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct State {
    channel: Option<Arc<Channel>>,
    failed: Option<DialFailure>,
    latency: Latency,
    /// The shortest that was measured on this connection.
    round_trip: Option<Duration>,
    awaiting: Option<Wait>,
    /// When the peer was last probed while avoided.
    last_probe: Option<Instant>,
    /// When the peer was last found to be stopping or starting.
    restart_seen: Option<Instant>,
}

/// A wait for the peer, which began with a dial or with the first request since the last response.
#[derive(Clone, Copy)]
struct Wait {
    since: Instant,
    /// The connection's response count at that time.
    received: u64,
}

impl State {
    fn remove_closed_channel(&mut self) {
        if self.channel.take_if(|channel| !channel.is_open()).is_some_and(|channel| channel.is_dismissed()) {
            self.restart_seen = Some(Instant::now());
        }
    }

    fn received(&self) -> u64 {
        self.channel.as_ref().map_or(0, |channel| channel.received())
    }

    /// When the peer stopped responding. Closing the connection on a timeout does not reset this.
    fn stalled_since(&self) -> Option<Instant> {
        let wait = self.awaiting?;
        let is_stalled = self.channel.as_ref().is_none_or(|channel| channel.received() == wait.received);
        is_stalled.then_some(wait.since)
    }

    fn is_avoided(&self) -> bool {
        let is_late = |since: Instant| since.elapsed() >= Duration::from_millis(self.latency.slow_ms());
        self.stalled_since().is_some_and(is_late) || (self.channel.is_none() && self.failed.is_some())
    }
}

/// The latest of a run of failed dials.
#[derive(Clone)]
struct DialFailure {
    when: Instant,
    error: ClientError,
    earlier_failures: u32,
}

impl Endpoint {
    pub(super) fn new(address: &str, member: Option<MemberId>) -> Endpoint {
        Endpoint { address: address.to_string(), member, state: Mutex::default(), dialing: tokio::sync::Mutex::new(()) }
    }

    pub(super) fn address(&self) -> &str {
        &self.address
    }

    /// Returns the connection, dialling if needed. After a failed dial, fails fast during the backoff and while another caller
    /// redials, so that callers can try other peers.
    pub(super) async fn channel(&self, connector: &Connector) -> Result<Arc<Channel>, ClientError> {
        if let Some(cached) = self.cached() {
            return cached;
        }

        let _dialing = match (self.dialing.try_lock(), self.last_failure()) {
            (Ok(dialing), _) => dialing,
            (Err(_), Some(failed)) => return Err(failed.error),
            (Err(_), None) => self.dialing.lock().await,
        };
        // Another caller may have dialled in the meantime.
        if let Some(cached) = self.cached() {
            return cached;
        }

        self.lock().awaiting.get_or_insert(Wait { since: Instant::now(), received: 0 });
        // Boxed: this future is large and rarely needed, and would otherwise enlarge every request's future.
        let opened = Box::pin(Channel::open(&self.address, connector)).await.and_then(|channel| self.check_member(channel));

        let mut state = self.lock();
        match opened {
            Ok(channel) => {
                let channel = Arc::new(channel);
                *state = State { channel: Some(channel.clone()), restart_seen: state.restart_seen, ..State::default() };
                Ok(channel)
            }
            Err(error) => {
                let earlier_failures = state.failed.as_ref().map_or(0, |failed| failed.earlier_failures.saturating_add(1));
                let failed = DialFailure { when: Instant::now(), error: error.clone(), earlier_failures };
                *state = State {
                    failed: Some(failed),
                    last_probe: state.last_probe,
                    restart_seen: state.restart_seen,
                    ..State::default()
                };
                Err(error)
            }
        }
    }

    fn cached(&self) -> Option<Result<Arc<Channel>, ClientError>> {
        let mut state = self.lock();
        state.remove_closed_channel();
        if let Some(channel) = &state.channel {
            return Some(Ok(channel.clone()));
        }
        let failed = state.failed.as_ref().filter(|failed| failed.when.elapsed() < REDIAL.pause(failed.earlier_failures))?;
        Some(Err(failed.error.clone()))
    }

    /// Records that a request is being sent.
    pub(super) fn on_request(&self, now: tokio::time::Instant) {
        let mut state = self.lock();
        if state.stalled_since().is_none() {
            state.awaiting = Some(Wait { since: now.into_std(), received: state.received() });
        }
    }

    /// Records a response and its latency.
    pub(super) fn on_response(&self, elapsed: Duration) {
        let mut state = self.lock();
        state.awaiting = None;
        state.latency.record(elapsed.as_millis() as u64);
    }

    /// Records a failure that the peer has reported.
    pub(super) fn on_failure(&self, failure: &Failure) {
        let mut state = self.lock();
        if failure.is_from_restarting_peer() {
            state.restart_seen = Some(Instant::now());
        }

        // A stopping peer refuses all further requests, so send it nothing more. The calls in flight keep the connection open.
        if failure.reason == Some(FailureReason::Stopping) {
            state.channel = None;
        }
    }

    /// Whether the peer has just stopped gracefully, or has just started.
    pub(super) fn is_restarting(&self) -> bool {
        let mut state = self.lock();
        state.remove_closed_channel();
        state.restart_seen.is_some_and(|seen| seen.elapsed() < RESTART_WINDOW)
    }

    /// Records the time of a request that did no work.
    pub(super) fn record_round_trip(&self, elapsed: Duration) {
        let round_trip = &mut self.lock().round_trip;
        *round_trip = Some(round_trip.map_or(elapsed, |shortest| shortest.min(elapsed)));
    }

    /// The connected member, and the round trip to it if that has been measured.
    pub(super) fn round_trip(&self) -> Option<(MemberId, Duration)> {
        let state = self.lock();
        Some((state.channel.as_ref()?.attempt().member, state.round_trip?))
    }

    /// How long to wait for a response before hedging.
    pub(super) fn hedge_delay(&self) -> Duration {
        Duration::from_millis(self.lock().latency.hedge_ms())
    }

    /// Whether the peer's responses are overdue or the last dial failed.
    pub(super) fn is_avoided(&self) -> bool {
        self.lock().is_avoided()
    }

    /// Whether the peer has said that it has stepped back.
    pub(super) fn has_stepped_back(&self) -> bool {
        self.lock().channel.as_ref().is_some_and(|channel| channel.has_stepped_back())
    }

    /// Whether an avoided peer is due for a background probe. If so, records the probe.
    pub(super) fn claim_probe(&self) -> bool {
        let mut state = self.lock();
        let probe_interval = Duration::from_millis(limits::SLOW_PROBE_INTERVAL_MS);
        let backoff = state.failed.as_ref().map_or(probe_interval, |failed| REDIAL.pause(failed.earlier_failures));
        let is_due = state.is_avoided() && state.last_probe.is_none_or(|last_probe| last_probe.elapsed() >= backoff);
        if is_due {
            state.last_probe = Some(Instant::now());
        }
        is_due
    }

    /// The connection, if it is open.
    pub(super) fn open_channel(&self) -> Option<Arc<Channel>> {
        self.lock().channel.clone().filter(|channel| channel.is_open())
    }

    pub(super) fn is_open(&self) -> bool {
        self.open_channel().is_some()
    }

    fn last_failure(&self) -> Option<DialFailure> {
        self.lock().failed.clone()
    }

    fn check_member(&self, channel: Channel) -> Result<Channel, ClientError> {
        match self.member {
            Some(member) if channel.attempt().member != member => {
                let found = channel.attempt().member;
                let message = format!("found member {found}, but the ring lists member {member} at this address");
                Err(ClientError::Refused { address: self.address.clone(), message })
            }
            _ => Ok(channel),
        }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }
}
