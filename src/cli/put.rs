//! `henge put`: writes a whole value.

use super::condition::ConditionFlags;
use super::input_value::{argument_json, piped_body};
use super::key_path::parse_key;
use super::request_flags::{WriteFlags, parse_ttl};
use super::{Exit, Global, dotted_key, output, receipt};
use crate::client::Client;
use crate::limits::VALUE_BYTES_MAX;
use crate::message::{Body, Expiry, Mutation, Put};
use crate::vclock::Path;
use bytes::Bytes;
use std::io::Read;
use std::path::{Path as FilePath, PathBuf};

/// The flags of `henge put`.
#[derive(clap::Args, Clone, Debug)]
#[command(
    allow_negative_numbers = true,
    after_help = "A JSON VALUE becomes a document and other text a string: `put greeting hello` and `put greeting \
                  '\"hello\"'` are equivalent. Malformed JSON starting with {, [ or \" is rejected. Standard input (-) is \
                  stored as a document if it is JSON, and verbatim otherwise."
)]
pub struct Args {
    /// The key
    key: String,
    /// JSON, or a string; - reads standard input
    #[arg(required_unless_present = "file", conflicts_with = "file")]
    value: Option<String>,
    /// Store the contents of this file verbatim
    #[arg(short, long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Store VALUE or standard input verbatim, without parsing it as JSON
    #[arg(long)]
    raw: bool,
    /// Store the input verbatim with this content type, such as image/png; application/json stores a document instead
    #[arg(long = "type", value_name = "TYPE", conflicts_with = "raw")]
    content_type: Option<String>,
    /// Time to live: 500ms, 30s, 15m, 12h, 7d
    #[arg(long, value_name = "TIME", value_parser = parse_ttl)]
    ttl: Option<u64>,
    #[command(flatten)]
    condition: ConditionFlags,
    #[command(flatten)]
    flags: WriteFlags,
}

/// Connects and writes.
pub async fn run(args: Args, global: &Global) -> Result<(), Exit> {
    let put = request(&args)?;
    write(put, &args, &global.connect().await?, global.json).await
}

/// Runs the command with an existing client. Rejects `-`, because the caller owns standard input.
pub(super) async fn run_with_client(args: Args, client: &Client, json: bool) -> Result<(), Exit> {
    if args.value.as_deref() == Some("-") {
        return Err(Exit::new(Exit::USAGE, "the shell cannot read a value from standard input; use '\"-\"' for a literal dash"));
    }
    write(request(&args)?, &args, client, json).await
}

async fn write(put: Put, args: &Args, client: &Client, json: bool) -> Result<(), Exit> {
    let key = put.key.clone();
    dotted_key::warn_if_path(&output::key_text(&key), client).await;
    if args.condition.is_set() {
        let mutation = Mutation::Put(put.body, Expiry::from_ttl(put.ttl_ms));
        return args.condition.write("put", key, mutation, &args.flags, client, json).await;
    }
    let receipt = client.put(put).await?;
    receipt::show("put", &key, &receipt, &args.flags, client, json)
}

/// Builds the request, validating the input before any peer is contacted.
fn request(args: &Args) -> Result<Put, Exit> {
    let key = parse_key(&args.key)?;
    let body = match (&args.file, args.value.as_deref().unwrap_or_default()) {
        (Some(file), _) => body_of(args, read_file(file)?)?,
        (None, "-") => {
            let bytes = read_bounded(std::io::stdin().lock(), "standard input")?;
            if is_verbatim(args) { body_of(args, bytes)? } else { piped_body(bytes)? }
        }
        (None, text) if is_verbatim(args) => body_of(args, Bytes::copy_from_slice(text.as_bytes()))?,
        (None, text) => Body::Json(argument_json(text, &Path::ROOT)?),
    };
    let (context, w, deadline_ms) = (args.flags.context()?, args.flags.w, args.flags.deadline_ms());
    Ok(Put {
        key,
        body,
        context,
        w,
        deadline_ms,
        retry: None,
        strict: args.flags.strict,
        ttl_ms: args.ttl.unwrap_or(0),
        wants_context: true,
    })
}

/// True if JSON auto-detection is disabled.
fn is_verbatim(args: &Args) -> bool {
    args.raw || args.content_type.is_some()
}

/// Builds a body from raw bytes and the declared content type.
fn body_of(args: &Args, bytes: Bytes) -> Result<Body, Exit> {
    let body = Body::of_type(args.content_type.as_deref().unwrap_or_default(), bytes);
    body.map_err(|error| Exit::new(Exit::USAGE, format!("--type: {error}; nothing was written")))
}

fn read_file(file: &FilePath) -> Result<Bytes, Exit> {
    let opened = std::fs::File::open(file).map_err(|error| unreadable(&file.display().to_string(), &error))?;
    read_bounded(opened, &file.display().to_string())
}

/// Reads up to the value size limit, so that an endless device cannot exhaust memory.
fn read_bounded(source: impl Read, name: &str) -> Result<Bytes, Exit> {
    let mut bytes = Vec::new();
    source.take(VALUE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes).map_err(|error| unreadable(name, &error))?;
    if bytes.len() > VALUE_BYTES_MAX {
        let limit = output::bytes_text(VALUE_BYTES_MAX as u64);
        let message = format!("{name} exceeds the value size limit of {limit}; nothing was written; split it over several keys");
        return Err(Exit::new(Exit::REFUSED, message));
    }
    Ok(bytes.into())
}

fn unreadable(name: &str, error: &std::io::Error) -> Exit {
    Exit::new(Exit::USAGE, format!("cannot read {name}: {error}; nothing was written"))
}
