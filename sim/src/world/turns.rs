//! Busy clients and long requests, on either Redis port, and their record for the fairness oracle.
//!
//! Computing takes no simulated time. So a long request publishes to a channel that names its length, and the backend takes that
//! long to count the receivers. This happens in each run of the request, under its lock, and the peer sees nothing of it.

use super::World;
use super::redis::Connection;
use super::tasks::Task;
use crate::oracle::Violation;
use crate::oracle::fairness::{Command, Run};
use crate::oracle::redis::Outcome;
use crate::workload::redis::Request;
use bytes::Bytes;
use henge::unstable::redis::Response;
use std::ops::Range;

/// A script that runs for this many microseconds, and increments a key.
pub(crate) fn long_increment(key: &str, request: u64, length: u64) -> String {
    // With a digit at its end, the channel would match a pattern of the other clients.
    format!("EVAL redis.call('PUBLISH','work:{request}:{length}us','');return(redis.call('INCR',KEYS[1])) 1 {key}")
}

/// The number and the length of the long request that a channel names.
fn parse_work(channel: &[u8]) -> Option<(u64, u64)> {
    let (request, length) = str::from_utf8(channel).ok()?.strip_prefix("work:")?.strip_suffix("us")?.split_once(':')?;
    Some((request.parse().ok()?, length.parse().ok()?))
}

impl Task {
    /// Spends the time of the long requests that these channels name.
    pub(super) async fn work_for(&self, channels: &[Bytes]) {
        for (request, length) in channels.iter().filter_map(|channel| parse_work(channel)) {
            self.effect(move |world| world.turns.runs.push(Run { request, during: world.time..world.time + length }));
            self.wait_up_to(length, 0).await;
        }
    }

    /// Sends a request, and records its wait.
    pub(crate) async fn send_timed(&self, connection: &mut Connection, request: impl Into<Request>) -> Response {
        let start = self.true_time();
        let response = connection.send(request).await;

        let has_run = matches!(response.clone().into(), Outcome::Replied(_));
        let failure = (!has_run).then(|| format!("{response:?}"));
        let command = Command { peer: self.node, during: start..self.true_time(), failure };
        self.effect(|world| world.turns.commands.push(command));
        response
    }

    /// Repeats a command without a pause, until this true time.
    pub(crate) async fn keep_sending(&self, connection: &mut Connection, command: &str, until: u64) {
        while self.true_time() < until {
            // A refusal may take no time. The oracle needs only one.
            if let Response::Error(_) = self.send_timed(connection, command.to_string()).await {
                return;
            }
        }
    }
}

impl World {
    /// Runs the fairness oracle on the time of a fault.
    pub(crate) fn check_turns(&mut self, fault: &Range<u64>) {
        self.violations.extend(self.turns.check(fault).err().map(|what| Violation::new("fairness", what)));
    }
}
