//! Server startup, event loop and shutdown.

use super::clock::{Clock, wall_ms};
use super::config::{Config, Replacement, ServeError, ServeOptions};
use super::disk::DiskThreads;
use super::driver::{Core, SharedCore, Signals, share_of_buffers};
use super::fd_limit::connections;
use super::file_disk::{FileDisk, FileDiskError, is_full};
use super::handshake::Credentials;
use super::links::keep_links;
use super::listener::{Reserved, accept_all, reserve, reserve_door};
use super::local_client::{Gateway, doors, serve_doors};
use super::metrics::Timing;
use super::seeds::spawn_seed_dialers;
use super::{check, data_dir, refusal};
use crate::limits;
use crate::message::{Form, Request};
use crate::peer::{Input, Origin, Peer, PeerConfig};
use crate::ring::{Change, ClusterId, Founder};
use crate::storage::{
    DiskDone, OpenError, OpenOptions, Reason, RecoveryError, Store, StoreBounds, StoreOpenError, StoreOptions, replace,
};
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, LocalSet, spawn_local};
use tokio::time::{Instant, sleep_until, timeout};

/// Runs a peer and the given frontends until SIGTERM, SIGINT or, if configured, the end of standard input. Calls `ready` once the
/// WAL is replayed and connections are accepted.
///
/// Requires a tokio runtime on the current thread with time, I/O and signals enabled.
///
/// # Errors
/// Fails if startup fails, if the peer halts to protect data, or if it needs a restart in a new process
/// ([`ServeError::StartAnew`]).
pub async fn serve(config: Config, gateways: Vec<Gateway>, ready: impl FnOnce()) -> Result<(), ServeError> {
    serve_with(config, ServeOptions::default(), gateways, ready).await
}

/// Like [`serve`], with optional settings.
pub async fn serve_with(
    config: Config,
    options: ServeOptions,
    gateways: Vec<Gateway>,
    ready: impl FnOnce(),
) -> Result<(), ServeError> {
    LocalSet::new().run_until(serve_here(config, options, gateways, ready)).await
}

async fn serve_here(config: Config, options: ServeOptions, gateways: Vec<Gateway>, ready: impl FnOnce()) -> Result<(), ServeError> {
    let mut calls_to_stop = CallsToStop::listen(&config);
    check(&config, &gateways).await?;
    let connections = connections(gateways.len());
    let reserved = reserve(&config).await?;
    let mut reserved_doors = Vec::new();
    for gateway in gateways {
        reserved_doors.push((reserve_door(&gateway).await?, gateway));
    }
    let address = reserved.address.clone();
    let (peer, disk, clock) = open_peer(&config, address.clone())?;
    let listener = reserved.listen()?;
    let kept = disk.clone();
    let (threads, results) = DiskThreads::start(disk).map_err(|error| ServeError::Threads { reason: error.to_string() })?;
    let signals = Rc::new(Signals::default());
    let introduction = peer.introduction();
    let (calls, side) = doors(share_of_buffers(config.memory_bytes) / 2);
    let timing = Timing::new(config.slow_request);
    let core = Rc::new(RefCell::new(Core::new(peer, clock, threads, signals.clone(), side, timing)));
    let own = Credentials { secret: config.secret.clone() };
    spawn_local(take_results(core.clone(), results));
    spawn_local(flush_behind(core.clone()));
    if config.found {
        found_alone(&core, &config);
    }
    spawn_seed_dialers(&core, &own, &options.seeds);
    spawn_local(keep_links(core.clone(), own.clone()));
    let accepting = spawn_local(accept_all(core.clone(), listener, own, connections.own));
    spawn_local(serve_doors(core.clone(), calls));
    let serving = open_doors(&core, reserved_doors, connections.each_gateway)?;
    tracing::info!(name = %config.name, %address, member = %introduction.member, start = introduction.start.0, dir = %config.dir.display(), "ready");
    ready();
    let is_called = tokio::select! {
        () = signals.stop.notified() => false,
        () = calls_to_stop.next() => true,
    };
    if signals.is_copy.get()
        && let Some(reason) = signals.halted()
        && let Err(error) = refusal::record(&kept, &reason)
    {
        tracing::error!(%error, "cannot record that the other peers refused this data directory");
    }
    drop(kept);
    accepting.abort();
    let mut stopped = stop(&core).await;
    let last_answers = async {
        for gateway in serving {
            // A task that panicked also counts as finished.
            let _ = gateway.await;
        }
    };
    if timeout(FINISH_DEADLINE, last_answers).await.is_err() {
        tracing::warn!("some clients have not read their final responses");
    }
    core.borrow_mut().let_go();
    if let (Ok(()), Some(reason)) = (&stopped, signals.again())
        && !is_called
        && !calls_to_stop.has_one().await
    {
        stopped = Err(ServeError::StartAnew { reason });
    }
    // The process is about to exit, and freeing a large store's tries node by node would take seconds.
    std::mem::forget(core);
    stopped
}

