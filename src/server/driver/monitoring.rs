//! The driver's part in monitoring: the requests of native clients, and the peer's counters.

use super::{ClientState, Driver, NATIVE, slot_key};
use crate::activity::Counters;
use crate::auth::Action;
use crate::peer::{Call, Origin, Response};
use crate::server::monitor::{Caller, KeyList};

impl ClientState {
    fn caller(&self) -> Caller<'_> {
        Caller { frontend: NATIVE, address: &self.connection.address, token: self.principal.token_name() }
    }
}

impl Driver {
    /// Counts a native client's call that took this many bytes, unless it concerns no keys, as those of the monitoring itself.
    #[inline]
    pub(in crate::server) fn count_call(&self, client: u64, call: &Call, bytes: usize) {
        let monitor = self.frontends.monitor();
        let Some(state) = self.clients.get(slot_key(client)).filter(|_| monitor.is_watched()) else { return };

        let keys = match call {
            Call::Request(request) => match Action::of_plain_request(request) {
                Action::Read(key) | Action::Write(key) => KeyList::of([key]),
                Action::Scan(_) => KeyList::default(),
                _ => return,
            },
            Call::Transaction(transaction) => KeyList::of(transaction.keys().map(|key| &key[..])),
            _ => return,
        };
        monitor.count_request(state.caller(), &keys, bytes);
    }

    /// True if `origin` is a native client's request that has been slow, or whose bytes must be counted.
    #[inline]
    pub(super) fn is_observed(&self, origin: Origin) -> bool {
        self.clients.contains_key(slot_key(origin.client))
            && (self.frontends.monitor().is_watched() || self.request_metrics.is_due_for_slow_log(origin))
    }

    /// Like `respond`, for such a request.
    #[cold]
    pub(super) fn respond_observed(&mut self, to: Origin, response: &mut Response) {
        let queued_bytes = |driver: &Driver| driver.clients.get(slot_key(to.client)).map_or(0, |it| it.connection.queued_bytes());
        let request = self.request_metrics.describe(to);
        let before = queued_bytes(self);
        self.end_and_deliver(to, response);

        let Some((request, state)) = request.zip(self.clients.get(slot_key(to.client))) else { return };
        let monitor = self.frontends.monitor();
        let keys = KeyList::of(request.key.as_deref());
        monitor.count_bytes(state.caller(), &keys, queued_bytes(self).saturating_sub(before));
        monitor.slow_log.observe(state.caller(), || request.kind.into(), &keys, request.elapsed);
    }

    /// Forgets the requests of a client that has left. It may have done so because they were slow.
    pub(super) fn abandon_requests(&mut self, client: u64, state: &ClientState) {
        self.request_metrics.refresh_clock();
        for request in self.request_metrics.remove_client(client) {
            let keys = KeyList::of(request.key.as_deref());
            self.frontends.monitor().slow_log.observe(state.caller(), || request.kind.into(), &keys, request.elapsed);
        }
    }

    /// The warnings about scripts and queries. They concern applications, so they are no reason to delay work on the cluster.
    pub(in crate::server) fn warnings(&self) -> Vec<String> {
        let now = self.clock.now();
        self.frontends.monitor().scripts.review(now.monotonic_ms).into_iter().chain(self.peer.index_warning(now)).collect()
    }

    pub(in crate::server) fn counters(&self) -> Counters {
        let transactions = self.peer.transaction_stats();
        let (syncs, sync_microseconds) = self.disk.as_ref().map(|disk| disk.metrics().log.totals()).unwrap_or_default();
        let microseconds = |seconds: f64| seconds.is_finite().then(|| (seconds * 1e6).round() as u64);
        Counters {
            latency: self.request_metrics.data_latency().into_iter().map(|(bound, count)| (microseconds(bound), count)).collect(),
            transactions: transactions.succeeded + transactions.condition_failed,
            failed_transactions: transactions.failed + transactions.unknown,
            syncs,
            sync_microseconds,
        }
    }
}
