//! The names of the keys that change at one server, from its replication stream or else from its keyspace notifications.
//!
//! A feed that breaks or overflows has a gap. It is then replaced, and all keys are compared.

use super::backlog::{Author, Backlog, Change, Writes};
use super::connection::{Connection, Info, Reader, Remote, number_in};
use super::link::Link;
use super::notifications::{self, Setting};
use super::replication::{self, Interpreter};
use super::{Exit, KeyName};
use crate::cli::redis_reply::{Reply, ReplyReader};
use std::collections::HashMap;
use std::io;
use std::time::{Duration, Instant};
use tokio::io::BufReader;
use tokio::sync::{mpsc, watch};

/// The rate at which a key that keeps changing is copied. A key of 5 MB is copied every 20 s.
const PACED_BYTES_PER_SECOND: f64 = 250_000.0;
/// The interval of rounds keeps a smaller key below that rate.
const PACED_BYTES_MIN: usize = 25_000;

/// Ordered from the most complete to the least.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Way {
    Replication,
    Notifications(Setting),
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Pace {
    BySize,
    AtOnce,
}

pub(super) struct Feed {
    pub way: Way,
    backlog: watch::Sender<Backlog>,
    remote: Remote,
    pings: mpsc::Sender<()>,
    /// The keys of the latest round.
    taken: HashMap<KeyName, Change>,
    /// The time before which each large key is not copied again.
    resting: HashMap<KeyName, Instant>,
    /// The server's own count of changes, when the feed last caught up.
    changes: Option<u64>,
    has_server_changed: bool,
}

/// The way that [`Feed::open`] would take.
pub(super) async fn probe(link: &Link) -> Result<Way, Exit> {
    match link.run_apart(async |mut connection| replication::probe(&mut connection).await).await {
        Ok(()) => Ok(Way::Replication),
        Err(refusal) => subscribe_instead(link, refusal).await.map(|(_, way)| way),
    }
}

async fn subscribe_instead(link: &Link, refusal: Exit) -> Result<(Connection, Way), Exit> {
    let subscribe = async |mut connection: Connection| -> Result<_, Exit> {
        let setting = notifications::subscribe(&mut connection).await?;
        Ok((connection, Way::Notifications(setting)))
    };
    link.run_apart(subscribe).await.map_err(|exit| {
        let [first, second] = [refusal.message, exit.message].map(Option::unwrap_or_default);
        let problem = format!("--follow cannot connect as a replica ({})", first.trim_end());
        Exit::new(exit.code, format!("{problem}, and cannot use keyspace notifications: {second}"))
    })
}

impl Feed {
    /// Every change after this returns is in the feed.
    pub async fn open(link: &Link, mut backlog: Backlog) -> Result<Feed, Exit> {
        let replicate = async |mut connection: Connection| -> Result<_, Exit> {
            let interpreter = replication::start(&mut connection, link.address()).await?;
            Ok((connection, interpreter))
        };
        let (connection, way, interpreter) = match link.run_apart(replicate).await {
            Ok((connection, interpreter)) => {
                backlog.position = interpreter.first_offset;
                (connection, Way::Replication, Some(interpreter))
            }
            Err(refusal) => {
                let (connection, way) = subscribe_instead(link, refusal).await?;
                (connection, way, None)
            }
        };

        let Connection { replies, writer, remote } = connection;
        let (backlog, mut updates) = watch::channel(backlog);
        let (pings, requests) = mpsc::channel(1);
        let shared = backlog.clone();
        tokio::spawn(async move {
            let write = async {
                match way {
                    Way::Replication => replication::acknowledge(writer).await,
                    Way::Notifications(_) => notifications::ping(writer, requests).await,
                }
            };
            let gap = async { updates.wait_for(|backlog| backlog.has_gap).await.is_ok() };
            tokio::select! {
                () = read(replies, interpreter, &shared) => {}
                () = write => {}
                _ = gap => {}
            }
            shared.send_modify(|backlog| backlog.has_gap = true);
        });

        let taken = HashMap::new();
        Ok(Feed { way, backlog, remote, pings, taken, resting: HashMap::new(), changes: None, has_server_changed: false })
    }

