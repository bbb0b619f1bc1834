//! `SLOWLOG`, on the slow log that all frontends of this peer share.

use crate::activity::{KeyName, SlowCommand};
use crate::auth::Action;
use crate::message::DatabaseId;
use crate::ops::redis::{Args, CommandResult, Response, parse_integer};
use crate::server::{LocalClient, Principal};

/// The number of entries that `SLOWLOG GET` returns by default.
const COUNT_DEFAULT: usize = 10;

/// `SLOWLOG GET [count] | LEN | RESET`. Only an admin sees the commands of other tokens.
pub(super) fn slowlog(client: &LocalClient, args: &Args) -> CommandResult {
    let log = &client.monitor().slow_log;
    let principal = client.principal();
    let latest = |count| log.latest(count, |entry| is_visible(entry, principal));
    let reply = |count| Response::Array(latest(count).into_iter().map(entry_reply).collect());

    match (&args[1].to_ascii_uppercase()[..], &args[2..]) {
        (b"GET", []) => Ok(reply(COUNT_DEFAULT)),
        (b"GET", [count]) => match parse_integer(count) {
            Ok(count @ -1..) => Ok(reply(usize::try_from(count).unwrap_or(usize::MAX))),
            _ => Err(Response::error("count should be greater than or equal to -1")),
        },
        (b"LEN", []) => Ok(Response::count(latest(usize::MAX).len())),
        (b"RESET", []) => {
            principal.authorize(Action::Supervise)?;
            log.clear();
            Ok(Response::OK)
        }
        _ => Err(Response::error(format!(
            "unknown subcommand or wrong number of arguments for '{}'. Try SLOWLOG GET, LEN, RESET",
            args[1].escape_ascii()
        ))),
    }
}

fn is_visible(entry: &SlowCommand, principal: &Principal) -> bool {
    // A revoked token of the same name may have had other rights.
    let may_read =
        |key: &KeyName| DatabaseId::new(key.database.into()).is_some_and(|it| principal.may(Action::Read(&it.key(&key.name))));
    principal.may(Action::Supervise) || (entry.token == principal.token_name() && entry.key.as_ref().is_none_or(may_read))
}

/// Redis's six fields. The only argument is the first key.
fn entry_reply(entry: SlowCommand) -> Response {
    let integer = |number: u64| Response::Integer(number.try_into().unwrap_or(i64::MAX));
    let words = [entry.command.into()].into_iter().chain(entry.key.map(|key| key.name));
    Response::Array(vec![
        integer(entry.id),
        integer(entry.time_ms / 1_000),
        integer(entry.microseconds),
        Response::Array(words.map(Response::Bulk).collect()),
        Response::Bulk(entry.client.into()),
        Response::Bulk(entry.client_name.into()),
    ])
}
