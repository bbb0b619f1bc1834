//! Reads a server's clock, and relates its expiries to the clock of the cluster.

use super::super::Exit;
use super::super::connection::{command, number_in};
use super::super::link::{Link, parse_info};
use super::Server;
use crate::cli::clock::RemoteClock;
use crate::cli::redis_reply::Reply;
use std::time::Instant;

/// If the clocks of the server and the cluster differ by no more, expiries are copied exactly.
const CLOCK_TOLERANCE_MS: u64 = 2_000;
/// Before Redis 7, an expiry is the sum of two replies.
const RELATIVE_EXPIRY_SLACK_MS: u64 = 1_000;

impl Server {
    /// Lets each key keep the time that it has left by the server's clock. Returns a note if that moves the expiries.
    pub fn adapt_expiries(&mut self, cluster: &RemoteClock) -> Option<String> {
        self.cluster_lead_ms = cluster.lead_ms(&self.clock);
        if self.expiry_shift_ms() == 0 {
            return None;
        }

        let seconds = self.cluster_lead_ms.unsigned_abs().div_ceil(1_000);
        let direction = if self.cluster_lead_ms > 0 { "behind" } else { "ahead of" };
        Some(format!("the server's clock is {seconds} s {direction} that of henge, so expiries are moved to keep each key's TTL"))
    }

    pub(super) fn expiry_shift_ms(&self) -> i64 {
        if self.cluster_lead_ms.unsigned_abs() > CLOCK_TOLERANCE_MS { self.cluster_lead_ms } else { 0 }
    }

    /// How far an expiry may be from the one that an earlier load has read, which compared the clocks for itself.
    pub fn expiry_slack_ms(&self) -> u64 {
        let of_clocks = 2 * self.cluster_lead_ms.unsigned_abs().min(CLOCK_TOLERANCE_MS);
        if self.has_absolute_expiries { of_clocks } else { of_clocks + RELATIVE_EXPIRY_SLACK_MS }
    }
}

/// Returns the server's clock, and the command that has told it. A user who may not run TIME finds it in INFO from Redis 6.2 on.
pub(super) async fn read_clock(link: &mut Link) -> Result<(RemoteClock, &'static str), Exit> {
    let commands = ["TIME", "INFO server"];
    let asked = Instant::now();
    let replies = link.pipeline(commands.map(command)).await?;

    let found = replies.iter().zip(commands).find_map(|(reply, name)| Some((RemoteClock::new(time_ms(reply)?, asked), name)));
    found.ok_or_else(|| link.refused("TIME", &replies[0]))
}

/// The time in a reply to TIME or INFO server, in Unix milliseconds.
pub(super) fn time_ms(reply: &Reply) -> Option<u64> {
    if let Some(text) = reply.text() {
        return Some(number_in(&parse_info(text), "server_time_usec")? / 1_000);
    }

    let [seconds, microseconds] = reply.elements() else { return None };
    let number = |part: &Reply| part.text()?.parse::<u64>().ok();
    number(seconds)?.checked_mul(1_000)?.checked_add(number(microseconds)? / 1_000)
}
