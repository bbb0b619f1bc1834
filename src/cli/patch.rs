//! `henge patch`: updates part of a document.

use super::condition::{ConditionFlags, Report};
use super::dotted_key::{self, Access};
use super::input_value::{argument_json, strict_json};
use super::key_path::{Database, KeyPath, parse_key};
use super::request_flags::{WriteFlags, parse_ttl};
use super::{Exit, GlobalArgs, output};
use crate::client::Client;
use crate::message::{Failure, Found, Manifest, Value};
use crate::ops::{Append, Change, Lookup, Part, Read, Write, WriteOptions};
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
    /// Append VALUE to the array at the path, instead of replacing that. Concurrent appends all count
    #[arg(long, conflicts_with_all = ["merge", "w", "context"])]
    append: bool,
    /// Print the whole document as it is right after the patch
    #[arg(long = "return", conflicts_with_all = ["w", "context", "etag"], help_heading = "Output")]
    returns: bool,
    /// Time to live of the written values: 500ms, 30s, 15m, 12h, 7d. If omitted, they keep their expiry, or get the key's
    #[arg(long, value_name = "TIME", value_parser = parse_ttl)]
    ttl: Option<u64>,
    /// Fail unless a majority of the key's owners can tell the expiry to keep
    #[arg(long, conflicts_with = "ttl")]
    keep_ttl: bool,
    /// Make the written values permanent, even if the rest of the key expires
    #[arg(long, conflicts_with_all = ["ttl", "keep_ttl"])]
    persist: bool,
    #[command(flatten)]
    condition: ConditionFlags,
    #[command(flatten)]
    flags: WriteFlags,
    #[command(flatten)]
    db: Database,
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

async fn write(update: Write, args: &Args, client: &Client, json: bool) -> Result<(), Exit> {
    match args.rest.len() {
        0 => dotted_key::warn_if_path(args.db, &args.key, client).await,
        1 => dotted_key::check(args.db, &args.key, Access::Set, client).await?,
        _ => {}
    }

    check_not_bytes(&update.key, client).await?;
    let receipt = match update {
        Write { key, change: Change::Set { path, json: element }, options } if args.append => {
            let elements = [b"[", &element[..], b"]"].concat().into();
            let options = WriteOptions { guard: args.condition.guard(), ..options };
            let written = Append { key: key.clone(), path: path.clone(), elements, options }.send(client).await?;
            args.condition
                .report(written, Report { action: "patched", key: &key, path: &path, flags: &args.flags, client, json })?
        }
        update => args.condition.write("patched", update, &args.flags, client, json).await?,
    };
    if args.ttl.is_some() && receipt.is_some_and(|receipt| receipt.dots.is_empty()) {
        output::eprint_line(
            "warning: --ttl applies only to the values that a patch writes, and this one wrote none; `henge expire` sets the \
             expiry of the whole key",
        );
    }
    Ok(())
}

/// The coordinator checks this too, unless it has protocol 9. Then it would discard the bytes.
async fn check_not_bytes(key: &Bytes, client: &Client) -> Result<(), Failure> {
    let summary = Read { part: Part::SUMMARY, ..dotted_key::lookup_of(key, "") }.send(client).await;
    match summary {
        Ok(Lookup::Found(Found { value: Some(value @ (Value::Bytes(_) | Value::Typed(_))), stood_in: 0, .. })) => {
            Err(Failure::not_a_document(if Manifest::of(&value).is_some() { "a large object" } else { "bytes" }))
        }
        _ => Ok(()),
    }
}

fn request(args: &Args) -> Result<Write, Exit> {
    let (key, change) = match (&args.merge, args.rest.as_slice()) {
        (Some(json), _) => (parse_key(args.db, &args.key)?, Change::Merge(strict_json(json)?)),
        (None, [value]) => set(KeyPath::parse_with_path(args.db, &args.key, None)?, value)?,
        (None, [path, value]) => set(KeyPath::parse_with_path(args.db, &args.key, Some(path))?, value)?,
        (None, _) => return Err(Exit::new(Exit::USAGE, "a patch needs a value, or --merge JSON; see henge patch --help")),
    };
    let options = args.flags.options_with(args.ttl, args.keep_ttl, args.persist)?;
    Ok(Write { key, change, options: WriteOptions { returned: args.returns.then(String::new), ..options } })
}

fn set(target: KeyPath, value: &str) -> Result<(Bytes, Change), Exit> {
    // `KeyPath::parse` has already validated the path.
    let at = Path::parse(&target.path).map_err(|error| Exit::new(Exit::USAGE, error.to_string()))?;
    Ok((target.key, Change::Set { path: target.path, json: argument_json(value, &at)? }))
}
