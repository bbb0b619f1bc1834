//! Notices when a server's keys are replaced as a whole: by a flush, a restart, a failover or a slot that moves.
//!
//! None of these names a key, and after some of them henge has the only copy. So whatever has been read is used only after a later
//! check has passed. The check relies on the server's counts of commands, which new writes cannot hide.

use super::Exit;
use super::connection::{Info, number_in};
use super::link::Link;
use super::selection::Selection;
use super::server::info_number;
use super::slots::SlotMap;
use std::collections::BTreeMap;
use std::time::Instant;

const SECTIONS: [&str; 6] = ["server", "replication", "persistence", "stats", "keyspace", "commandstats"];
/// Without counts of commands, losing most keys at once is taken for a flush, if there were at least this many.
const SUSPICIOUS_KEYS_MIN: u64 = 1_000;
const RESHARDED: &str = "reports that slots of its Redis Cluster are moving or have a new master";

pub(super) struct Continuity {
    /// The reply to INFO at the latest check.
    pub info: Info,
    pub is_cluster: bool,
    /// `None` outside a Redis Cluster, or if the node refuses to tell.
    pub slots: Option<SlotMap>,
    /// True once a flush may have passed unnoticed. From then on, a key's absence alone does not justify deleting it.
    pub is_in_doubt: bool,
    selection: Selection,
}

/// The error for a server whose keys may no longer be those that were copied.
pub(super) fn disrupted(address: &str, event: &str) -> Exit {
    Exit::new(Exit::REFUSED, format!("the server at {address} {event}, so the load has stopped without deleting anything for it"))
}

/// The number of keys and fields that a server has deleted by itself.
pub(super) fn own_deletions(info: &Info) -> u64 {
    // Redis counts the fields of hashes as subkeys, and Valkey as fields.
    let counts = ["expired_keys", "expired_subkeys", "expired_fields", "evicted_keys"];
    counts.iter().filter_map(|name| number_in(info, name)).fold(0, u64::saturating_add)
}

impl Continuity {
    pub async fn begin(link: &mut Link, selection: &Selection) -> Result<Continuity, Exit> {
        let info = observe(link).await?;
        let cluster_enabled = number_in(&link.info(&["cluster"]).await?, "cluster_enabled");
        let slots = if cluster_enabled == Some(0) { None } else { SlotMap::fetch(link).await? };
        if slots.as_ref().is_some_and(SlotMap::has_moving_slots) {
            let problem = format!("slots of the Redis Cluster are moving at {}, so keys could be missed", link.address());
            return Err(Exit::new(Exit::REFUSED, format!("{problem}; repeat the command once they have arrived")));
        }

        let is_cluster = cluster_enabled == Some(1) || slots.is_some();
        let is_in_doubt = calls(&info, "info") == 0;
        Ok(Continuity { info, is_cluster, slots, is_in_doubt, selection: selection.clone() })
    }

    /// Fails if the keys have been replaced since the last check. `has_stream` says that the replication stream is being read.
    pub async fn check(&mut self, link: &mut Link, has_stream: bool) -> Result<(), Exit> {
        if let Some(slots) = &self.slots
            && !SlotMap::fetch(link).await?.is_some_and(|current| current.has_same_owners(slots))
        {
            return Err(disrupted(link.address(), RESHARDED));
        }

        let info = observe(link).await?;
        self.advance(info, has_stream).map_err(|event| disrupted(link.address(), event))
    }

    /// The number of keys in each database that had any at the latest check.
    pub fn databases(&self) -> BTreeMap<u64, u64> {
        count_by_database(&self.info, "keys").collect()
    }

    pub fn selected_keys(&self) -> u64 {
        self.count_keys(&self.info, true)
    }

    /// True if keys outside the selection may have had a TTL at the latest check.
    pub fn may_expire_elsewhere(&self) -> bool {
        count_by_database(&self.info, "expires").any(|(database, keys)| keys > 0 && !self.selection.covers_whole_database(database))
    }

    pub fn is_replica(&self) -> bool {
        self.info.get("role").is_some_and(|role| role != "master")
    }

    /// The error says what has happened to the server.
    fn advance(&mut self, now: Info, has_stream: bool) -> Result<(), &'static str> {
        if self.has_failed_over(&now) {
            return Err("has changed its role or lost its master, as in a failover");
        }

        // Each check calls INFO, so that count falls only by CONFIG RESETSTAT.
        let was_reset = calls(&now, "info") < calls(&self.info, "info");
        let are_counts_whole = calls(&now, "info") > calls(&self.info, "info");
        let has_run = |name: &str| calls(&now, name) > if was_reset { 0 } else { calls(&self.info, name) };

        // RESTORE-ASKING reveals a slot that has left and returned between two checks.
        for (name, event) in [("flushall", "has run FLUSHALL"), ("swapdb", "has run SWAPDB"), ("restore-asking", RESHARDED)] {
            if has_run(name) {
                return Err(event);
            }
        }
        let has_run_flushdb = has_run("flushdb");
        if has_run_flushdb && !self.may_have_flushed_elsewhere(&now, has_stream) {
            return Err("has run FLUSHDB");
        }
        if !are_counts_whole && !has_stream && self.selected_keys() >= SUSPICIOUS_KEYS_MIN && self.has_lost_most_keys(&now) {
            return Err("has lost most of its keys at once, as by a flush");
        }

