//! Spares the objects of buckets. Only a bucket's own key tells whether `name/key` is one, so each round asks for those of its keys.

use super::search::Victim;
use crate::broken::mutant;
use crate::message::bucket_key::{BUCKETS_ROOT, BucketKey};
use crate::message::{Condition, KeyStep, TransactionRequest};
use std::collections::{BTreeMap, BTreeSet};

/// The names that searches skip, since they are or may be buckets, each until some time (monotonic milliseconds).
pub(super) type KnownBuckets = BTreeMap<String, u64>;

/// A name is skipped for this long if it is a bucket, or if that could not be read.
pub(super) const BUCKET_MS: u64 = 10_000;
pub(super) const UNREADABLE_MS: u64 = 1_000;

#[derive(Debug)]
pub(super) struct BucketCheck {
    victims: Vec<Victim>,
    unasked: BTreeSet<String>,
    /// The names that have proved to be no buckets.
    pub cleared: BTreeSet<String>,
}

impl BucketCheck {
    pub fn new(victims: Vec<Victim>) -> BucketCheck {
        let unasked = victims.iter().filter_map(possible_bucket).map(str::to_owned).collect();
        BucketCheck { victims, unasked, cleared: BTreeSet::new() }
    }

    /// A name, and a transaction that succeeds if it is no bucket.
    pub fn next_question(&mut self) -> Option<(String, TransactionRequest)> {
        let name = self.unasked.pop_first()?;
        let transaction = TransactionRequest::new([KeyStep::new(format!("{BUCKETS_ROOT}{name}")).when(Condition::Absent)]);
        Some((name, transaction))
    }

    pub fn finish(mut self) -> Vec<Victim> {
        mutant!(BucketEvicted, return self.victims);
        self.victims.retain(|victim| possible_bucket(victim).is_none_or(|name| self.cleared.contains(name)));
        self.victims
    }
}

fn possible_bucket(victim: &Victim) -> Option<&str> {
    BucketKey::of(&victim.key).map(|key| key.bucket)
}
