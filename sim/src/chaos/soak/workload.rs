//! The session-store workload. Like a load balancer, it sends each request to a random running peer. It never retries, so every
//! error shows.

use super::samples::Traffic;
use crate::chaos::wait_until;
use crate::rng::SimRng;
use bytes::Bytes;
use henge::client::Client;
use henge::message::{Body, Get, List, Put, Quorum, Remove, Update, Value};
use henge::unstable::client::RawClient;
use henge::unstable::message::{Reply, Request};
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

/// Concurrent clients, each with one request in flight.
const CLIENTS: u64 = 512;
/// Counters without a TTL, whose totals are verified at the end.
const COUNTERS: usize = 256;
/// Overwrites, deletes and reads pick among this many of the newest sessions.
const ACTIVE_SESSIONS: u64 = 20_000;
const SESSION_VALUE: &[u8] = &[b's'; 200];
const SESSION_DOCUMENT: &[u8] = br#"{"user":1815,"roles":["reader"],"cart":{"items":2}}"#;
const SCAN_INTERVAL: Duration = Duration::from_millis(200);
/// Error messages kept for the report.
const ERRORS_KEPT: usize = 10;

pub(super) struct Workload {
    client: Client,
    addresses: Vec<String>,
    write_interval: Duration,
    state: RefCell<State>,
}

struct State {
    is_stopped: bool,
    /// The peer that is being restarted.
    avoided: Option<usize>,
    /// Requests in flight at each peer.
    in_flight: Vec<u32>,
    next_write: Instant,
    sessions: u64,
    /// Acknowledged increments of each counter.
    totals: [u64; COUNTERS],
    errors: Vec<String>,
    sampled: Instant,
    traffic: Traffic,
    latencies: Vec<Duration>,
}

impl Workload {
    pub fn new(client: Client, addresses: Vec<String>, writes_per_second: u32) -> Workload {
        let state = State {
            is_stopped: false,
            avoided: None,
            in_flight: vec![0; addresses.len()],
            next_write: Instant::now(),
            sessions: 0,
            totals: [0; COUNTERS],
            errors: Vec::new(),
            sampled: Instant::now(),
            traffic: Traffic::default(),
            latencies: Vec::new(),
        };
        Workload { client, addresses, write_interval: Duration::from_secs(1) / writes_per_second, state: RefCell::new(state) }
    }

    pub fn spawn(self: &Rc<Self>, tasks: &mut JoinSet<()>) {
        // At low rates, more clients would only wait for their turn long after the run has ended.
        let clients = CLIENTS.min((1.0 / self.write_interval.as_secs_f64()).ceil() as u64);
        for number in 0..clients {
            tasks.spawn_local(self.clone().write_and_read(SimRng::new(number, 0)));
        }
        tasks.spawn_local(self.clone().scan(SimRng::new(CLIENTS, 0)));
    }

    pub fn stop(&self) {
        self.state.borrow_mut().is_stopped = true;
    }

    /// Takes a peer out of rotation for the duration of `work`. Other peers still forward requests to it.
    pub async fn while_avoiding(&self, peer: usize, work: impl Future<Output = Result<(), String>>) -> Result<(), String> {
        self.state.borrow_mut().avoided = Some(peer);
        wait_until("the last replies of a peer", async || (self.state.borrow().in_flight[peer] == 0).then_some(())).await?;
        work.await?;
        self.state.borrow_mut().avoided = None;
        Ok(())
    }

    /// The traffic since the last call.
    pub fn take_traffic(&self) -> Traffic {
        let mut state = self.state.borrow_mut();
        let mut latencies = std::mem::take(&mut state.latencies);
        let rank = latencies.len() * 99 / 100;
        let p99 = if latencies.is_empty() { Duration::ZERO } else { *latencies.select_nth_unstable(rank).1 };
        let length = std::mem::replace(&mut state.sampled, Instant::now()).elapsed();
        Traffic { length, p99, ..std::mem::take(&mut state.traffic) }
    }

    /// Returns the first client errors or, if there were none, the counters that differ from their acknowledged increments.
    pub async fn verify(&self) -> Vec<String> {
        let (mut failures, totals) = (self.state.borrow().errors.clone(), self.state.borrow().totals);
        if !failures.is_empty() {
            return failures;
        }
        for (counter, total) in totals.into_iter().enumerate().filter(|(_, total)| *total > 0) {
            match self.client.request(get(counter_key(counter), Quorum::All)).await {
                Reply::Found(found) if found.value == Some(Value::Counter(total.to_string().into())) => {}
                other => failures.push(format!("counter {counter} should be {total}: {other:?}")),
            }
        }
        failures
    }

