//! Connection state (client details, protocol version, authentication) and its commands, such as HELLO, AUTH and CLIENT.

use super::framing::Words;
use super::frontend::Gate;
use super::response::{Answer, Protocol};
use super::strings::integer;
use bytes::Bytes;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::rc::Rc;
use tokio::net::TcpStream;
use tokio::time::Instant;

/// A connection's entry in CLIENT LIST.
pub(super) struct Visitor {
    pub(super) id: i64,
    /// The client's `HOST:PORT`; `local` is the server's.
    pub(super) address: String,
    local: String,
    since: Instant,
    name: RefCell<String>,
    library: RefCell<String>,
    library_version: RefCell<String>,
    protocol: Cell<Protocol>,
    last_command: Cell<&'static str>,
    last_at: Cell<Instant>,
}

/// The state of one connection.
pub(super) struct Session {
    gate: Rc<Gate>,
    pub(super) visitor: Rc<Visitor>,
    pub(super) protocol: Protocol,
    has_shown_token: bool,
    /// True between a rejected MULTI and the next EXEC or DISCARD.
    in_refused_transaction: bool,
    /// The time of the connect or last RESET.
    since: Instant,
}

/// Maximum bytes in a client name, library name or library version, which are retained for CLIENT LIST.
const NAME_BYTES_MAX: usize = 256;

/// A success or error response.
pub(super) type Outcome = Result<Answer, Answer>;

impl Session {
    pub(super) fn new(gate: &Rc<Gate>, address: SocketAddr, stream: &TcpStream) -> Session {
        let now = Instant::now();
        let visitor = Rc::new(Visitor {
            id: gate.next_visitor(),
            address: address.to_string(),
            local: stream.local_addr().map(|local| local.to_string()).unwrap_or_default(),
            since: now,
            name: RefCell::default(),
            library: RefCell::default(),
            library_version: RefCell::default(),
            protocol: Cell::default(),
            last_command: Cell::new("NULL"),
            last_at: Cell::new(now),
        });
        gate.visitors.borrow_mut().insert(visitor.id, visitor.clone());
        Session {
            gate: gate.clone(),
            visitor,
            protocol: Protocol::Two,
            has_shown_token: false,
            in_refused_transaction: false,
            since: now,
        }
    }

    /// The frontend's shared state.
    pub(super) fn gate(&self) -> &Gate {
        &self.gate
    }

    /// True if the client has authenticated or no token is required.
    pub(super) fn is_welcome(&self) -> bool {
        self.has_shown_token || self.gate.options.token.is_none()
    }

    /// The start of the authentication timeout, if the client has yet to authenticate.
    pub(super) fn stranger_since(&self) -> Option<Instant> {
        (!self.is_welcome()).then_some(self.since)
    }

    /// Records the latest command for CLIENT LIST.
    pub(super) fn note(&self, command: &'static str) {
        self.visitor.last_command.set(command);
        self.visitor.last_at.set(Instant::now());
    }

    /// Rejects a command and tracks transaction boundaries. Libraries pipeline MULTI, the transaction and EXEC, so the commands
    /// after a rejected MULTI must not run.
    pub(super) fn refuse(&mut self, command: &str, reason: &'static str) -> Answer {
        match command {
            "multi" => self.in_refused_transaction = true,
            "exec" | "discard" => self.in_refused_transaction = false,
            _ => {}
        }
        Answer::error(reason)
    }

    /// True if this command belongs to a transaction whose MULTI was rejected.
    pub(super) fn is_in_refused_transaction(&self, command: &str) -> bool {
        self.in_refused_transaction && !["multi", "exec", "discard", "reset", "quit"].contains(&command)
    }

    /// `AUTH [user] password`.
    pub(super) fn auth(&mut self, words: &Words) -> Outcome {
        let [_, shown @ ..] = &words[..] else { return Err(syntax()) };
        match shown {
            [_] if self.gate.options.token.is_none() => {
                return Err(Answer::error(
                    "ERR AUTH <password> called without any password configured for the default user. Are you sure your configuration is correct?",
                ));
            }
            [password] => self.show(b"default", password)?,
            [user, password] => self.show(user, password)?,
            _ => return Err(syntax()),
        }
        Ok(Answer::OK)
    }

