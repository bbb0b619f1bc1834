//! `henge query`: reads a document path.

use super::dotted_key::{self, Access};
use super::get::{self, ReadCommand};
use super::key_path::{Database, KeyPath};
use super::request_flags::ReadFlags;
use super::{Exit, GlobalArgs};
use crate::client::Client;
use std::path::PathBuf;

/// The flags of `henge query`.
#[derive(clap::Args, Clone, Debug)]
#[command(after_help = "In KEY.path the key ends at the first dot; write \\. for a literal dot in a key or name, \\\\ for a \
                  backslash and \\e for an empty name. If PATH is a separate argument, KEY is taken literally. Within an \
                  array, a path segment is a zero-based index: ada.tags.0.")]
pub struct Args {
    /// KEY.path.to.leaf, or KEY
    #[arg(value_name = "KEY.path")]
    key: String,
    /// Document path, if not given as KEY.path
    path: Option<String>,
    /// Write only the value to this file
    #[arg(short, long, value_name = "FILE", help_heading = "Output")]
    output: Option<PathBuf>,
    /// Order the read with conditional writes; needs a majority of the key's owners
    #[arg(long, conflicts_with_all = ["r", "context", "print_context"], help_heading = "Request")]
    linearizable: bool,
    #[command(flatten)]
    flags: ReadFlags,
    #[command(flatten)]
    db: Database,
}

/// Connects and reads.
pub async fn run(args: Args, global: &GlobalArgs) -> Result<(), Exit> {
    // Validate the path and the context before connecting.
    command(&args)?.flags.read_of(Default::default())?;
    run_with_client(args, &global.connect().await?, global.json).await
}

/// Runs the command with an existing client.
pub(super) async fn run_with_client(args: Args, client: &Client, json: bool) -> Result<(), Exit> {
    if args.path.is_none() {
        dotted_key::check(args.db, &args.key, Access::Read, client).await?;
    }
    get::read(command(&args)?, client, json).await
}

fn command(args: &Args) -> Result<ReadCommand<'_>, Exit> {
    let KeyPath { key, path } = KeyPath::parse(args.db, &args.key, args.path.as_deref())?;
    Ok(ReadCommand { key, path, output: args.output.clone(), etag: false, linearizable: args.linearizable, flags: &args.flags })
}
