//! Connection state (client details, protocol version, authentication) and its commands, such as HELLO, AUTH and CLIENT.

use super::client_info::ClientInfo;
use super::encoding::Protocol;
use super::frontend::PerThread;
use super::large_reads::LargeReads;
use super::reply_mode::ReplyMode;
use super::sentinel::{Arrival, SentinelSession};
use super::subscriptions::{Kind, Subscriptions};
use super::{clients, info, server_info, slow_log};
use crate::auth::Token;
use crate::ops::redis::{
    self, Args, Command, CommandResult, Connection, ErrorCode, KeyAccess, Local, Response, Step, parse_integer, syntax_error,
};
use crate::server::{Caller, KeyList, LocalClient, UNAUTHENTICATED};
use std::cell::Cell;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use tokio::time::Instant;

/// The state of one connection.
pub(super) struct Session {
    thread: Rc<PerThread>,
    pub(super) commands: redis::Session<LocalClient>,
    pub(super) sentinel: SentinelSession,
    pub(super) subscriptions: Subscriptions,
    /// Completes if the connection must close at once: it was killed, its token was revoked, or a Sentinel client must ask
    /// another peer.
    pub(super) expulsion: Pin<Box<dyn Future<Output = ()>>>,
    pub(super) info: Arc<ClientInfo>,
    /// Copied to `info` once per batch of commands, which saves a lock for each.
    last_command: Cell<&'static str>,
    pub(super) protocol: Protocol,
    pub(super) reply_mode: ReplyMode,
    is_authenticated: bool,
    /// True once the client has killed its own connection, which closes after the reply.
    pub(super) is_leaving: bool,
    /// The name under which the monitor counts new commands.
    pub(super) token: Rc<str>,
    pub(super) large_reads: Arc<LargeReads>,
    /// The time of the connect or last RESET.
    since: Instant,
}

/// Maximum bytes in a client name, library name or library version, which are retained for CLIENT LIST.
const NAME_BYTES_MAX: usize = 256;

impl Connection for Session {
    type Backend = LocalClient;

    fn session(&mut self) -> &mut redis::Session<LocalClient> {
        &mut self.commands
    }

    fn is_authenticated(&self) -> bool {
        self.is_authenticated
    }

    fn is_subscriber_only(&self) -> bool {
        !self.subscriptions.is_empty() && self.protocol == Protocol::Two
    }

    fn address(&self) -> &str {
        &self.info.address
    }

    fn has_spare_budget(&self) -> bool {
        self.thread.shared.has_spare_budget()
    }

    fn record_command(&self, name: &'static str) {
        self.last_command.set(name);
        self.sentinel.record_command(name);
    }

    fn run(&mut self, command: Local, args: Args) -> Step {
        let result = match command {
            Local::Acl => self.acl(&args),
            Local::Auth => self.auth(&args),
            Local::Client if args[1].eq_ignore_ascii_case(b"KILL") => {
                return clients::kill(&self.thread.shared, &self.info, self.commands.backend(), &args[2..], &mut self.is_leaving)
                    .unwrap_or_else(Step::Response);
            }
            Local::Client if args[1].eq_ignore_ascii_case(b"LIST") => {
                self.record_activity();
                return clients::list(&self.thread.shared, self.local_client(), &args[2..]).unwrap_or_else(Step::Response);
            }
            Local::Client if args[1].eq_ignore_ascii_case(b"UNBLOCK") => {
                return clients::unblock(&self.thread.shared, &self.info, &args[2..]).unwrap_or_else(Step::Response);
            }
            Local::Client => {
                let result = self.client(&args);
                if let Some(step) = self.sentinel.turn_away(&self.info.details().library) {
                    return step;
                }
                result
            }
            Local::Command => server_info::commands(&args, self.thread.shared.serial.is_some()),
            Local::Config => return server_info::config(&self.commands, &self.thread.shared, args).unwrap_or_else(Step::Response),
            Local::Echo => Ok(Response::Bulk(args[1].clone())),
            Local::Hello => self.hello(&args),
            Local::Info => {
                let info = info::info(
                    self.local_client().clone(),
                    self.thread.clone(),
                    self.commands.selected(),
                    self.commands.quorums(),
                    self.sentinel.mode(),
                    args,
                );
                return Step::Async(Box::pin(info), KeyAccess::Nothing);
            }
            Local::Latency => server_info::latency(&args),
            Local::Monitor => return self.subscriptions.start_monitor(self.commands.backend()).unwrap_or_else(Step::Response),
            Local::Ping if self.is_subscriber_only() => server_info::subscriber_ping(&args),
            Local::Ping if self.is_probing() && !self.thread.shared.sentinel.monitor.was_ready() => {
                let ping = server_info::checked_ping(self.thread.clone(), self.commands.quorums(), args);
                return Step::Async(Box::pin(ping), KeyAccess::Nothing);
            }
            Local::Ping => server_info::ping(&args),
            Local::Psubscribe => return self.subscribe(Kind::Pattern, &args),
            Local::Punsubscribe => return self.unsubscribe(Kind::Pattern, &args),
            Local::Quit => return Step::Close(Response::OK),
            Local::Readonly => {
                self.commands.read_one_replica();
                Ok(Response::OK)
            }
            Local::Readwrite => {
                self.commands.reset_quorums();
                Ok(Response::OK)
            }
            Local::Reset => self.reset(),
            Local::Role => Ok(server_info::role()),
            Local::Select => self.commands.select(&args[1]),
            Local::Sentinel => {
                let library = self.info.details().library.clone();
                return self.sentinel.command(&args, &library).unwrap_or_else(Step::Response);
            }
            Local::Slowlog => slow_log::slowlog(self.local_client(), &args),
            Local::Ssubscribe => return self.subscribe(Kind::Shard, &args),
            Local::Subscribe => return self.subscribe(Kind::Channel, &args),
            Local::Sunsubscribe => return self.unsubscribe(Kind::Shard, &args),
            Local::Time => Ok(server_info::time()),
            Local::Unsubscribe => return self.unsubscribe(Kind::Channel, &args),
            Local::Waitaof => {
                let client = self.local_client().clone();
                let syncs_writes = async move { client.usage().await.is_some_and(|usage| usage.syncs_writes) };
                return self.commands.waitaof(&args, syncs_writes).unwrap_or_else(Step::Response);
            }
            Local::Wait => return self.commands.wait(&args).unwrap_or_else(Step::Response),
        };
        Step::Response(result.unwrap_or_else(|error| error))
    }
}

