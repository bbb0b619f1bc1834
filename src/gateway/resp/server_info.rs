//! Server information commands, which clients often send on connect: COMMAND, CONFIG, TIME.

use super::frontend::{PerThread, Shared};
use crate::limits;
use crate::message::DatabaseId;
use crate::ops::redis::glob::{Pattern, PatternTooLong};
use crate::ops::redis::{self, Args, CommandFuture, CommandResult, ErrorCode, KeyAccess, Response, Step, syntax_error};
use crate::server::{Ability, LocalClient, Obstacle, SLOW_LOG_ENTRIES_MAX, Usage};
use crate::system::wall_ms;
use bytes::Bytes;
use std::rc::Rc;
use std::sync::Arc;

type Command = redis::Command<LocalClient>;

const NOTIFICATIONS_OPTION: &str = "notify-keyspace-events";

/// `PING [text]`.
pub(super) fn ping(args: &Args) -> CommandResult {
    match &args[1..] {
        [] => Ok(Response::Simple("PONG")),
        [text] => Ok(Response::Bulk(text.clone())),
        _ => Err(Response::error("wrong number of arguments for 'ping' command")),
    }
}

/// `PING [text]` at a peer that may not be ready. Load balancers take an error as the sign to use another.
pub(super) async fn checked_ping(thread: Rc<PerThread>, quorums: redis::Quorums, args: Args) -> CommandResult {
    let pong = ping(&args)?;
    // The monitor's checks spare later PINGs this one, for as long as they pass.
    thread.shared.sentinel.monitor.start();

    let ability = if thread.shared.serial.is_some() { Ability::ServeSerial } else { Ability::ServeShardedInPart(quorums) };
    match thread.authenticator.unrestricted().can(ability).await {
        // A stopping peer takes no new connections, and workers check their open ones before they record their last jobs.
        Ok(()) | Err(Obstacle::Stopping) => Ok(pong),
        Err(obstacle) => Err(ErrorCode::Loading.reply(format!("the peer {obstacle}; wait, or try another peer"))),
    }
}

/// `PING [text]` on a RESP 2 connection that has subscriptions, where the reply has the form of a message.
pub(super) fn subscriber_ping(args: &Args) -> CommandResult {
    let text = if args.len() == 1 { Response::bulk("") } else { ping(args)? };
    Ok(Response::Array(vec![Response::bulk("pong"), text]))
}

/// `ROLE`: a master at replication offset 0, without replicas.
pub(super) fn role() -> Response {
    Response::Array(vec![Response::bulk("master"), Response::Integer(0), Response::Array(Vec::new())])
}

/// `LATENCY LATEST | HISTORY event | HISTOGRAM [command …] | RESET [event …]`, as Redis answers with its latency monitoring turned
/// off. The Prometheus exporter asks in every scrape, so a refusal would show as a steady rate of errors.
pub(super) fn latency(args: &Args) -> CommandResult {
    match (&args[1].to_ascii_uppercase()[..], &args[2..]) {
        (b"LATEST", []) | (b"HISTORY", [_]) => Ok(Response::Array(Vec::new())),
        (b"HISTOGRAM", _) => Ok(Response::Map(Vec::new())),
        (b"RESET", _) => Ok(Response::Integer(0)),
        _ => Err(Response::error(format!(
            "unknown subcommand or wrong number of arguments for '{}'. For latencies, see SLOWLOG GET or `henge top`",
            args[1].escape_ascii()
        ))),
    }
}

/// `TIME`.
pub(super) fn time() -> Response {
    Response::time(wall_ms())
}

pub(super) fn stopping() -> Response {
    ErrorCode::Unavailable.reply("this peer is stopping; try another peer")
}

/// The `maxmemory-policy` for a connection that has selected this database.
pub(super) fn eviction_policy(shared: &Shared, usage: &Usage, selected: DatabaseId) -> &'static str {
    match &shared.serial {
        Some(serial) => serial.settings.eviction.policy_name(selected),
        None if usage.evicted_keys.is_some() => "volatile-ttl",
        None => "noeviction",
    }
}

