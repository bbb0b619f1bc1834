//! Keys that contain dots. `a@example.org` is one key to `put` and `get`, but key `a@example` and path `org` to the commands that
//! take `KEY.path`. Stored data never changes how an argument is parsed; it only decides whether to stop or warn.

use super::key_path::{Database, KeyPath, parse_key};
use super::layout::quoted;
use super::{Exit, output};
use crate::client::Client;
use crate::message::{DatabaseId, Failure};
use crate::ops::{Lookup, Part, Read};

/// How long one lookup may delay the command that it guards.
const LOOKUP_DEADLINE_MS: u32 = 2_000;

/// How a command uses the path.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    /// The command reads an existing value.
    Read,
    /// The command removes an existing value.
    Delete,
    /// The command sets the path, which is often new.
    Set,
    /// The command increments a counter, which may be new.
    Increment,
}

/// Checks a `KEY.path` argument against stored keys that extend past its first dot. If it has another likely meaning, a write fails
/// with exit code 2. A read fails only if nothing exists at the parsed target, and otherwise warns.
pub(super) async fn check(db: Database, argument: &str, access: Access, client: &Client) -> Result<(), Exit> {
    let parsed = KeyPath::parse(db, argument, None)?;
    let meaning = describe(&parsed);
    let flag = if access == Access::Increment { "--path " } else { "" };
    let explicit = format!("for {meaning} write {} {flag}{}", quoted(&output::key_text(&parsed.key)), quoted(&parsed.path));
    let refuse = |code: u8, doubt: String| Exit::new(code, format!("{doubt}; {explicit}; nothing was done"));
    let doubt = |code: u8, doubt: String| {
        if access != Access::Read {
            return Err(refuse(code, doubt));
        }
        output::eprint_line(format!("warning: using {meaning}; {doubt}"));
        Ok(())
    };

    let mut subscripts = parsed.path.split('[').skip(1).filter_map(|rest| rest.split_once(']'));
    if let Some((index, _)) = subscripts.find(|(index, _)| index.parse::<usize>().is_ok()) {
        doubt(Exit::USAGE, format!("[{index}] is part of a member name here; write .{index} for an array element"))?;
    }

    match find_alternative(argument, &parsed, access, client).await {
        Ok(None) => Ok(()),
        Ok(Some((other, parsed_exists))) => {
            let key = output::key_text(&other.key);
            let selection = format!("for that key write {}", quoted(&other.to_argument()));
            if parsed_exists {
                doubt(Exit::USAGE, format!("{argument} is ambiguous, since the key {key} also exists; {selection}"))
            } else {
                let cause = format!("{argument} means {meaning}, which does not exist, but the key {key} does");
                Err(refuse(Exit::USAGE, format!("{cause}; {selection}")))
            }
        }
        Err(failure) => {
            let cause = format!("could not check whether {argument} is a key itself: {}", failure.message);
            doubt(Exit::from(failure).code, cause)
        }
    }
}

/// For commands that write a literal key: warns if the argument also names an existing path of another key.
pub(super) async fn warn_if_path(db: Database, argument: &str, client: &Client) {
    if let Ok(parsed) = KeyPath::parse_with_path(db, argument, None)
        && exists(&parsed.key, &parsed.path, client).await == Ok(true)
    {
        output::eprint_line(format!(
            "warning: using {argument} as a whole key; {} also exists (update it with `patch KEY.path VALUE`)",
            describe(&parsed)
        ));
    }
}

/// Returns the existing alternative parse with the longest key, and whether the parsed target exists too.
async fn find_alternative(
    argument: &str,
    parsed: &KeyPath,
    access: Access,
    client: &Client,
) -> Result<Option<(KeyPath, bool)>, Failure> {
    for other in alternative_parses(argument, parsed) {
        if exists(&other.key, if matches!(access, Access::Read | Access::Delete) { &other.path } else { "" }, client).await? {
            let path = if access == Access::Set { "" } else { &parsed.path };
            return Ok(Some((other, exists(&parsed.key, path, client).await?)));
        }
    }
    Ok(None)
}

/// The argument as a literal key, then split at each later dot.
fn alternative_parses(argument: &str, parsed: &KeyPath) -> Vec<KeyPath> {
    let mut splits = vec![(argument, "")];
    // An argument with escapes is explicit about its dots.
    if !argument.contains('\\') {
        splits.extend(argument.rmatch_indices('.').map(|(at, _)| (&argument[..at], &argument[at + 1..])));
    }

    let db = Database { id: DatabaseId::of(&parsed.key) };
    let parses =
        splits.into_iter().filter_map(|(key, path)| Some(KeyPath { key: parse_key(db, key).ok()?, path: path.to_owned() }));
    parses.filter(|candidate| candidate != parsed).collect()
}

pub(super) async fn exists(key: &[u8], path: &str, client: &Client) -> Result<bool, Failure> {
    let (lookup, _) = lookup_of(key, path).send_or_stale(client).await?;
    Ok(matches!(lookup, Lookup::Found(_)))
}

/// The read of a check that precedes a command.
pub(super) fn lookup_of(key: &[u8], path: &str) -> Read {
    Read { part: Part::Path(path.to_owned()), deadline_ms: LOOKUP_DEADLINE_MS, ..Read::of(key.to_vec().into()) }
}

fn describe(target: &KeyPath) -> String {
    let key = output::key_text(&target.key);
    if target.path.is_empty() { format!("key {key}") } else { format!("path {} of key {key}", target.path) }
}
