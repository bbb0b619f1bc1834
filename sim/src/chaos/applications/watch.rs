//! Optimistic transactions over RESP: WATCH, plain reads, and then the writes between MULTI and EXEC.

use super::client::Client;
use super::outcome::Failure;
use super::resp::Reply;
use super::updates::{Change, History, Read, Update, Version};
use super::{Application, Shared, Task};

const ACCOUNTS: usize = 5;
const OPENING_BALANCE: i64 = 100;
const TRANSFER_MAX: u64 = 20;
const FIELDS: usize = 2;
/// The share of a shared key's steps that only read.
const READ_SHARE: f64 = 0.25;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Layout {
    /// One string that is only incremented.
    Counter,
    /// Fields of one hash, each of which is a counter.
    Fields,
    /// Accounts under one hash tag, with transfers between them.
    Bank,
}

pub(super) struct Watch {
    key: String,
    layout: Layout,
    history: Shared<History>,
}

impl Watch {
    pub fn new(key: &str, layout: Layout) -> Watch {
        Watch { key: key.to_string(), layout, history: Shared::default() }
    }

    fn cells(&self) -> std::ops::Range<usize> {
        match self.layout {
            Layout::Counter => 0..1,
            Layout::Fields => 0..FIELDS,
            Layout::Bank => 0..ACCOUNTS,
        }
    }

    /// The value that a missing cell stands for.
    fn initial(&self) -> Version {
        Version { amount: if self.layout == Layout::Bank { OPENING_BALANCE } else { 0 }, update: 0 }
    }

    fn key(&self, cell: usize) -> String {
        if self.layout == Layout::Bank { format!("{{{}}}:{cell}", self.key) } else { self.key.clone() }
    }

    fn keys(&self, cells: impl Iterator<Item = usize>) -> String {
        cells.map(|cell| self.key(cell)).collect::<Vec<_>>().join(" ")
    }

    /// `verb` is GET or SET.
    fn command(&self, verb: &str, cell: usize) -> String {
        if self.layout == Layout::Fields { format!("H{verb} {} f{cell}", self.key) } else { format!("{verb} {}", self.key(cell)) }
    }

    fn version(&self, reply: Reply) -> Result<Version, Failure> {
        if reply == Reply::Null { Ok(self.initial()) } else { Version::parse(&reply.text()?) }
    }

    async fn update(&self, client: &mut Client) -> Result<(), Failure> {
        let mut cells: Vec<usize> = self.cells().collect();
        client.rng.shuffle(&mut cells);
        let amount = client.rng.between(1, TRANSFER_MAX) as i64;
        let additions =
            if self.layout == Layout::Bank { vec![(cells[0], -amount), (cells[1], amount)] } else { vec![(cells[0], 1)] };
        client.query(&format!("WATCH {}", self.keys(additions.iter().map(|(cell, _)| *cell)))).await?;
        let (id, mut changes) = (client.unique(), Vec::new());
        for (cell, added) in additions {
            changes.push(Change::new(cell, self.version(client.query(&self.command("GET", cell)).await?)?, added, id));
        }
        let writes: Vec<_> =
            changes.iter().map(|change| format!("{} {:?}", self.command("SET", change.cell), change.written)).collect();
        let start = client.start();
        let result = client.block(&writes).await.map(|replies| replies.is_some());
        self.history.lock().updates.push(Update { changes, call: client.end_write(start, &result) });
        result.map(drop)
    }

    async fn read(&self, client: &mut Client) -> Result<(), Failure> {
        let sent = client.start().time;
        let versions =
            if client.rng.chance(0.5) { Some(self.read_in_block(client).await?) } else { self.read_watched(client).await? };
        let read = versions.map(|versions| Read { peer: client.peer, sent, versions: self.cells().zip(versions).collect() });
        self.history.lock().reads.extend(read);
        Ok(())
    }

    async fn read_in_block(&self, client: &mut Client) -> Result<Vec<Version>, Failure> {
        let replies = client.block(&self.cells().map(|cell| self.command("GET", cell)).collect::<Vec<_>>()).await;
        let replies = client.end_read(replies)?.ok_or_else(|| Failure::Unexpected("null from EXEC without WATCH".into()))?;
        replies.into_iter().map(|reply| self.version(reply)).collect()
    }

    /// Plain reads are consistent too, if a later EXEC finds their watched keys unchanged.
    async fn read_watched(&self, client: &mut Client) -> Result<Option<Vec<Version>>, Failure> {
        let keys = self.keys(self.cells());
        client.query(&format!("WATCH {keys}")).await?;
        let fields = || self.cells().map(|cell| format!(" f{cell}")).collect::<String>();
        let read = if self.layout == Layout::Fields { format!("HMGET {}{}", self.key, fields()) } else { format!("MGET {keys}") };
        let versions =
            client.query(&read).await?.array()?.into_iter().map(|reply| self.version(reply)).collect::<Result<_, _>>()?;
        let replies = client.block(&[self.command("GET", 0)]).await;
        Ok(client.end_read(replies)?.map(|_| versions))
    }
}

impl Application for Watch {
    fn step<'a>(&'a self, client: &'a mut Client) -> Task<'a, ()> {
        Box::pin(async move {
            if self.layout != Layout::Counter && client.rng.chance(READ_SHARE) {
                self.read(client).await
            } else {
                self.update(client).await
            }
        })
    }

    fn check<'a>(&'a self, client: &'a mut Client) -> Task<'a, Vec<String>> {
        Box::pin(async move {
            let last = self.read_in_block(client).await?;
            let history = self.history.lock();
            let mut violations = history.check(self.initial(), &last);
            if self.layout == Layout::Bank {
                violations.extend(history.check_total(OPENING_BALANCE * ACCOUNTS as i64, &last));
            }
            Ok(violations)
        })
    }

    fn history(&self) -> String {
        self.history.lock().to_text()
    }
}
