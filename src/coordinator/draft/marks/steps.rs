//! Drafts and plans the new expiry of a large collection in steps.

use crate::coordinator::draft::Draft;
use crate::coordinator::write::{Plan, ReceiptContext};
use crate::message::DotReport;
use crate::vclock::{Dot, Leaf, Packer, Timestamp};
use bytes::Bytes;
use std::iter::Zip;

/// A draft whose leaves are being encoded.
#[derive(Debug)]
pub(crate) struct Planner {
    /// The draft, whose leaves and timestamps have moved to `rest`.
    draft: Draft,
    rest: Zip<smallvec::IntoIter<[Leaf; 1]>, std::vec::IntoIter<Option<Timestamp>>>,
    dots: u32,
    packer: Packer,
    time: Timestamp,
    expiry_ms: u64,
}

impl Draft {
    /// Begins [`Draft::plan`] for an expiry draft. `None` if it has fewer than two leaves.
    pub(crate) fn into_planner(mut self, time: Timestamp, expiry_ms: u64) -> Option<Planner> {
        let dots = self.dots();
        if dots < 2 {
            return None;
        }

        let packer = Packer::new(self.times.iter().map(|kept| kept.unwrap_or(time)).min()?);
        let rest = std::mem::take(&mut self.leaves).into_iter().zip(std::mem::take(&mut self.times));
        Some(Planner { draft: self, rest, dots, packer, time, expiry_ms })
    }
}

impl Planner {
    /// Encodes up to `count` leaves, and returns true if none is left.
    pub fn advance(&mut self, count: usize) -> bool {
        for (leaf, kept) in self.rest.by_ref().take(count) {
            self.packer.add(leaf, kept.unwrap_or(self.time), self.expiry_ms);
        }
        self.rest.len() == 0
    }

    /// Number of dots needed.
    pub fn dots(&self) -> u32 {
        self.dots
    }

    pub fn finish(self, key: Bytes, first: Dot) -> Plan {
        let Draft { context, superseded, receipt, remaining, .. } = self.draft;
        Plan {
            key,
            entry: self.packer.finish(first, &context),
            naming: DotReport::Nothing,
            dots: (0..u64::from(self.dots)).map(|n| Dot { counter: first.counter + n, ..first }).collect(),
            covered: superseded,
            shown: Some(Box::new(ReceiptContext { context: receipt, left: remaining })),
        }
    }
}
