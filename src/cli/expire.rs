//! `henge expire`: sets or clears a key's TTL.

use super::clock::RemoteClock;
use super::key_path::{Database, parse_key};
use super::request_flags::{WriteFlags, parse_ttl};
use super::{Exit, GlobalArgs, output, receipt};
use crate::client::Client;
use crate::message::{Expiry, database_suffix};
use crate::ops::{Change, Write, WriteOptions, Written};
use bytes::Bytes;

/// The flags of `henge expire`.
#[derive(clap::Args, Clone, Debug)]
#[command(after_help = "The key keeps its value and its original write timestamp. Exit code 1: the key does not exist.")]
pub struct Args {
    /// The key
    key: String,
    /// Time to live: a number of seconds, a duration (500ms, 30s, 15m, 12h, 7d), or never
    #[arg(value_name = "SECONDS|TIME|never", value_parser = parse_expiry)]
    ttl: Ttl,
    #[command(flatten)]
    flags: WriteFlags,
    #[command(flatten)]
    db: Database,
}

/// A TTL in milliseconds; `None` clears the expiry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Ttl(Option<u64>);

fn parse_expiry(text: &str) -> Result<Ttl, String> {
    match text {
        "never" => Ok(Ttl(None)),
        number if !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit()) => {
            parse_ttl(&format!("{number}s")).map(|ms| Ttl(Some(ms)))
        }
        time => parse_ttl(time).map(|ms| Ttl(Some(ms))),
    }
}

/// Connects and sets the expiry.
pub async fn run(args: Args, global: &GlobalArgs) -> Result<(), Exit> {
    let key = parse_key(args.db, &args.key)?;
    send(key, &args, &global.connect().await?, global.json).await
}

/// Runs the command with an existing client.
pub(super) async fn run_with_client(args: Args, client: &Client, json: bool) -> Result<(), Exit> {
    send(parse_key(args.db, &args.key)?, &args, client, json).await
}

async fn send(key: Bytes, args: &Args, client: &Client, json: bool) -> Result<(), Exit> {
    let flags = &args.flags;
    let expiry = match args.ttl.0 {
        // A plain write can only carry a point in time.
        Some(ttl_ms) => Expiry::At(RemoteClock::of_cluster(client).await?.latest_ms().saturating_add(ttl_ms)),
        None => Expiry::Never,
    };
    let options = WriteOptions { expiry: Some(expiry), ..flags.options(None)? };

    match (Write { key: key.clone(), change: Change::Expire, options }).send(client).await? {
        Written::Missing if json => {
            output::print_line(output::with_key(serde_json::json!({ "found": false }), &key))?;
            Err(Exit::silent(Exit::NOT_FOUND))
        }
        Written::Missing => {
            let hint =
                if key.contains(&b'.') { " (expire takes a whole key; `patch --ttl` sets the expiry of a path)" } else { "" };
            Err(Exit::new(Exit::NOT_FOUND, format!("{}{} not found{hint}", output::key_text(&key), database_suffix(&key))))
        }
        written => {
            let action = if args.ttl.0.is_none() { "cleared the TTL of" } else { "set the TTL of" };
            receipt::show(action, &key, &written.into_receipt()?, flags, client, json)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ttl_accepts_seconds_a_duration_or_never() {
        assert_eq!(parse_expiry("60"), Ok(Ttl(Some(60_000))));
        assert_eq!(parse_expiry("500ms"), Ok(Ttl(Some(500))));
        assert_eq!(parse_expiry("never"), Ok(Ttl(None)));
        for invalid in ["", "0", "-1", "soon"] {
            assert!(parse_expiry(invalid).is_err(), "{invalid}");
        }
    }
}