        self.is_in_doubt |= has_run_flushdb || !are_counts_whole;
        self.info = now;
        Ok(())
    }

    fn has_failed_over(&self, now: &Info) -> bool {
        let has_changed = |field: &str| now.get(field) != self.info.get(field);
        if self.is_replica() {
            return has_changed("role") || has_changed("master_link_status") || has_changed("master_replid");
        }

        // A promotion sets this offset, and so reveals a master that has been a replica in between.
        has_changed("role") || (has_changed("second_repl_offset") && number_in(now, "second_repl_offset").is_some())
    }

    /// The count of FLUSHDB does not name the database, but the replication stream does.
    fn may_have_flushed_elsewhere(&self, now: &Info, has_stream: bool) -> bool {
        let covers_all = self.selection.covers_database(0) && self.selection.covers_database(1);
        let others_have_shrunk = self.count_keys(now, false) < self.count_keys(&self.info, false);
        // Clients can refill a small database between two checks, so its size alone proves nothing.
        let is_large = self.selected_keys() >= SUSPICIOUS_KEYS_MIN;
        let seems_intact = (is_large || others_have_shrunk) && !self.has_lost_most_keys(now);
        !covers_all && (has_stream || seems_intact)
    }

    fn has_lost_most_keys(&self, now: &Info) -> bool {
        let expired_or_evicted = own_deletions(now).saturating_sub(own_deletions(&self.info));
        self.count_keys(now, true).saturating_add(expired_or_evicted) < self.selected_keys().div_ceil(2)
    }

    fn count_keys(&self, info: &Info, is_selected: bool) -> u64 {
        let counted =
            count_by_database(info, "keys").filter(|(database, _)| self.selection.covers_database(*database) == is_selected);
        counted.map(|(_, keys)| keys).fold(0, u64::saturating_add)
    }
}

async fn observe(link: &mut Link) -> Result<Info, Exit> {
    let asked = Instant::now();
    let info = link.info(&SECTIONS).await?;
    if !info.contains_key("# Keyspace") && count_by_database(&info, "keys").next().is_none() {
        let problem = format!("the server at {} withholds INFO keyspace, so its databases are unknown", link.address());
        return Err(Exit::new(Exit::REFUSED, format!("{problem}; allow INFO, or load a snapshot")));
    }

    // A proxy can keep the connection open across a restart.
    link.require_same_process(&info, asked)?;
    Ok(info)
}

/// The number of each database in INFO keyspace, with one of its counts.
fn count_by_database<'a>(info: &'a Info, count: &'static str) -> impl Iterator<Item = (u64, u64)> + 'a {
    info.iter().filter_map(move |(name, fields)| Some((name.strip_prefix("db")?.parse().ok()?, info_number(fields, count)?)))
}

/// How often a command has succeeded.
pub(super) fn calls(info: &Info, command: &str) -> u64 {
    let Some(fields) = info.get(&format!("cmdstat_{command}")) else { return 0 };
    info_number(fields, "calls").unwrap_or(0).saturating_sub(info_number(fields, "failed_calls").unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::super::link::parse_info;
    use super::super::selection::SelectionOptions;
    use super::*;

    /// Checks a load of database 0, and returns whether it is then in doubt.
    fn check(fields: &str) -> Result<bool, &'static str> {
        let first = "role:master db0:keys=5000 db1:keys=9 cmdstat_info:calls=9 cmdstat_flushall:calls=3";
        let parse = |fields: &str| parse_info(&fields.replace(' ', "\n"));
        let selection = Selection::new(&SelectionOptions::default(), Some(0)).unwrap();

        let mut continuity = Continuity { info: parse(first), is_cluster: false, slots: None, is_in_doubt: false, selection };
        continuity.advance(parse(&format!("{first} cmdstat_info:calls=10 {fields}")), false)?;
        Ok(continuity.is_in_doubt)
    }

    #[test]
    fn a_flush_is_noticed_or_leaves_doubt() {
        assert_eq!(check("db0:keys=1"), Ok(false));
        assert_eq!(check("cmdstat_flushall:calls=4,failed_calls=1"), Ok(false));
        assert_eq!(check("cmdstat_flushdb:calls=1 db0:keys=99"), Err("has run FLUSHDB"));
        assert_eq!(check("cmdstat_flushdb:calls=1"), Ok(true));
        assert_eq!(check("cmdstat_flushdb:calls=1 db1:keys=0"), Ok(true));
        assert_eq!(check("cmdstat_info:calls=1 cmdstat_flushall:calls=1"), Err("has run FLUSHALL"));

        let withheld = "cmdstat_info: cmdstat_flushall:";
        assert_eq!(check(&format!("{withheld} db0:keys=1 expired_keys:4999")), Ok(true));
        assert!(check(&format!("{withheld} db0:keys=1")).is_err());
    }

    #[test]
    fn expired_fields_are_the_own_deletions_of_redis_and_of_valkey() {
        for name in ["expired_subkeys", "expired_fields"] {
            assert_eq!(own_deletions(&parse_info(&format!("expired_keys:1\n{name}:2"))), 3, "{name}");
        }
    }

    #[test]
    fn a_failover_is_noticed_even_if_it_was_undone() {
        assert_eq!(check("second_repl_offset:-1 master_replid:new"), Ok(false));
        assert!(check("role:slave").is_err() && check("second_repl_offset:7").is_err());
    }
}
