//! The time by which a command sets and judges expiries.
//!
//! Peers check each other's clocks, but nothing checks that of an operator's machine. So a command asks the cluster or Redis for
//! the time, and advances it by the monotonic clock. `tests/layers.rs` keeps the local wall clock out of the commands.

use super::Exit;
use crate::client::{Admin, Client, Connector};
use crate::membership::{AdminReply, AdminRequest};
use futures_util::stream::{self, StreamExt};
use std::time::Instant;

/// Several peers are asked at once, so that a frozen one delays nothing.
const REQUESTS_IN_FLIGHT: usize = 3;

/// The wall clock of another machine, which was read at some point between a request and its reply.
#[derive(Clone, Copy, Debug)]
pub(super) struct RemoteClock {
    reading_ms: u64,
    asked: Instant,
    answered: Instant,
}

enum Answer {
    Confirmed(RemoteClock),
    Unconfirmed(RemoteClock),
}

impl RemoteClock {
    /// A clock whose reading, in Unix milliseconds, has just arrived.
    pub fn new(reading_ms: u64, asked: Instant) -> RemoteClock {
        RemoteClock { reading_ms, asked, answered: Instant::now() }
    }

    /// The first clock that other members confirm. If there is none, it takes the earliest, by which the fewest keys have expired.
    pub async fn of_cluster(client: &Client) -> Result<RemoteClock, Exit> {
        let addresses = client.known_addresses();
        let requests = Vec::from_iter(addresses.iter().map(|address| ask(address, client.connector())));
        let mut answers = stream::iter(requests).buffer_unordered(REQUESTS_IN_FLIGHT);

        let mut unconfirmed = Vec::new();
        let mut last_failure = Exit::new(Exit::USAGE, "no peer was named; give --peer");
        while let Some(answer) = answers.next().await {
            match answer {
                Ok(Answer::Confirmed(clock)) => return Ok(clock),
                Ok(Answer::Unconfirmed(clock)) => unconfirmed.push(clock),
                Err(failure) => last_failure = failure,
            }
        }

        unconfirmed.into_iter().min_by_key(RemoteClock::earliest_ms).ok_or(last_failure)
    }

    /// The earliest time that the clock may show now, in Unix milliseconds. Only an expiry before this has surely passed.
    pub fn earliest_ms(&self) -> u64 {
        self.advanced_since(self.answered)
    }

    /// The latest time that the clock may show now, in Unix milliseconds. A TTL that counts from this is not shortened.
    pub fn latest_ms(&self) -> u64 {
        self.advanced_since(self.asked)
    }

    /// The milliseconds by which this clock is surely ahead of another. The result is negative if it is surely behind.
    pub fn lead_ms(&self, other: &RemoteClock) -> i64 {
        let lead = |first: &RemoteClock, second: &RemoteClock| {
            i64::try_from(first.earliest_ms().saturating_sub(second.latest_ms())).unwrap_or(i64::MAX)
        };
        lead(self, other) - lead(other, self)
    }

    fn advanced_since(&self, instant: Instant) -> u64 {
        self.reading_ms.saturating_add(instant.elapsed().as_millis() as u64)
    }
}

async fn ask(address: &str, connector: &Connector) -> Result<Answer, Exit> {
    let admin = Admin::connect_with(address, connector).await?;

    let asked = Instant::now();
    match admin.request(AdminRequest::Time).await? {
        AdminReply::Time(reading_ms, true) => Ok(Answer::Confirmed(RemoteClock::new(reading_ms, asked))),
        AdminReply::Time(reading_ms, false) => Ok(Answer::Unconfirmed(RemoteClock::new(reading_ms, asked))),
        AdminReply::Refused(reason) => Err(Exit::new(Exit::UNAVAILABLE, format!("cannot learn the time from {address}: {reason}"))),
        _ => Err(Exit::new(Exit::REFUSED, format!("{address} has sent an unexpected reply to a request for its time"))),
    }
}
