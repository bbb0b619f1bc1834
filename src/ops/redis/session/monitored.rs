//! Which commands MONITOR shows, and which of their arguments.

use super::dispatch::Connection;
use crate::message::key_name;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::table::command::{Args, Command, Handler, Local};

const REDACTED: &[u8] = b"(redacted)";

/// Shows an admitted command. Those of a block are shown with its EXEC, as in Redis.
#[cold]
pub(super) fn show<C: Connection>(connection: &mut C, command: &Command<C::Backend>, args: &Args) {
    let address = connection.address().to_string();
    let session = connection.session();
    if session.multi.is_open() && command.is_queued() {
        return;
    }

    let block = if command.runs_block() { session.multi.commands() } else { &[] };
    for (command, args) in block.iter().map(|(command, args)| (*command, args)).chain([(command, args)]) {
        if let Some(shown) = visible_arguments(command, args) {
            session.env.shared.engine.monitor().show(session.db.wall_ms(), session.db.selected, &address, &shown);
        }
    }
}

/// `None` for a command that administers the server, since its options may include a password.
fn visible_arguments<'a>(command: &Command<impl RedisBackend>, args: &'a Args) -> Option<Vec<&'a [u8]>> {
    let mut shown = Vec::from_iter(args.iter().map(|arg| &arg[..]));
    match command.handler {
        Handler::Local(Local::Acl | Local::Config | Local::Monitor | Local::Sentinel) => return None,
        Handler::Local(Local::Auth) => shown[1..].fill(REDACTED),
        // A client may have put its password anywhere.
        Handler::Local(Local::Hello) => {
            let is_keyword = |arg: &[u8]| [&b"2"[..], b"3", b"AUTH", b"SETNAME"].iter().any(|word| word.eq_ignore_ascii_case(arg));
            shown[1..].iter_mut().filter(|arg| !is_keyword(arg)).for_each(|arg| *arg = REDACTED);
        }
        _ => command.key_indexes(args).for_each(|index| shown[index] = key_name(&args[index])),
    }
    Some(shown)
}
