//! Reports how S3 clients fared while one other peer was down. Latency depends on the machine, so nothing here is a violation.

use super::content::Form;
use crate::chaos::cluster::name;
use crate::chaos::nemesis::faults::Kind;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

/// The requests of one round.
#[derive(Default)]
pub(in crate::chaos::applications) struct Traffic {
    pub(super) exchanges: Vec<Exchange>,
    /// The number of acknowledged writes.
    pub(super) written: BTreeMap<Form, u64>,
}

/// One request to a member.
pub(super) struct Exchange {
    pub peer: usize,
    pub method: String,
    pub time: Range<Duration>,
    pub is_calm: bool,
    /// The response's status and code. A false condition is no error.
    pub error: Option<String>,
}

/// A fault of one peer, until that peer runs again.
pub(in crate::chaos::applications) struct Outage {
    pub kind: Kind,
    pub peer: usize,
    pub time: Range<Duration>,
}

impl Exchange {
    fn overlaps(&self, time: &Range<Duration>) -> bool {
        self.time.start < time.end && time.start < self.time.end
    }
}

impl Traffic {
    pub fn report(&self, outages: &[Outage]) -> String {
        let mut parts = vec![
            format!("S3 objects written: {:?}", self.written),
            format!("S3 at all members: {}", self.describe(|_| true)),
            format!("without a fault: {}", self.describe(|exchange| exchange.is_calm)),
        ];
        // A slow request may last until the next fault, which may hit its own peer.
        let is_at_victim =
            |exchange: &Exchange| outages.iter().any(|outage| outage.peer == exchange.peer && exchange.overlaps(&outage.time));
        for Outage { kind, peer, time } in outages {
            let seen = self.describe(|exchange| exchange.overlaps(time) && !is_at_victim(exchange));
            parts.push(format!("beside {} of {} for {:.1?}: {seen}", kind.name(), name(*peer), time.end - time.start));
        }
        parts.join("; ")
    }

    fn describe(&self, is_included: impl Fn(&Exchange) -> bool) -> String {
        let (mut latencies, mut errors) = (Vec::new(), BTreeMap::<String, u64>::new());
        for exchange in self.exchanges.iter().filter(|exchange| is_included(exchange)) {
            latencies.push((exchange.time.end - exchange.time.start, &exchange.method));
            if let Some(error) = &exchange.error {
                *errors.entry(format!("{} {error}", exchange.method)).or_default() += 1;
            }
        }
        latencies.sort_unstable();
        let Some((slowest, method)) = latencies.last() else { return "no requests".to_string() };
        let (count, median) = (latencies.len(), latencies[latencies.len() / 2].0);
        format!("{count} requests, median {median:.0?}, slowest {slowest:.2?} ({method}), errors {errors:?}")
    }
}