/// Starts the HTTP and RESP frontends.
fn open_doors(
    core: &SharedCore,
    doors: Vec<(Reserved, Gateway)>,
    connections_max: usize,
) -> Result<Vec<JoinHandle<()>>, ServeError> {
    let mut serving = Vec::new();
    for (reserved, gateway) in doors {
        let (name, address) = (gateway.name, reserved.address.clone());
        let door = core.borrow_mut().doors.door(name);
        serving.push(spawn_local((gateway.serve)(reserved.listen()?, door, connections_max)));
        tracing::info!(door = name, %address, "open");
    }
    Ok(serving)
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
    if let Some(Replacement { member, last, changes }) = &config.replace {
        replace(&*disk, &log, (*member, *last), changes).map_err(open_error)?;
    }
    let options = StoreOptions { sync: config.sync, cache_bytes: config.memory_bytes, log };
    let (mut store, found) = Store::open(&*disk, &options).map_err(open_error)?;
    refusal::clear(&disk).map_err(OpenError::from).map_err(open_error)?;
    let unload_after_ms = config.unload_after.as_millis() as u64;
    store.set_bounds(StoreBounds { memory_bytes: config.memory_bytes, unload_after_ms, ..StoreBounds::default() });
    if found.records > 0 {
        tracing::info!(
            records = found.records,
            cut_bytes = found.cut_bytes,
            clean = found.was_clean,
            images = found.has_images,
            "log replay complete"
        );
    }
    let (name, zone, weight) = (config.name.clone(), config.zone.clone(), config.weight);
    let clock = Clock::start();
    let peer = Peer::new(store, PeerConfig { name, address, zone, weight, hedges: config.hedges }, rand::random(), clock.now());
    Ok((peer, disk, clock))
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
async fn take_results(core: SharedCore, mut results: UnboundedReceiver<DiskDone>) {
    let mut done = Vec::new();
    while results.recv_many(&mut done, limits::FRAMES_PER_TURN_MAX).await > 0 {
        let mut core = core.borrow_mut();
        done.drain(..).for_each(|result| core.done(result));
    }
}

/// The flusher task, which also runs the peer's timer. There is no periodic tick, so an idle peer uses no CPU.
async fn flush_behind(core: SharedCore) {
    let (signals, clock) = (core.borrow().signals.clone(), core.borrow().clock.clone());
    // Placeholder deadline, reset when the peer requests a wake-up.
    let sleep = sleep_until(Instant::now() + Duration::from_secs(86_400));
    tokio::pin!(sleep);
    let mut armed = None;
    // The first flush arms the timer. A peer without links or clients gets no input that would cause one.
    signals.want_flush();
    loop {
        let due = tokio::select! {
            biased;
            () = signals.flush_wanted() => false,
            () = &mut sleep, if armed.is_some() => true,
        };
        if !due && core.borrow().has_few_inputs() {
            // Yield the CPU so that clients and peers on this machine can add to the batch, whose cost is largely fixed. With an
            // idle core, the yield takes about a microsecond.
            std::thread::yield_now();
            tokio::task::yield_now().await;
        }
        let next = {
            let mut core = core.borrow_mut();
            if due {
                armed = None;
                core.step(Input::Wake);
            }
            core.flush()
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
fn found_alone(core: &SharedCore, config: &Config) {
    let mut core = core.borrow_mut();
    if !core.peer.founders().is_empty() {
        return;
    }
    let introduction = core.peer.introduction();
    let founder = Founder {
        member: introduction.member,
        name: introduction.name,
        address: introduction.address,
        zone: config.zone.clone(),
        weight: config.weight,
    };
    let change = Change::Formed {
        cluster: ClusterId(rand::random()),
        secret: rand::random(),
        partitions: limits::PARTITIONS_DEFAULT,
        replicas: limits::REPLICAS_DEFAULT,
        placement_rule: limits::PLACEMENT_RULE,
        founders: vec![founder],
    };
    // No client has this ID, so the response is discarded.
    let from = Origin { client: u64::MAX, request: 0 };
    core.step(Input::Request { from, request: Request::Form(Form { change }) });
}

/// Sources of shutdown requests.
struct CallsToStop {
    terminate: Option<Signal>,
    interrupt: Option<Signal>,
    /// End of standard input, if `stop_at_eof` is set.
    end: Option<oneshot::Receiver<()>>,
}

impl CallsToStop {
    fn listen(config: &Config) -> CallsToStop {
        CallsToStop {
            terminate: signal(SignalKind::terminate()).ok(),
            interrupt: signal(SignalKind::interrupt()).ok(),
            end: config.stop_at_eof.then(end_of_input),
        }
    }

    /// Waits for a shutdown request.
    async fn next(&mut self) {
        tokio::select! {
            () = received(self.terminate.as_mut()) => tracing::info!("SIGTERM: stopping"),
            () = received(self.interrupt.as_mut()) => tracing::info!("SIGINT: stopping"),
            () = ended_input(self.end.as_mut()) => tracing::info!("standard input closed: stopping"),
        }
    }

    /// Whether a shutdown request is pending.
    async fn has_one(&mut self) -> bool {
        timeout(Duration::ZERO, self.next()).await.is_ok()
    }
}

async fn received(signal: Option<&mut Signal>) {
    match signal {
        Some(signal) => drop(signal.recv().await),
        None => std::future::pending().await,
    }
}

async fn ended_input(ended: Option<&mut oneshot::Receiver<()>>) {
    match ended {
        Some(ended) => drop(ended.await),
        None => std::future::pending().await,
    }
}

/// Completes at the end of standard input. Uses a detached thread, because the blocking read cannot be cancelled.
fn end_of_input() -> oneshot::Receiver<()> {
    let (ended, end) = oneshot::channel();
    std::thread::spawn(move || {
        // A read error counts as end of input.
        let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
        let _ = ended.send(());
    });
    end
}

/// Timeout for the final writes of a clean shutdown. Past it, the data is as safe as after a crash.
const STOP_DEADLINE: Duration = Duration::from_secs(10);
/// Time for in-flight requests to finish before the WAL is closed.
const FINISH_DEADLINE: Duration = Duration::from_secs(2);
/// Polling interval during shutdown.
const STOP_LOOK: Duration = Duration::from_millis(5);

async fn wait_until(done: impl Fn() -> bool) {
    while !done() {
        tokio::time::sleep(STOP_LOOK).await;
    }
}

/// Shuts down cleanly: drains in-flight requests, closes the links and flushes the WAL. Returns an error immediately if the peer
/// has halted.
async fn stop(core: &SharedCore) -> Result<(), ServeError> {
    let signals = core.borrow().signals.clone();
    if let Some(reason) = signals.halted() {
        let reason = if signals.is_copy.get() { format!("{reason}. {}", refusal::BACKUP_WARNING) } else { reason };
        return Err(ServeError::Halted { reason });
    }
    core.borrow_mut().finish();
    let quiet = wait_until(|| core.borrow().is_quiet() || signals.halted().is_some());
    if timeout(FINISH_DEADLINE, quiet).await.is_err() {
        tracing::warn!("stopping with requests in flight; their clients will retry");
    }
    core.borrow_mut().stop();
    let drained = timeout(STOP_DEADLINE, wait_until(|| core.borrow().peer.is_drained() || signals.halted().is_some()));
    if drained.await.is_err() {
        tracing::warn!("timed out flushing at shutdown; the next startup will recover from the log");
    }
    if let Some(reason) = signals.halted() {
        return Err(ServeError::Halted { reason });
    }
    core.borrow_mut().flush();
    tracing::info!("stopped");
    Ok(())
}
