//! Command metadata, lookup and dispatch.

use super::feature::Feature;
use super::framing::Args;
use super::frontend::Frontend;
use super::queue::{CommandFuture, KeyAccess};
use super::request::AsyncHandler;
use super::response::{Protocol, Response};
use super::session::{CommandResult, Session};
use super::table::COMMANDS;
use super::{multi, unsupported};
use crate::auth::Action;
use crate::limits::VALUE_BYTES_MAX;
use crate::message::Failure;
use std::sync::LazyLock;

/// A Redis command, supported or not.
pub(super) struct Command {
    /// Lower-case name.
    pub(super) name: &'static str,
    /// Argument count, including the name. A negative value `-n` means at least `n`.
    pub(super) arity: i64,
    /// Description for `COMMAND DOCS`.
    pub(super) summary: &'static str,
    /// Key positions.
    pub(super) keys: Keys,
    /// The handler.
    pub(super) handler: Handler,
}

/// The arguments of a command that are keys.
#[derive(Clone, Copy)]
pub(super) enum Keys {
    /// No keys.
    None,
    /// The first argument after the name.
    First,
    /// All arguments after the name.
    All,
    /// Alternating keys and values.
    Pairs,
}

/// A command's category and handler.
pub(super) enum Handler {
    /// Runs synchronously on connection state.
    Local(fn(&mut Session, &Args) -> CommandResult),
    /// Like `Local`, but also allowed before authentication.
    NoAuth(fn(&mut Session, &Args) -> CommandResult),
    /// Closes the connection.
    Quit,
    /// Queries the peer's status.
    Peer(AsyncHandler),
    /// Reads its keys.
    Read(AsyncHandler),
    /// Writes its keys.
    Write(AsyncHandler),
    /// Scans the key space.
    Scan(AsyncHandler),
    /// Deletes all keys, if [`Feature::Flush`] is allowed.
    Flush(AsyncHandler),
    /// Controls a MULTI block. It only reads its own keys.
    Transaction(fn(&mut Session, &Args) -> Result<Step, Response>),
    /// Unsupported; holds the error message.
    Unsupported(&'static str),
}

/// The result of dispatching a command.
pub(super) enum Step {
    /// An immediate response.
    Response(Response, Protocol),
    /// Asynchronous work to queue.
    Async(CommandFuture, KeyAccess),
    /// The same for a MULTI block, with the memory that its commands take (bytes).
    Block(CommandFuture, KeyAccess, usize),
    /// A final response, after which the connection closes.
    Close(Response, Protocol),
}

/// Dispatches a command. `args` must not be empty.
pub(super) fn dispatch(session: &mut Session, args: Args) -> Step {
    let found = find(&args[0]);
    match admit(session, found, &args) {
        Ok(command) if session.multi.is_open() && command.is_queued() => {
            Step::Response(multi::enqueue(session, command, &args), session.protocol)
        }
        Ok(command) => start(session, command, args),
        Err(error) => Step::Response(session.multi.refuse(found.map_or("", |command| command.name), error), session.protocol),
    }
}

/// The checks that a command must pass to be run, or to be queued after MULTI.
fn admit(session: &Session, found: Option<&'static Command>, args: &Args) -> Result<&'static Command, Response> {
    if !session.is_authenticated() && !found.is_some_and(|command| matches!(command.handler, Handler::NoAuth(_) | Handler::Quit)) {
        return Err(Response::error("NOAUTH Authentication required."));
    }
    let command = found.ok_or_else(|| unknown(args))?;
    session.record_command(command.name);
    let count = i64::try_from(args.len()).unwrap_or(i64::MAX);
    if (command.arity >= 0 && count != command.arity) || count < -command.arity {
        return Err(wrong_arity(command.name));
    }
    // Other arguments, such as patterns, are processed without yielding.
    if args.iter().any(|arg| arg.len() > VALUE_BYTES_MAX) && command.group() != "string" {
        return Err(Response::error(format!("ERR an argument of '{}' must be at most {VALUE_BYTES_MAX} bytes", command.name)));
    }
    command.authorize(session.latest_frontend(), args)?;
    match command.handler {
        Handler::Unsupported(reason) => Err(Response::error(reason)),
        Handler::Flush(_) if !session.shared().allowed.contains(&Feature::Flush) => Err(Response::error(unsupported::FLUSH)),
        _ => Ok(command),
    }
}

/// Runs an admitted command, or creates its future.
pub(super) fn start(session: &mut Session, command: &Command, args: Args) -> Step {
    match &command.handler {
        Handler::Local(run) | Handler::NoAuth(run) => {
            let response = run(session, &args).unwrap_or_else(|error| error);
            Step::Response(response, session.protocol)
        }
        Handler::Quit => Step::Close(Response::OK, session.protocol),
        Handler::Transaction(run) => run(session, &args).unwrap_or_else(|error| Step::Response(error, session.protocol)),
        Handler::Peer(run) | Handler::Scan(run) | Handler::Flush(run) | Handler::Read(run) | Handler::Write(run) => {
            let access = command.access(&args);
            Step::Async(run(session.multi.attach_watches(session.latest_frontend()), args), access)
        }
        Handler::Unsupported(reason) => Step::Response(Response::error(*reason), session.protocol),
    }
}

pub(super) fn wrong_arity(command: &str) -> Response {
    Response::error(format!("ERR wrong number of arguments for '{command}' command"))
}

/// True for a line of an HTTP request. A web page can make a browser send one here, with commands in its body.
pub(super) fn is_http(args: &Args) -> bool {
    args[0].eq_ignore_ascii_case(b"POST") || args[0].get(..5).is_some_and(|start| start.eq_ignore_ascii_case(b"Host:"))
}

fn unknown(args: &Args) -> Response {
    /// Maximum bytes echoed per argument.
    const ECHO_BYTES_MAX: usize = 64;
    let escape = |arg: &bytes::Bytes| arg[..arg.len().min(ECHO_BYTES_MAX)].escape_ascii().to_string();
    let mut arguments = String::new();
    for arg in args[1..].iter().take(3) {
        arguments.push_str(&format!("'{}' ", escape(arg)));
    }
    Response::error(format!("ERR unknown command '{}', with args beginning with: {arguments}", escape(&args[0])))
}

/// Looks up a command by name, ignoring case.
pub(super) fn find(name: &[u8]) -> Option<&'static Command> {
    static PREFIXES: LazyLock<Vec<u64>> =
        LazyLock::new(|| COMMANDS.iter().map(|command| prefix(command.name.as_bytes())).collect());
    let wanted = prefix(name);
    let first = PREFIXES.partition_point(|prefix| *prefix < wanted);
    let candidates = PREFIXES[first..].iter().take_while(|prefix| **prefix == wanted).count();
    COMMANDS[first..first + candidates].iter().find(|command| command.name.as_bytes().eq_ignore_ascii_case(name))
}

/// The first eight bytes of a name in lower case, as an integer with the same order.
fn prefix(name: &[u8]) -> u64 {
    name.iter().zip((0..8).rev()).fold(0, |prefix, (byte, place)| prefix | u64::from(byte.to_ascii_lowercase()) << (8 * place))
}

pub(super) fn supported() -> impl Iterator<Item = &'static Command> {
    COMMANDS.iter().filter(|command| command.is_supported())
}

