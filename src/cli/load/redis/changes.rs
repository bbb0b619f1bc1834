//! Learns which keys change, by reading a server's replication stream. Its commands are never run.

use super::commands::{Description, describe_all};
use super::connection::{Command, Connection, Info, Remote, command, number_in, send, with_advice};
use super::endpoint::{Endpoint, Url};
use super::reply::Reply;
use super::server::Server;
use super::{Exit, KeyName};
use crate::cold_sort;
use crate::transport::Writer;
use bytes::Bytes;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashSet};
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::Notify;

/// The most memory for changes that have not been copied.
const BACKLOG_BYTES_MAX: usize = 1 << 30;
/// The memory of a key or an argument, besides its data.
const OVERHEAD_BYTES: usize = 96;
const ACKNOWLEDGEMENT_INTERVAL: Duration = Duration::from_millis(200);
pub(super) const RESTART_ADVICE: &str = "henge now lacks changes, so flush it and repeat the load";
/// A server sends these by itself when keys or fields expire, or are evicted.
const DELETIONS: [&str; 3] = ["del", "unlink", "hdel"];
const OWN_DELETION_COUNTERS: [&str; 3] = ["expired_keys", "expired_subkeys", "evicted_keys"];

/// The state that the stream's reader shares with the copy.
#[derive(Default)]
pub(super) struct Changes {
    backlog: RefCell<Backlog>,
    /// The server's replication offset after the last command that has been read.
    offset: Cell<u64>,
    advanced: Notify,
    writes: Cell<Writes>,
}

/// Counts of the commands in the stream.
#[derive(Clone, Copy, Default)]
struct Writes {
    deletions: u64,
    others: u64,
    /// The deletions in the databases that are not copied.
    deletions_elsewhere: u64,
}

#[derive(Default)]
struct Backlog {
    keys: HashSet<KeyName>,
    /// The commands whose keys only the server can name, each with its database.
    unresolved: Vec<(u64, Command)>,
    bytes: usize,
}

pub(super) struct ChangeStream<'a> {
    connection: Connection,
    endpoint: &'a Endpoint,
    descriptions: BTreeMap<String, Description>,
    /// The server's offset at the start of the stream.
    first_offset: u64,
}

/// Interprets the commands of the stream.
struct Interpreter<'a> {
    changes: &'a Changes,
    descriptions: &'a BTreeMap<String, Description>,
    url: &'a Url,
    database: u64,
}

fn parse_number(digits: &[u8]) -> Option<u64> {
    str::from_utf8(digits).ok()?.parse().ok()
}

fn stopped(reason: &str) -> Exit {
    with_advice(Exit::new(Exit::REFUSED, reason), RESTART_ADVICE)
}

/// Being level with a replica would say nothing about the writes that it has yet to get.
fn require_master(info: &Info) -> Result<(), Exit> {
    if info.get("role").is_some_and(|role| role != "master") {
        return Err(Exit::new(Exit::REFUSED, "the server is a replica, which may lag behind; --follow needs the master"));
    }
    Ok(())
}

impl<'a> ChangeStream<'a> {
    /// Every change after this returns is in the stream.
    pub async fn open(endpoint: &'a Endpoint) -> Result<ChangeStream<'a>, Exit> {
        let mut connection = Connection::open(endpoint).await?;
        require_master(&connection.info("replication").await?)?;
        let descriptions = describe_all(&mut connection).await?;

        let advice = |exit: Exit| {
            if exit.code == Exit::REFUSED { with_advice(exit, "--follow needs the rights of a replica") } else { exit }
        };
        connection.call("REPLCONF capa eof").await.map_err(advice)?;
        let reply = connection.call("PSYNC ? -1").await.map_err(advice)?;
        let offset = reply.text().and_then(|text| text.strip_prefix("FULLRESYNC ")?.split(' ').nth(1)?.parse().ok());
        let first_offset = offset.ok_or_else(|| connection.remote.refused("PSYNC", &reply))?;

        // The server would buffer the stream for as long as the snapshot takes to load. So the keys come from a scan instead.
        connection.replies.skip_snapshot().await.map_err(|error| connection.remote.unavailable(&error))?;
        connection.replies.offset = 0;
        Ok(ChangeStream { connection, endpoint, descriptions, first_offset })
    }

    /// Records changes until the stream breaks, or has one that cannot be followed.
    pub async fn run(self, changes: &Changes) -> Result<Infallible, Exit> {
        let Connection { mut replies, mut writer, remote } = self.connection;
        let gap = |exit| with_advice(exit, RESTART_ADVICE);
        let mut interpreter = Interpreter { changes, descriptions: &self.descriptions, url: &self.endpoint.url, database: 0 };

        let read = async {
            loop {
                changes.offset.set(self.first_offset + replies.offset);
                changes.advanced.notify_one();

                let reply = replies.read().await.map_err(|error| gap(remote.unavailable(&error)))?;
                let args: Option<Command> = reply.elements().iter().map(|word| word.bytes().cloned()).collect();
                interpreter.record(args.filter(|args| !args.is_empty()).ok_or_else(|| gap(remote.refused("PSYNC", &reply)))?)?;
            }
        };

        tokio::select! {
            result = read => result,
            result = acknowledge(&mut writer, &remote) => result.map_err(gap),
        }
    }
}

/// Keeps the stream open. With the offset 0, no WAIT counts this connection as a replica that has a write.
async fn acknowledge(writer: &mut Writer, remote: &Remote) -> Result<Infallible, Exit> {
    loop {
        remote.wait(send(writer, [command("REPLCONF ACK 0")])).await?;
        tokio::time::sleep(ACKNOWLEDGEMENT_INTERVAL).await;
    }
}

impl Interpreter<'_> {
    fn record(&mut self, args: Command) -> Result<(), Exit> {
        let name = String::from_utf8_lossy(&args[0]).to_ascii_lowercase();
        let mut databases = [Some(self.database), None];
        match name.as_str() {
            "ping" | "multi" | "exec" | "replconf" | "publish" | "spublish" | "script" | "function" => return Ok(()),
            "select" => {
                self.database =
                    args.get(1).and_then(|digits| parse_number(digits)).ok_or_else(|| stopped("a SELECT is invalid"))?;
                return Ok(());
            }
            "flushdb" if !self.url.covers(self.database) => return Ok(()),
            "flushdb" | "flushall" | "swapdb" => return Err(stopped(&format!("the server has run {}", name.to_uppercase()))),
            "eval" | "evalsha" => {
                return Err(stopped("the server replicates scripts, and not their writes: see lua-replicate-commands"));
            }
            "move" => databases[1] = args.get(2).and_then(|digits| parse_number(digits)),
            "copy" => {
                let option = args.windows(2).skip(3).rfind(|pair| pair[0].eq_ignore_ascii_case(b"DB"));
                databases[1] = option.and_then(|pair| parse_number(&pair[1]));
            }
            _ => {}
        }

        for database in databases.into_iter().flatten() {
            let is_copied = self.url.covers(database);
            self.changes.writes.update(|writes| writes.after(&name, is_copied));
            if !is_copied {
                continue;
            }
            self.changes.backlog.borrow_mut().add_command(database, &args, self.descriptions.get(&name))?;
        }
        Ok(())
    }
}

