//! Learns which keys change, by reading a server's replication stream. Its commands are never run.

use super::backlog::{Author, Backlog};
use super::commands::{Description, describe_all};
use super::connection::{Command, Connection, Writer, command, send};
use super::continuity::disrupted;
use super::link::Link;
use super::{Exit, KeyName};
use crate::cli::redis_reply::Reply;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::time::Duration;

const ACKNOWLEDGEMENT_INTERVAL: Duration = Duration::from_millis(200);
/// A server sends these by itself when keys or fields expire, or are evicted.
const DELETIONS: [&str; 3] = ["del", "unlink", "hdel"];

/// Interprets the commands of the stream.
pub(super) struct Interpreter {
    /// The server's offset at the start of the stream.
    pub first_offset: u64,
    descriptions: BTreeMap<String, Description>,
    address: String,
    database: u64,
}

/// Fails unless the server allows everything that [`start`] needs. It makes no replica, and no fork.
pub(super) async fn probe(connection: &mut Connection) -> Result<(), Exit> {
    // A server first checks the right to PSYNC, and then rejects it behind an unsent reply, or for this offset.
    let replies = connection.pipeline([command("PING"), command("PSYNC ? x")]).await?;
    if let Reply::Error(error) = &replies[1]
        && !error.contains("pending output")
        && !error.contains("not an integer")
    {
        return Err(connection.remote.refused("PSYNC", &replies[1]));
    }
    prepare(connection).await.map(drop)
}

/// Turns a connection into a stream, which has every change after this returns.
pub(super) async fn start(connection: &mut Connection, address: &str) -> Result<Interpreter, Exit> {
    let descriptions = prepare(connection).await?;
    let options = [
        command("REPLCONF capa eof"),
        // From Redis 7 on, the snapshot then has no keys.
        vec!["REPLCONF".into(), "rdb-filter-only".into(), Bytes::new()],
        // Sentinel remembers every replica for good, but ignores one with an invalid port.
        command("REPLCONF listening-port -1"),
    ];
    connection.pipeline(options).await?;

    let reply = connection.call("PSYNC ? -1").await?;
    let offset = reply.text().and_then(|text| text.strip_prefix("FULLRESYNC ")?.split(' ').nth(1)?.parse().ok());
    let first_offset = offset.ok_or_else(|| connection.remote.refused("PSYNC", &reply))?;

    // The server would buffer the stream for as long as the snapshot takes to load. So the keys come from a scan instead.
    connection.remote.wait(connection.replies.skip_snapshot()).await?;
    connection.replies.offset = 0;
    Ok(Interpreter { first_offset, descriptions, address: address.into(), database: 0 })
}

async fn prepare(connection: &mut Connection) -> Result<BTreeMap<String, Description>, Exit> {
    // Without acknowledgements, the server would close the stream.
    connection.call("REPLCONF listening-port 0").await?;
    if !connection.info("replication").await?.contains_key("master_repl_offset") {
        return Err(connection.remote.refused("INFO replication", &Reply::Null));
    }
    describe_all(connection).await
}

/// Keeps the stream open until it breaks. With the offset 0, no WAIT counts this connection as a replica that has a write.
pub(super) async fn acknowledge(mut writer: Writer) {
    while send(&mut writer, [command("REPLCONF ACK 0")]).await.is_ok() {
        tokio::time::sleep(ACKNOWLEDGEMENT_INTERVAL).await;
    }
}

/// Asks the server for the keys of commands, each of which comes with its database.
pub(super) async fn resolve(link: &mut Link, commands: &[(u64, Command)]) -> Result<Vec<KeyName>, Exit> {
    let queries = commands.iter().map(|(_, args)| [command("COMMAND GETKEYS"), args.clone()].concat());
    let replies = link.pipeline(queries).await?;

    let mut keys = Vec::new();
    for ((database, args), reply) in commands.iter().zip(replies) {
        // Modules replicate commands without keys, such as those that create an index.
        if !matches!(reply, Reply::Array(_)) && !args[0].contains(&b'.') {
            return Err(link.refused(&format!("COMMAND GETKEYS {}", args[0].escape_ascii()), &reply));
        }
        let names = reply.elements().iter().filter_map(Reply::bytes);
        keys.extend(names.map(|name| KeyName { database: *database, name: name.clone() }));
    }
    Ok(keys)
}

impl Interpreter {
    /// Fails for a command that cannot be followed.
    pub fn record(&mut self, reply: &Reply, backlog: &mut Backlog) -> Result<(), Exit> {
        let invalid = || Exit::new(Exit::REFUSED, "the replication stream has an invalid command");
        let args: Option<Command> = reply.elements().iter().map(|word| word.bytes().cloned()).collect();
        let args = args.filter(|args| !args.is_empty()).ok_or_else(invalid)?;

        let name = String::from_utf8_lossy(&args[0]).to_ascii_lowercase();
        let mut databases = [Some(self.database), None];
        match name.as_str() {
            "ping" | "multi" | "exec" | "replconf" | "publish" | "spublish" | "script" | "function" => return Ok(()),
            "select" => {
                self.database = args.get(1).and_then(|digits| parse_number(digits)).ok_or_else(invalid)?;
                return Ok(());
            }
            "flushdb" if !backlog.selection.covers_database(self.database) => return Ok(()),
            "flushdb" | "flushall" | "swapdb" => return Err(disrupted(&self.address, &format!("has run {}", name.to_uppercase()))),
            "eval" | "evalsha" => {
                let problem = "the server replicates scripts, and not their writes: see lua-replicate-commands";
                return Err(Exit::new(Exit::REFUSED, problem));
            }
            "move" => databases[1] = args.get(2).and_then(|digits| parse_number(digits)),
            "copy" => {
                let option = args.windows(2).skip(3).rfind(|pair| pair[0].eq_ignore_ascii_case(b"DB"));
                databases[1] = option.and_then(|pair| parse_number(&pair[1]));
            }
            _ => {}
        }

        let author = if DELETIONS.contains(&name.as_str()) { Author::Either } else { Author::Client };
        for database in databases.into_iter().flatten() {
            match self.descriptions.get(&name).and_then(|description| description.keys(&args)) {
                Some(names) => names.for_each(|name| backlog.add(KeyName { database, name: name.clone() }, author, true)),
                None => backlog.add_unresolved(database, &args),
            }
        }
        Ok(())
    }
}

fn parse_number(digits: &[u8]) -> Option<u64> {
    str::from_utf8(digits).ok()?.parse().ok()
}
