//! Anti-entropy messages. In a *pull*, one owner of a partition (the initiator) catches up from another (the responder).
//!
//! The initiator sends every request, and its operation ID identifies the pull. The responder is stateless between requests, except
//! for a snapshot of the explicit contexts that did not fit one response.

use super::OperationId;
use crate::vclock::DotSet;
use bytes::Bytes;

/// An anti-entropy message.
#[derive(Clone, PartialEq, Debug)]
pub enum ExchangeMessage {
    /// Requests a summary of a partition.
    Compare(Compare),
    /// Response to `Compare`, read atomically.
    Compared(Compared),
    /// Requests the Merkle trie nodes below some prefixes.
    Walk(Walk),
    /// Response to `Walk`.
    Walked(Walked),
    /// Requests the entries of some keys.
    FetchEntries(FetchEntries),
    /// Response to `FetchEntries`.
    Entries(Entries),
    /// The responder cannot serve the request now.
    Declined(Declined),
}

/// Starts a pull or, given a snapshot, requests another page of explicit contexts.
#[derive(Clone, PartialEq, Debug)]
pub struct Compare {
    /// Pull ID.
    pub pull: OperationId,
    /// Partition to compare.
    pub partition: u16,
    /// Digest of the responder's partition clock as the initiator last merged it; 0 for none.
    pub known: u64,
    /// Snapshot to continue; 0 to take a new one.
    pub snapshot: u64,
    /// Page of the snapshot; 0 for a new snapshot.
    pub page: u32,
}

/// The responder's partition state at the time of the snapshot.
#[derive(Clone, PartialEq, Debug)]
pub struct Compared {
    /// Pull ID.
    pub pull: OperationId,
    /// Zero-based page number of the explicit contexts.
    pub page: u32,
    /// The number of live keys.
    pub count: u64,
    /// Merkle hash of the partition: the sum of its keys' state hashes.
    pub sum: u64,
    /// Digest of the partition clock.
    pub digest: u64,
    /// The partition clock. Sent only on the first page, and only if the initiator does not already have it.
    pub clock: Option<DotSet>,
    /// Keys with an explicit context.
    pub contexts: Vec<KeyContext>,
    /// Snapshot from which to request the next page; 0 on the last page.
    pub snapshot: u64,
    /// Whether the responder's replica is complete (has no unrepaired data loss).
    pub complete: bool,
}

/// A key's explicit context and the live state it applies to.
#[derive(Clone, PartialEq, Debug)]
pub struct KeyContext {
    /// The key.
    pub key: Bytes,
    /// Hash of the key's live state; 0 if nothing is live. Equal hashes imply equal live dots.
    pub hash: u64,
    /// The key's causal context, minus the dots in the partition clock.
    pub context: DotSet,
}

/// Requests the Merkle trie nodes below some prefixes.
#[derive(Clone, PartialEq, Debug)]
pub struct Walk {
    /// Pull ID.
    pub pull: OperationId,
    /// Request sequence number within the pull.
    pub ask: u32,
    /// The partition.
    pub partition: u16,
    /// Prefixes to expand.
    pub prefixes: Vec<Prefix>,
}

/// A key prefix, measured in nibbles.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Prefix {
    /// Packed nibbles. If `odd`, the low nibble of the last byte is zero padding.
    pub bytes: Vec<u8>,
    /// Whether the number of nibbles is odd.
    pub odd: bool,
}

/// Response to [`Walk`].
#[derive(Clone, PartialEq, Debug)]
pub struct Walked {
    /// Pull ID.
    pub pull: OperationId,
    /// Sequence number of the request.
    pub ask: u32,
    /// One result per prefix, in request order. If the list is short, the remaining prefixes must be requested again.
    pub steps: Vec<Step>,
}

/// The contents of the Merkle trie below one prefix.
#[derive(Clone, PartialEq, Debug)]
pub enum Step {
    /// Merkle hashes of up to 16 subtrees, one nibble below a longer prefix that all the keys share.
    Sums {
        /// Nibbles (one per byte) by which the shared prefix extends the requested one.
        beyond: Vec<u8>,
        /// State hash of the key equal to the shared prefix, if that key is live.
        own: Option<u64>,
        /// The next nibble and Merkle hash of each non-empty subtree, in order.
        sums: Vec<(u8, u64)>,
    },
    /// All keys in order, with their state hashes. The prefix's whole bytes are stripped from each key.
    Keys(Vec<(Bytes, u64)>),
}