impl Writes {
    fn after(mut self, command: &str, is_copied: bool) -> Writes {
        match (DELETIONS.contains(&command), is_copied) {
            (true, true) => self.deletions += 1,
            (true, false) => self.deletions_elsewhere += 1,
            (false, true) => self.others += 1,
            (false, false) => {}
        }
        self
    }
}

impl Backlog {
    fn add_command(&mut self, database: u64, args: &[Bytes], description: Option<&Description>) -> Result<(), Exit> {
        match description.and_then(|description| description.keys(args)) {
            Some(names) => names.for_each(|name| self.add_key(database, name)),
            None => {
                self.bytes += args.iter().map(|arg| OVERHEAD_BYTES + arg.len()).sum::<usize>();
                self.unresolved.push((database, args.to_vec()));
            }
        }
        if self.bytes > BACKLOG_BYTES_MAX { Err(stopped("the keys change faster than they can be copied")) } else { Ok(()) }
    }

    fn add_key(&mut self, database: u64, name: &Bytes) {
        if self.keys.insert(KeyName { database, name: name.clone() }) {
            self.bytes += OVERHEAD_BYTES + name.len();
        }
    }
}

impl Changes {
    /// Waits until the stream has every change so far. Returns the number of deletions that the server had then made by itself.
    async fn catch_up(&self, connection: &mut Connection) -> Result<u64, Exit> {
        let info = connection.info("default").await?;
        require_master(&info)?;
        let offset = number_in(&info, "master_repl_offset").ok_or_else(|| connection.remote.refused("INFO", &Reply::Null))?;

        let arrival = async {
            while self.offset.get() < offset {
                self.advanced.notified().await;
            }
            Ok(())
        };
        connection.remote.wait(arrival).await?;
        Ok(OWN_DELETION_COUNTERS.iter().filter_map(|name| number_in(&info, name)).sum())
    }

    /// Returns true if no client has written while `step` ran.
    pub async fn is_quiet_during(
        &self,
        server: &mut Server,
        step: impl AsyncFnOnce(&mut Server) -> Result<(), Exit>,
    ) -> Result<bool, Exit> {
        let own_before = self.catch_up(&mut server.connection).await?;
        let before = self.writes.get();
        step(server).await?;
        let after = self.writes.get();
        let own_after = self.catch_up(&mut server.connection).await?;

        // The server counts its own deletions in all databases together.
        let own = own_after.saturating_sub(own_before + after.deletions_elsewhere - before.deletions_elsewhere);
        Ok(after.others == before.others && after.deletions - before.deletions <= own)
    }

    /// Returns at least the keys that have changed between the last call and this one, sorted by database.
    pub async fn take(&self, connection: &mut Connection) -> Result<Vec<KeyName>, Exit> {
        self.catch_up(connection).await?;

        let mut backlog = self.backlog.take();
        let unresolved = std::mem::take(&mut backlog.unresolved);
        let queries = unresolved.iter().map(|(_, args)| [command("COMMAND GETKEYS"), args.clone()].concat());
        for ((database, args), reply) in unresolved.iter().zip(connection.pipeline(queries).await?) {
            match &reply {
                Reply::Array(names) => names.iter().filter_map(Reply::bytes).for_each(|name| backlog.add_key(*database, name)),
                // Modules replicate commands without keys, such as those that create an index.
                _ if args[0].contains(&b'.') => {}
                _ => return Err(stopped(&format!("the server cannot name the keys that {} has changed", args[0].escape_ascii()))),
            }
        }

        let mut keys = Vec::from_iter(backlog.keys);
        cold_sort::by_key(&mut keys, |key| key.database);
        Ok(keys)
    }
}
