//! Large sets and hashes, whose members are added and removed while their expiry changes.
//!
//! Only initial members are removed, and only once, because a removal may miss a member that a fallback node acknowledged. A change
//! of expiry can revive a member that is removed concurrently, so one client does both. Expiries lie hours ahead: `/why` shows them
//! per member, and no outcome depends on the speed of the machine.

use super::client::{Client, Start};
use super::expiries::{self, Observation};
use super::members::{self, Contents, Write};
use super::outcome::{Call, Failure};
use super::resp::Reply;
use super::{Application, Shared, Task};
use serde::Deserialize;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// With their long names, those that are never removed take about twice the 4 KiB from which a value is stored as a collection.
const INITIAL_MEMBERS: usize = 200;
const REMOVABLE_MEMBERS: usize = 100;
const PADDING: &str = "with-a-name-that-is-long-enough-to-fill-the-record";
const KEY_TTL: Duration = Duration::from_secs(24 * 3_600);
/// Ends before any expiry of the key.
const FIELD_TTL_S: u64 = 12 * 3_600;
/// Starts the names of fields that have their own TTL, which are not checked.
const EXPIRING_FIELD: &str = "expiring";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Type {
    Set,
    Hash,
}

/// How the first client changes the expiry, and removes members.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Expiry {
    /// The key has none. All clients remove members, and write their own again.
    Unchanged,
    Plain,
    /// In MULTI blocks.
    Atomic,
}

pub(super) struct Collection {
    key: String,
    kind: Type,
    expiry: Expiry,
    first_expiry_ms: u64,
    state: Shared<State>,
}

#[derive(Default)]
struct State {
    members: members::History,
    expiries: expiries::History,
    removals: usize,
    /// Members that were added or removed, and the client that did so.
    writers: Vec<(String, usize)>,
}

impl Collection {
    pub fn new(key: &str, kind: Type, expiry: Expiry) -> Collection {
        let first_expiry_ms = (SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default() + KEY_TTL).as_millis() as u64;
        Collection { key: key.to_string(), kind, expiry, first_expiry_ms, state: Shared::default() }
    }

    fn value(&self, number: u64) -> String {
        if self.kind == Type::Hash { number.to_string() } else { String::new() }
    }

    fn initial(&self) -> Contents {
        (0..INITIAL_MEMBERS).map(|index| (initial_member(index), self.value(0))).collect()
    }

    fn add_command(&self, contents: &Contents) -> String {
        match self.kind {
            Type::Set => contents.keys().fold(format!("SADD {}", self.key), |command, member| command + " " + member),
            Type::Hash => {
                contents.iter().fold(format!("HSET {}", self.key), |command, (field, value)| command + " " + field + " " + value)
            }
        }
    }

    async fn step_without_expiry(&self, client: &mut Client) -> Result<(), Failure> {
        let own: Vec<String> = self
            .state
            .lock()
            .writers
            .iter()
            .filter(|(_, writer)| *writer == client.index)
            .map(|(member, _)| member.clone())
            .collect();
        match client.rng.below(4) {
            0 => self.remove(client).await,
            1 if !own.is_empty() => {
                let member = client.rng.pick(&own).clone();
                self.put(client, &member, false).await.map(drop)
            }
            _ => self.add(client).await,
        }
    }

    async fn add(&self, client: &mut Client) -> Result<(), Failure> {
        let member = format!("added-{}", client.unique());
        self.state.lock().writers.push((member.clone(), client.index));
        if self.expiry == Expiry::Unchanged {
            return self.put(client, &member, false).await.map(drop);
        }
        let is_atomic = client.rng.chance(0.5);
        let call = self.put(client, &member, is_atomic).await?;
        let current_at = (is_atomic || call.is_calm).then_some(call.sent);
        let found = self.explain(client, &member).await?;
        self.observe(&member, &found, current_at);
        Ok(())
    }

    async fn put(&self, client: &mut Client, member: &str, is_atomic: bool) -> Result<Call, Failure> {
        let value = self.value(client.unique());
        let (call, result) = send(client, &self.add_command(&[(member.to_string(), value.clone())].into()), is_atomic).await;
        self.state.lock().members.writes.push(Write { member: member.to_string(), value: Some(value), call });
        result.map(|()| call)
    }

    async fn remove(&self, client: &mut Client) -> Result<(), Failure> {
        let Some(member) = self.next_removal(client) else { return self.add(client).await };
        let is_atomic = self.expiry == Expiry::Atomic;
        let verb = if self.kind == Type::Set { "SREM" } else { "HDEL" };
        let (call, result) = send(client, &format!("{verb} {} {member}", self.key), is_atomic).await;
        self.state.lock().members.writes.push(Write { member, value: None, call });
        result
    }

    fn next_removal(&self, client: &Client) -> Option<String> {
        let mut state = self.state.lock();
        let member = (state.removals < REMOVABLE_MEMBERS).then(|| initial_member(state.removals))?;
        state.removals += 1;
        state.writers.push((member.clone(), client.index));
        Some(member)
    }

