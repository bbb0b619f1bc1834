//! `henge del`: deletes a key or a document path.

use super::condition::ConditionFlags;
use super::dotted_key::{self, Access};
use super::key_path::{Database, KeyPath};
use super::request_flags::WriteFlags;
use super::{Exit, GlobalArgs, output};
use crate::client::Client;
use crate::ops::{Change, Write};

/// The flags of `henge del`.
#[derive(clap::Args, Clone, Debug)]
#[command(
    after_help = "In KEY.path the key ends at the first dot; write \\. for a literal dot: `del www\\.example\\.org` deletes \
                  a whole key. If PATH is a separate argument, KEY is taken literally and an empty PATH means the whole key. \
                  `del ada.tags.0` deletes the first element of an array. Deleting a missing key or path succeeds, but an \
                  invalid array index is an error."
)]
pub struct Args {
    /// KEY, or KEY.path
    #[arg(value_name = "KEY[.path]")]
    key: String,
    /// Document path, if not given as KEY.path; '' for the whole key
    path: Option<String>,
    #[command(flatten)]
    condition: ConditionFlags,
    #[command(flatten)]
    flags: WriteFlags,
    #[command(flatten)]
    db: Database,
}

/// Connects and deletes.
pub async fn run(args: Args, global: &GlobalArgs) -> Result<(), Exit> {
    let delete = request(&args)?;
    write(delete, &args, &global.connect().await?, global.json).await
}

/// Runs the command with an existing client.
pub(super) async fn run_with_client(args: Args, client: &Client, json: bool) -> Result<(), Exit> {
    write(request(&args)?, &args, client, json).await
}

async fn write(delete: Write, args: &Args, client: &Client, json: bool) -> Result<(), Exit> {
    if args.path.is_none() {
        dotted_key::check(args.db, &args.key, Access::Existing, client).await?;
    }
    let Some(receipt) = args.condition.write("deleted", delete, &args.flags, client, json).await? else { return Ok(()) };

    // `del a b` removes two keys in Redis.
    if let Some(path) = &args.path
        && !path.is_empty()
        && receipt.covered.is_empty()
    {
        output::eprint_line(format!(
            "warning: nothing was deleted at path {path} of key {}; del takes one key at a time",
            args.key
        ));
    }
    Ok(())
}

fn request(args: &Args) -> Result<Write, Exit> {
    let KeyPath { key, path } = KeyPath::parse(args.db, &args.key, args.path.as_deref())?;
    Ok(Write { key, change: Change::Delete { path }, options: args.flags.options(None)? })
}
