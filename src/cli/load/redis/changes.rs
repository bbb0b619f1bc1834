//! Learns which keys change, by reading a server's replication stream. Its commands are never run.

use super::commands::{Description, describe_all};
use super::connection::{Command, Connection, Remote, command, send, with_advice};
use super::endpoint::Endpoint;
use super::reply::Reply;
use super::{Exit, KeyName};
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
const RESTART_ADVICE: &str = "henge now lacks changes, so flush it and repeat the load";

/// The state that the stream's reader shares with the copy.
#[derive(Default)]
pub(super) struct Changes {
    backlog: RefCell<Backlog>,
    /// The server's replication offset after the last command that has been read.
    offset: Cell<u64>,
    advanced: Notify,
    /// The commands that only a client can have caused. The server deletes expired keys by itself.
    client_writes: Cell<u64>,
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
    only_database: Option<u64>,
    database: u64,
}

fn parse_number(digits: &[u8]) -> Option<u64> {
    str::from_utf8(digits).ok()?.parse().ok()
}

fn stopped(reason: &str) -> Exit {
    with_advice(Exit::new(Exit::REFUSED, reason), RESTART_ADVICE)
}

impl<'a> ChangeStream<'a> {
    /// Every change after this returns is in the stream.
    pub async fn open(endpoint: &'a Endpoint) -> Result<ChangeStream<'a>, Exit> {
        let mut connection = Connection::open(endpoint).await?;
        let descriptions = describe_all(&mut connection).await?;

        let advice = |exit| with_advice(exit, "--follow needs the rights of a replica");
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
        let only_database = self.endpoint.url.database;
        let mut interpreter = Interpreter { changes, descriptions: &self.descriptions, only_database, database: 0 };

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
            "flushdb" if !self.covers(self.database) => return Ok(()),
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

        for database in databases.into_iter().flatten().filter(|database| self.covers(*database)) {
            self.changes.client_writes.update(|count| count + u64::from(!matches!(name.as_str(), "del" | "unlink")));
            self.changes.backlog.borrow_mut().add_command(database, &args, self.descriptions.get(&name))?;
        }
        Ok(())
    }

    fn covers(&self, database: u64) -> bool {
        self.only_database.is_none_or(|only| only == database)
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
    pub fn client_writes(&self) -> u64 {
        self.client_writes.get()
    }

    /// Returns at least the keys that have changed between the last call and this one, sorted by database.
    pub async fn take(&self, connection: &mut Connection) -> Result<Vec<KeyName>, Exit> {
        let replication = connection.info("replication").await?;
        let offset = replication.iter().find(|(name, _)| name == "master_repl_offset").and_then(|(_, digits)| digits.parse().ok());
        let offset: u64 = offset.ok_or_else(|| connection.remote.refused("INFO", &Reply::Null))?;

        let arrival = async {
            while self.offset.get() < offset {
                self.advanced.notified().await;
            }
            Ok(())
        };
        connection.remote.wait(arrival).await?;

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
        keys.sort_by_key(|key| key.database);
        Ok(keys)
    }
}
