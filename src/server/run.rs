//! Server startup, event loop and shutdown.

use super::access::{Access, NATIVE_FLAG, RenewalWatch, TokenReplica, expire_tokens, store_tokens};
use super::address::{advertised_http, is_local};
use super::clock::Clock;
use super::config::{Config, Replacement, ServeError, Tuning};
use super::disk::DiskThreads;
use super::driver::{Driver, SharedDriver, Signals};
use super::fd_limit::connection_limits;
use super::file_disk::{FileDisk, FileDiskError, is_full};
use super::followers::Followers;
use super::frontends::{Frontends, serve_ports};
use super::handshake::Credentials;
use super::last_backup::LastBackup;
use super::ledger::Ledger;
use super::lifecycle::Lifecycle;
use super::links::maintain_links;
use super::listener::{ReservedPort, accept_loop, reserve, reserve_frontend};
use super::local_client::{Gateway, LocalClient};
use super::metrics::RequestMetrics;
use super::monitor::serve_watches;
use super::objects::{Objects, collect_garbage};
use super::port::Port;
use super::seeds::spawn_seed_dialers;
use super::survey::serve_surveys;
use super::task::spawn_boxed;
use super::workers::Threads;
use super::{check, data_dir, refusal};
use crate::limits;
use crate::message::{Form, Request};
use crate::peer::{Call, Event, Origin, Peer, PeerConfig};
use crate::ring::{Change, ClusterId, MemberInfo};
use crate::storage::{
    DiskDone, OpenError, OpenOptions, Reason, RecoveryError, Store, StoreBounds, StoreOpenError, StoreOptions, replace,
};
use crate::system::wall_ms;
use crate::transport::host_of;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::{oneshot, watch};
use tokio::task::{JoinHandle, LocalSet, spawn_local};
use tokio::time::{Instant, sleep_until, timeout};

/// Runs a peer and the given frontends until SIGTERM, SIGINT, its removal from the cluster or, if configured, the end of standard
/// input. Calls `ready` once the WAL is replayed and connections are accepted.
///
/// Requires a tokio runtime on the current thread with time, I/O and signals enabled.
///
/// # Errors
/// Fails if startup fails, if the peer halts to protect data, or if it needs a restart in a new process
/// ([`ServeError::RestartNeeded`]).
pub(crate) async fn serve(config: Config, gateways: Vec<Gateway>, ready: impl FnOnce()) -> Result<(), ServeError> {
    LocalSet::new().run_until(serve_local(config, gateways, ready)).await
}