/// Requests the entries of some keys.
#[derive(Clone, PartialEq, Debug)]
pub struct FetchEntries {
    /// Pull ID.
    pub pull: OperationId,
    /// Request sequence number within the pull.
    pub ask: u32,
    /// The partition.
    pub partition: u16,
    /// Digest of the responder's partition clock as the initiator has it; 0 for none.
    pub known: u64,
    /// Keys to fetch.
    pub keys: Vec<Bytes>,
}

/// Response to [`FetchEntries`].
#[derive(Clone, PartialEq, Debug)]
pub struct Entries {
    /// Pull ID.
    pub pull: OperationId,
    /// Sequence number of the request.
    pub ask: u32,
    /// Digest of the partition clock that completes the entries' contexts.
    pub digest: u64,
    /// The partition clock, unless the initiator already has it.
    pub clock: Option<DotSet>,
    /// Packed entries, each with its key's index in the request. Their contexts must be filled from the clock. Omitted keys did not
    /// fit and must be requested again.
    pub entries: Vec<(u16, Bytes)>,
    /// Request indexes of keys that are stored but unreadable.
    pub unreadable: Vec<u16>,
}

/// The responder cannot serve the request now.
#[derive(Clone, PartialEq, Debug)]
pub struct Declined {
    /// Pull ID.
    pub pull: OperationId,
    /// Human-readable reason.
    pub reason: String,
}

impl ExchangeMessage {
    /// The ID of the pull this message belongs to.
    pub fn pull(&self) -> OperationId {
        match self {
            ExchangeMessage::Compare(Compare { pull, .. })
            | ExchangeMessage::Compared(Compared { pull, .. })
            | ExchangeMessage::Walk(Walk { pull, .. })
            | ExchangeMessage::Walked(Walked { pull, .. })
            | ExchangeMessage::FetchEntries(FetchEntries { pull, .. })
            | ExchangeMessage::Entries(Entries { pull, .. })
            | ExchangeMessage::Declined(Declined { pull, .. }) => *pull,
        }
    }

    /// Approximate frame size in bytes, for limits and metrics.
    pub fn approx_bytes(&self) -> u64 {
        const HEADER: usize = 20;
        let body = match self {
            ExchangeMessage::Compare(_) => 12,
            ExchangeMessage::Compared(compared) => {
                let contexts = compared.contexts.iter().map(KeyContext::approx_bytes).sum::<usize>();
                24 + compared.clock.as_ref().map_or(0, dot_set_approx_bytes) + contexts
            }
            ExchangeMessage::Walk(walk) => 8 + walk.prefixes.iter().map(|prefix| 3 + prefix.bytes.len() / 2).sum::<usize>(),
            ExchangeMessage::Walked(walked) => 4 + walked.steps.iter().map(Step::approx_bytes).sum::<usize>(),
            ExchangeMessage::FetchEntries(fetch) => 16 + fetch.keys.iter().map(|key| key.len() + 2).sum::<usize>(),
            ExchangeMessage::Entries(entries) => {
                let clock = entries.clock.as_ref().map_or(0, dot_set_approx_bytes);
                16 + clock + entries.entries.iter().map(|entry| entry.1.len() + 5).sum::<usize>()
            }
            ExchangeMessage::Declined(declined) => declined.reason.len(),
        };
        (HEADER + body) as u64
    }
}

impl KeyContext {
    /// Approximate encoded size in bytes.
    pub fn approx_bytes(&self) -> usize {
        self.key.len() + 14 + dot_set_approx_bytes(&self.context)
    }
}

impl Step {
    /// Approximate encoded size in bytes.
    pub fn approx_bytes(&self) -> usize {
        match self {
            Step::Sums { beyond, own, sums } => 8 + beyond.len() / 2 + own.map_or(0, |_| 8) + 8 * sums.len(),
            Step::Keys(keys) => 6 + keys.iter().map(|(rest, _)| rest.len() + 9).sum::<usize>(),
        }
    }
}

/// Approximate encoded size of a dot set, in bytes.
pub fn dot_set_approx_bytes(dots: &DotSet) -> usize {
    2 + dots.runs().map(|(_, intervals)| 10 + 10 * intervals.len()).sum::<usize>()
}