impl Session {
    pub(super) fn new(thread: &Rc<PerThread>, address: SocketAddr, arrival: Arrival, large_reads: Arc<LargeReads>) -> Session {
        let id = thread.shared.next_client_id();
        let mut commands = redis::Session::new(thread.authenticator.unrestricted().clone(), thread.commands.clone());
        if let Some(databases) = &thread.shared.serial {
            commands.set_serial_databases(databases.clone());
            // The memory limit covers all databases, also those that no client selects.
            if id == thread.shared.first_client_id {
                databases.refresh();
            }
        }

        let info = Arc::new(ClientInfo::new(id, address.to_string(), arrival.local.to_string(), commands.handle()));
        thread.shared.clients().insert(info.id, info.clone());

        let mut session = Session {
            thread: thread.clone(),
            commands,
            sentinel: SentinelSession::new(thread.clone(), arrival),
            subscriptions: Subscriptions::new(thread.shared.clone()),
            last_command: Cell::new("NULL"),
            expulsion: Box::pin(info.clone().killed()),
            info,
            protocol: Protocol::Two,
            reply_mode: ReplyMode::On,
            is_authenticated: false,
            is_leaving: false,
            token: Rc::default(),
            large_reads,
            since: Instant::now(),
        };
        session.act_as(thread.authenticator.anonymous());
        session
    }

    /// Has the rights of the latest authentication. No command may use it unless [`Session::is_authenticated`].
    pub(super) fn local_client(&self) -> &LocalClient {
        self.commands.backend()
    }

    /// `token` is the value that [`Session::token`] had when the command arrived.
    #[inline]
    pub(super) fn caller<'a>(&'a self, token: &'a str) -> Caller<'a> {
        Caller { frontend: self.local_client().name(), address: &self.info.address, token }
    }

    /// The keys of a command that is about to be dispatched.
    #[inline(always)]
    pub(super) fn keys_of(&self, command: Option<&Command<LocalClient>>, args: &Args) -> KeyList {
        let Some(names) = command.and_then(|command| command.named_keys(args)) else { return KeyList::default() };
        KeyList::named(self.commands.selected(), names, self.thread.shared.serial.is_some())
    }

    /// Like [`Session::keys_of`], with only the first key.
    pub(super) fn first_key_of(&self, command: Option<&Command<LocalClient>>, args: &Args) -> KeyList {
        let first = command.and_then(|command| command.named_keys(args)?.next());
        KeyList::named(self.commands.selected(), first.into_iter(), self.thread.shared.serial.is_some())
    }

    /// Takes the rights of `client`. `None` ends the authentication; the replies of earlier commands are still sent.
    fn act_as(&mut self, client: Option<LocalClient>) {
        self.is_authenticated = client.is_some();
        self.token = client.as_ref().map_or(UNAUTHENTICATED, |client| client.principal().token_name()).into();
        self.info.details().user = client.as_ref().map_or("", |client| client.principal().name()).to_string();
        if let Some(client) = client {
            let expelled = client.principal().clone().expelled();
            let killed = self.info.clone().killed();
            let hung_up = self.sentinel.hung_up();
            self.expulsion = Box::pin(async {
                tokio::select! {
                    biased;
                    () = expelled => {}
                    () = killed => {}
                    () = hung_up => {}
                }
            });
            self.subscriptions.review_monitor(&client);
            self.commands.set_backend(client.with_read_gate(self.large_reads.clone()));
        }
    }

