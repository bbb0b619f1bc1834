//! `henge del`: deletes a key, a document path, or all keys with a prefix.

use super::condition::ConditionFlags;
use super::del_prefix::Deletion;
use super::dotted_key::{self, Access};
use super::key_path::{Database, KeyPath};
use super::request_flags::WriteFlags;
use super::{Exit, GlobalArgs};
use crate::client::Client;
use crate::ops::{Change, Write};

/// The flags of `henge del`.
#[derive(clap::Args, Clone, Debug)]
#[command(
    after_help = "In KEY.path the key ends at the first dot; write \\. for a literal dot: `del www\\.example\\.org` deletes \
                  a whole key. If PATH is a separate argument, KEY is taken literally and an empty PATH means the whole key. \
                  `del ada.tags.0` deletes the first element of an array. Deleting a missing key or path succeeds, but an \
                  invalid array index is an error.\n\n\
                  --prefix and --all count the keys and ask first. They spare S3 buckets and are not atomic, so stop the writers \
                  of those keys, and repeat the command if it is interrupted.",
    group = clap::ArgGroup::new("many").conflicts_with_all(["key", "condition", "w", "context", "print_context", "verbose"])
)]
pub struct Args {
    /// KEY, or KEY.path
    #[arg(value_name = "KEY[.path]", required_unless_present = "many")]
    key: Option<String>,
    /// Document path, if not given as KEY.path; '' for the whole key
    path: Option<String>,
    /// Delete all keys that begin with this text
    #[arg(long, group = "many")]
    prefix: Option<String>,
    /// Delete all keys of the database
    #[arg(long, group = "many")]
    all: bool,
    /// Do not count the keys or ask
    #[arg(short, long, requires = "many")]
    yes: bool,
    #[command(flatten)]
    condition: ConditionFlags,
    #[command(flatten)]
    flags: WriteFlags,
    #[command(flatten)]
    db: Database,
}

/// Connects and deletes.
pub async fn run(args: Args, global: &GlobalArgs) -> Result<(), Exit> {
    let target = target(&args)?;
    delete(target, &args, &global.connect().await?, global.json).await
}

/// Runs the command with an existing client.
pub(super) async fn run_with_client(args: Args, client: &Client, json: bool) -> Result<(), Exit> {
    delete(target(&args)?, &args, client, json).await
}

enum Target<'a> {
    /// The argument, and its write.
    Key(&'a str, Box<Write>),
    Prefix(&'a str),
}

fn target(args: &Args) -> Result<Target<'_>, Exit> {
    match (&args.key, args.prefix.as_deref()) {
        (Some(argument), _) => {
            let KeyPath { key, path } = KeyPath::parse(args.db, argument, args.path.as_deref())?;
            let write = Write { key, change: Change::Delete { path }, options: args.flags.options(None)? };
            Ok(Target::Key(argument, Box::new(write)))
        }
        // It is probably a shell variable that has not been set.
        (None, Some("")) => Err(Exit::new(Exit::USAGE, "the prefix is empty; to delete all keys, pass --all instead")),
        (None, prefix) => Ok(Target::Prefix(prefix.unwrap_or_default())),
    }
}

async fn delete(target: Target<'_>, args: &Args, client: &Client, json: bool) -> Result<(), Exit> {
    match target {
        Target::Key(argument, write) => delete_key(argument, *write, args, client, json).await,
        Target::Prefix(prefix) => {
            let deadline_ms = args.flags.options(None)?.deadline_ms;
            Deletion { client, database: args.db.id, prefix, deadline_ms, is_confirmed: args.yes, json }.run().await
        }
    }
}

async fn delete_key(argument: &str, write: Write, args: &Args, client: &Client, json: bool) -> Result<(), Exit> {
    if args.path.is_none() {
        dotted_key::check(args.db, argument, Access::Delete, client).await?;
    }
    let Some(receipt) = args.condition.write("deleted", write, &args.flags, client, json).await? else { return Ok(()) };
    if !receipt.covered.is_empty() {
        return Ok(());
    }

    // Nothing was deleted. These two forms mean something else in Redis, and success would say that the keys are gone.
    let misuse = match &args.path {
        Some(path) if !path.is_empty() && is_key(path, args, client).await => {
            format!("key {argument} has no path {path}, and del takes one key at a time")
        }
        None if argument.contains('*') => {
            format!(
                "there is no key {argument}, and del takes no patterns; `del --prefix TEXT` deletes the keys that begin with TEXT"
            )
        }
        _ => return Ok(()),
    };
    Err(Exit::new(Exit::USAGE, format!("{misuse}; nothing was deleted")))
}

async fn is_key(name: &str, args: &Args, client: &Client) -> bool {
    dotted_key::exists(&args.db.id.key(name.as_bytes()), "", client).await == Ok(true)
}
