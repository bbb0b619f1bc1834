//! Command metadata and lookup.

use super::property::{Flag, Group, Members, PlainForm, TypeGuard};
use crate::auth::{Action, Rights};
use crate::limits::VALUE_BYTES_MAX;
use crate::message::Failure;
use crate::ops::redis::arguments::parse_integer;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::commands::pop_arguments::popped_keys;
use crate::ops::redis::commands::{atomic, streams};
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::execution::events::Event;
use crate::ops::redis::execution::workspace::Workspace;
use crate::ops::redis::feature::Feature;
use crate::ops::redis::response::{CommandFuture, Response};
use crate::ops::redis::unsupported;
use bytes::Bytes;
use smallvec::SmallVec;
use std::rc::Rc;
use std::sync::OnceLock;

/// A command name followed by its arguments.
pub type Args = SmallVec<Bytes, 4>;

/// The handler of a command on keys.
pub(in crate::ops::redis) type HandlerFn<B> = fn(Rc<Database<B>>, Args) -> CommandFuture;

/// A Redis command, supported or not.
pub(crate) struct Command<B> {
    /// Lower-case name.
    pub(crate) name: &'static str,
    /// Argument count, including the name. A negative value `-n` means at least `n`.
    pub(crate) arity: i64,
    /// Description for `COMMAND DOCS`.
    pub(crate) summary: &'static str,
    /// Key positions.
    pub(in crate::ops::redis) keys: Keys,
    /// The handler.
    pub(in crate::ops::redis) handler: Handler<B>,
    pub(in crate::ops::redis) group: Group,
    pub(in crate::ops::redis) flags: &'static [Flag],
    /// `None` if the command is never part of a run.
    pub(in crate::ops::redis) plain: Option<PlainForm>,
    /// `None` if the command may depend on its whole key.
    pub(in crate::ops::redis) members: Option<Members>,
    pub(in crate::ops::redis) type_guard: TypeGuard,
    /// The name of the command's usual keyspace event.
    pub(in crate::ops::redis) event: &'static str,
    /// The subcommands of a Redis server that the handler supports, in lower case. One that it accepts only in a special case,
    /// such as CLIENT TRACKING OFF, is left out.
    pub(crate) subcommands: &'static [&'static str],
}

/// The arguments of a command that are keys.
#[derive(Clone, Copy)]
pub(in crate::ops::redis) enum Keys {
    /// No keys.
    None,
    /// The first argument after the name.
    First,
    /// All arguments after the name.
    All,
    /// All arguments after the name except the last, which is a timeout.
    AllButLast,
    /// All arguments after the name except the first, which is an operator.
    AllButFirst,
    /// A source and a destination.
    FirstTwo,
    /// The argument after a subcommand.
    Second,
    /// The first half of the arguments after `STREAMS`.
    Streams,
    /// Alternating keys and values.
    Pairs,
    /// The second argument is the number of keys that follow it.
    Counted,
    /// The first argument is the number of keys that follow it.
    CountedFirst,
    /// The first argument is the number of pairs of keys and values that follow it.
    CountedPairs,
    /// A destination, and then the same as `Counted`.
    FirstAndCounted,
    /// The first argument, and the destination of an option such as STORE. The function returns the index of that, if there is one.
    FirstAndStore(fn(&[Bytes]) -> Option<usize>),
}