async fn serve_local(config: Config, gateways: Vec<Gateway>, ready: impl FnOnce()) -> Result<(), ServeError> {
    let mut shutdown = ShutdownSignals::listen(&config);
    check(&config, &gateways).await?;

    let connections = connection_limits(gateways.len());
    let reserved = reserve(&config).await?;
    let mut reserved_frontends = Vec::new();
    for gateway in gateways {
        reserved_frontends.push((reserve_frontend(&gateway, &config).await?, gateway));
    }
    let address = reserved.address.clone();
    config.advertised.get_or_init(|| address.clone());

    let (peer, disk, clock) = open_peer(&config, address.clone())?;
    let pauses = clock.pause_detector(peer.interruptions());
    let _pause_watch = pauses.clone().start_thread().map_err(|error| ServeError::Threads { reason: error.to_string() })?;

    let http = reserved_frontends.iter().find(|(_, gateway)| gateway.name == "http");
    let http_address = http.and_then(|(port, gateway)| {
        let derived = || advertised_http(&gateway.listen, port.local_addr, &address, is_local(&config, reserved.local_addr));
        config.http_advertise.clone().or_else(derived)
    });

    let own_addresses = [Some(&address), http_address.as_ref(), http.map(|(_, gateway)| &gateway.listen)];
    let own_hosts = own_addresses.into_iter().flatten().map(|address| host_of(address).to_string()).collect();
    let access = Arc::new(Access::new(&config, own_hosts));
    warn_if_uncertified(&access, http_address.as_deref());
    let _renewal = RenewalWatch::start(&access).map_err(|error| ServeError::Threads { reason: error.to_string() })?;
    let tokens = TokenReplica::open(&disk, access.clone())?;
    access.declare_listener(NATIVE_FLAG, &reserved.local_addr.to_string(), config.secret.is_some() || access.requires_tls());

    let listener = reserved.listen()?;
    let marker_disk = disk.clone();
    let (threads, results) = DiskThreads::start(disk).map_err(|error| ServeError::Threads { reason: error.to_string() })?;
    let signals = Rc::new(Signals::default());
    let identity = peer.identity();

    let lifecycle = Lifecycle::new(pauses);
    let port = Arc::new(Port::default());
    let ledger = Ledger::new(config.memory_bytes);
    let objects = Objects::new(port.clone(), config.object_settings(), ledger, lifecycle.watch(), access.unrestricted().clone());

    let frontend_threads = config.frontend_threads();
    let (_threads, workers) =
        Threads::start(frontend_threads, &port).map_err(|error| ServeError::Threads { reason: error.to_string() })?;
    spawn_local(port.clone().relay());
    let frontends = Frontends::new(port, workers, lifecycle, objects, access.clone());

    frontends.monitor().slow_log.set_threshold(config.slow_request);
    let request_metrics = RequestMetrics::new(identity.member, config.slow_request);
    let driver = Rc::new(RefCell::new(Driver::new(peer, clock, threads, signals.clone(), frontends, request_metrics, tokens)));
    driver.borrow_mut().http_address = http_address;
    driver.borrow_mut().shared_options = config.shared_options.clone();
    driver.borrow_mut().data_dir = config.dir.clone();
    driver.borrow_mut().last_backup = LastBackup::load(&config.dir);
    driver.borrow_mut().followers = Followers::load(&config.dir);
    if let Some(collect) = config.collect_free_pages {
        driver.borrow_mut().guard_resident_size(collect);
    }
    driver.borrow_mut().zone_delay = config.zone_delay;
    if let Some(delay) = config.zone_delay {
        tracing::warn!(?delay, "--zone-delay slows all messages from other zones; use it only for experiments");
    }

    let credentials = Credentials::new(access);
    spawn_boxed(store_tokens(driver.clone(), Arc::downgrade(&marker_disk)));
    spawn_boxed(expire_tokens(driver.clone()));
    spawn_local(forward_disk_results(driver.clone(), results));
    spawn_local(run_flusher(driver.clone()));
    if let Some(tuning) = config.tuning.clone() {
        spawn_boxed(follow_tuning(driver.clone(), tuning));
    }
    if config.found {
        bootstrap_single_member(&driver, &config);
    }

    spawn_boxed(serve_surveys(driver.clone(), credentials.clone()));
    spawn_boxed(serve_watches(driver.clone()));
    spawn_seed_dialers(&driver, &credentials, &config.seeds);
    spawn_boxed(maintain_links(driver.clone(), credentials.clone()));
    let accepting = spawn_boxed(accept_loop(driver.clone(), listener, credentials, connections.native));
    serve_ports(&driver);
    spawn_boxed(collect_garbage(driver.clone()));
    let frontend_tasks = start_frontends(&driver, reserved_frontends, connections.per_frontend)?;

    tracing::info!(
        name = %config.name, %address, member = %identity.member, generation = identity.generation.0, dir = %config.dir.display(),
        frontend_threads, "ready"
    );
    ready();

    let shutdown_requested = tokio::select! {
        () = signals.stop.notified() => false,
        () = shutdown.next() => true,
    };
    if signals.is_stale.get()
        && let Some(reason) = signals.halted()
        && let Err(error) = refusal::record(&marker_disk, &reason)
    {
        tracing::error!(%error, "cannot record that the other peers refused this data directory");
    }
    drop(marker_disk);

    let is_removed = driver.borrow().peer.is_removed();
    if is_removed {
        // Idle clients never disconnect, so a timeout is normal.
        let _ = timeout(REDIRECT_TIMEOUT, wait_until(|| !driver.borrow().has_clients() || signals.halted().is_some())).await;
    }
    accepting.abort();
    let mut stopped = stop(&driver).await;

    let final_responses = async {
        for gateway in frontend_tasks {
            // A task that panicked also counts as finished.
            let _ = gateway.await;
        }

        // An exit with unread input resets the connection, which discards responses that are still on their way.
        if stopped.is_ok() {
            signals.open_clients.closed().await;
        }
    };
    if timeout(CLOSE_TIMEOUT, final_responses).await.is_err() {
        tracing::warn!("some clients have not read their final responses");
    }

    driver.borrow_mut().release();
    if let (Ok(()), Some(reason)) = (&stopped, signals.restart_reason())
        && !shutdown_requested
        && !is_removed
        && !shutdown.is_pending().await
    {
        stopped = Err(ServeError::RestartNeeded { reason });
    }
    // The process is about to exit, and freeing a large store's tries node by node would take seconds.
    std::mem::forget(driver);
    stopped
}