    /// The start of the authentication timeout, if the client has yet to authenticate.
    pub(super) fn unauthenticated_since(&self) -> Option<Instant> {
        (!self.is_authenticated()).then_some(self.since)
    }

    /// Called after each batch of commands.
    pub(super) fn record_activity(&self) {
        let mut details = self.info.details();
        details.last_command = self.last_command.get();
        details.last_at = Instant::now();
        details.database = self.commands.selected();
        details.channels = self.subscriptions.count(Kind::Channel);
        details.patterns = self.subscriptions.count(Kind::Pattern);
        details.shard_channels = self.subscriptions.count(Kind::Shard);
        details.is_monitor = self.subscriptions.has_monitor();
        details.redirect = self.commands.tracking_redirect();
    }

    /// True if the current PING asks whether this peer can serve. A subscriber only tests its connection, and a block fails whole.
    fn is_probing(&self) -> bool {
        self.last_command.get() == "ping" && self.subscriptions.is_empty()
    }

    fn subscribe(&mut self, kind: Kind, args: &Args) -> Step {
        self.subscriptions.subscribe(self.commands.backend(), kind, &args[1..]).unwrap_or_else(Step::Response)
    }

    fn unsubscribe(&mut self, kind: Kind, args: &Args) -> Step {
        self.subscriptions.unsubscribe(self.commands.backend(), kind, &args[1..]).unwrap_or_else(Step::Response)
    }

    /// `AUTH [user] password`.
    fn auth(&mut self, args: &Args) -> CommandResult {
        let [_, credentials @ ..] = &args[..] else { return Err(syntax_error()) };
        match credentials {
            [password] if !self.thread.authenticator.requires_token() && !Token::is_generated(password) => {
                return Err(Response::error(
                    "AUTH <password> called without any password configured for the default user. Are you sure your configuration is correct?",
                ));
            }
            [password] => self.authenticate(b"default", password)?,
            [user, password] => self.authenticate(user, password)?,
            _ => return Err(syntax_error()),
        }
        Ok(Response::OK)
    }

    fn authenticate(&mut self, user: &[u8], password: &[u8]) -> Result<(), Response> {
        let is_user = |client: &LocalClient| user == b"default" || user == client.principal().name().as_bytes();
        let Some(client) = self.thread.authenticator.authenticate(password).ok().filter(is_user) else {
            tracing::debug!(address = %self.info.address, "RESP authentication failed: invalid token");
            return Err(ErrorCode::WrongPass.reply(
                "invalid username-password pair or user is disabled: the password is a token that has not been revoked \
                 and has not expired, and the user is `default` or that token's name",
            ));
        };
        self.act_as(Some(client));
        Ok(())
    }

    /// `HELLO [version [AUTH user password] [SETNAME name]]`.
    fn hello(&mut self, args: &Args) -> CommandResult {
        let mut rest = &args[1..];
        let mut protocol = self.protocol;
        if let [version, tail @ ..] = rest {
            protocol = match &version[..] {
                b"2" => Protocol::Two,
                b"3" => Protocol::Three,
                _ if parse_integer(version).is_err() => {
                    return Err(Response::error("Protocol version is not an integer or out of range"));
                }
                _ => return Err(ErrorCode::NoProto.reply("unsupported protocol version: use 2 or 3")),
            };
            rest = tail;
        }

        let mut name = None;
        while let [option, tail @ ..] = rest {
            rest = match tail {
                [user, password, tail @ ..] if option.eq_ignore_ascii_case(b"AUTH") => {
                    self.authenticate(user, password)?;
                    tail
                }
                [given, tail @ ..] if option.eq_ignore_ascii_case(b"SETNAME") => {
                    name = Some(checked_name(given)?);
                    tail
                }
                _ => return Err(Response::error(format!("Syntax error in HELLO option '{}'", option.escape_ascii()))),
            };
        }

        if !self.is_authenticated() {
            return Err(ErrorCode::NoAuth.reply(
                "HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass> option \
                 can be used to authenticate the client and select the RESP protocol version at the same time",
            ));
        }

        if let Some(name) = name {
            self.info.details().name = name;
        }
        self.set_protocol(protocol);

        let number = if protocol == Protocol::Three { 3 } else { 2 };
        Ok(Response::Map(vec![
            (Response::bulk("server"), Response::bulk("redis")),
            (Response::bulk("version"), Response::bulk(self.thread.shared.redis_version())),
            (Response::bulk("proto"), Response::Integer(number)),
            (Response::bulk("id"), Response::Integer(self.info.id)),
            (Response::bulk("mode"), Response::bulk(self.sentinel.mode())),
            (Response::bulk("role"), Response::bulk("master")),
            (Response::bulk("modules"), Response::Array(Vec::new())),
        ]))
    }

