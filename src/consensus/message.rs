//! Messages between peers about transactions. Any may be lost or repeated. Commits travel as ordinary `Apply` messages.

use super::{Batch, Ticket};
use crate::membership::paxos::{Acceptor, Ballot};
use crate::message::lock::LockNeed;
use crate::message::{Failure, OperationId, TransactionOutcome, TransactionRequest};
use crate::vclock::{Selection, Size};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A step of a transaction or of a round. Variants without an encoding of their own travel by name.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the variants describe their fields")]
pub enum ConsensusMessage {
    /// Asks an owner to propose a client's transaction.
    Propose(Proposal),
    /// The outcome of a proposal, for the client.
    Forwarded { id: OperationId, outcome: TransactionOutcome },
    /// A proposal has no outcome.
    Failed(FailedProposal),
    /// Paxos phase 1.
    Prepare { partition: u16, ballot: Ballot },
    /// The ballot is promised.
    Promise { partition: u16, votes: Acceptor<Batch>, is_voter: bool },
    /// Paxos phase 2.
    Accept { partition: u16, ballot: Ballot, batch: Batch },
    /// The batch is accepted, and the proposer's next ballot is promised.
    Accepted { partition: u16, ballot: Ballot, is_voter: bool },
    /// The response to `Prepare`, `Accept` or `Read` if a higher ballot is promised.
    Rejected { partition: u16, promised: Ballot },
    /// The batch of this ballot is committed, and its writes can be freed. There is no response.
    Settle { partition: u16, ballot: Ballot },
    /// Reads keys.
    Read(ReadRequest),
    /// The keys. After they were read, no higher ballot had been promised.
    ReadResult(ReadResponse),
    /// Asks for a register. It is ignored by a peer in another ring epoch.
    Survey { partition: u16, id: OperationId, epoch: u64 },
    /// The register.
    SurveyResult { partition: u16, id: OperationId, votes: Acceptor<Batch> },
    /// Like `Read`, with the part that is needed of each key; `None` for all of it. Hashes are those of the parts.
    ReadParts(ReadRequest, Vec<Option<Selection>>),
    /// The response to `ReadParts`, with the size of what it omits of each key.
    ReadPartsResult(ReadResponse, Vec<Size>),
    /// A proposal has waited too long for its locks, and its sender must take them.
    Contended { id: OperationId },
    /// The transaction was not started, because a better owner has taken over. Its sender chooses an owner again.
    Moved { id: OperationId },
    /// The next ticket of a sender that has gone idle, which frees its receipts. There is no response.
    Idle { partition: u16, ticket: Ticket },
    /// The reply to an append, ahead of `Forwarded`.
    Tentative(TentativeReply),
    /// Asks for the head of a journal in the accepted batch.
    Peek(PeekRequest),
    /// The response to `Peek`.
    PeekResult(PeekResponse),
}

/// A reply that holds if the batch of `ballot` is chosen. Its proposer is a voter, and has synced its own vote for that batch.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct TentativeReply {
    /// The journal's partition.
    pub partition: u16,
    /// The ring epoch in which the proposer and the recipient form a quorum.
    pub(crate) epoch: u64,
    /// The ballot under which the proposer has accepted the batch.
    pub ballot: Ballot,
    pub(crate) id: OperationId,
    pub(crate) outcome: TransactionOutcome,
}

/// Asks an owner for the head of a journal.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct PeekRequest {
    pub(crate) partition: u16,
    /// The sender's ring epoch.
    pub(crate) epoch: u64,
    pub(crate) id: OperationId,
    pub(crate) key: Bytes,
}

/// The head of a journal in an owner's accepted batch.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct PeekResponse {
    pub(crate) id: OperationId,
    /// True if the owner is a voter, and in the epoch of the request.
    pub(crate) is_voter: bool,
    pub(crate) ballot: Option<Ballot>,
    /// The packed entry. `None` if the batch does not know the head.
    pub(crate) head: Option<Bytes>,
}

/// Asks an owner to propose a client's transaction. A write is ignored unless its id exceeds those of the sender's earlier ones.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Proposal {
    pub(crate) id: OperationId,
    pub(crate) transaction: TransactionRequest,
    /// Present for a write that its sender may retry elsewhere.
    pub(crate) ticket: Option<Ticket>,
    /// Present if the proposer takes the locks of the keys. Requires a ticket.
    pub(crate) lock: Option<LockNeed>,
}

/// The response to a [`Proposal`] that has no outcome.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct FailedProposal {
    pub(crate) id: OperationId,
    pub(crate) error: Failure,
    /// True if another owner may be able to propose it. Otherwise the error is for the client.
    pub(crate) is_declined: bool,
}

impl ConsensusMessage {
    /// The first key that its recipient will look up, and whether that reads the value.
    #[inline]
    pub(crate) fn first_key(&self) -> Option<(&Bytes, bool)> {
        match self {
            ConsensusMessage::Propose(proposal) => Some((proposal.transaction.keys().next()?, true)),
            ConsensusMessage::Read(read) => Some((&read.keys.first()?.0, false)),
            _ => None,
        }
    }
}

/// See [`ConsensusMessage::Read`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ReadRequest {
    /// The keys' partition.
    pub partition: u16,
    /// Echoed in the response.
    pub id: OperationId,
    /// The proposer's ballot.
    pub ballot: Ballot,
    /// The keys, each with the hash of its state at the proposer (0 if absent), if known.
    pub keys: Vec<(Bytes, Option<u64>)>,
    /// True if writes that need space may follow. A full replica then refuses now, before a batch is chosen that it cannot apply.
    pub adds_data: bool,
}

/// See [`ConsensusMessage::ReadResult`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ReadResponse {
    /// The keys' partition.
    pub partition: u16,
    /// The id of the request.
    pub id: OperationId,
    /// Whether the replica was a voter throughout.
    pub is_voter: bool,
    /// As many of the keys as fit, in order, or the reason for a refusal.
    pub states: Result<Vec<KeyState>, String>,
}

/// The synced state of a key at a replica.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct KeyState {
    /// The hash of its live versions; 0 if it has none.
    pub hash: u64,
    /// The packed entry, with its context filled from the partition clock. The versions are omitted if the hash is the
    /// requested one. The context is still needed: it may supersede a version that a third replica returns.
    pub entry: Bytes,
}
