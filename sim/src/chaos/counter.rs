//! Counter workload: each client increments a shared counter during faults.
//!
//! Each client adds to its own bit field, so the total shows how many of each client's increments were applied. It must
//! include all acknowledged increments, may include those with an unknown outcome, and must include no others.

use super::partition::HEALTHY_DEADLINE_MS;
use super::recorder::Recorder;
use bytes::Bytes;
use henge::message::{FailureKind, Get, Quorum, Update, Value};
use henge::unstable::message::{Reply, Request};
use tokio::task::JoinSet;

/// Distinct from all keys in the recorded history.
pub(super) const KEY: Bytes = Bytes::from_static(b"counter");
/// Concurrent increments per client.
const IN_FLIGHT: u64 = 8;
/// Bits per client; enough that no field overflows.
const BITS_PER_CLIENT: u32 = 12;
/// The most increments that a client may issue.
pub(super) const INCREMENTS_MAX: usize = (1 << BITS_PER_CLIENT) - 1;

/// Increment counts by outcome.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Count {
    /// Must have been applied.
    pub acked: u64,
    /// May have been applied.
    pub unknown: u64,
    /// Must not have been applied.
    pub refused: u64,
}

impl Count {
    /// Field-wise sum.
    pub fn plus(self, other: Count) -> Count {
        Count { acked: self.acked + other.acked, unknown: self.unknown + other.unknown, refused: self.refused + other.refused }
    }
}

/// Has each client increment `times` times. Returns the outcomes in client order.
pub(super) async fn add(clients: &[Recorder], times: u64, deadline_ms: u32) -> Vec<Count> {
    let mut running = JoinSet::new();
    for (client, field) in clients.iter().zip(0..) {
        for worker in 0..IN_FLIGHT {
            let (client, times) = (client.clone(), (worker..times).step_by(IN_FLIGHT as usize).count());
            running.spawn(async move {
                let mut count = Count::default();
                for _ in 0..times {
                    count = count.plus(add_once(&client, 1 << (BITS_PER_CLIENT * field), deadline_ms).await);
                }
                (field as usize, count)
            });
        }
    }
    let mut counts = vec![Count::default(); clients.len()];
    for (field, count) in running.join_all().await {
        counts[field] = counts[field].plus(count);
    }
    counts
}

async fn add_once(client: &Recorder, amount: i64, deadline_ms: u32) -> Count {
    let request = Request::from(Update { deadline_ms, ..Update::increment(KEY, "", amount) });
    match client.send(request).await {
        Reply::Written(_) => Count { acked: 1, ..Count::default() },
        Reply::Failed(failure) if failure.kind != FailureKind::Unknown => Count { refused: 1, ..Count::default() },
        _ => Count { unknown: 1, ..Count::default() },
    }
}

/// Reads the counter through every peer with R=all and describes any violations.
pub(super) async fn check(clients: &[Recorder], counts: &[Count]) -> Vec<String> {
    let mut failures = Vec::new();
    for client in clients {
        let peer = client.peer + 1;
        let Some(value) = read_total(client).await else {
            failures.push(client.explain("cannot read the counter after healing"));
            continue;
        };
        failures.extend(check_total(value, counts).into_iter().map(|message| format!("VIOLATED n: peer {peer}: {message}")));
    }
    failures
}

async fn read_total(client: &Recorder) -> Option<i64> {
    let (key, path, session) = (KEY, String::new(), Bytes::new());
    let get =
        Get { key, path, r: Quorum::All, session, last_writer_wins: false, deadline_ms: HEALTHY_DEADLINE_MS, wants_context: true };
    match client.send(Request::from(get)).await {
        Reply::Missing(_) => Some(0),
        Reply::Found(found) => match found.value {
            Some(Value::Counter(text)) => std::str::from_utf8(&text).ok()?.parse().ok(),
            _ => None,
        },
        _ => None,
    }
}

/// Checks a total against the clients' outcomes.
fn check_total(sum: i64, counts: &[Count]) -> Vec<String> {
    let mut rest = sum;
    let mut violations = Vec::new();
    for (count, client) in counts.iter().zip(1..) {
        let applied = (rest & ((1 << BITS_PER_CLIENT) - 1)) as u64;
        rest >>= BITS_PER_CLIENT;
        let max = count.acked + count.unknown;
        if applied < count.acked || applied > max {
            let Count { acked, unknown, .. } = count;
            violations.push(format!(
                "the counter holds {applied} increments of client {client}; {acked} were acknowledged and {unknown} are unknown"
            ));
        }
    }
    if rest != 0 {
        violations.push(format!("the counter is {sum}, which the clients' increments cannot produce"));
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sum_with_one_increment_too_few_or_too_many_is_wrong() {
        let counts = [Count { acked: 3, unknown: 1, refused: 5 }, Count { acked: 2, ..Count::default() }];
        let sum = |first: i64, second: i64| first | second << BITS_PER_CLIENT;
        assert!(check_total(sum(3, 2), &counts).is_empty() && check_total(sum(4, 2), &counts).is_empty());
        for (first, second) in [(2, 2), (5, 2), (3, 1), (3, 3), (0, 0)] {
            assert_eq!(check_total(sum(first, second), &counts).len(), if first == 0 { 2 } else { 1 }, "{first} {second}");
        }
        assert_eq!(check_total(sum(3, 2) | 1 << (2 * BITS_PER_CLIENT), &counts).len(), 1);
        assert_eq!(check_total(-1, &counts).len(), 3);
    }
}