async fn follow_tuning(driver: SharedDriver, mut tuning: watch::Receiver<Option<Tuning>>) {
    while tuning.changed().await.is_ok() {
        let Some(Tuning { slow_request, repair_rate }) = *tuning.borrow_and_update() else { continue };
        let mut driver = driver.borrow_mut();
        driver.request_metrics.slow_threshold = slow_request;
        driver.frontends.monitor().slow_log.set_threshold(slow_request);
        driver.peer.set_repair_rate(repair_rate);
    }
}

/// Only a warning, since clients that come through a load balancer may never ask for a redirect.
fn warn_if_uncertified(access: &Access, http_address: Option<&str>) {
    if let Some((certificate, address)) = access.frontend_certificate().zip(http_address)
        && !certificate.covers(address)
    {
        tracing::warn!(
            %address,
            "the HTTP listener's certificate does not name its advertised address, so ?redirect to this peer fails; set \
             --http-advertise to one of the certificate's names"
        );
    }
}

/// Starts the frontends. Their first clients wait in the listen backlog until the peer has the links to serve them.
fn start_frontends(
    driver: &SharedDriver,
    frontends: Vec<(ReservedPort, Gateway)>,
    connections_max: usize,
) -> Result<Vec<JoinHandle<()>>, ServeError> {
    let mut frontend_tasks = Vec::new();
    for (reserved, gateway) in frontends {
        let name = gateway.name;
        let address = reserved.address.clone();
        let client = driver.borrow_mut().frontends.register(name);
        let serving = (gateway.serve)(reserved.listen()?, client.clone(), connections_max);

        let driver = driver.clone();
        frontend_tasks.push(spawn_boxed(async move {
            wait_for_first_links(&driver, &client).await;
            serving.await;
        }));
        tracing::info!(door = name, %address, "open");
    }
    Ok(frontend_tasks)
}

async fn wait_for_first_links(driver: &SharedDriver, client: &LocalClient) {
    if !driver.borrow().awaits_majorities() {
        return;
    }

    let now_ms = || driver.borrow().clock.now().monotonic_ms;
    let began_ms = now_ms();
    tokio::select! {
        () = wait_until(|| !driver.borrow().awaits_majorities()) => {}
        () = client.stopping() => {}
    }

    // A client in the backlog may have timed out meanwhile, and written at another peer.
    driver.borrow().peer.interruptions().record_gap(began_ms, now_ms());
}

/// Opens the data directory. Blocking is fine, because nothing is served yet.
fn open_peer(config: &Config, address: String) -> Result<(Peer, Arc<FileDisk>, Clock), ServeError> {
    let disk = Arc::new(FileDisk::open(&config.dir).map_err(|error| match error {
        FileDiskError::Io { error, .. } if is_full(&error) => disk_full(&error),
        error => ServeError::Store { reason: error.to_string() },
    })?);
    data_dir::warn_if_exposed(&config.dir);
    refusal::discard_if_stale(&disk).map_err(OpenError::from).map_err(open_error)?;

    let log = OpenOptions { quarantine: config.quarantine, ..OpenOptions::new(wall_ms(), rand::random()) };
    if let Some(Replacement { member, last, snapshot }) = &config.replace {
        replace(&*disk, &log, (*member, *last), snapshot).map_err(open_error)?;
    }

    let store_options = StoreOptions { sync: config.sync, cache_bytes: config.memory_bytes, log };
    let (mut store, recovery) = Store::open(&*disk, &store_options).map_err(open_error)?;
    refusal::clear(&disk).map_err(OpenError::from).map_err(open_error)?;
    let unload_after_ms = config.unload_after.as_millis() as u64;
    store.set_bounds(StoreBounds { memory_bytes: config.memory_bytes, unload_after_ms, ..StoreBounds::default() });
    if recovery.records > 0 {
        tracing::info!(
            records = recovery.records,
            cut_bytes = recovery.cut_bytes,
            clean = recovery.was_clean,
            images = recovery.has_images,
            "log replay complete"
        );
    }

    let name = config.name.clone();
    let zone = config.zone.clone();
    let weight = config.weight;
    let clock = Clock::start();
    let mut peer = Peer::new(store, PeerConfig { name, address, zone, weight, hedges: config.hedges }, rand::random(), clock.now());
    peer.set_repair_rate(config.repair_rate);
    peer.set_eviction_policy(config.eviction.clone());

    if peer.is_removed() {
        let reason = format!(
            "the peer in {} has left or was removed from its cluster, and serves nothing; to add it again, start it with an empty \
             directory and --join",
            config.dir.display()
        );
        return Err(ServeError::Store { reason });
    }

    warn_if_placed_otherwise(&peer, config);
    Ok((peer, disk, clock))
}