/// A command's category and handler.
pub(in crate::ops::redis) enum Handler<B> {
    /// The frontend runs it.
    Local(Local),
    /// Reads its keys.
    Read(HandlerFn<B>),
    /// Writes its keys.
    Write(HandlerFn<B>),
    /// Runs or manages scripts, if [`Feature::Scripts`] is allowed. The commands of a script are authorized as it calls them.
    Script,
    /// Publishes, or counts subscribers.
    Channel(HandlerFn<B>),
    /// Scans the key space.
    Scan(HandlerFn<B>),
    /// Deletes all keys, if [`Feature::Flush`] is allowed.
    Flush(HandlerFn<B>),
    /// Controls a MULTI block. It only reads its own keys.
    Transaction(Control),
    /// Unsupported; holds the error message.
    Unsupported(&'static str),
}

impl<B> Handler<B> {
    /// The function of a command that needs only a database.
    pub(in crate::ops::redis) fn function(&self) -> Option<HandlerFn<B>> {
        match *self {
            Handler::Read(run) | Handler::Write(run) | Handler::Channel(run) | Handler::Scan(run) | Handler::Flush(run) => {
                Some(run)
            }
            Handler::Local(_) | Handler::Script | Handler::Transaction(_) | Handler::Unsupported(_) => None,
        }
    }
}

/// The commands that control a block.
#[derive(Clone, Copy)]
pub(in crate::ops::redis) enum Control {
    Multi,
    Exec,
    Discard,
    Watch,
    Unwatch,
}

/// The commands that concern the connection or the server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "each is the command of that name")]
pub enum Local {
    Acl,
    Auth,
    Client,
    Command,
    Config,
    Echo,
    Hello,
    Info,
    Latency,
    Monitor,
    Ping,
    Psubscribe,
    Punsubscribe,
    Quit,
    Readonly,
    Readwrite,
    Reset,
    Role,
    Select,
    Sentinel,
    Slowlog,
    Ssubscribe,
    Subscribe,
    Sunsubscribe,
    Time,
    Unsubscribe,
    Wait,
    Waitaof,
}

/// The keys that `EVAL script numkeys key … arg …` declares.
pub(in crate::ops::redis) fn declared_keys(args: &[Bytes]) -> Result<&[Bytes], Response> {
    let count = usize::try_from(parse_integer(&args[2])?).map_err(|_| Response::invalid("Number of keys can't be negative"))?;
    args[3..].get(..count).ok_or_else(|| Response::invalid("Number of keys can't be greater than number of args"))
}

/// The first eight bytes of a name in lower case, as an integer with the same order.
fn prefix(name: &[u8]) -> u64 {
    name.iter().zip((0..8).rev()).fold(0, |prefix, (byte, place)| prefix | u64::from(byte.to_ascii_lowercase()) << (8 * place))
}

impl<B: RedisBackend> Command<B> {
    /// Looks up a command by name, ignoring case.
    pub(crate) fn find(name: &[u8]) -> Option<&'static Command<B>> {
        // The names are the same for every backend.
        static PREFIXES: OnceLock<Vec<u64>> = OnceLock::new();
        let prefixes = PREFIXES.get_or_init(|| Self::ALL.iter().map(|command| prefix(command.name.as_bytes())).collect());

        let wanted = prefix(name);
        let first = prefixes.partition_point(|prefix| *prefix < wanted);
        let candidates = prefixes[first..].iter().take_while(|prefix| **prefix == wanted).count();
        Self::ALL[first..first + candidates].iter().find(|command| command.name.as_bytes().eq_ignore_ascii_case(name))
    }