    async fn write_and_read(self: Rc<Self>, mut rng: SimRng) {
        while !self.state.borrow().is_stopped {
            let due = self.state.borrow().next_write;
            self.state.borrow_mut().next_write += self.write_interval;
            sleep_until(due).await;
            let counter = rng.chance(0.05).then(|| rng.below(COUNTERS as u64) as usize);
            let write = match counter {
                Some(counter) => Request::from(Update::increment(counter_key(counter), "", 1)),
                None => self.session_write(&mut rng),
            };
            if let Reply::Written(_) = self.send(write, due, &mut rng).await {
                let mut state = self.state.borrow_mut();
                state.traffic.writes += 1;
                counter.into_iter().for_each(|counter| state.totals[counter] += 1);
            }
            if rng.chance(0.2) {
                self.send(get(self.active_session(&mut rng), Quorum::Default), Instant::now(), &mut rng).await;
            }
        }
    }

    fn session_write(&self, rng: &mut SimRng) -> Request {
        let ttl_ms = rng.between(1_000, 10_000);
        let (context, w) = (Bytes::new(), Quorum::Default);
        let key = match rng.below(100) {
            0..55 => {
                self.state.borrow_mut().sessions += 1;
                session_key(self.state.borrow().sessions)
            }
            55..80 => self.active_session(rng),
            80..90 => {
                let key = self.active_session(rng);
                return Request::from(Remove { key, path: String::new(), context, w, deadline_ms: 0, retry: None, strict: false });
            }
            _ => {
                // A rate limiter's window: incremented a few times, then left to expire.
                let key = format!("window:{}", self.state.borrow().sessions / 16 + rng.below(64)).into();
                return Request::from(Update { ttl_ms, ..Update::increment(key, "", 1) });
            }
        };
        let body = if rng.chance(0.1) { Body::Json(SESSION_DOCUMENT.into()) } else { Body::Bytes(SESSION_VALUE.into()) };
        Request::from(Put { key, body, context, w, deadline_ms: 0, retry: None, strict: false, ttl_ms, wants_context: false })
    }

    fn active_session(&self, rng: &mut SimRng) -> Bytes {
        let sessions = self.state.borrow().sessions;
        session_key(sessions - rng.below(sessions.clamp(1, ACTIVE_SESSIONS)))
    }

    /// Pages through the sessions, over and over.
    async fn scan(self: Rc<Self>, mut rng: SimRng) {
        let mut after = Bytes::new();
        while !self.state.borrow().is_stopped {
            let list = List { prefix: "session:".into(), after, limit: 100, r: Quorum::Default, deadline_ms: 0 };
            after = match self.send(Request::from(list), Instant::now(), &mut rng).await {
                Reply::Listed(page) => page.resume_after,
                _ => Bytes::new(),
            };
            sleep(SCAN_INTERVAL).await;
        }
    }

    /// Latency counts from when the request was `due`, so that a stall is not hidden by the requests it delayed.
    async fn send(&self, request: Request, due: Instant, rng: &mut SimRng) -> Reply {
        let mut peer = rng.below(self.addresses.len() as u64) as usize;
        if self.state.borrow().avoided == Some(peer) {
            peer = (peer + 1) % self.addresses.len();
        }
        self.state.borrow_mut().in_flight[peer] += 1;
        let reply = self.client.request_at(&self.addresses[peer], request).await;
        let mut state = self.state.borrow_mut();
        state.in_flight[peer] -= 1;
        state.latencies.push(due.elapsed());
        if let Reply::Failed(failure) = &reply {
            state.traffic.errors += 1;
            if state.errors.len() < ERRORS_KEPT {
                state.errors.push(format!("a client of peer-{} got {:?}: {}", peer + 1, failure.kind, failure.message));
            }
        }
        reply
    }
}

/// Real session ids are random, so their order of expiry is unrelated to their order in the trie.
fn session_key(number: u64) -> Bytes {
    format!("session:{:016x}", twox_hash::XxHash3_64::oneshot(&number.to_le_bytes())).into()
}

fn counter_key(counter: usize) -> Bytes {
    format!("counter:{counter}").into()
}

fn get(key: Bytes, r: Quorum) -> Request {
    Request::from(Get {
        key,
        path: String::new(),
        r,
        session: Bytes::new(),
        last_writer_wins: true,
        deadline_ms: 0,
        wants_context: false,
    })
}