/// `CONFIG GET pattern …`, and `CONFIG SET` of the one option that clients need.
pub(super) fn config(session: &redis::Session<LocalClient>, shared: &Arc<Shared>, args: Args) -> Result<Step, Response> {
    match (&args[1].to_ascii_uppercase()[..], &args[2..]) {
        (b"GET", patterns @ [_, ..]) => {
            let notifications = session.configure_notifications(None);
            let options =
                get_options(session.backend().clone(), shared.clone(), session.selected(), patterns.to_vec(), notifications);
            Ok(Step::Async(Box::pin(options), KeyAccess::Nothing))
        }
        (b"SET", [name, value]) if name.eq_ignore_ascii_case(NOTIFICATIONS_OPTION.as_bytes()) => {
            let refusal = || Response::error("keyspace notifications need the serial port (--resp-serial)").recommending_serial();
            let set = session.configure_notifications(Some(value.clone())).ok_or_else(refusal)?;
            Ok(Step::Async(set, KeyAccess::All { writes: true }))
        }
        _ => Err(Response::error(
            "only CONFIG GET and CONFIG SET notify-keyspace-events are supported: for options, see `henge serve --help`",
        )),
    }
}

async fn get_options(
    client: LocalClient,
    shared: Arc<Shared>,
    selected: DatabaseId,
    patterns: Vec<Bytes>,
    notifications: Option<CommandFuture>,
) -> CommandResult {
    let usage = client.usage().await.ok_or_else(stopping)?;
    let options: [(&'static str, String); 13] = [
        ("appendonly", "yes".into()),
        ("bind", shared.address.rsplit_once(':').map(|(host, _)| host.to_owned()).unwrap_or_default()),
        ("databases", DatabaseId::COUNT.to_string()),
        ("maxclients", shared.connections_max.to_string()),
        ("maxmemory", shared.serial.as_ref().map_or(0, |serial| serial.usage.memory_bytes_max()).to_string()),
        ("maxmemory-policy", eviction_policy(&shared, &usage, selected).into()),
        ("port", shared.address.rsplit_once(':').map(|(_, port)| port.to_owned()).unwrap_or_default()),
        ("proto-max-bulk-len", limits::RESP_COMMAND_BYTES_MAX.to_string()),
        ("save", String::new()),
        ("slave-read-only", "no".into()),
        ("slowlog-log-slower-than", shared.monitor.slow_log.threshold().as_micros().to_string()),
        ("slowlog-max-len", SLOW_LOG_ENTRIES_MAX.to_string()),
        ("timeout", "0".into()),
    ];

    if patterns.iter().map(|pattern| pattern.len() + 1).sum::<usize>() > limits::RESP_PATTERN_BYTES_MAX {
        return Err(PatternTooLong.into());
    }

    let patterns: Vec<Pattern> =
        patterns.iter().map(|pattern| Pattern::new(&pattern.to_ascii_lowercase())).collect::<Result<_, _>>()?;
    let wanted = |name: &str| patterns.iter().any(|pattern| pattern.matches(name.as_bytes()));
    let found = options.into_iter().filter(|(name, _)| wanted(name));
    let mut found = Vec::from_iter(found.map(|(name, value)| (Response::bulk(name), Response::Bulk(value.into()))));

    // The other options must stay readable without a majority.
    if let Some(notifications) = notifications.filter(|_| wanted(NOTIFICATIONS_OPTION)) {
        match notifications.await {
            Ok(value) => found.push((Response::bulk(NOTIFICATIONS_OPTION), value)),
            Err(error) if found.is_empty() => return Err(error),
            Err(_) => {}
        }
    }
    Ok(Response::Map(found))
}

/// `COMMAND [COUNT | LIST | INFO [name …] | DOCS [name …] | GETKEYS command … | GETKEYSANDFLAGS command …]`.
pub(super) fn commands(args: &Args, is_serial: bool) -> CommandResult {
    let find_supported = |name: &Bytes| Command::find(name).filter(|command| command.refusal(is_serial).is_none());
    let Some(subcommand) = args.get(1) else {
        return Ok(Response::Array(Command::supported(is_serial).map(command_info).collect()));
    };
    match (&subcommand.to_ascii_uppercase()[..], &args[2..]) {
        (b"COUNT", []) => Ok(Response::count(Command::supported(is_serial).count())),
        (b"LIST", filter) => list_commands(filter, is_serial),
        (b"INFO", []) => Ok(Response::Array(Command::supported(is_serial).map(command_info).collect())),
        (b"INFO", names) => {
            Ok(Response::Array(names.iter().map(|name| find_supported(name).map_or(Response::Null, command_info)).collect()))
        }
        (b"GETKEYS", command @ [_, ..]) => list_keys(command, is_serial, |_, key| key),
        (b"GETKEYSANDFLAGS", command @ [_, ..]) => list_keys(command, is_serial, key_with_flags),
        (b"DOCS", []) => Ok(Response::Map(Command::supported(is_serial).map(command_docs).collect())),
        (b"DOCS", names) => Ok(Response::Map(names.iter().filter_map(find_supported).map(command_docs).collect())),
        _ => Err(Response::error(format!(
            "unknown subcommand '{}'. Try COMMAND COUNT, LIST, INFO, DOCS, GETKEYS",
            subcommand.escape_ascii()
        ))),
    }
}

/// Describes each key of the command in `args`.
fn list_keys(args: &[Bytes], is_serial: bool, describe: fn(&Command, Response) -> Response) -> CommandResult {
    let command = Command::find(&args[0]).filter(|command| command.refusal(is_serial).is_none());
    let command = command.ok_or_else(|| Response::invalid("Invalid command specified"))?;
    let flags = command.info_flags();
    if command.key_positions().0 == 0 && !flags.contains(&"movablekeys") {
        return Err(Response::invalid("The command has no key arguments"));
    }

    let args = Args::from(args);
    let keys = command.named_keys(&args).ok_or_else(|| Response::invalid("Invalid number of arguments specified for command"))?;
    let keys = Vec::from_iter(keys.map(|key| describe(command, Response::Bulk(Bytes::copy_from_slice(key)))));
    // Only a script may have no keys.
    if keys.is_empty() && !flags.contains(&"noscript") {
        return Err(Response::invalid("Invalid arguments specified for command"));
    }
    Ok(Response::Array(keys))
}

/// The flags say which right the key needs. That is the same for all keys of a command.
fn key_with_flags(command: &Command, key: Response) -> Response {
    let flags: &[&str] = if command.info_flags().contains(&"readonly") { &["RO", "access"] } else { &["RW", "access", "update"] };
    Response::Array(vec![key, Response::Set(flags.iter().map(|flag| Response::Simple(flag)).collect())])
}

/// `COMMAND LIST [FILTERBY PATTERN pattern | FILTERBY MODULE name]`.
fn list_commands(filter: &[Bytes], is_serial: bool) -> CommandResult {
    let pattern = match filter {
        [] => b"*".to_vec(),
        [option, kind, argument] if option.eq_ignore_ascii_case(b"FILTERBY") => match &kind.to_ascii_uppercase()[..] {
            b"PATTERN" => argument.to_ascii_lowercase(),
            b"MODULE" => return Ok(Response::Array(Vec::new())),
            b"ACLCAT" => return Err(Response::error("ACL categories are not supported: use FILTERBY PATTERN")),
            _ => return Err(syntax_error()),
        },
        _ => return Err(syntax_error()),
    };
    let pattern = Pattern::new(&pattern)?;
    let names = Command::supported(is_serial).map(|command| command.name).filter(|name| pattern.matches(name.as_bytes()));
    Ok(Response::Array(names.map(Response::bulk).collect()))
}

/// Describes a command in Redis 7 format, without categories, tips or key specifications.
fn command_info(command: &'static Command) -> Response {
    let (first, last, step) = command.key_positions();
    let flags = command.info_flags().iter().map(|flag| Response::Simple(flag)).collect();
    let none = || Response::Array(Vec::new());
    Response::Array(vec![
        Response::bulk(command.name),
        Response::Integer(command.arity),
        Response::Set(flags),
        Response::Integer(first),
        Response::Integer(last),
        Response::Integer(step),
        none(),
        none(),
        none(),
        none(),
    ])
}

fn command_docs(command: &'static Command) -> (Response, Response) {
    let pairs = [("summary", command.summary), ("since", "1.0.0"), ("group", command.group_name())];
    (Response::bulk(command.name), Response::Map(pairs.map(|(name, text)| (Response::bulk(name), Response::bulk(text))).into()))
}
