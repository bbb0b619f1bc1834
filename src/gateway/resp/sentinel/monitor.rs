//! Moves the clients that already have an address, when a peer can no longer serve them or has stepped back.
//!
//! Most clients ask again only after they lose their connection, so such a peer closes its connections. Jedis keeps an address until
//! it gets a `+switch-master` message, so a ready peer publishes one whenever it loses another member or chooses another master.

use super::others::Other;
use crate::limits::{SENTINEL_CHECK_MS, SENTINEL_FAILED_CHECKS, SERIAL_HANDOVER};
use crate::ring::MemberId;
use crate::server::{Ability, LocalClient, MasterScope, Obstacle, Readiness};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

const CHECK_INTERVAL: Duration = Duration::from_millis(SENTINEL_CHECK_MS);

/// How the open connections of a listener must end.
#[derive(Clone, Copy)]
pub(in crate::gateway::resp) enum Dismissal {
    /// The peer is not ready. They finish their commands and close.
    Eviction,
    /// The peer has stepped back. They close between two requests after this time, by which workers have recorded their jobs and
    /// load balancers have chosen another peer.
    Move(Instant),
}

pub(in crate::gateway::resp) struct Monitor {
    ability: Ability,
    /// The result of the latest check.
    was_ready: AtomicBool,
    /// Checks begin with the first Sentinel client or PING, since nobody else needs their results.
    started: Notify,
    /// Whether a client has been given this peer's address since the last eviction. A data connection does not show how its client
    /// found the peer, so an eviction closes all of them; this spares the listeners that have only standalone clients.
    has_been_named: AtomicBool,
    /// Whether a load balancer has been told to avoid this peer since the last check.
    has_been_diverted: AtomicBool,
    dismissals: watch::Sender<Dismissal>,
    switches: watch::Sender<Option<Other>>,
    /// Notified when a subscriber has been sent to the member in `switches`.
    referred: Notify,
}

impl Monitor {
    pub(super) fn new(ability: Ability) -> Monitor {
        Monitor {
            ability,
            was_ready: AtomicBool::new(false),
            started: Notify::new(),
            has_been_named: AtomicBool::new(false),
            has_been_diverted: AtomicBool::new(false),
            dismissals: watch::Sender::new(Dismissal::Eviction),
            switches: watch::Sender::default(),
            referred: Notify::new(),
        }
    }

    /// Waits for the next dismissal, or for a move that is not yet due, unless the connection is moving already.
    pub(in crate::gateway::resp) fn dismissal(&self, is_moving: bool) -> impl Future<Output = Dismissal> {
        let mut dismissals = self.dismissals.subscribe();
        if !is_moving && matches!(*dismissals.borrow(), Dismissal::Move(due) if due > Instant::now()) {
            dismissals.mark_changed();
        }
        async move {
            _ = dismissals.changed().await;
            *dismissals.borrow()
        }
    }

    /// Changes when subscribers must be offered a master. The value is `None` for this peer.
    pub(super) fn switches(&self) -> watch::Receiver<Option<Other>> {
        self.switches.subscribe()
    }

    /// Records that a subscriber has been sent to the master of the latest switch.
    pub(super) fn record_referral(&self) {
        self.referred.notify_one();
    }

    pub(in crate::gateway::resp) fn start(&self) {
        self.started.notify_one();
    }

    /// Checks that this peer may name itself to a client, and presumes that it does. Returns the reachable members.
    pub(super) async fn admit(&self, client: &LocalClient) -> Result<BTreeSet<MemberId>, Obstacle> {
        self.start();
        let readiness = self.check(client).await?;
        self.has_been_named.store(true, Relaxed);
        Ok(readiness.reachable().clone())
    }

    /// Announces `address` to the other members, and then checks this peer's readiness for as long as it runs.
    pub(in crate::gateway::resp) async fn run(self: Arc<Self>, client: LocalClient, address: Option<String>) -> Infallible {
        let routing = client.announce_redis_address(address).await.unwrap_or_default();
        tokio::select! {
            never = self.follow(&routing.referred, &self.has_been_named) => never,
            never = self.follow(&routing.diverted, &self.has_been_diverted) => never,
            never = self.report_referrals(&client) => never,
            never = self.check_periodically(&client) => never,
            never = maintain_rank(&client), if self.ability == Ability::ServeSerial => never,
        }
    }

