//! `henge patch`: updates part of a document.

use super::condition::ConditionFlags;
use super::dotted_key::{self, Access};
use super::input_value::{argument_json, strict_json};
use super::key_path::{KeyPath, parse_key};
use super::request_flags::{WriteFlags, parse_ttl};
use super::{Exit, GlobalArgs, output, receipt};
use crate::client::conditional::patch_mutation;
use crate::client::{Client, Read};
use crate::message::{Found, Missing, PatchBody, Update, Value};
use crate::vclock::Path;
use bytes::Bytes;

/// The flags of `henge patch`.
#[derive(clap::Args, Clone, Debug)]
#[command(
    allow_negative_numbers = true,
    override_usage = "henge patch [OPTIONS] KEY.path VALUE\n       henge patch [OPTIONS] KEY PATH VALUE\n       henge patch [OPTIONS] KEY --merge JSON",
    after_help = "VALUE is stored as JSON if it is valid JSON, and as a string otherwise. It replaces the value at the path; \
                  a scalar along the path becomes an object. Within an array, a path segment is the index of an existing \
                  element: ada.tags.0. In KEY.path the key ends at the first dot; write \\. for a literal dot in a key or \
                  name. With --merge or a separate PATH argument, KEY is taken literally."
)]
pub struct Args {
    /// KEY.path, or KEY
    #[arg(value_name = "KEY.path")]
    key: String,
    /// The value, preceded by the path if that is not given as KEY.path
    #[arg(value_name = "[PATH] VALUE", num_args = 0..=2)]
    rest: Vec<String>,
    /// Apply a merge patch (RFC 7396); null deletes a member
    #[arg(long, value_name = "JSON", conflicts_with = "rest")]
    merge: Option<String>,
    /// Time to live of the written values: 500ms, 30s, 15m, 12h, 7d
    #[arg(long, value_name = "TIME", value_parser = parse_ttl)]
    ttl: Option<u64>,
    #[command(flatten)]
    condition: ConditionFlags,
    #[command(flatten)]
    flags: WriteFlags,
}

/// Connects and writes.
pub async fn run(args: Args, global: &GlobalArgs) -> Result<(), Exit> {
    let update = request(&args)?;
    write(update, &args, &global.connect().await?, global.json).await
}

/// Runs the command with an existing client.
pub(super) async fn run_with_client(args: Args, client: &Client, json: bool) -> Result<(), Exit> {
    write(request(&args)?, &args, client, json).await
}

async fn write(mut update: Update, args: &Args, client: &Client, json: bool) -> Result<(), Exit> {
    let key = update.key.clone();
    match args.rest.len() {
        0 => dotted_key::warn_if_path(&args.key, client).await,
        1 => dotted_key::check(&args.key, Access::Set, client).await?,
        _ => {}
    }
    if update.context.is_empty() {
        update.context = refuse_bytes(&key, client).await?;
    }
    if args.condition.is_set() {
        let mutation = patch_mutation(update.patch, update.ttl_ms)?;
        return args.condition.write("patched", key, mutation, &args.flags, client, json).await;
    }
    let receipt = client.update(update).await?;
    receipt::show("patched", &key, &receipt, &args.flags, client, json)
}

/// A patch would replace opaque bytes whole, even JSON text that `put --file` or a Redis client has stored.
///
/// If the check may have been stale, returns its context. Bytes that it did not see then survive the patch as a sibling.
async fn refuse_bytes(key: &[u8], client: &Client) -> Result<Bytes, Exit> {
    match dotted_key::look_up(key, "", client).await? {
        (Read::Found(found), _) if matches!(found.value, Some(Value::Bytes(_) | Value::Typed(_))) => {
            let message = format!(
                "{} holds bytes, not a document, and a patch would discard them; nothing was written. Store JSON as a document with \
                 `put --type application/json`, or delete the key first",
                output::key_text(key)
            );
            Err(Exit::new(Exit::REFUSED, message))
        }
        (Read::Found(Found { context, .. }) | Read::Missing(Missing { context, .. }), true) => Ok(context),
        (_, false) => Ok(Bytes::new()),
    }
}

fn request(args: &Args) -> Result<Update, Exit> {
    let (key, patch) = match (&args.merge, args.rest.as_slice()) {
        (Some(json), _) => (parse_key(&args.key)?, PatchBody::Merge { json: strict_json(json)? }),
        (None, [value]) => set(KeyPath::parse_with_path(&args.key, None)?, value)?,
        (None, [path, value]) => set(KeyPath::parse_with_path(&args.key, Some(path))?, value)?,
        (None, _) => return Err(Exit::new(Exit::USAGE, "a patch needs a value, or --merge JSON; see henge patch --help")),
    };
    let (context, w, deadline_ms) = (args.flags.context()?, args.flags.w, args.flags.deadline_ms());
    Ok(Update { key, patch, context, w, deadline_ms, retry: None, strict: args.flags.strict, ttl_ms: args.ttl.unwrap_or(0) })
}

fn set(target: KeyPath, value: &str) -> Result<(Bytes, PatchBody), Exit> {
    // `KeyPath::parse` has already validated the path.
    let at = Path::parse(&target.path).map_err(|error| Exit::new(Exit::USAGE, error.to_string()))?;
    Ok((target.key, PatchBody::Set { path: target.path, json: argument_json(value, &at)? }))
}
