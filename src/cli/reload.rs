//! Reloads the certificates and the configuration file of `henge serve`, on SIGHUP.

use super::logging::LogFilter;
use super::options::{EffectiveOptions, PeerOptions};
use super::serve::{log_filter, prepare};
use super::signals::ignored;
use super::{Exit, GlobalArgs};
use crate::server::{FrontendTls, ServerTls, Tuning, check};
use clap::ArgMatches;
use std::path::PathBuf;
use tokio::sync::watch;
use tracing::level_filters::LevelFilter;

/// The options that a running peer can change.
const RELOADABLE: [&str; 3] = ["log-filter", "repair-rate", "slow-ms"];

/// The sources of a peer's options.
pub(super) struct Sources {
    /// Flags and variables.
    pub arguments: PeerOptions,
    pub global: GlobalArgs,
    pub matches: ArgMatches,
    pub file: Option<PathBuf>,
}

pub(super) struct Reloader {
    pub sources: Sources,
    /// The options that are in effect.
    pub current: PeerOptions,
    pub tls: Option<ServerTls>,
    pub frontend_tls: Option<FrontendTls>,
    pub log_filter: LogFilter,
    pub tuning: watch::Sender<Option<Tuning>>,
}

impl Sources {
    pub fn resolve(&self) -> Result<PeerOptions, Exit> {
        let effective = EffectiveOptions::resolve(self.arguments.clone(), &self.global, &self.matches, self.file.as_deref())?;
        Ok(effective.options)
    }
}

impl Reloader {
    pub async fn reload(&mut self) {
        let peer = self.tls.as_ref().map(ServerTls::reload);
        let frontend = self.frontend_tls.as_ref().map(FrontendTls::reload);
        if peer.is_none() && frontend.is_none() && self.sources.file.is_none() {
            tracing::info!("{}", ignored("SIGHUP"));
        }

        for (files, outcome) in [("the TLS files", peer), ("the frontends' TLS files", frontend)] {
            match outcome {
                Some(Ok(())) => tracing::info!("SIGHUP: reloaded {files}"),
                Some(Err(error)) => tracing::error!(%error, "SIGHUP: cannot reload {files}; the previous ones stay in use"),
                None => {}
            }
        }

        if self.sources.file.is_some()
            && let Err(exit) = self.reload_options().await
        {
            tracing::error!(error = %exit.message.unwrap_or_default(), "SIGHUP: cannot use the configuration; no option has changed");
        }
    }

    async fn reload_options(&mut self) -> Result<(), Exit> {
        let wanted = self.sources.resolve()?;
        let (config, gateways) = prepare(&wanted)?;
        check(&config, &gateways).await.map_err(|error| Exit::new(Exit::USAGE, error.to_string()))?;
        let filter = log_filter(&wanted)?;
        check_levels(wanted.log_filter.as_deref().unwrap_or_default())?;

        let (applied, pending): (Vec<_>, Vec<_>) =
            self.current.differences(&wanted)?.into_iter().partition(|name| RELOADABLE.contains(&name.as_str()));

        // The new filter may hide these events.
        if applied.is_empty() {
            tracing::info!("SIGHUP: read the configuration file; no reloadable option has changed");
        } else {
            tracing::warn!(options = %applied.join(","), "SIGHUP: applied changed options");
        }
        if !pending.is_empty() {
            tracing::warn!(options = %pending.join(","), "SIGHUP: some changed options need a restart");
        }

        self.log_filter.set(filter);
        self.tuning.send_replace(Some(Tuning { slow_request: config.slow_request, repair_rate: config.repair_rate }));
        let PeerOptions { log_filter, repair_rate, slow_ms, .. } = wanted;
        self.current = PeerOptions { log_filter, repair_rate, slow_ms, ..self.current.clone() };
        Ok(())
    }
}

/// A misspelled level would be taken for the name of a module, and silence the whole log.
fn check_levels(filter: &str) -> Result<(), Exit> {
    let is_known = |part: &&str| part.contains('=') || part.starts_with("henge") || part.parse::<LevelFilter>().is_ok();
    match filter.split(',').find(|part| !is_known(part)) {
        Some(word) => {
            Err(Exit::new(Exit::USAGE, format!("invalid log-filter {word:?}: use error, warn, info, debug or MODULE=LEVEL")))
        }
        None => Ok(()),
    }
}