    fn show(&mut self, user: &[u8], password: &[u8]) -> Result<(), Answer> {
        if user != b"default" || self.gate.options.token.as_ref().is_some_and(|token| !token.is(password)) {
            tracing::debug!(address = %self.visitor.address, "RESP authentication failed: invalid token");
            return Err(Answer::error(
                "WRONGPASS invalid username-password pair or user is disabled: the user is `default`, the password the token",
            ));
        }
        self.has_shown_token = true;
        Ok(())
    }

    /// `HELLO [version [AUTH user password] [SETNAME name]]`.
    pub(super) fn hello(&mut self, words: &Words) -> Outcome {
        let mut rest = &words[1..];
        let mut protocol = self.protocol;
        if let [version, behind @ ..] = rest {
            protocol = match &version[..] {
                b"2" => Protocol::Two,
                b"3" => Protocol::Three,
                _ if integer(version).is_err() => {
                    return Err(Answer::error("ERR Protocol version is not an integer or out of range"));
                }
                _ => return Err(Answer::error("NOPROTO unsupported protocol version: use 2 or 3")),
            };
            rest = behind;
        }
        let mut name = None;
        while let [option, behind @ ..] = rest {
            rest = match behind {
                [user, password, behind @ ..] if option.eq_ignore_ascii_case(b"AUTH") => {
                    self.show(user, password)?;
                    behind
                }
                [given, behind @ ..] if option.eq_ignore_ascii_case(b"SETNAME") => {
                    name = Some(checked_name(given)?);
                    behind
                }
                _ => return Err(Answer::error(format!("ERR Syntax error in HELLO option '{}'", option.escape_ascii()))),
            };
        }
        if !self.is_welcome() {
            return Err(Answer::error(
                "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass> option \
                 can be used to authenticate the client and select the RESP protocol version at the same time",
            ));
        }
        if let Some(name) = name {
            *self.visitor.name.borrow_mut() = name;
        }
        self.speak(protocol);
        let number = if protocol == Protocol::Three { 3 } else { 2 };
        Ok(Answer::Map(vec![
            (Answer::bulk("server"), Answer::bulk("redis")),
            (Answer::bulk("version"), Answer::bulk(SPOKEN_VERSION)),
            (Answer::bulk("proto"), Answer::Integer(number)),
            (Answer::bulk("id"), Answer::Integer(self.visitor.id)),
            (Answer::bulk("mode"), Answer::bulk("standalone")),
            (Answer::bulk("role"), Answer::bulk("master")),
            (Answer::bulk("modules"), Answer::Array(Vec::new())),
        ]))
    }

    fn speak(&mut self, protocol: Protocol) {
        self.protocol = protocol;
        self.visitor.protocol.set(protocol);
    }

    /// `RESET`: restores the initial connection state.
    pub(super) fn reset(&mut self, _: &Words) -> Outcome {
        self.speak(Protocol::Two);
        self.has_shown_token = false;
        self.in_refused_transaction = false;
        self.since = Instant::now();
        self.visitor.name.borrow_mut().clear();
        Ok(Answer::Simple("RESET"))
    }

    /// `SELECT 0`.
    pub(super) fn select(&mut self, words: &Words) -> Outcome {
        match integer(&words[1])? {
            0 => Ok(Answer::OK),
            _ => Err(Answer::error("ERR DB index is out of range: there is one database, 0; prefix your keys instead")),
        }
    }

    /// `CLIENT LIST [TYPE type | ID id …]`.
    fn list_clients(&self, filter: &[Bytes]) -> Outcome {
        let clients = self.gate.visitors.borrow();
        let ids: BTreeSet<i64> = match filter {
            [] => clients.keys().copied().collect(),
            [option, kind] if option.eq_ignore_ascii_case(b"TYPE") => match &kind.to_ascii_lowercase()[..] {
                b"normal" => clients.keys().copied().collect(),
                b"master" | b"replica" | b"slave" | b"pubsub" => BTreeSet::new(),
                _ => return Err(Answer::error(format!("ERR Unknown client type '{}'", kind.escape_ascii()))),
            },
            [option, ids @ ..] if option.eq_ignore_ascii_case(b"ID") && !ids.is_empty() => {
                ids.iter().map(|id| integer(id)).collect::<Result<_, _>>().map_err(|_| Answer::error("ERR Invalid client ID"))?
            }
            _ => return Err(syntax()),
        };
        Ok(Answer::Text(ids.iter().filter_map(|id| clients.get(id)).map(|client| client.line()).collect()))
    }