    fn set_protocol(&mut self, protocol: Protocol) {
        self.protocol = protocol;
        self.info.details().protocol = protocol;
    }

    /// `RESET`: restores the initial connection state.
    fn reset(&mut self) -> CommandResult {
        self.set_protocol(Protocol::Two);
        self.act_as(self.thread.authenticator.anonymous());
        self.commands.multi = Default::default();
        self.commands.stop_tracking();
        self.reply_mode = ReplyMode::On;
        self.commands.reset_quorums();
        self.commands.select(b"0")?;
        self.sentinel.reset();
        self.subscriptions = Subscriptions::new(self.thread.shared.clone());
        self.since = Instant::now();
        self.info.details().name.clear();
        Ok(Response::Simple("RESET"))
    }

    /// `ACL WHOAMI`.
    fn acl(&self, args: &Args) -> CommandResult {
        if args.len() == 2 && args[1].eq_ignore_ascii_case(b"WHOAMI") {
            return Ok(Response::Bulk(self.info.details().user_name().to_string().into()));
        }
        Err(Response::error("only ACL WHOAMI is supported: to manage users, see `henge token --help`"))
    }

    /// `CLIENT …`.
    fn client(&mut self, args: &Args) -> CommandResult {
        self.record_activity();

        let info = &self.info;
        let subcommand = args[1].to_ascii_uppercase();
        match (&subcommand[..], &args[2..]) {
            (b"ID", []) => Ok(Response::Integer(info.id)),
            (b"GETNAME", []) => Ok(match &info.details().name {
                name if name.is_empty() => Response::Null,
                name => Response::Bulk(name.clone().into()),
            }),
            (b"SETNAME", [name]) => {
                info.details().name = checked_name(name)?;
                Ok(Response::OK)
            }
            (b"SETINFO", [attribute, value]) => {
                let mut details = info.details();
                let field = match &attribute.to_ascii_uppercase()[..] {
                    b"LIB-NAME" => &mut details.library,
                    b"LIB-VER" => &mut details.library_version,
                    _ => return Err(Response::error(format!("Unrecognized option '{}'", attribute.escape_ascii()))),
                };
                *field = checked_name(value)?;
                Ok(Response::OK)
            }
            (b"INFO", []) => Ok(Response::Text(info.line())),
            (b"NO-EVICT" | b"NO-TOUCH", [switch]) if is_switch(switch) => Ok(Response::OK),
            // No capability changes what a peer sends.
            (b"CAPA", [_, ..]) => Ok(Response::OK),
            (b"REPLY", [_]) if self.last_command.get() == "exec" => {
                Err(Response::error("Command not allowed inside a transaction"))
            }
            (b"REPLY", [mode]) => self.reply_mode.set(mode),
            (b"TRACKING", options @ [_, ..]) => {
                self.commands.track(options, |id| clients::find_sibling(&self.thread.shared, info, id))
            }
            (b"CACHING", [choice]) => self.commands.choose_caching(choice),
            (b"GETREDIR", []) => Ok(Response::Integer(self.commands.tracking_redirect())),
            (b"TRACKINGINFO", []) => Ok(self.commands.tracking_info()),
            (b"PAUSE" | b"UNPAUSE", _) => Err(Response::error(format!(
                "CLIENT {} is not supported: a peer can be stopped without pausing its clients",
                subcommand.escape_ascii()
            ))),
            _ => Err(Response::error(format!(
                "unknown subcommand or wrong number of arguments for '{}'. Try CLIENT ID, GETNAME, SETNAME, SETINFO, INFO, LIST, \
                 KILL, TRACKING",
                args[1].escape_ascii()
            ))),
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.thread.shared.clients().remove(&self.info.id);
    }
}

fn is_switch(arg: &[u8]) -> bool {
    arg.eq_ignore_ascii_case(b"ON") || arg.eq_ignore_ascii_case(b"OFF")
}

fn checked_name(name: &[u8]) -> Result<String, Response> {
    match std::str::from_utf8(name) {
        Ok(text) if text.len() <= NAME_BYTES_MAX && text.bytes().all(|byte| (b'!'..=b'~').contains(&byte)) => Ok(text.to_owned()),
        _ => Err(Response::error(format!(
            "Client names cannot contain spaces, newlines or special characters, and have at most {NAME_BYTES_MAX} bytes"
        ))),
    }
}
