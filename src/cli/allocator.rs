//! Keeps the allocator from holding more free memory than a small `--memory` leaves for it.

use super::options::EffectiveOptions;
use super::reexec::Reexec;
use super::{Cli, Command};
use crate::limits::{SMALL_MEMORY_BYTES, purge_delay_ms};
use clap::{CommandFactory, FromArgMatches};
use std::env;

/// How long mimalloc keeps freed pages, in milliseconds. It reads this variable only when the process starts.
const PURGE_DELAY: &str = "MIMALLOC_PURGE_DELAY";

/// Starts the process of `henge serve` over with a short purge delay, if its `--memory` is small. Call this before anything else.
pub fn shorten_purge_delay() {
    if env::var_os(PURGE_DELAY).is_none()
        && let Some(delay_ms) = memory_of_peer().and_then(purge_delay_ms)
    {
        Reexec::prepare().exec_with(PURGE_DELAY, &delay_ms.to_string());
    }
}

/// `None` for another command, and for invalid options, which the command itself reports.
fn memory_of_peer() -> Option<u64> {
    // Other commands should not pay for a second parse.
    if !env::args_os().any(|argument| argument == "serve") {
        return None;
    }

    let matches = Cli::command().try_get_matches().ok()?;
    let cli = Cli::from_arg_matches(&matches).ok()?;
    let Command::Serve(args) = cli.command else { return None };
    let config = args.config.as_deref();
    if config.is_some_and(|path| !path.is_file()) {
        // A pipe can be read only once.
        return None;
    }

    let (_, matches) = matches.subcommand()?;
    EffectiveOptions::resolve(args.options, &cli.global, matches, config).ok()?.options.memory
}

/// Turns transparent huge pages off for a small `--memory`. The allocator asks for them, and those that are partly used keep some
/// 25 MiB resident that no account shows.
#[cfg(target_os = "linux")]
pub(super) fn choose_page_size(memory_bytes: usize) {
    if (memory_bytes as u64) < SMALL_MEMORY_BYTES
        && let Err(error) = rustix::thread::disable_transparent_huge_pages(true)
    {
        tracing::debug!(%error, "cannot turn huge pages off");
    }
}