    async fn change_expiry(&self, client: &mut Client) -> Result<(), Failure> {
        let expiry_ms = client.rng.chance(0.6).then(|| self.first_expiry_ms + client.unique());
        let command = expiry_ms.map_or_else(|| format!("PERSIST {}", self.key), |at| format!("PEXPIREAT {} {at}", self.key));
        let is_atomic = self.expiry == Expiry::Atomic;
        let (call, result) = send(client, &command, is_atomic).await;
        self.state.lock().expiries.changes.push(expiries::Change { expiry_ms, call, is_atomic });
        result?;
        // The change must have reached the members that were there all along.
        let (member, start) = (initial_member(INITIAL_MEMBERS - 1), client.start());
        let found = self.explain(client, &member).await?;
        self.observe(&member, &found, found.current_at(client, start));
        Ok(())
    }

    /// Adds a field with a TTL of its own, which no other field may take.
    async fn add_expiring_field(&self, client: &mut Client) -> Result<(), Failure> {
        let target = format!("/doc/{}/{EXPIRING_FIELD}-{}?ttl={FIELD_TTL_S}", self.key, client.unique());
        let response = client.request("PUT", &target, &[("Content-Type", "application/json")], "\"1\"").await?;
        if response.status == 201 { Ok(()) } else { Err(response.failure()) }
    }

    async fn explain(&self, client: &mut Client, member: &str) -> Result<Why, Failure> {
        serde_json::from_slice(&client.get(&format!("/why/{}?path={member}", self.key)).await?.body).map_err(Failure::unexpected)
    }

    fn observe(&self, member: &str, found: &Why, current_at: Option<Duration>) {
        let expiring = found.versions.iter().filter(|version| version.expiry_ms != 0 && version.status != "replaced");
        let observations = expiring.map(|version| Observation { member: member.into(), expiry_ms: version.expiry_ms, current_at });
        self.state.lock().expiries.observations.extend(observations);
    }

    async fn read_all(&self, client: &mut Client) -> Result<Contents, Failure> {
        let verb = if self.kind == Type::Set { "SMEMBERS" } else { "HGETALL" };
        let replies = client.query(&format!("{verb} {}", self.key)).await?.array()?;
        let mut words = replies.into_iter().map(Reply::text).collect::<Result<Vec<_>, _>>()?.into_iter();
        let mut contents = Contents::new();
        while let Some(member) = words.next() {
            contents.insert(member, if self.kind == Type::Hash { words.next().unwrap_or_default() } else { String::new() });
        }
        contents.retain(|member, _| !member.starts_with(EXPIRING_FIELD));
        Ok(contents)
    }
}

fn initial_member(index: usize) -> String {
    format!("initial-{index}-{PADDING}")
}

/// Sends a write whose reply is a count. That comes from a prior read, which may be stale, so it is ignored.
async fn send(client: &mut Client, command: &str, is_atomic: bool) -> (Call, Result<(), Failure>) {
    let start = client.start();
    let reply = if is_atomic { client.atomic(command).await } else { client.command(command).await };
    let result = reply.and_then(Reply::integer).map(|_| true);
    (client.end_write(start, &result), result.map(drop))
}

impl Application for Collection {
    fn prepare<'a>(&'a self, client: &'a mut Client) -> Task<'a, ()> {
        Box::pin(async move { client.atomic(&self.add_command(&self.initial())).await.map(drop) })
    }

    fn step<'a>(&'a self, client: &'a mut Client) -> Task<'a, ()> {
        Box::pin(async move {
            match (self.expiry, client.index) {
                (Expiry::Unchanged, _) => self.step_without_expiry(client).await,
                (_, 0) if client.rng.chance(0.5) => self.change_expiry(client).await,
                (_, 0) => self.remove(client).await,
                _ if self.kind == Type::Hash && client.rng.chance(0.1) => self.add_expiring_field(client).await,
                _ => self.add(client).await,
            }
        })
    }

    fn is_costly(&self) -> bool {
        true
    }

    fn check<'a>(&'a self, client: &'a mut Client) -> Task<'a, Vec<String>> {
        Box::pin(async move {
            let last = self.read_all(client).await?;
            let state = self.state.lock();
            Ok([state.members.check(&self.initial(), &last), state.expiries.check()].concat())
        })
    }

    fn history(&self) -> String {
        let state = self.state.lock();
        state.members.to_text() + &state.expiries.to_text()
    }
}

/// The response of `/why`.
#[derive(Deserialize)]
struct Why {
    replicas: Vec<Replica>,
    versions: Vec<Version>,
}

#[derive(Deserialize)]
struct Replica {
    owner: bool,
    /// Absent if it did not respond.
    held: Option<serde::de::IgnoredAny>,
}

#[derive(Deserialize)]
struct Version {
    expiry_ms: u64,
    status: String,
}

impl Why {
    /// The time of the request, if it cannot have been stale.
    fn current_at(&self, client: &Client, start: Start) -> Option<Duration> {
        let is_complete = self.replicas.iter().all(|replica| !replica.owner || replica.held.is_some());
        (is_complete && client.is_calm_since(start)).then_some(start.time)
    }
}