impl Command {
    pub(super) fn is_supported(&self) -> bool {
        !matches!(self.handler, Handler::Unsupported(_))
    }

    /// False if it runs at once, also after MULTI.
    fn is_queued(&self) -> bool {
        !["multi", "exec", "discard", "watch", "reset", "quit"].contains(&self.name)
    }

    /// Key positions as `(first, last, step)`. A negative `last` counts from the end.
    pub(super) fn key_positions(&self) -> (i64, i64, i64) {
        match self.keys {
            Keys::None => (0, 0, 0),
            Keys::First => (1, 1, 1),
            Keys::All => (1, -1, 1),
            Keys::Pairs => (1, -1, 2),
        }
    }

    /// The flags reported by `COMMAND INFO`.
    pub(super) fn flags(&self) -> &'static [&'static str] {
        match self.handler {
            Handler::Write(_) | Handler::Flush(_) => &["write"],
            Handler::Read(_) | Handler::Scan(_) => &["readonly"],
            Handler::NoAuth(_) | Handler::Quit => &["fast", "no_auth"],
            _ => &["fast"],
        }
    }

    /// The group reported by `COMMAND DOCS`.
    pub(super) fn group(&self) -> &'static str {
        match (&self.handler, self.keys) {
            (Handler::NoAuth(_) | Handler::Quit, _) => "connection",
            (Handler::Local(_) | Handler::Peer(_) | Handler::Flush(_), _) => "server",
            (Handler::Scan(_), _) => "generic",
            (Handler::Transaction(_), _) => "transactions",
            _ if self.name.starts_with("json.") => "json",
            _ if self.name.starts_with('h') => "hash",
            _ if ["sadd", "srem", "smembers", "sismember", "smismember", "scard", "sscan"].contains(&self.name) => "set",
            _ if ["del", "unlink", "exists", "touch", "type", "persist"].contains(&self.name) => "generic",
            _ if self.name.contains("expire") || self.name.ends_with("ttl") => "generic",
            _ => "string",
        }
    }

    /// Checks all keys before the command starts, so that none is half applied. Its requests are checked again, a scan's only then.
    fn authorize(&self, frontend: &Frontend, args: &Args) -> Result<(), Failure> {
        let principal = frontend.client.principal();
        match self.handler {
            Handler::NoAuth(_) | Handler::Quit => Ok(()),
            Handler::Read(_) => self.keys(args).try_for_each(|key| principal.authorize(Action::Read(key))),
            Handler::Write(_) => self.keys(args).try_for_each(|key| principal.authorize(Action::Write(key))),
            Handler::Transaction(_) => {
                principal.authorize(Action::Status)?;
                self.keys(args).try_for_each(|key| principal.authorize(Action::Read(key)))
            }
            // Only a token for all keys covers the empty one.
            Handler::Flush(_) if frontend.shared.allowed.contains(&Feature::Flush) => {
                principal.authorize(Action::Write(b"")).map_err(|denied| Failure {
                    message: format!("{}; a flush needs write rights on all keys", denied.message),
                    ..denied
                })
            }
            Handler::Local(_) | Handler::Peer(_) | Handler::Scan(_) | Handler::Flush(_) | Handler::Unsupported(_) => {
                principal.authorize(Action::Status)
            }
        }
    }

    pub(super) fn access(&self, args: &Args) -> KeyAccess {
        match self.handler {
            Handler::Scan(_) | Handler::Flush(_) => KeyAccess::All,
            Handler::Read(_) => KeyAccess::keys(self.keys(args), false),
            Handler::Write(_) => KeyAccess::keys(self.keys(args), true),
            _ => KeyAccess::Nothing,
        }
    }

    pub(super) fn keys<'a>(&self, args: &'a Args) -> impl ExactSizeIterator<Item = &'a [u8]> + use<'a> {
        let keys = match self.keys {
            Keys::None => &args[..0],
            Keys::First => &args[1..2],
            Keys::All | Keys::Pairs => &args[1..],
        };
        keys.iter().step_by(if matches!(self.keys, Keys::Pairs) { 2 } else { 1 }).map(|key| &key[..])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_is_sorted_and_lookup_ignores_case() {
        assert!(COMMANDS.is_sorted_by(|a, b| a.name < b.name));
        assert_eq!(find(b"GeT").map(|command| command.name), Some("get"));
        assert!(COMMANDS.iter().all(|command| find(command.name.as_bytes()).is_some()));
        for name in [&b""[..], b"get\0", b"sismemberx", b"ge", b"gett", &[b'x'; 1_000], b"g\xffet"] {
            assert!(find(name).is_none());
        }
    }

    #[test]
    fn unsupported_commands_have_explanatory_errors() {
        let unsupported: Vec<&Command> = COMMANDS.iter().filter(|command| !command.is_supported()).collect();
        assert!(unsupported.len() > 50);
        for command in unsupported {
            let Handler::Unsupported(reason) = command.handler else { unreachable!("filtered to unsupported commands") };
            assert!(reason.starts_with("ERR ") && reason.len() > 40, "{}: {reason}", command.name);
        }
    }
}
