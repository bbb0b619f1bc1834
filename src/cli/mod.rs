//! The command line: one file per command, each with its `Args` and `run`.

pub(crate) mod allocator;
mod backup;
mod bench;
mod cgroup;
mod check;
mod clock;
mod cluster;
mod compat;
mod compatibility;
mod completions;
mod condition;
mod config;
mod del;
mod dotted_key;
mod exit;
mod expire;
mod export;
mod form;
mod r#gen;
mod get;
mod global;
mod health;
mod help;
mod incr;
mod indent;
mod input_file;
mod input_value;
mod key_filter;
mod key_path;
mod layout;
pub(crate) mod load;
pub mod load_input;
pub mod load_lines;
mod logging;
mod options;
mod output;
mod output_file;
mod passwords;
mod patch;
mod patience;
mod private_file;
mod put;
mod query;
mod receipt;
mod reexec;
mod reload;
mod replace;
mod request_flags;
mod restore;
mod ring;
mod round_trips;
mod scan;
mod serial;
mod serve;
mod shared_options;
mod shell;
mod signals;
mod size;
mod status;
mod tally;
mod tls;
mod token;
mod top;
mod transfer;
mod up;
mod update;
mod why;

pub use compat::Global;
pub use exit::Exit;
use global::GlobalArgs;

use clap::{ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand};

/// A leaderless peer-to-peer key-value and document store.
#[derive(Parser)]
#[command(name = "henge", version, about, long_about = None, arg_required_else_help = true)]
pub struct Cli {
    #[command(flatten)]
    global: GlobalArgs,
    #[command(subcommand)]
    command: AnyCommand,
}

// `Command` is public and exhaustive, so new commands go here.
#[derive(Subcommand)]
#[allow(clippy::large_enum_variant, reason = "there is one per process")]
enum AnyCommand {
    #[command(flatten)]
    Original(Command),
    /// Filter a value through a command, with compare-and-swap
    Update(update::Args),
    /// Add, remove and reweight the peers of a running cluster
    Cluster(cluster::Args),
    /// Back up a running cluster, or copies of its data directories
    Backup(backup::Args),
    /// Load a backup into a cluster, or verify it
    Restore(restore::Args),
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

/// The commands of the first release.
#[derive(Subcommand)]
pub enum Command {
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
}

/// Parses the command line, runs the command, prints any error and returns the exit code.
pub fn main() -> u8 {
    // Keep the matches: they record which values came from the environment.
    let parsed = Cli::command().try_get_matches().and_then(|matches| Ok((Cli::from_arg_matches(&matches)?, matches)));
    let (cli, matches) = match parsed {
        Ok(parsed) => parsed,
        Err(error) => {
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

    match runtime.block_on(run(cli, &matches)) {
        Ok(()) => 0,
        Err(exit) => {
            if let Some(message) = exit.message {
                output::eprint_line(format!("henge: {}", passwords::hide(message)));
            }
            exit.code
        }
    }
}

async fn run(cli: Cli, matches: &ArgMatches) -> Result<(), Exit> {
    let global = &cli.global;
    let matches = matches.subcommand().map_or(matches, |(_, matches)| matches);
    let command = match cli.command {
        AnyCommand::Original(command) => command,
        AnyCommand::Update(args) => return update::run(args, global).await,
        AnyCommand::Cluster(args) => return cluster::run(args, global).await,
        AnyCommand::Backup(args) => return backup::run(args, global).await,
        AnyCommand::Restore(args) => return restore::run(args, global).await,
        AnyCommand::Export(args) => return export::run(args, global).await,
        AnyCommand::Top(args) => return output::streaming(top::run(args, global)).await,
        AnyCommand::Token(args) => return token::run(args, global).await,
        AnyCommand::Tls(args) => return tls::run(args, global),
        AnyCommand::Health(args) => return health::run(args, matches, global).await,
    };

    match command {
        Command::Up(args) => up::run(args, matches, global).await,
        Command::Serve(args) => serve::run(args, matches, global).await,
        Command::Config(args) => config::run(args, matches, global).await,
        Command::Check(args) => check::run(args, global).await,
        Command::Form(args) => form::run(args, global).await,
        Command::Put(args) => put::run(args, global).await,
        Command::Get(args) => get::run(args, global).await,
        Command::Query(args) => query::run(args, global).await,
        Command::Why(args) => why::run(args, global).await,
        Command::Patch(args) => patch::run(args, global).await,
        Command::Del(args) => del::run(args, global).await,
        Command::Incr(args) => incr::run(args, global).await,
        Command::Expire(args) => expire::run(args, global).await,
        Command::Scan(args) => output::streaming(scan::run(args, global)).await,
        Command::Status(args) => status::run(args, global).await,
        Command::Ring(args) => ring::run(args, global).await,
        Command::Load(args) => load::run(args, global).await,
        Command::Shell(args) => output::streaming(shell::run(args, global)).await,
        Command::Bench(args) => bench::run(args, global).await,
        Command::Gen(args) => r#gen::run(&args).map_err(Exit::from),
        Command::Completions(args) => completions::run(&args),
    }
}
