//! Server information commands, which clients often send on connect: INFO, COMMAND, CONFIG, TIME.

use super::frontend::Shared;
use super::session::REDIS_VERSION;
use crate::gateway::json::quorum_text;
use crate::limits;
use crate::message::{DatabaseId, Reply, Request};
use crate::ops::redis::glob::{Pattern, PatternTooLong};
use crate::ops::redis::{self, Args, CommandResult, Quorums, Response, syntax_error};
use crate::server::{LocalClient, Usage};
use crate::system::wall_ms;
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

type Command = redis::Command<LocalClient>;

/// `PING [text]`.
pub(super) fn ping(args: &Args) -> CommandResult {
    match &args[1..] {
        [] => Ok(Response::Simple("PONG")),
        [text] => Ok(Response::Bulk(text.clone())),
        _ => Err(Response::error("ERR wrong number of arguments for 'ping' command")),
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

/// `TIME`.
pub(super) fn time() -> Response {
    Response::time(wall_ms())
}

/// `INFO [section …]`, on a connection with these quorums.
pub(super) async fn info(client: LocalClient, shared: Arc<Shared>, quorums: Quorums, args: Args) -> CommandResult {
    let (Reply::Status(status), Some(usage)) = (client.call(Request::Status).await, client.usage().await) else {
        return Err(stopping());
    };
    let member = &status.member;
    let (_, port) = shared.address.rsplit_once(':').unwrap_or_default();
    let stats = &shared.stats;
    let wanted: Vec<Vec<u8>> = args[1..].iter().map(|arg| arg.to_ascii_lowercase()).collect();
    let mut out = String::new();
    let mut section = |name: &str, lines: &[(&str, String)]| {
        let all = wanted.is_empty() || wanted.iter().any(|wanted| [&b"all"[..], b"default", b"everything"].contains(&&wanted[..]));
        if all || wanted.iter().any(|wanted| name.to_ascii_lowercase().as_bytes() == &wanted[..]) {
            let separator = if out.is_empty() { "" } else { "\r\n" };
            out.push_str(&format!("{separator}# {name}\r\n"));
            lines.iter().for_each(|(name, value)| out.push_str(&format!("{name}:{value}\r\n")));
        }
    };
    section(
        "Server",
        &[
            ("redis_version", REDIS_VERSION.into()),
            ("redis_mode", "standalone".into()),
            ("arch_bits", usize::BITS.to_string()),
            ("henge_version", member.version.clone()),
            ("henge_member", member.member.to_string()),
            ("henge_name", member.name.replace(char::is_control, " ")),
            ("process_id", std::process::id().to_string()),
            ("tcp_port", port.into()),
            ("uptime_in_seconds", (member.uptime_ms / 1_000).to_string()),
        ],
    );
    section(
        "Clients",
        &[
            ("connected_clients", shared.clients().len().to_string()),
            ("maxclients", shared.connections_max.to_string()),
            ("scan_cursors", shared.commands.cursors().len().to_string()),
        ],
    );
    section(
        "Memory",
        &[
            ("used_memory", usage.resident_bytes.to_string()),
            ("used_memory_human", format!("{:.2}M", usage.resident_bytes as f64 / f64::from(1 << 20))),
            ("used_memory_rss", usage.resident_bytes.to_string()),
            ("maxmemory", member.memory_bytes_max.to_string()),
            ("maxmemory_policy", eviction_policy(&usage)),
            ("used_memory_buffers", shared.buffered_bytes().to_string()),
            ("used_memory_keys", member.trie_bytes.to_string()),
        ],
    );
    section("Persistence", &[("loading", "0".into()), ("log_bytes", member.log_bytes.to_string())]);
    section(
        "Stats",
        &[
            ("total_connections_received", stats.connections.load(Relaxed).to_string()),
            ("total_commands_processed", stats.commands.load(Relaxed).to_string()),
            ("total_error_replies", stats.errors.load(Relaxed).to_string()),
            ("evicted_keys", usage.evicted_keys.unwrap_or(0).to_string()),
            ("conflicts_resolved", shared.commands.resolved.load(Relaxed).to_string()),
            ("conflicts_hidden_siblings", shared.commands.hidden.load(Relaxed).to_string()),
        ],
    );
    section(
        "Replication",
        &[
            ("role", "master".into()),
            ("connected_slaves", "0".into()),
            ("henge_read_quorum", quorum_text(quorums.r)),
            ("henge_write_quorum", quorum_text(quorums.w)),
        ],
    );
    section("Cluster", &[("cluster_enabled", "0".into())]);
    let names = Vec::from_iter(DatabaseId::all().map(|database| format!("db{database}")));
    let used = names.iter().zip(usage.databases).filter(|(name, size)| *name == "db0" || size.keys > 0);
    section(
        "Keyspace",
        &Vec::from_iter(used.map(|(name, size)| (&**name, format!("keys={},expires={},avg_ttl=0", size.keys, size.expiring_keys)))),
    );
    Ok(Response::Text(out))
}

fn stopping() -> Response {
    Response::error("UNAVAILABLE this peer is stopping; try another peer")
}

/// Redis's name for it.
fn eviction_policy(usage: &Usage) -> String {
    if usage.evicted_keys.is_some() { "volatile-ttl" } else { "noeviction" }.into()
}

/// `CONFIG GET pattern …`.
pub(super) async fn config(client: LocalClient, shared: Arc<Shared>, args: Args) -> CommandResult {
    let [_, subcommand, patterns @ ..] = &args[..] else { return Err(syntax_error()) };
    if !subcommand.eq_ignore_ascii_case(b"GET") || patterns.is_empty() {
        return Err(Response::error("ERR only CONFIG GET is supported: options are set at startup, see `henge serve --help`"));
    }
    let usage = client.usage().await.ok_or_else(stopping)?;
    let options: [(&'static str, String); 11] = [
        ("appendonly", "yes".into()),
        ("bind", shared.address.rsplit_once(':').map(|(host, _)| host.to_owned()).unwrap_or_default()),
        ("databases", DatabaseId::COUNT.to_string()),
        ("maxclients", shared.connections_max.to_string()),
        ("maxmemory", "0".into()),
        ("maxmemory-policy", eviction_policy(&usage)),
        ("port", shared.address.rsplit_once(':').map(|(_, port)| port.to_owned()).unwrap_or_default()),
        ("proto-max-bulk-len", limits::RESP_COMMAND_BYTES_MAX.to_string()),
        ("save", String::new()),
        ("slave-read-only", "no".into()),
        ("timeout", "0".into()),
    ];
    if patterns.iter().map(|pattern| pattern.len() + 1).sum::<usize>() > limits::RESP_PATTERN_BYTES_MAX {
        return Err(PatternTooLong.into());
    }
    let patterns: Vec<Pattern> =
        patterns.iter().map(|pattern| Pattern::new(&pattern.to_ascii_lowercase())).collect::<Result<_, _>>()?;
    let wanted = |name: &str| patterns.iter().any(|pattern| pattern.matches(name.as_bytes()));
    let found = options.into_iter().filter(|(name, _)| wanted(name));
    Ok(Response::Map(found.map(|(name, value)| (Response::bulk(name), Response::Bulk(value.into()))).collect()))
}

/// `COMMAND [COUNT | LIST | INFO [name …] | DOCS [name …]]`.
pub(super) fn commands(args: &Args) -> CommandResult {
    let Some(subcommand) = args.get(1) else { return Ok(Response::Array(Command::supported().map(command_info).collect())) };
    match (&subcommand.to_ascii_uppercase()[..], &args[2..]) {
        (b"COUNT", []) => Ok(Response::count(Command::supported().count())),
        (b"LIST", filter) => list_commands(filter),
        (b"INFO", []) => Ok(Response::Array(Command::supported().map(command_info).collect())),
        (b"INFO", names) => {
            Ok(Response::Array(names.iter().map(|name| find_supported(name).map_or(Response::Null, command_info)).collect()))
        }
        (b"DOCS", []) => Ok(Response::Map(Command::supported().map(command_docs).collect())),
        (b"DOCS", names) => Ok(Response::Map(names.iter().filter_map(|name| find_supported(name)).map(command_docs).collect())),
        _ => Err(Response::error(format!(
            "ERR unknown subcommand '{}'. Try COMMAND COUNT, LIST, INFO, DOCS",
            subcommand.escape_ascii()
        ))),
    }
}

/// `COMMAND LIST [FILTERBY PATTERN pattern | FILTERBY MODULE name]`.
fn list_commands(filter: &[Bytes]) -> CommandResult {
    let pattern = match filter {
        [] => b"*".to_vec(),
        [option, kind, argument] if option.eq_ignore_ascii_case(b"FILTERBY") => match &kind.to_ascii_uppercase()[..] {
            b"PATTERN" => argument.to_ascii_lowercase(),
            b"MODULE" => return Ok(Response::Array(Vec::new())),
            b"ACLCAT" => return Err(Response::error("ERR ACL categories are not supported: use FILTERBY PATTERN")),
            _ => return Err(syntax_error()),
        },
        _ => return Err(syntax_error()),
    };
    let pattern = Pattern::new(&pattern)?;
    let names = Command::supported().map(|command| command.name).filter(|name| pattern.matches(name.as_bytes()));
    Ok(Response::Array(names.map(Response::bulk).collect()))
}

fn find_supported(name: &Bytes) -> Option<&'static Command> {
    Command::find(name).filter(|command| command.is_supported())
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
