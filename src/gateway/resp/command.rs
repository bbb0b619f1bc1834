//! Command metadata, lookup and dispatch.

use super::framing::Words;
use super::frontend::Gate;
use super::queue::{Touches, Work};
use super::request::Begin;
use super::response::{Answer, Protocol};
use super::session::{Outcome, Session};
use super::table::COMMANDS;
use std::rc::Rc;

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
    pub(super) does: Does,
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
    EverySecond,
}

/// A command's category and handler.
pub(super) enum Does {
    /// Runs synchronously on connection state.
    Here(fn(&mut Session, &Words) -> Outcome),
    /// Like `Here`, but also allowed before authentication.
    Stranger(fn(&mut Session, &Words) -> Outcome),
    /// Closes the connection.
    Quit,
    /// Queries the peer's status.
    Peer(Begin),
    /// Reads its keys.
    Read(Begin),
    /// Writes its keys.
    Write(Begin),
    /// Scans the key space.
    Look(Begin),
    /// Unsupported; holds the error message.
    Refused(&'static str),
}

/// The result of dispatching a command.
pub(super) enum Step {
    /// An immediate response.
    Answer(Answer, Protocol),
    /// Asynchronous work to queue.
    Work(Work, Touches),
    /// A final response, after which the connection closes.
    Close(Answer, Protocol),
}

/// Dispatches a command. `words` must not be empty.
pub(super) fn begin(gate: &Rc<Gate>, session: &mut Session, words: Words) -> Step {
    let found = find(&words[0]);
    let answer = |answer: Outcome, session: &Session| Step::Answer(answer.unwrap_or_else(|error| error), session.protocol);
    if !session.is_welcome() && !found.is_some_and(|command| matches!(command.does, Does::Stranger(_) | Does::Quit)) {
        return answer(Err(Answer::error("NOAUTH Authentication required.")), session);
    }
    let Some(command) = found else { return answer(Err(unknown(&words)), session) };
    session.note(command.name);
    if session.is_in_refused_transaction(command.name) {
        return answer(Err(Answer::error(BEHIND_MULTI)), session);
    }
    let count = i64::try_from(words.len()).unwrap_or(i64::MAX);
    if (command.arity >= 0 && count != command.arity) || count < -command.arity {
        return answer(Err(Answer::error(format!("ERR wrong number of arguments for '{}' command", command.name))), session);
    }
    match &command.does {
        Does::Here(act) | Does::Stranger(act) => {
            let outcome = act(session, &words);
            answer(outcome, session)
        }
        Does::Quit => Step::Close(Answer::OK, session.protocol),
        Does::Peer(begin) => Step::Work(begin(gate.clone(), words), Touches::Nothing),
        Does::Look(begin) => Step::Work(begin(gate.clone(), words), Touches::All),
        Does::Read(begin) | Does::Write(begin) => {
            let writes = matches!(command.does, Does::Write(_));
            let touches = command.touches(gate, &words, writes);
            Step::Work(begin(gate.clone(), words), touches)
        }
        Does::Refused(reason) => Step::Answer(session.refuse(command.name, reason), session.protocol),
    }
}

/// True for a line of an HTTP request. A web page can make a browser send one here, with commands in its body.
pub(super) fn is_http(words: &Words) -> bool {
    words[0].eq_ignore_ascii_case(b"POST") || words[0].get(..5).is_some_and(|start| start.eq_ignore_ascii_case(b"Host:"))
}

const BEHIND_MULTI: &str = "ERR not executed: the preceding MULTI was rejected; send EXEC or DISCARD to continue";

fn unknown(words: &Words) -> Answer {
    /// Maximum bytes echoed per argument.
    const SHOWN: usize = 64;
    let shown = |word: &bytes::Bytes| word[..word.len().min(SHOWN)].escape_ascii().to_string();
    let mut arguments = String::new();
    for word in words[1..].iter().take(3) {
        arguments.push_str(&format!("'{}' ", shown(word)));
    }
    Answer::error(format!("ERR unknown command '{}', with args beginning with: {arguments}", shown(&words[0])))
}

/// Looks up a command by name, ignoring case.
pub(super) fn find(name: &[u8]) -> Option<&'static Command> {
    /// Longer than any name.
    const BYTES_MAX: usize = 32;
    let mut small = [0; BYTES_MAX];
    let small = small.get_mut(..name.len())?;
    small.copy_from_slice(name);
    small.make_ascii_lowercase();
    COMMANDS.binary_search_by(|command| command.name.as_bytes().cmp(small)).ok().map(|index| &COMMANDS[index])
}

pub(super) fn supported() -> impl Iterator<Item = &'static Command> {
    COMMANDS.iter().filter(|command| command.is_supported())
}

impl Command {
    pub(super) fn is_supported(&self) -> bool {
        !matches!(self.does, Does::Refused(_))
    }

    /// Key positions as `(first, last, step)`. A negative `last` counts from the end.
    pub(super) fn key_places(&self) -> (i64, i64, i64) {
        match self.keys {
            Keys::None => (0, 0, 0),
            Keys::First => (1, 1, 1),
            Keys::All => (1, -1, 1),
            Keys::EverySecond => (1, -1, 2),
        }
    }

    /// The flags reported by `COMMAND INFO`.
    pub(super) fn flags(&self) -> &'static [&'static str] {
        match self.does {
            Does::Write(_) => &["write"],
            Does::Read(_) | Does::Look(_) => &["readonly"],
            Does::Stranger(_) | Does::Quit => &["fast", "no_auth"],
            _ => &["fast"],
        }
    }

    /// The group reported by `COMMAND DOCS`.
    pub(super) fn group(&self) -> &'static str {
        match (&self.does, self.keys) {
            (Does::Stranger(_) | Does::Quit, _) => "connection",
            (Does::Here(_) | Does::Peer(_), _) => "server",
            (Does::Look(_), _) => "generic",
            _ if ["sadd", "srem", "smembers", "sismember", "smismember", "scard", "sscan"].contains(&self.name) => "set",
            _ if ["del", "unlink", "exists", "touch", "type", "persist"].contains(&self.name) => "generic",
            _ if self.name.contains("expire") || self.name.ends_with("ttl") => "generic",
            _ => "string",
        }
    }

    fn touches(&self, gate: &Gate, words: &Words, writes: bool) -> Touches {
        let keys = match self.keys {
            Keys::None => &words[..0],
            Keys::First => &words[1..2],
            Keys::All | Keys::EverySecond => &words[1..],
        };
        let step = if matches!(self.keys, Keys::EverySecond) { 2 } else { 1 };
        Touches::keys(keys.iter().step_by(step).map(|key| &key[..]), writes, &gate.hasher)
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
        for name in [&b""[..], b"ge", b"gett", &[b'x'; 1_000], b"g\xffet"] {
            assert!(find(name).is_none());
        }
    }

    #[test]
    fn unsupported_commands_have_explanatory_errors() {
        let refused: Vec<&Command> = COMMANDS.iter().filter(|command| !command.is_supported()).collect();
        assert!(refused.len() > 50);
        for command in refused {
            let Does::Refused(reason) = command.does else { unreachable!("it is refused") };
            assert!(reason.starts_with("ERR ") && reason.len() > 40, "{}: {reason}", command.name);
        }
    }
}
