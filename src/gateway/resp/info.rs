//! INFO, with the names that Redis's monitoring tools read.

use super::frontend::{PerThread, Shared};
use super::server_info::{eviction_policy, stopping};
use crate::gateway::json::quorum_text;
use crate::message::{DatabaseId, MemberStatus, Reply, Request};
use crate::ops::redis::{Args, CommandResult, Quorums, Response};
use crate::server::{Ability, LocalClient, Usage};
use crate::system::CpuTime;
use bytes::Bytes;
use std::fmt::Display;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The one section that is not among the default ones.
const COMMANDS: &str = "Commandstats";
/// How long INFO waits for the serial databases to catch up. After that it reports their copies as they are.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// Collects the sections that the client has asked for.
struct Report<'a> {
    wanted: &'a [Bytes],
    text: String,
    is_section_wanted: bool,
}

impl Report<'_> {
    fn wants(&self, name: &str) -> bool {
        let names = |word: &str| self.wanted.iter().any(|arg| arg.eq_ignore_ascii_case(word.as_bytes()));
        let is_default = name != COMMANDS && (self.wanted.is_empty() || names("default"));
        is_default || names(name) || names("all") || names("everything")
    }

    fn section(&mut self, name: &str) {
        self.is_section_wanted = self.wants(name);
        if self.is_section_wanted {
            let separator = if self.text.is_empty() { "" } else { "\r\n" };
            self.text += &format!("{separator}# {name}\r\n");
        }
    }

    fn line(&mut self, name: &str, value: impl Display) {
        if self.is_section_wanted {
            self.text += &format!("{name}:{value}\r\n");
        }
    }
}

/// `INFO [section …]`, on a connection with this database, these quorums and this server mode.
pub(super) async fn info(
    client: LocalClient,
    thread: Rc<PerThread>,
    selected: DatabaseId,
    quorums: Quorums,
    mode: &str,
    args: Args,
) -> CommandResult {
    let shared = &thread.shared;
    let mut report = Report { wanted: &args[1..], text: String::new(), is_section_wanted: false };

    // `henge load` and `henge restore` write to the journals without telling any peer.
    if let Some(serial) = &shared.serial
        && (report.wants("Keyspace") || report.wants("Memory"))
        && client.can(Ability::ServeSerial).await.is_ok()
    {
        _ = tokio::time::timeout(CATCH_UP_TIMEOUT, serial.catch_up(thread.authenticator.unrestricted(), || {})).await;
    }

    let (Reply::Status(status), Some(mut usage)) = (client.call(Request::Status).await, client.usage().await) else {
        return Err(stopping());
    };
    if let Some(serial) = &shared.serial {
        let databases = serial.usage.databases();
        usage.expired_keys = databases.iter().map(|database| database.expired_keys).sum();
        usage.evicted_keys = Some(databases.iter().map(|database| database.evicted_keys).sum());
        for (size, database) in usage.databases.iter_mut().zip(databases) {
            size.keys = database.keys as u64;
            size.expiring_keys = database.expiring_keys as u64;
        }
    }

    describe_process(&mut report, shared, selected, mode, &status.member, &usage);
    describe_activity(&mut report, shared, &usage);

    report.section("Replication");
    report.line("role", "master");
    report.line("connected_slaves", 0);
    report.line("henge_read_quorum", quorum_text(quorums.r));
    report.line("henge_write_quorum", quorum_text(quorums.w));

    report.section("Cluster");
    report.line("cluster_enabled", 0);

    report.section("Keyspace");
    for (database, size) in DatabaseId::all().zip(usage.databases).filter(|(database, size)| database.is_default() || size.keys > 0)
    {
        report.line(&format!("db{database}"), format!("keys={},expires={},avg_ttl=0", size.keys, size.expiring_keys));
    }
    Ok(Response::Text(report.text))
}

fn describe_process(
    report: &mut Report<'_>,
    shared: &Shared,
    selected: DatabaseId,
    mode: &str,
    member: &MemberStatus,
    usage: &Usage,
) {
    let serial = shared.serial.as_ref().map(|serial| &serial.usage);
    let used_bytes = serial.map_or(usage.resident_bytes, |serial| serial.memory_bytes() as u64);

    report.section("Server");
    report.line("redis_version", shared.redis_version());
    report.line("redis_mode", mode);
    report.line("arch_bits", usize::BITS);
    report.line("henge_version", &member.version);
    report.line("henge_member", member.member);
    report.line("henge_name", member.name.replace(char::is_control, " "));
    report.line("process_id", std::process::id());
    report.line("tcp_port", shared.address.rsplit_once(':').unwrap_or_default().1);
    report.line("uptime_in_seconds", member.uptime_ms / 1_000);

    report.section("Clients");
    report.line("connected_clients", shared.clients().len());
    report.line("maxclients", shared.connections_max);
    report.line("blocked_clients", serial.iter().flat_map(|it| it.databases()).map(|it| it.blocked_clients).sum::<usize>());
    report.line("pubsub_clients", shared.clients().values().filter(|client| client.is_subscriber()).count());
    report.line("tracking_clients", shared.clients().values().filter(|client| client.details().redirect >= 0).count());
    report.line("scan_cursors", shared.commands.reads.cursors().len());

    report.section("Memory");
    report.line("used_memory", used_bytes);
    report.line("used_memory_human", format!("{:.2}M", used_bytes as f64 / f64::from(1 << 20)));
    report.line("used_memory_rss", usage.resident_bytes);
    report.line("maxmemory", serial.map_or(member.memory_bytes_max, |serial| serial.memory_bytes_max() as u64));
    report.line("maxmemory_policy", eviction_policy(shared, usage, selected));
    report.line("used_memory_buffers", shared.buffered_bytes());
    report.line("used_memory_keys", member.trie_bytes);

    report.section("Persistence");
    report.line("loading", u8::from(serial.is_some_and(|serial| serial.condition.is_loading())));
    report.line("log_bytes", member.log_bytes);
}

fn describe_activity(report: &mut Report<'_>, shared: &Shared, usage: &Usage) {
    let errors = shared.stats.errors.counts();

    report.section("Stats");
    report.line("total_connections_received", shared.stats.connections.load(Relaxed));
    report.line("total_commands_processed", shared.stats.commands.load(Relaxed));
    report.line("total_error_replies", errors.values().sum::<u64>());
    report.line("keyspace_hits", shared.commands.reads.hits.load(Relaxed));
    report.line("keyspace_misses", shared.commands.reads.misses.load(Relaxed));
    report.line("client_output_buffer_limit_disconnections", shared.stats.slow_subscribers.load(Relaxed));
    report.line("conflicts_resolved", shared.commands.reads.resolved.load(Relaxed));
    report.line("conflicts_hidden_siblings", shared.commands.reads.hidden.load(Relaxed));
    report.line("expired_keys", usage.expired_keys);
    report.line("evicted_keys", usage.evicted_keys.unwrap_or(0));

    report.section("CPU");
    if let Some(time) = CpuTime::of_process() {
        report.line("used_cpu_sys", format!("{:.6}", time.system_seconds));
        report.line("used_cpu_user", format!("{:.6}", time.user_seconds));
    }

    report.section(COMMANDS);
    for (name, value) in shared.command_stats.lines() {
        report.line(&name, value);
    }

    report.section("Errorstats");
    for (code, count) in errors {
        report.line(&format!("errorstat_{code}"), format!("count={count}"));
    }
}
