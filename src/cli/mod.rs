//! The command line: one file per command, each with its `Args` and `run`.

mod allocator;
mod backup;
mod bench;
mod build_profile;
mod cgroup;
mod check;
mod clock;
mod cluster;
mod completions;
mod condition;
mod config;
mod confirm;
mod del;
mod del_prefix;
mod directory;
mod dotted_key;
mod eviction;
mod exit;
mod expire;
mod export;
mod follow;
mod form;
mod r#gen;
mod get;
mod global;
mod health;
mod help;
mod history;
mod incr;
mod input_file;
mod input_value;
mod key_filter;
mod key_path;
mod layout;
mod libraries;
pub(crate) mod load;
pub mod load_input;
mod load_lines;
mod locked_file;
mod logging;
mod mirror;
mod options;
mod outage;
mod output;
mod output_file;
mod passwords;
mod patch;
mod patience;
mod point_in_time;
mod private_file;
mod put;
mod query;
mod read_ahead;
mod receipt;
pub(crate) mod redis_reply;
mod reexec;
mod reload;
mod replace;
mod request_flags;
mod restore;
mod ring;
mod round_trips;
mod scan;
mod serial;
mod serial_capacity;
mod serial_keys;
mod serve;
mod shared_hosts;
mod shared_options;
mod shell;
mod signals;
mod size;
mod status;
mod synonyms;
mod tally;
mod tilde;
mod tls;
mod token;
mod top;
mod transfer;
mod up;
mod update;
mod watch;
mod why;

pub use exit::Exit;
use global::GlobalArgs;

use clap::{ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand};
use futures_util::future::LocalBoxFuture;

/// A leaderless peer-to-peer key-value and document store.
#[derive(Parser)]
#[command(name = "henge", version, about, long_about = None, arg_required_else_help = true)]
pub struct Cli {
    #[command(flatten)]
    global: GlobalArgs,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
#[allow(clippy::large_enum_variant, reason = "there is one per process")]
enum Command {
    /// Start a local cluster
    Up(up::Args),
    /// Run one peer
    Serve(serve::Args),
    /// Show a peer's effective options and their sources, or validate a configuration file
    Config(config::Args),
    /// Check a stopped peer's data directory for corruption
    Check(check::Args),
    /// Bootstrap a cluster from running peers
    Form(form::Args),
    /// Write a value: JSON becomes a document, other text a string
    Put(put::Args),
    /// Read a value
    Get(get::Args),
    /// Read a document path
    Query(query::Args),
    /// Explain a read: each replica's versions and how they resolve
    Why(why::Args),
    /// Update part of a document
    Patch(patch::Args),
    /// Delete a key or a document path
    Del(del::Args),
    /// Increment a counter and print its value
    Incr(incr::Args),
    /// Set or clear a key's TTL
    Expire(expire::Args),
    /// List keys by prefix, in order
    Scan(scan::Args),
    /// Show the status of every member
    Status(status::Args),
    /// Show members and partition ownership
    Ring(ring::Args),
    /// Bulk-load records from JSON Lines, a JSON array, CSV, TSV, or from Redis
    Load(load::Args),
    /// Start an interactive shell
    Shell(shell::Args),
    /// Measure throughput and latency
    Bench(bench::Args),
    /// Generate random nested records for `load`
    Gen(r#gen::Args),
    /// Print a shell completion script
    Completions(completions::Args),
    /// Filter a value through a command, with compare-and-swap
    Update(update::Args),
    /// Print the keys under a prefix and then their changes, as JSON Lines
    Watch(watch::Args),
    /// Add, remove and reweight the peers of a running cluster
    Cluster(cluster::Args),
    /// Back up a running cluster, or copies of its data directories
    Backup(backup::Args),
    /// Load a backup into a cluster, undo a period of writes, or verify a backup
    Restore(restore::Args),
    /// Show each state of a key that a continuous backup has recorded
    History(history::Args),
    /// Keep another cluster equal to this one
    Mirror(mirror::Args),
    /// Write keys and values as JSON Lines, which `load` reads back
    Export(export::Args),
    /// Show the busiest keys, tokens and clients, the largest keys and the slow commands
    Top(top::Args),
    /// Create, list and revoke access tokens
    Token(token::Args),
    /// Make a CA and certificates for peers
    Tls(tls::Args),
    /// Check that the peer on this machine responds; takes the options of `serve`
    Health(health::Args),
}

/// Parses the command line, runs the command, prints any error and returns the exit code.
pub fn main() -> u8 {
    // Keep the matches: they record which values came from the environment.
    let parsed = Cli::command().try_get_matches().and_then(|matches| Ok((Cli::from_arg_matches(&matches)?, matches)));
    let (cli, matches) = match parsed {
        Ok(parsed) => parsed,
        Err(mut error) => {
            synonyms::suggest(&mut error, std::env::args_os());
            help::print(&error);
            return if error.use_stderr() { Exit::USAGE } else { 0 };
        }
    };

    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            output::eprint_line(format!("henge: cannot start the async runtime: {error}"));
            return Exit::UNAVAILABLE;
        }
    };