    /// Looks up a command that has been admitted, and so is in the table.
    pub(in crate::ops::redis) fn of(args: &[Bytes]) -> &'static Command<B> {
        Self::find(&args[0]).expect("the command has been admitted")
    }

    pub(crate) fn names() -> impl Iterator<Item = &'static str> {
        Self::ALL.iter().map(|command| command.name)
    }

    pub(crate) fn supported(is_serial: bool) -> impl Iterator<Item = &'static Command<B>> {
        Self::ALL.iter().filter(move |command| command.refusal(is_serial).is_none())
    }

    pub(crate) fn is_blocking(&self) -> bool {
        self.has(Flag::Blocking)
    }

    /// A read of streams blocks only with an option.
    pub(crate) fn may_block(&self, args: &[Bytes]) -> bool {
        self.is_blocking()
            && self.accepts_count(args.len())
            && (!matches!(self.keys, Keys::Streams) || streams::has_block_option(args))
    }

    pub(in crate::ops::redis) fn has(&self, flag: Flag) -> bool {
        self.flags.contains(&flag)
    }

    /// False for SORT, whose patterns may reach any key.
    pub(in crate::ops::redis) fn reads_only_named_keys(&self) -> bool {
        !self.has(Flag::FormsKeys)
    }

    pub(in crate::ops::redis) fn needs_authentication(&self) -> bool {
        !self.has(Flag::NoAuth)
    }

    /// The reason why a port does not support the command, if it does not.
    #[inline]
    pub(crate) fn refusal(&self, is_serial: bool) -> Option<&'static str> {
        match self.handler {
            _ if is_serial && self.group == Group::Json => Some(unsupported::JSON_IN_SERIAL),
            Handler::Unsupported(reason) => Some(reason),
            _ if !is_serial && self.has(Flag::SerialOnly) => Some(unsupported::SERIAL_ONLY),
            _ => None,
        }
    }

    /// True if the sharded port has it only for keys that share a hash tag, or only as an option.
    pub(crate) fn is_restricted_on_sharded_port(&self) -> bool {
        let writes_atomically = self.has(Flag::AlwaysBlock) || self.has(Flag::OneTransaction) || matches!(self.keys, Keys::Pairs);
        let is_optional = self.runs_script() || matches!(self.handler, Handler::Flush(_));
        let is_restricted = is_optional || self.runs_block() || (writes_atomically && !matches!(self.keys, Keys::First));
        is_restricted && self.refusal(false).is_none()
    }

    /// True if the sharded port must run the command as a block. Without STORE, a command such as GEORADIUS only reads.
    pub(in crate::ops::redis) fn needs_block(&self, args: &[Bytes]) -> bool {
        self.has(Flag::AlwaysBlock) && !matches!(self.keys, Keys::FirstAndStore(destination) if destination(args).is_none())
    }

    /// The handler of a command that sets several keys, for the case that they cannot be one block. `None` for one key, and if the
    /// last key lacks its value, which the handler reports.
    pub(in crate::ops::redis) fn block_or_batch(&self, args: &Args) -> Option<HandlerFn<B>> {
        let (Keys::Pairs, &Handler::Write(run)) = (self.keys, &self.handler) else { return None };
        let has_several_keys = self.keys(args).any(|key| key != args[1]);
        (has_several_keys && args.len() % 2 == 1 && !self.has(Flag::OneTransaction)).then_some(run)
    }

    pub(in crate::ops::redis) fn may_write(&self) -> bool {
        matches!(self.handler, Handler::Write(_) | Handler::Flush(_)) || (self.runs_script() && !self.has(Flag::ReadOnlyScript))
    }

    /// True if it takes this many arguments, including its name.
    #[inline]
    pub(in crate::ops::redis) fn accepts_count(&self, count: usize) -> bool {
        let count = i64::try_from(count).unwrap_or(i64::MAX);
        if self.arity >= 0 { count == self.arity } else { count >= -self.arity }
    }

    /// True if an argument may be larger than an ordinary value. [`Group::Other`] is refused whatever its arguments are.
    fn accepts_large_arguments(&self, is_serial: bool) -> bool {
        matches!(self.group, Group::Strings | Group::Other)
            || self.has(Flag::SerialOnly)
            || self.has(Flag::LargeValue)
            || (is_serial && !matches!(self.keys, Keys::None))
    }

    /// The command's role in a MULTI block, if it controls one.
    pub(in crate::ops::redis) fn control(&self) -> Option<Control> {
        if let Handler::Transaction(control) = self.handler { Some(control) } else { None }
    }

    /// True for EXEC.
    pub(crate) fn runs_block(&self) -> bool {
        matches!(self.control(), Some(Control::Exec))
    }

    /// True for the forms of EVAL. SCRIPT, which declares no keys, only manages scripts.
    pub(in crate::ops::redis) fn runs_script(&self) -> bool {
        matches!(self.handler, Handler::Script) && matches!(self.keys, Keys::Counted)
    }

    /// True for a script that is not read-only, and has keys that the user may write.
    pub(in crate::ops::redis) fn is_writing_script(&self, db: &Database<B>, args: &Args) -> bool {
        let may_write = |key| db.backend.may(Action::Write(key));
        self.runs_script() && !self.has(Flag::ReadOnlyScript) && self.keys(args).any(may_write)
    }

    /// False if it runs at once, also after MULTI.
    pub(in crate::ops::redis) fn is_queued(&self) -> bool {
        !self.has(Flag::NotQueued)
    }

    /// Key positions as `(first, last, step)`. A negative `last` counts from the end.
    pub(crate) fn key_positions(&self) -> (i64, i64, i64) {
        match self.keys {
            Keys::None | Keys::Counted | Keys::CountedFirst | Keys::CountedPairs | Keys::Streams => (0, 0, 0),
            Keys::First | Keys::FirstAndCounted | Keys::FirstAndStore(_) => (1, 1, 1),
            Keys::AllButFirst => (2, -1, 1),
            Keys::All => (1, -1, 1),
            Keys::AllButLast => (1, -2, 1),
            Keys::FirstTwo => (1, 2, 1),
            Keys::Second => (2, 2, 1),
            Keys::Pairs => (1, -1, 2),
        }
    }

    /// The flags reported by `COMMAND INFO`.
    pub(crate) fn info_flags(&self) -> &'static [&'static str] {
        let has_movable_keys = matches!(
            self.keys,
            Keys::Counted
                | Keys::CountedFirst
                | Keys::CountedPairs
                | Keys::FirstAndCounted
                | Keys::FirstAndStore(_)
                | Keys::Streams
        );
        match self.handler {
            Handler::Write(_) if has_movable_keys => &["write", "movablekeys"],
            Handler::Read(_) if has_movable_keys => &["readonly", "movablekeys"],
            Handler::Write(_) | Handler::Flush(_) => &["write"],
            Handler::Read(_) | Handler::Scan(_) => &["readonly"],
            Handler::Channel(_) => &["pubsub"],
            Handler::Script if self.runs_script() => &["noscript", "movablekeys"],
            Handler::Script => &["noscript"],
            _ if !self.needs_authentication() => &["fast", "no_auth"],
            _ => &["fast"],
        }
    }

    /// Prepares a serial database for this command: sets its keyspace event, and counts a hit or miss for each key of a read.
    pub(in crate::ops::redis) fn begin_on(&self, workspace: &mut Workspace, args: &Args) {
        workspace.begin_command(Event { class: self.group.event_class(), name: self.event });
        if matches!(self.handler, Handler::Read(_)) {
            for key in self.keys(args) {
                workspace.count_lookup(key);
            }
        }
    }

    /// The group reported by `COMMAND DOCS`.
    pub(crate) fn group_name(&self) -> &'static str {
        self.group.name()
    }

    #[cold]
    fn large_argument_error(&self) -> Response {
        let reason = format!("an argument of '{}' must be at most {VALUE_BYTES_MAX} bytes", self.name);
        if self.accepts_large_arguments(true) && self.refusal(true).is_none() {
            Response::error(format!("{reason}, except on the serial port (--resp-serial)")).recommending_serial()
        } else {
            Response::error(reason)
        }
    }

    /// The checks of a command that has the right number of arguments, whether a client or a script sends it.
    #[inline]
    pub(in crate::ops::redis) fn check(&self, db: &Database<B>, args: &Args) -> Result<(), Response> {
        // Only string values may be larger. Other arguments, such as patterns, are processed without yielding.
        if args.iter().any(|arg| arg.len() > VALUE_BYTES_MAX) && !self.accepts_large_arguments(db.is_serial()) {
            return Err(self.large_argument_error());
        }

        self.authorize(db, args)?;
        match self.handler {
            _ if let Some(reason) = self.refusal(db.is_serial()) => {
                let error = Response::error(reason);
                Err(if self.has(Flag::SerialOnly) { error.recommending_serial() } else { error })
            }
            Handler::Flush(_) if !db.listener.policy.allowed.contains(&Feature::Flush) => Err(Response::error(unsupported::FLUSH)),
            Handler::Script if !db.listener.policy.allowed.contains(&Feature::Scripts) => {
                Err(Response::error(unsupported::SCRIPT).recommending_serial())
            }
            _ => Ok(()),
        }
    }

    /// Checks all keys before the command starts, so that it is never half applied. The backend checks each request again, which is
    /// the only check of a scan's range.
    fn authorize(&self, db: &Database<B>, args: &Args) -> Result<(), Failure> {
        let backend = &db.backend;
        match self.handler {
            _ if !self.needs_authentication() => Ok(()),
            Handler::Read(_) => self.keys(args).try_for_each(|key| backend.authorize(Action::Read(key))),
            Handler::Write(_) => self.keys(args).try_for_each(|key| backend.authorize(Action::Write(key))),
            // Its declared keys are only arguments there, and libraries pass empty ones.
            Handler::Script if db.is_serial() => backend.authorize(Action::Status),
            Handler::Transaction(_) | Handler::Script => {
                backend.authorize(Action::Status)?;
                self.keys(args).try_for_each(|key| backend.authorize(Action::Read(key)))
            }
            Handler::Flush(_) if db.listener.policy.allowed.contains(&Feature::Flush) => {
                // Only a token for the whole database covers the empty name.
                let whole = db.selected.key(b"");
                let action = if self.has(Flag::AllDatabases) { Action::Unlimited(Rights::Write) } else { Action::Write(&whole) };
                backend.authorize(action).map_err(|denied| Failure {
                    message: format!("{}; a flush needs write rights on all keys that it deletes", denied.message),
                    ..denied
                })
            }
            Handler::Channel(_) if self.has(Flag::Publishes) => backend.authorize(Action::Publish(&args[1])),
            Handler::Local(_) | Handler::Channel(_) | Handler::Scan(_) | Handler::Flush(_) | Handler::Unsupported(_) => {
                backend.authorize(Action::Status)
            }
        }
    }

    pub(in crate::ops::redis) fn keys<'a>(&self, args: &'a Args) -> impl ExactSizeIterator<Item = &'a [u8]> + use<'a, B> {
        let args = args.as_slice();
        self.key_indexes(args).map(|index| &args[index][..])
    }

    /// Like `keys`, for arguments that have not been checked. `None` if their number is wrong.
    #[inline]
    pub(crate) fn named_keys<'a>(&self, args: &'a Args) -> Option<impl Iterator<Item = &'a [u8]> + use<'a, B>> {
        self.accepts_count(args.len()).then(|| self.keys(args))
    }

    /// The keys for which a blocking command waits.
    pub(in crate::ops::redis) fn awaited_keys<'a>(&self, args: &'a Args) -> impl Iterator<Item = &'a [u8]> + use<'a, B> {
        self.keys(args).take(if matches!(self.keys, Keys::FirstTwo) { 1 } else { usize::MAX })
    }

    #[inline(always)]
    pub(in crate::ops::redis) fn key_indexes(&self, args: &[Bytes]) -> impl ExactSizeIterator<Item = usize> + use<B> {
        let counted = |args| popped_keys(args).map_or(0, <[Bytes]>::len);
        let indexes = match self.keys {
            Keys::None => (0..0).step_by(1),
            Keys::First => (1..2).step_by(1),
            Keys::All => (1..args.len()).step_by(1),
            Keys::AllButLast => (1..args.len() - 1).step_by(1),
            Keys::AllButFirst => (2..args.len()).step_by(1),
            Keys::FirstTwo => (1..3).step_by(1),
            Keys::Second => (2..args.len().min(3)).step_by(1),
            Keys::Streams => streams::read_keys(args).step_by(1),
            Keys::Pairs => (1..args.len()).step_by(2),
            Keys::CountedFirst => (2..2 + counted(&args[1..])).step_by(1),
            Keys::CountedPairs => (2..2 + atomic::counted_pairs(args).map_or(0, <[Bytes]>::len)).step_by(2),
            Keys::Counted => (3..3 + declared_keys(args).map_or(0, <[Bytes]>::len)).step_by(1),
            Keys::FirstAndStore(destination) => match destination(args) {
                Some(index) => (1..index + 1).step_by(index - 1),
                None => (1..2).step_by(1),
            },
            Keys::FirstAndCounted => (2..3 + counted(&args[2..])).step_by(1),
        };

        // The destination takes the place of the count.
        let has_destination = matches!(self.keys, Keys::FirstAndCounted);
        indexes.map(move |index| if has_destination && index == 2 { 1 } else { index })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ops::testing::MockBackend;

    const COMMANDS: &[Command<MockBackend>] = Command::ALL;

    fn find(name: &[u8]) -> Option<&'static Command<MockBackend>> {
        Command::find(name)
    }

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
        let reasons: Vec<_> =
            COMMANDS.iter().flat_map(|command| [command.refusal(false), command.refusal(true)]).flatten().collect();
        assert!(reasons.len() > 100);
        for reason in reasons {
            assert!(reason.len() > 36, "{reason}");
        }
    }
}
