//! `henge put`: writes a whole value.

use super::condition::{ConditionFlags, verdict_json};
use super::input_file::InputFile;
use super::input_value::{argument_json, looks_like_json, piped_body};
use super::key_path::{Database, parse_key};
use super::request_flags::{WriteFlags, parse_ttl};
use super::{Exit, GlobalArgs, dotted_key, output, transfer};
use crate::client::Client;
use crate::client::upload::Sent;
use crate::gateway::json::checksum_text;
use crate::message::{Body, Quorum};
use crate::ops::{Upload, Verdict, WriteOptions};
use crate::vclock::Path;
use bytes::Bytes;
use std::path::PathBuf;

/// The flags of `henge put`.
#[derive(clap::Args, Clone, Debug)]
#[command(
    allow_negative_numbers = true,
    after_help = "A JSON VALUE becomes a document and other text a string: `put greeting hello` and `put greeting \
                  '\"hello\"'` are equivalent. Malformed JSON starting with {, [ or \" is rejected. Standard input (-) is \
                  stored as a document if it is JSON, and verbatim otherwise. A file or standard input above 1 MiB is \
                  streamed and stored verbatim; the key changes only once all of it is stored."
)]
pub struct Args {
    /// The key; with --file it defaults to the file's name, without the directory
    #[arg(required_unless_present = "file")]
    key: Option<String>,
    /// JSON, or a string; - reads standard input
    #[arg(required_unless_present = "file", conflicts_with = "file")]
    value: Option<String>,
    /// Store the contents of this file verbatim; above 1 MiB, with the content type that its extension suggests
    #[arg(short, long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Store the input verbatim, even if it is empty, without parsing it as JSON or guessing a content type
    #[arg(long)]
    raw: bool,
    /// Store the input verbatim with this content type, such as image/png; application/json stores a document instead
    #[arg(long = "type", value_name = "TYPE", conflicts_with = "raw")]
    content_type: Option<String>,
    /// Time to live: 500ms, 30s, 15m, 12h, 7d
    #[arg(long, value_name = "TIME", value_parser = parse_ttl)]
    ttl: Option<u64>,
    /// Keep the key's expiry; without this or --ttl, the key no longer expires
    #[arg(long, conflicts_with = "ttl")]
    keep_ttl: bool,
    #[command(flatten)]
    condition: ConditionFlags,
    #[command(flatten)]
    flags: WriteFlags,
    #[command(flatten)]
    db: Database,
}

/// The value to write.
enum Contents {
    Small(Body),
    Large(Box<InputFile>),
}

/// Connects and writes.
pub async fn run(args: Args, global: &GlobalArgs) -> Result<(), Exit> {
    let (upload, contents) = request(&args)?;
    write(upload, contents, &args, &global.connect().await?, global.json).await
}

/// Runs the command with an existing client. Rejects `-`, because the caller owns standard input.
pub(super) async fn run_with_client(args: Args, client: &Client, json: bool) -> Result<(), Exit> {
    if args.value.as_deref() == Some("-") {
        return Err(Exit::new(Exit::USAGE, "the shell cannot read a value from standard input; use '\"-\"' for a literal dash"));
    }

    let (upload, contents) = request(&args)?;
    write(upload, contents, &args, client, json).await
}

async fn write(upload: Upload, contents: Contents, args: &Args, client: &Client, json: bool) -> Result<(), Exit> {
    dotted_key::warn_if_path(args.db, &output::key_text(&upload.key), client).await;
    match contents {
        Contents::Small(body) => args.condition.write("put", upload.into_write(body), &args.flags, client, json).await.map(drop),
        Contents::Large(input) => write_large(upload, *input, args, client, json).await,
    }
}

async fn write_large(upload: Upload, input: InputFile, args: &Args, client: &Client, json: bool) -> Result<(), Exit> {
    if args.flags.w != Quorum::Default {
        return Err(Exit::new(Exit::USAGE, "a value above 1 MiB is always written to a majority; omit -w; nothing was written"));
    }

    let Sent { verdict, length, checksum } = transfer::upload(client, &upload, input).await?;
    let key = &upload.key;
    let name = output::key_text(&upload.key);
    if json {
        let mut fields = verdict_json(key, &verdict, client);
        if matches!(verdict, Verdict::Applied { .. }) {
            fields["length"] = length.into();
            fields["checksum"] = checksum_text(checksum).into();
        }
        output::print_line(fields)?;
    }

    args.condition.check(key, &name, &verdict)?;
    match verdict {
        _ if json => {}
        Verdict::Applied { receipt: None, .. } => {
            output::eprint_line(format!("warning: {name} was stored, but its receipt was lost"))
        }
        verdict => args.condition.show("put", key, &name, verdict, &args.flags, client)?,
    }
    Ok(())
}

/// Builds the request, validating the input before any peer is contacted.
fn request(args: &Args) -> Result<(Upload, Contents), Exit> {
    let key = args.key.as_deref().or_else(|| args.file.as_ref()?.file_name()?.to_str());
    let mut upload = Upload {
        key: parse_key(args.db, key.ok_or_else(|| Exit::new(Exit::USAGE, "the file has no name that can be a key; give a KEY"))?)?,
        content_type: content_type(args).unwrap_or_default().into(),
        length: None,
        options: WriteOptions { guard: args.condition.guard(), ..args.flags.options_with(args.ttl, args.keep_ttl, false)? },
    };

    let input = match (&args.file, args.value.as_deref().unwrap_or_default()) {
        (Some(file), _) => InputFile::open(file)?,
        (None, "-") => InputFile::stdin()?,
        (None, text) if is_verbatim(args) => return Ok((upload, Contents::Small(body_of(args, text.to_owned().into())?))),
        (None, text) => return Ok((upload, Contents::Small(Body::Json(argument_json(text, &Path::ROOT)?)))),
    };

    // A pipe carries no error, but a command that fails has usually printed nothing.
    if input.head.is_empty() && !args.raw && !args.file.as_ref().is_some_and(|file| file.is_file()) {
        return Err(Exit::new(Exit::USAGE, "the input is empty; nothing was written; to store an empty value, use --raw"));
    }

    if input.head.len() > body_of(args, Bytes::new())?.data_bytes_max() {
        warn_if_document(args, &input)?;
        upload.length = input.length;
        return Ok((upload, Contents::Large(Box::new(input))));
    }

    let body = if args.file.is_some() || is_verbatim(args) { body_of(args, input.head)? } else { piped_body(input.head)? };
    Ok((upload, Contents::Small(body)))
}

/// An object's content type: the declared one, or else the one that the file's extension suggests.
fn content_type(args: &Args) -> Option<&str> {
    if let Some(declared) = &args.content_type {
        return Some(declared.trim());
    }
    if args.raw {
        return None;
    }
    mime_guess::from_path(args.file.as_ref()?).first_raw()
}

/// Warns about large input that would have become a document if it were smaller.
fn warn_if_document(args: &Args, input: &InputFile) -> Result<(), Exit> {
    let text = input.head.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    let is_detected = args.file.is_none() && !is_verbatim(args) && looks_like_json(text.as_bytes());
    if is_detected || matches!(body_of(args, Bytes::new())?, Body::Json(_)) {
        output::eprint_line(format!("warning: {} is too large for a document, so it is stored as bytes", input.name));
    }
    Ok(())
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