/// The zone and the weight count only when a peer enters its cluster, so a later edit of its options would go unnoticed.
fn warn_if_placed_otherwise(peer: &Peer, config: &Config) {
    let Some(member) = peer.members().iter().find(|known| known.member == peer.store().member()) else { return };
    if member.zone != config.zone || member.weight != config.weight {
        tracing::warn!(
            zone = %member.zone,
            weight = member.weight,
            "the cluster has another zone or weight for this member than its options; change them with `henge cluster set`"
        );
    }
}

/// A full disk is reported as a failure that supervisors retry. Other errors need an operator.
fn open_error(error: impl Into<StoreOpenError>) -> ServeError {
    match error.into() {
        StoreOpenError::Log(OpenError::Disk(error) | OpenError::Recovery(RecoveryError::Disk(error)))
            if error.reason == Reason::Full =>
        {
            disk_full(&error)
        }
        error => ServeError::Store { reason: error.to_string() },
    }
}

fn disk_full(error: &dyn std::fmt::Display) -> ServeError {
    ServeError::Halted { reason: format!("the disk is too full to start ({error}); free some space and start the peer again") }
}

/// Feeds disk completions to the peer.
async fn forward_disk_results(driver: SharedDriver, mut results: UnboundedReceiver<DiskDone>) {
    let mut done = Vec::new();
    while results.recv_many(&mut done, limits::FRAMES_PER_BATCH_MAX).await > 0 {
        let mut driver = driver.borrow_mut();
        for result in done.drain(..) {
            driver.enqueue(Event::Disk(result));
        }
    }
}

/// The flusher task, which also runs the peer's timer. There is no periodic tick, so an idle peer uses no CPU.
async fn run_flusher(driver: SharedDriver) {
    let signals = driver.borrow().signals.clone();
    let clock = driver.borrow().clock.clone();
    // Placeholder deadline, reset when the peer requests a wake-up.
    let sleep = sleep_until(Instant::now() + Duration::from_secs(86_400));
    tokio::pin!(sleep);
    let mut armed = None;

    // The first flush arms the timer. A peer without links or clients gets no input that would cause one.
    signals.request_flush();
    loop {
        let due = tokio::select! {
            biased;
            () = signals.flush_requested() => false,
            () = &mut sleep, if armed.is_some() => true,
        };
        if !due && driver.borrow().has_small_batch() {
            // Yield the CPU so that clients and peers on this machine can add to the batch, whose cost is largely fixed. With an
            // idle core, the yield takes about a microsecond.
            std::thread::yield_now();
            tokio::task::yield_now().await;
        }

        let next = {
            let mut driver = driver.borrow_mut();
            if due {
                armed = None;
                driver.step(Event::Wake);
            }
            driver.flush()
        };

        if let Some(wake) = next
            && armed.is_none_or(|earlier| wake < earlier || due)
        {
            armed = Some(wake);
            sleep.as_mut().reset(clock.instant(wake));
        }
    }
}

/// Bootstraps a single-member cluster, unless the peer is already in a cluster.
fn bootstrap_single_member(driver: &SharedDriver, config: &Config) {
    let mut driver = driver.borrow_mut();
    if !driver.peer.members().is_empty() {
        return;
    }

    let identity = driver.peer.identity();
    let founder = MemberInfo {
        member: identity.member,
        name: identity.name,
        address: identity.address,
        zone: config.zone.clone(),
        weight: config.weight,
    };
    let change = Change::Formed {
        cluster: ClusterId::with_protocol(rand::random(), crate::membership::PROTOCOL),
        secret: rand::random(),
        partitions: limits::PARTITIONS_DEFAULT,
        replicas: limits::REPLICAS_DEFAULT,
        placement_rule: limits::PLACEMENT_RULE,
        founders: vec![founder],
    };

    // No client has this ID, so the response is discarded.
    let from = Origin { client: u64::MAX, request: 0 };
    driver.step(Event::Call { from, call: Call::Request(Request::Form(Form { change })) });
}