    /// `CLIENT …`.
    pub(super) fn client(&mut self, words: &Words) -> Outcome {
        let visitor = &self.visitor;
        let subcommand = words[1].to_ascii_uppercase();
        match (&subcommand[..], &words[2..]) {
            (b"ID", []) => Ok(Answer::Integer(visitor.id)),
            (b"GETNAME", []) => Ok(match &*visitor.name.borrow() {
                name if name.is_empty() => Answer::Null,
                name => Answer::Bulk(name.clone().into()),
            }),
            (b"SETNAME", [name]) => {
                *visitor.name.borrow_mut() = checked_name(name)?;
                Ok(Answer::OK)
            }
            (b"SETINFO", [attribute, value]) => {
                let place = match &attribute.to_ascii_uppercase()[..] {
                    b"LIB-NAME" => &visitor.library,
                    b"LIB-VER" => &visitor.library_version,
                    _ => return Err(Answer::error(format!("ERR Unrecognized option '{}'", attribute.escape_ascii()))),
                };
                *place.borrow_mut() = checked_name(value)?;
                Ok(Answer::OK)
            }
            (b"INFO", []) => Ok(Answer::Text(visitor.line())),
            (b"LIST", filter) => self.list_clients(filter),
            (b"NO-EVICT" | b"NO-TOUCH", [switch]) if is_switch(switch) => Ok(Answer::OK),
            (b"REPLY", [mode]) if mode.eq_ignore_ascii_case(b"ON") => Ok(Answer::OK),
            (b"TRACKING", [switch, ..]) if switch.eq_ignore_ascii_case(b"OFF") => Ok(Answer::OK),
            (b"GETREDIR", []) => Ok(Answer::Integer(-1)),
            (b"REPLY" | b"TRACKING" | b"CACHING" | b"PAUSE" | b"UNPAUSE" | b"KILL" | b"UNBLOCK", _) => Err(Answer::error(format!(
                "ERR CLIENT {} is not supported: no peer sees all writes or controls other peers' clients",
                subcommand.escape_ascii()
            ))),
            _ => Err(Answer::error(format!(
                "ERR unknown subcommand or wrong number of arguments for '{}'. Try CLIENT ID, GETNAME, SETNAME, SETINFO, INFO, LIST",
                words[1].escape_ascii()
            ))),
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.gate.visitors.borrow_mut().remove(&self.visitor.id);
    }
}

impl Visitor {
    fn line(&self) -> String {
        let protocol = if self.protocol.get() == Protocol::Three { 3 } else { 2 };
        format!(
            "id={} addr={} laddr={} name={} age={} idle={} flags=N db=0 cmd={} user=default lib-name={} lib-ver={} resp={protocol}\n",
            self.id,
            self.address,
            self.local,
            self.name.borrow(),
            self.since.elapsed().as_secs(),
            self.last_at.get().elapsed().as_secs(),
            self.last_command.get(),
            self.library.borrow(),
            self.library_version.borrow(),
        )
    }
}

/// The advertised Redis version, which clients use for feature detection.
pub(super) const SPOKEN_VERSION: &str = "7.0.0";

fn is_switch(word: &[u8]) -> bool {
    word.eq_ignore_ascii_case(b"ON") || word.eq_ignore_ascii_case(b"OFF")
}

fn checked_name(name: &[u8]) -> Result<String, Answer> {
    match std::str::from_utf8(name) {
        Ok(text) if text.len() <= NAME_BYTES_MAX && text.bytes().all(|byte| (b'!'..=b'~').contains(&byte)) => Ok(text.to_owned()),
        _ => Err(Answer::error(format!(
            "ERR Client names cannot contain spaces, newlines or special characters, and have at most {NAME_BYTES_MAX} bytes"
        ))),
    }
}

/// Redis's error for invalid or conflicting options.
pub(super) fn syntax() -> Answer {
    Answer::error("ERR syntax error")
}
