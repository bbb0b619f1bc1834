//! Signal handling of `serve`, `up` and `watch --exec`. Other commands keep the default actions.

use super::Exit;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;

/// Survives the signals that terminals, supervisors and log rotation send to daemons, and passes the name of each to `handle`.
pub(super) fn on_reload_signals(handle: impl Fn(&'static str) + Clone + Send + 'static) -> Result<(), Exit> {
    let kinds =
        [("SIGHUP", SignalKind::hangup()), ("SIGUSR1", SignalKind::user_defined1()), ("SIGUSR2", SignalKind::user_defined2())];
    for (name, kind) in kinds {
        let mut signal = signal(kind).map_err(failed)?;
        let handle = handle.clone();
        tokio::spawn(async move {
            while signal.recv().await.is_some() {
                handle(name);
            }
        });
    }
    Ok(())
}

/// The message for a signal that has no effect.
pub(super) fn ignored(signal: &str) -> String {
    format!("{signal} ignored: there is nothing for it to reload; send SIGTERM to stop")
}

/// SIGTERM and SIGINT.
pub(super) struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
}

impl StopSignals {
    pub(super) fn install() -> Result<StopSignals, Exit> {
        let install = |kind| signal(kind).map_err(failed);
        Ok(StopSignals { terminate: install(SignalKind::terminate())?, interrupt: install(SignalKind::interrupt())? })
    }

    /// Waits for either signal and returns its name.
    pub(super) async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }
}

/// Until this is dropped, SIGTERM and SIGINT end the process at once with exit code 0.
///
/// Recovery blocks the event loop, possibly for minutes, and is safe to interrupt, so another thread watches. The default action
/// would not do: it does not apply to PID 1 of a container.
pub(super) struct StartupGuard {
    _disarm: oneshot::Sender<()>,
}

impl StartupGuard {
    pub(super) fn arm() -> Result<StartupGuard, Exit> {
        let mut signals = StopSignals::install()?;
        let (_disarm, disarmed) = oneshot::channel();
        let watch = async move {
            tokio::select! {
                biased;
                _ = disarmed => {}
                name = signals.next() => {
                    tracing::info!("{name} during startup: exiting");
                    std::process::exit(0)
                }
            }
        };

        // Without this runtime, the server handles the signal once recovery has finished.
        let run = || tokio::runtime::Builder::new_current_thread().enable_io().build().map(|runtime| runtime.block_on(watch));
        std::thread::Builder::new().name("henge-startup".into()).spawn(run).map_err(failed)?;
        Ok(StartupGuard { _disarm })
    }
}

fn failed(error: std::io::Error) -> Exit {
    Exit::new(Exit::UNAVAILABLE, format!("cannot install signal handlers: {error}"))
}