/// Sources of shutdown requests.
struct ShutdownSignals {
    terminate: Option<Signal>,
    interrupt: Option<Signal>,
    /// End of standard input, if `stop_at_eof` is set.
    eof: Option<oneshot::Receiver<()>>,
}

impl ShutdownSignals {
    fn listen(config: &Config) -> ShutdownSignals {
        ShutdownSignals {
            terminate: signal(SignalKind::terminate()).ok(),
            interrupt: signal(SignalKind::interrupt()).ok(),
            eof: config.stop_at_eof.then(watch_stdin),
        }
    }

    /// Waits for a shutdown request.
    async fn next(&mut self) {
        tokio::select! {
            () = wait_for_signal(self.terminate.as_mut()) => tracing::info!("SIGTERM: stopping"),
            () = wait_for_signal(self.interrupt.as_mut()) => tracing::info!("SIGINT: stopping"),
            () = wait_for_eof(self.eof.as_mut()) => tracing::info!("standard input closed: stopping"),
        }
    }

    /// Whether a shutdown request is pending.
    async fn is_pending(&mut self) -> bool {
        timeout(Duration::ZERO, self.next()).await.is_ok()
    }
}

async fn wait_for_signal(signal: Option<&mut Signal>) {
    match signal {
        Some(signal) => drop(signal.recv().await),
        None => std::future::pending().await,
    }
}

async fn wait_for_eof(channel: Option<&mut oneshot::Receiver<()>>) {
    match channel {
        Some(channel) => drop(channel.await),
        None => std::future::pending().await,
    }
}

/// Completes at the end of standard input. Uses a detached thread, because the blocking read cannot be cancelled.
fn watch_stdin() -> oneshot::Receiver<()> {
    let (channel, eof) = oneshot::channel();
    std::thread::spawn(move || {
        // A read error counts as end of input.
        let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
        let _ = channel.send(());
    });
    eof
}

/// Timeout for the final writes of a clean shutdown. Past it, the data is as safe as after a crash.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for in-flight requests and locks to finish before the WAL is closed. A request that is cut short has an unknown outcome,
/// and each of two stages waits for the whole queue of a hot key.
pub const DRAIN_TIMEOUT: Duration = Duration::from_millis(3 * limits::REQUEST_DEADLINE_MS);
/// Time for clients to get their last responses and disconnect.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for which a removed peer keeps redirecting its clients, so that they have no write in flight when it exits.
const REDIRECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Polling interval during startup and shutdown.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

pub(super) async fn wait_until(done: impl Fn() -> bool) {
    while !done() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Shuts down cleanly: drains in-flight requests, closes the links and flushes the WAL. Returns an error immediately if the peer
/// has halted.
async fn stop(driver: &SharedDriver) -> Result<(), ServeError> {
    let signals = driver.borrow().signals.clone();
    if let Some(reason) = signals.halted() {
        let reason = if signals.is_stale.get() { format!("{reason}. {}", refusal::BACKUP_WARNING) } else { reason };
        return Err(ServeError::Halted { reason });
    }

    // A command of a frontend can take several calls, which the peer refuses once it drains. An overrun fails only those.
    driver.borrow_mut().drain_frontends();
    let closed = wait_until(|| driver.borrow().frontends.connections().all(|(_, open)| open == 0) || signals.halted().is_some());
    let handover = driver.borrow().frontends.serial_usage().map_or(Duration::ZERO, |_| limits::SERIAL_HANDOVER);
    let _ = timeout(handover + CLOSE_TIMEOUT, closed).await;

    driver.borrow_mut().begin_drain();
    let idle = wait_until(|| driver.borrow().is_idle() || signals.halted().is_some());
    if timeout(DRAIN_TIMEOUT, idle).await.is_err() {
        tracing::warn!("stopping with requests in flight or locks in use; some commands may fail or run unordered");
    }
    driver.borrow_mut().stop();
    let drained = timeout(STOP_TIMEOUT, wait_until(|| driver.borrow().peer.is_drained() || signals.halted().is_some()));
    if drained.await.is_err() {
        tracing::warn!("timed out flushing at shutdown; the next startup will recover from the log");
    }
    if let Some(reason) = signals.halted() {
        return Err(ServeError::Halted { reason });
    }
    driver.borrow_mut().flush();
    tracing::info!("stopped");
    Ok(())
}
