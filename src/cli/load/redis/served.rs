//! Compares the commands that servers have served with henge's table of commands.

use super::Exit;
use super::commands::parse_descriptions;
use super::connection::Connection;
use super::server::info_number;
use crate::ops::redis::Command;
use crate::server::LocalClient;
use std::collections::{BTreeMap, BTreeSet};

/// The commands and subcommands that run or inspect a server. The server's flag `admin` is not enough: LASTSAVE and CLUSTER INFO
/// lack it, and a server may refuse to describe its commands.
const ADMINISTRATIVE: [&[&str]; 9] = [
    // Persistence and settings.
    &["acl", "bgrewriteaof", "bgsave", "config", "lastsave", "module", "save", "shutdown"],
    // Replicas and Sentinel.
    &["client|pause", "client|unpause", "failover", "replicaof", "slaveof", "sync"],
    // The replicas of KeyDB.
    &["keydb.mvccrestore", "replping", "rreplay"],
    // The routing of a Redis Cluster.
    &["asking", "client|capa", "cluster", "command"],
    // Monitoring.
    &["commandlog", "ft._list", "ft.info", "function|stats", "latency", "memory", "monitor"],
    // Browsers of keys, and `redis-cli --hotkeys`. OBJECT IDLETIME is left out, since applications act on it.
    &["object|encoding", "object|freq", "object|refcount"],
    // Debugging.
    &["client|trackinginfo", "client|unblock", "debug", "lolwut", "pfdebug", "pfselftest", "script|debug", "script|show"],
    // Tools that copy keys.
    &["client|import-source", "migrate"],
    // Before Redis 7, a stray HTTP request counts as one of these.
    &["host_", "post"],
];

/// A load sends these itself, so their calls say nothing about the server's other clients.
const SENT_BY_LOADS: [&str; 4] = ["function|dump", "function|list", "psync", "replconf"];

/// The number of calls of each command, by its name in lower case. Subcommands have names such as `client|tracking`.
pub(super) type Calls = BTreeMap<String, u64>;

/// The served commands that a port lacks.
#[derive(Default)]
pub(super) struct MissingCommands {
    pub sharded_port: Calls,
    pub serial_port: Calls,
    /// The commands that the sharded port limits to one hash tag, or has only as an option.
    pub restricted: Calls,
    /// The commands that both ports lack, but that applications rarely need. They count against neither port.
    pub administrative: Calls,
}

impl MissingCommands {
    /// Adds the calls that have succeeded at a server. What its statistics do not tell is added to `unchecked`.
    pub async fn add_server(&mut self, connection: &mut Connection, unchecked: &mut BTreeSet<String>) -> Result<(), Exit> {
        let statistics = connection.try_call("INFO commandstats").await?;
        let served = Calls::from_iter(statistics.text().unwrap_or_default().lines().filter_map(successful_calls));

        // Statistics have at least the commands of this connection.
        if served.is_empty() {
            unchecked.insert("the commands that the application uses, since the server withholds INFO commandstats".into());
        } else if served.contains_key("client") && !served.keys().any(|name| name.contains('|')) {
            unchecked.insert("subcommands such as CLIENT PAUSE, since a server counts them only from Redis 7 on".into());
        }

        let replication = connection.try_call("INFO replication").await?;
        if replication.text().is_some_and(|fields| fields.contains("role:slave")) {
            unchecked.insert("the commands that the master has served, since the server is a replica".into());
        }

        let descriptions = parse_descriptions(&connection.try_call("COMMAND").await?);
        for (name, calls) in served.into_iter().filter(|(name, calls)| *calls > 0 && !SENT_BY_LOADS.contains(&name.as_str())) {
            let has_admin_flag = descriptions.get(&name).is_some_and(|description| description.is_for_administrators);
            self.add(&name, calls, has_admin_flag);
        }
        Ok(())
    }

    /// True if a client may have asked for the slots of a Redis Cluster.
    pub fn has_cluster_calls(&self) -> bool {
        self.administrative.keys().any(|name| name.starts_with("cluster"))
    }

    fn add(&mut self, name: &str, calls: u64, has_admin_flag: bool) {
        let count_in = |commands: &mut Calls| {
            let total = commands.entry(name.into()).or_default();
            *total = total.saturating_add(calls);
        };

        let command = find_row(name);
        let is_missing = |is_serial| command.is_none_or(|command| command.refusal(is_serial).is_some());
        let is_for_tools = has_admin_flag || is_administrative(name);
        if is_missing(false) && is_missing(true) && is_for_tools {
            count_in(&mut self.administrative);
            return;
        }

        for (is_serial, missing) in [(false, &mut self.sharded_port), (true, &mut self.serial_port)] {
            if is_missing(is_serial) && !is_for_tools {
                count_in(missing);
            }
        }
        if command.is_some_and(Command::is_restricted_on_sharded_port) {
            count_in(&mut self.restricted);
        }
    }
}

/// Parses a line such as `cmdstat_get:calls=3,failed_calls=1`. A command that has been renamed appears under its original name.
fn successful_calls(line: &str) -> Option<(String, u64)> {
    let (name, fields) = line.strip_prefix("cmdstat_")?.split_once(':')?;
    let failed = info_number(fields, "failed_calls").unwrap_or(0);
    Some((name.to_lowercase(), info_number(fields, "calls")?.saturating_sub(failed)))
}

/// The row of henge's table that has this command or subcommand.
fn find_row(name: &str) -> Option<&'static Command<LocalClient>> {
    // henge knows these, but has no such statistics to report.
    if matches!(name, "object|freq" | "object|idletime") {
        return None;
    }

    let Some((container, subcommand)) = name.split_once('|') else { return Command::find(name.as_bytes()) };
    Command::<LocalClient>::find(container.as_bytes()).filter(|command| command.subcommands.contains(&subcommand))
}

fn is_administrative(name: &str) -> bool {
    let (container, subcommand) = name.split_once('|').unwrap_or((name, ""));
    subcommand == "help" || ADMINISTRATIVE.iter().any(|group| group.contains(&name) || group.contains(&container))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `tests/resp/load_survey.rs` checks the handlers of these, but cannot have Redis 7.0 count them.
    #[test]
    fn the_table_agrees_with_the_handlers_of_uncounted_subcommands() {
        for name in ["client|no-touch", "client|reply", "client|setinfo", "script|kill"] {
            assert!(find_row(name).is_some(), "{name}");
        }
        for name in ["config|rewrite", "latency|graph"] {
            assert!(find_row(name).is_none(), "{name}");
        }
    }
}