    match tilde::check_arguments(&matches).and_then(|()| runtime.block_on(dispatch(cli.command, &cli.global, &matches))) {
        Ok(()) => 0,
        Err(exit) => {
            if let Some(message) = exit.message {
                output::eprint_line(format!("henge: {}", passwords::hide(message)));
            }
            exit.code
        }
    }
}

/// The futures are boxed, so that the compiler does not inline all commands into one function, which is slow to optimize.
fn dispatch<'a>(command: Command, global: &'a GlobalArgs, matches: &'a ArgMatches) -> LocalBoxFuture<'a, Result<(), Exit>> {
    let matches = matches.subcommand().map_or(matches, |(_, matches)| matches);
    match command {
        Command::Up(args) => Box::pin(up::run(args, matches, global)),
        Command::Serve(args) => Box::pin(serve::run(args, matches, global)),
        Command::Config(args) => Box::pin(config::run(args, matches, global)),
        Command::Check(args) => Box::pin(check::run(args, global)),
        Command::Form(args) => Box::pin(form::run(args, global)),
        Command::Put(args) => Box::pin(put::run(args, global)),
        Command::Get(args) => Box::pin(get::run(args, global)),
        Command::Query(args) => Box::pin(query::run(args, global)),
        Command::Why(args) => Box::pin(why::run(args, global)),
        Command::Patch(args) => Box::pin(patch::run(args, global)),
        Command::Del(args) => Box::pin(del::run(args, global)),
        Command::Incr(args) => Box::pin(incr::run(args, global)),
        Command::Expire(args) => Box::pin(expire::run(args, global)),
        Command::Scan(args) => Box::pin(output::streaming(scan::run(args, global))),
        Command::Status(args) => Box::pin(status::run(args, global)),
        Command::Ring(args) => Box::pin(ring::run(args, global)),
        Command::Load(args) => Box::pin(load::run(args, global)),
        Command::Shell(args) => Box::pin(output::streaming(shell::run(args, global))),
        Command::Bench(args) => Box::pin(bench::run(args, global)),
        Command::Gen(args) => Box::pin(async move { r#gen::run(&args).map_err(Exit::from) }),
        Command::Completions(args) => Box::pin(async move { completions::run(&args) }),
        Command::Update(args) => Box::pin(update::run(args, global)),
        Command::Watch(args) => Box::pin(output::streaming(watch::run(args, global))),
        Command::Cluster(args) => Box::pin(cluster::run(args, global)),
        Command::Backup(args) => Box::pin(backup::run(args, global)),
        Command::Restore(args) => Box::pin(restore::run(args, global)),
        Command::History(args) => Box::pin(output::streaming(async move { history::run(&args, global) })),
        Command::Mirror(args) => Box::pin(mirror::run(args, global)),
        Command::Export(args) => Box::pin(export::run(args, global)),
        Command::Top(args) => Box::pin(output::streaming(top::run(args, global))),
        Command::Token(args) => Box::pin(token::run(args, global)),
        Command::Tls(args) => Box::pin(async move { tls::run(args, global) }),
        Command::Health(args) => Box::pin(health::run(args, matches, global)),
    }
}
