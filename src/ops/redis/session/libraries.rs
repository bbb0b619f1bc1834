//! A connection's part of FUNCTION: it reads and swaps the stored libraries, and asks a sequencer for all that needs Lua.

use crate::auth::{Action, Rights};
use crate::ops::attempts::Attempts;
use crate::ops::libraries::{self, Libraries, LibrariesVersion};
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::response::{CommandResult, Response, bounded};
use crate::ops::redis::script::functions::{Subcommand, parse};
use crate::ops::redis::sequencer::client::SerialClient;
use crate::ops::redis::table::command::Args;
use crate::ops::unexpected_reply;
use crate::rdb::payload;
use bytes::Bytes;
use std::rc::Rc;
use std::time::Duration;

/// A change loses an attempt only to another that succeeds.
const ATTEMPTS_MAX: u32 = 64;
const PAUSE_MAX: Duration = Duration::from_millis(50);
const HELP: &[&str] = &[
    "FUNCTION <subcommand> [<arg> ...]. Subcommands are:",
    "LOAD [REPLACE] <source>",
    "    Adds a library, and returns its name.",
    "DELETE <library>",
    "    Removes a library.",
    "FLUSH [ASYNC|SYNC]",
    "    Removes all libraries.",
    "LIST [LIBRARYNAME <pattern>] [WITHCODE]",
    "    Describes the libraries and their functions.",
    "DUMP",
    "    Returns all libraries as a payload for RESTORE.",
    "RESTORE <payload> [APPEND|REPLACE|FLUSH]",
    "    Adds the libraries of a payload. REPLACE overwrites those of the same names, and FLUSH first removes all.",
    "STATS",
    "    Counts the libraries and functions.",
    "KILL",
    "    Always fails, since a long function is stopped at its limits.",
    "HELP",
    "    Prints this help.",
];

/// A change that is valid as long as the libraries have not changed since it was made.
struct Proposal {
    base: LibrariesVersion,
    changed: Libraries,
    reply: Response,
}

/// True for a FUNCTION command that changes libraries.
pub(super) fn is_change(args: &[Bytes]) -> bool {
    ["load", "restore", "delete", "flush"].iter().any(|name| args[1].eq_ignore_ascii_case(name.as_bytes()))
}

/// `FUNCTION subcommand …`.
pub(super) async fn manage<B: RedisBackend>(client: &SerialClient, db: &Rc<Database<B>>, args: &Args) -> CommandResult {
    let backend = &*db.backend;
    let subcommand = parse(args)?;
    match subcommand {
        Subcommand::Help => return Ok(Response::Array(HELP.iter().copied().map(Response::Simple).collect())),
        Subcommand::Kill => return Err(ErrorCode::NotBusy.reply("No scripts in execution right now.")),
        Subcommand::List { .. } | Subcommand::Stats => return bounded(client.run_function(db.clone(), args.clone()).await?),
        Subcommand::Dump => {
            let sources = Vec::from_iter(libraries::read(backend).await?.1.sources.into_values());
            return Ok(Response::Bulk(payload::encode_libraries(&sources).into()));
        }
        Subcommand::Load { .. } | Subcommand::Restore { .. } | Subcommand::Delete(_) | Subcommand::Flush => {}
    }

    // A function runs with the rights of its caller, who may be anyone.
    backend.authorize(Action::Unlimited(Rights::Write))?;

    let mut attempts = Attempts::new(ATTEMPTS_MAX, PAUSE_MAX);
    while attempts.next(backend.runtime()).await {
        if let Some(Proposal { base, changed, reply }) = propose(client, db, &subcommand, args).await?
            && libraries::swap(backend, &base, &changed).await?
        {
            return Ok(reply);
        }
    }
    Err(ErrorCode::Retry.reply("other clients kept changing the libraries; nothing was written"))
}

/// `None` if another change has come in between.
async fn propose<B: RedisBackend>(
    client: &SerialClient,
    db: &Rc<Database<B>>,
    subcommand: &Subcommand<'_>,
    args: &Args,
) -> Result<Option<Proposal>, Response> {
    // A flush works even if the sources are unreadable.
    if let Subcommand::Flush = subcommand {
        let base = libraries::current_version(&*db.backend).await?;
        return Ok(Some(Proposal { base, changed: Libraries::default(), reply: Response::OK }));
    }

    let (base, mut stored) = libraries::read(&*db.backend).await?;
    if let Subcommand::Delete(name) = subcommand {
        stored.sources.remove(&*String::from_utf8_lossy(name)).ok_or_else(|| Response::invalid("Library not found"))?;
        return Ok(Some(Proposal { base, changed: stored, reply: Response::OK }));
    }

    let Response::Array(answer) = client.run_function(db.clone(), args.clone()).await? else {
        return Err(unexpected_reply().into());
    };
    let [Response::Bulk(before), Response::Bulk(after), reply] = &answer[..] else { return Err(unexpected_reply().into()) };
    if *before != stored.encode()? {
        return Ok(None);
    }
    Ok(Some(Proposal { base, changed: Libraries::decode(after)?, reply: reply.clone() }))
}
