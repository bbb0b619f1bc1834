//! A connection that is opened again when it is lost, but only to the same process of Redis.
//!
//! A load only reads, and a cursor of SCAN is valid on any connection. So each step can be repeated.

use super::Exit;
use super::connection::{Command, Connection, Info, command, number_in};
use super::continuity::disrupted;
use super::endpoint::Endpoint;
use crate::cli::redis_reply::Reply;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// A step that loses its connection this often is the cause, for example by exceeding `client-output-buffer-limit`.
const ATTEMPTS_MAX: u32 = 10;
const RECONNECTION_INTERVAL: Duration = Duration::from_millis(250);
/// An uptime is the difference of two times in whole seconds.
const UPTIME_SLACK_SECONDS: u64 = 2;

pub(super) struct Link {
    pub endpoint: Endpoint,
    connection: Connection,
    database: u64,
    /// The first reply to INFO SERVER, which identifies the process.
    identity: Info,
    identified_at: Instant,
}

impl Link {
    pub async fn open(endpoint: &Endpoint) -> Result<Link, Exit> {
        let (connection, identity) = connect(endpoint).await?;
        Ok(Link { endpoint: endpoint.clone(), connection, database: 0, identity, identified_at: Instant::now() })
    }

    pub fn address(&self) -> &str {
        &self.endpoint.url.address
    }

    pub fn is_sentinel(&self) -> bool {
        self.identity.iter().any(|(name, value)| name.ends_with("_mode") && value == "sentinel")
    }

    /// False if the server hides what would tell a restart.
    fn shows_restarts(&self) -> bool {
        self.identity.contains_key("run_id") || self.identity.contains_key("uptime_in_seconds")
    }

    /// Runs a step that changes nothing, and repeats it if the connection is lost.
    pub async fn run<T>(&mut self, mut step: impl AsyncFnMut(&mut Connection) -> Result<T, Exit>) -> Result<T, Exit> {
        let mut attempts = 0;
        loop {
            attempts += 1;
            let attempt = async {
                if attempts > 1 && self.database != 0 {
                    self.connection.call(&format!("SELECT {}", self.database)).await?;
                }
                step(&mut self.connection).await
            };

            // Both futures are on the heap, or every caller's future would contain them.
            let result = Box::pin(attempt).await;
            if !is_lost(&result) || attempts == ATTEMPTS_MAX || !self.shows_restarts() {
                return result;
            }
            self.connection = Box::pin(self.open_another()).await?;
        }
    }

    /// Like [`Link::run`], but gives the step a connection of its own.
    pub async fn run_apart<T>(&self, mut step: impl AsyncFnMut(Connection) -> Result<T, Exit>) -> Result<T, Exit> {
        let mut attempts = 0;
        loop {
            attempts += 1;
            let result = step(self.open_another().await?).await;
            if !is_lost(&result) || attempts == ATTEMPTS_MAX {
                return result;
            }
        }
    }

    /// Returns a reply to each command, which may be an error.
    pub async fn pipeline(&mut self, commands: impl IntoIterator<Item = Command> + Clone) -> Result<Vec<Reply>, Exit> {
        self.run(async |connection| connection.pipeline(commands.clone()).await).await
    }

    /// Sends a command, whose reply may be an error.
    pub async fn try_call(&mut self, text: &str) -> Result<Reply, Exit> {
        self.run(async |connection| connection.try_call(text).await).await
    }

    /// The fields of these sections of INFO, without those that the server withholds.
    pub async fn info(&mut self, sections: &[&str]) -> Result<Info, Exit> {
        self.run(async |connection| info(connection, sections).await).await
    }

    pub async fn select(&mut self, database: u64) -> Result<(), Exit> {
        if database != self.database {
            self.run(async |connection| connection.call(&format!("SELECT {database}")).await).await?;
            self.database = database;
        }
        Ok(())
    }

    pub fn refused(&self, command: &str, reply: &Reply) -> Exit {
        self.connection.remote.refused(command, reply)
    }

    /// Fails unless a reply to INFO SERVER is from the process that the load began with. It was requested at `asked`.
    pub fn require_same_process(&self, info: &Info, asked: Instant) -> Result<(), Exit> {
        let uptime = |info: &Info| number_in(info, "uptime_in_seconds");
        let is_same = match (self.identity.get("run_id"), uptime(&self.identity), uptime(info)) {
            (None, Some(first), Some(now)) => {
                let elapsed = asked.duration_since(self.identified_at).as_secs();
                now.saturating_add(UPTIME_SLACK_SECONDS) >= first.saturating_add(elapsed)
            }
            (run_id, ..) => info.get("run_id") == run_id,
        };
        if is_same { Ok(()) } else { Err(disrupted(self.address(), "has restarted, or another has taken its address")) }
    }

    async fn open_another(&self) -> Result<Connection, Exit> {
        let started = Instant::now();
        loop {
            let asked = Instant::now();
            match connect(&self.endpoint).await {
                Ok((connection, identity)) => return self.require_same_process(&identity, asked).map(|()| connection),
                Err(exit) if started.elapsed() >= self.endpoint.timeout => return Err(exit),
                // Even a refusal can pass, as when the server has too many clients.
                Err(_) => sleep(RECONNECTION_INTERVAL).await,
            }
        }
    }
}

fn is_lost<T>(result: &Result<T, Exit>) -> bool {
    result.as_ref().is_err_and(|exit| exit.code == Exit::UNAVAILABLE)
}

/// Returns a connection and the server's identity.
async fn connect(endpoint: &Endpoint) -> Result<(Connection, Info), Exit> {
    let mut connection = Connection::open(endpoint).await?;
    // From Redis 7.2 on, the reads then leave the order of evictions alone.
    connection.try_call("CLIENT NO-TOUCH ON").await?;
    // Without this, a replica in a Redis Cluster refers every read to its master.
    connection.try_call("READONLY").await?;

    let identity = info(&mut connection, &["server"]).await?;
    Ok((connection, identity))
}

async fn info(connection: &mut Connection, sections: &[&str]) -> Result<Info, Exit> {
    let mut info = Info::new();
    for reply in connection.pipeline(sections.iter().map(|section| command(&format!("INFO {section}")))).await? {
        if let Reply::Bytes(text) = reply {
            info.extend(parse_info(&String::from_utf8_lossy(&text)));
        }
    }
    Ok(info)
}

/// A heading such as `# Keyspace` becomes a field without a value, so that an empty section differs from a withheld one.
pub(super) fn parse_info(text: &str) -> Info {
    text.lines().map(|line| line.split_once(':').unwrap_or((line, ""))).map(|(name, value)| (name.into(), value.into())).collect()
}