    /// Waits until the feed has a gap, or every change before `info`, which was requested at `asked`.
    pub async fn catch_up(&mut self, link: &mut Link, info: &Info, asked: Instant) -> Result<(), Exit> {
        let position = if self.way == Way::Replication {
            number_in(info, "master_repl_offset").ok_or_else(|| link.refused("INFO replication", &Reply::Null))?
        } else {
            let next = self.backlog.borrow().position + 1;
            // This fails only after a gap.
            let _ = self.pings.try_send(());
            next
        };

        let mut updates = self.backlog.subscribe();
        let arrival = async {
            updates.wait_for(|backlog| backlog.has_gap || backlog.position >= position).await.map(drop).map_err(io::Error::other)
        };
        let is_silent = self.remote.wait(arrival).await.is_err();

        let unresolved = self.update(|backlog| {
            backlog.has_gap |= is_silent;
            backlog.refusal.clone().map_or_else(|| Ok(backlog.take_unresolved()), Err)
        })?;
        let resolved = replication::resolve(link, &unresolved).await?;
        self.update(|backlog| {
            resolved.into_iter().for_each(|key| backlog.add(key, Author::Client, true));
            backlog.caught_up_at = asked;
        });

        let changes = number_in(info, "rdb_changes_since_last_save");
        self.has_server_changed |= self.changes.is_some() && changes > self.changes;
        self.changes = changes;
        Ok(())
    }

    /// Returns the changed keys that are due, sorted by database.
    pub fn take(&mut self, pace: Pace) -> Vec<KeyName> {
        let now = Instant::now();
        self.resting.retain(|_, until| pace == Pace::BySize && *until > now);
        self.taken = self.update(|backlog| backlog.take(|key| self.resting.contains_key(key)));

        let mut keys = Vec::from_iter(self.taken.keys().cloned());
        keys.sort_by_key(|key| key.database);
        keys
    }

    /// Postpones the next copy of a key that has just been read.
    pub fn pace(&mut self, key: &KeyName, bytes: usize) {
        if bytes >= PACED_BYTES_MIN {
            self.resting.insert(key.clone(), Instant::now() + Duration::from_secs_f64(bytes as f64 / PACED_BYTES_PER_SECOND));
        }
    }

    /// True if a change in the latest round, rather than a flush, may have removed the key.
    pub fn explains_absence(&self, key: &KeyName) -> bool {
        !self.has_gap() && self.taken.get(key).is_some_and(|change| change.may_remove)
    }

    /// True if a later round deletes the key, should it be gone.
    pub fn has_removal_of(&self, key: &KeyName) -> bool {
        self.backlog.borrow().has_removal_of(key)
    }

    /// Every change before this time has been taken. `None` if the feed lacks changes.
    pub fn level_at(&self) -> Option<Instant> {
        if self.has_gap() || self.seems_off() { None } else { Some(self.backlog.borrow().level_at()) }
    }

    /// True if clients have written, but the server has notified none of their writes.
    pub fn seems_off(&self) -> bool {
        let writes = self.writes();
        let has_events = writes.by_clients + writes.by_clients_elsewhere > 0;
        self.way == Way::Notifications(Setting::Withheld) && self.has_server_changed && !has_events && !self.has_gap()
    }

    pub fn has_gap(&self) -> bool {
        self.backlog.borrow().has_gap
    }

    pub fn is_half_full(&self) -> bool {
        self.backlog.borrow().is_half_full()
    }

    pub fn writes(&self) -> Writes {
        self.backlog.borrow().writes
    }

    fn update<T>(&self, change: impl FnOnce(&mut Backlog) -> T) -> T {
        let mut result = None;
        self.backlog.send_modify(|backlog| result = Some(change(backlog)));
        result.expect("the closure has run")
    }
}

impl Drop for Feed {
    /// Ends the reader, which closes the connection.
    fn drop(&mut self) {
        self.update(|backlog| backlog.has_gap = true);
    }
}

/// Records changes until there is a gap. Without an interpreter, they are notifications.
async fn read(mut replies: ReplyReader<BufReader<Reader>>, mut interpreter: Option<Interpreter>, shared: &watch::Sender<Backlog>) {
    while let Ok(reply) = replies.read().await {
        shared.send_modify(|backlog| match &mut interpreter {
            Some(interpreter) => {
                backlog.refusal = interpreter.record(&reply, backlog).err();
                backlog.has_gap |= backlog.refusal.is_some();
                backlog.position = interpreter.first_offset.saturating_add(replies.offset);
            }
            None => notifications::record(&reply, backlog),
        });
        if shared.borrow().has_gap {
            return;
        }
    }
}