    /// The clients that another member or a load balancer has sent here have never asked this peer, but must be moved too.
    async fn follow(&self, events: &Notify, flag: &AtomicBool) -> Infallible {
        loop {
            events.notified().await;
            flag.store(true, Relaxed);
            self.start();
        }
    }

    /// Tells a master that subscribers have been sent to it. A switch that nobody receives must not make it evict its clients.
    async fn report_referrals(&self, client: &LocalClient) -> Infallible {
        loop {
            self.referred.notified().await;
            let master = self.switches.borrow().as_ref().map(|master| master.member);
            if let Some(master) = master {
                client.report_referral(master).await;
            }
        }
    }

    async fn check_periodically(&self, client: &LocalClient) -> Infallible {
        self.started.notified().await;

        let mut reachable = BTreeSet::new();
        let mut last_master = Other::master(client, MasterScope::Site).await;
        let mut failed_checks = 0_u32;
        let mut has_moved_named = false;
        let mut has_moved_diverted = false;
        loop {
            match self.check(client).await {
                Ok(readiness) => {
                    let master = Other::master(client, MasterScope::Site).await;

                    // While this peer was not ready, it could not offer itself to the clients of the members that it lost.
                    if failed_checks > 0 || !reachable.is_subset(readiness.reachable()) || master != last_master {
                        self.switches.send_replace(master.clone());
                    }

                    // Once for each reason, since a client that comes back cannot reach the other master, or goes by neither.
                    let is_diverted = self.has_been_diverted.swap(false, Relaxed);
                    match readiness.can(Ability::KeepPace) {
                        Err(reason) if master.is_some() => {
                            let moves_named = !has_moved_named && self.has_been_named.swap(false, Relaxed);
                            let moves_diverted = !has_moved_diverted && is_diverted;
                            has_moved_named |= moves_named;
                            has_moved_diverted |= moves_diverted;
                            if moves_named || moves_diverted {
                                self.dismiss(Dismissal::Move(Instant::now() + SERIAL_HANDOVER), &reason);
                            }
                        }
                        Err(_) => {}
                        Ok(()) => (has_moved_named, has_moved_diverted) = (false, false),
                    }

                    last_master = master;
                    reachable.clone_from(readiness.reachable());
                    failed_checks = 0;
                }
                // Shutdown closes the connections anyway.
                Err(Obstacle::Stopping) => {}
                Err(reason) => {
                    failed_checks = failed_checks.saturating_add(1);
                    if failed_checks >= SENTINEL_FAILED_CHECKS && self.has_been_named.swap(false, Relaxed) {
                        self.dismiss(Dismissal::Eviction, &reason);
                    }
                }
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    fn dismiss(&self, dismissal: Dismissal, reason: &Obstacle) {
        let reason = format_args!("the peer {reason}");
        tracing::warn!(%reason, "closing the Redis connections, so that their clients move to another peer");
        self.dismissals.send_replace(dismissal);
    }

    /// True if the latest check has passed. Once there has been a check, they recur.
    pub(in crate::gateway::resp) fn was_ready(&self) -> bool {
        self.was_ready.load(Relaxed)
    }

    /// Checks that this peer can serve the listener's clients.
    async fn check(&self, client: &LocalClient) -> Result<Readiness, Obstacle> {
        let readiness = client.readiness().await?;
        let verdict = readiness.can(self.ability);
        self.was_ready.store(verdict.is_ok(), Relaxed);
        verdict.map(|()| readiness)
    }
}

/// Keeps this peer's rank current, since other members rely on it even if no client asks here.
async fn maintain_rank(client: &LocalClient) -> Infallible {
    while timeout(CHECK_INTERVAL, client.stopping()).await.is_err() {
        client.choose_master(MasterScope::Site).await;
    }

    // This withdraws the rank before the connections close, so that no member sends their clients back.
    client.choose_master(MasterScope::Site).await;
    std::future::pending().await
}
