//! The one type of all messages between members. Their contents belong to the layers below.

#![forbid(clippy::disallowed_methods, clippy::disallowed_types)]

use crate::consensus::ConsensusMessage;
use crate::membership::Control;
use crate::message::changes::FeedMessage;
use crate::message::channel::ChannelEnvelope;
use crate::message::folders::FolderAsk;
use crate::message::forwarding::ForwardMessage;
use crate::message::heartbeat::Heartbeat;
use crate::message::key_group::Retirements;
use crate::message::lock::LockMessage;
use crate::message::query::QueryMessage;
use crate::message::values::ValueMessage;
use crate::message::writes::{ReplicatedWrite, WriteRefusal};
use crate::message::{
    ActorAsk, ActorDenial, Agreed, Applied, Apply, Confirm, Confirmed, ExchangeMessage, FenceAsk, FencePromise, Fetch, Fetched,
    Gossip, OperationId, OperationOwner, PartialFetch, ScanAsk, ScanPage,
};
use smallvec::SmallVec;

/// A message from one member to another. Rare kinds are boxed, so that they do not enlarge the others.
#[derive(Clone, PartialEq, Debug)]
pub enum PeerMessage {
    /// Coordinator to replica: applies an entry that travels alone, such as a hint, a repair or a large write.
    Apply(Apply),
    /// Replica to coordinator: acks a write, with the durability of the replica's sync mode.
    Applied(Applied),
    /// Coordinator to replica: reads a key.
    Fetch(Fetch),
    /// Replica to coordinator: the replica's entry for the key.
    Fetched(Fetched),
    /// Replica to coordinator: the key's digest matches.
    Agreed(Agreed),
    /// Coordinator to replica: a digest read of whole partitions.
    Confirm(Confirm),
    /// Replica to coordinator: the result of `Confirm`.
    Confirmed(Confirmed),
    /// Coordinator to replica: lists keys.
    ScanAsk(ScanAsk),
    /// Replica to coordinator: a page of keys.
    ScanPage(ScanPage),
    /// Anti-entropy between two owners.
    Exchange(Box<ExchangeMessage>),
    /// Membership and failure detection.
    Gossip(Box<Gossip>),
    /// Asks a member to fence an actor's old generations, so that a clock gap can be sealed.
    FenceAsk(FenceAsk),
    /// Response to `FenceAsk`: the fence is durable.
    FencePromise(FencePromise),
    /// Asks a member whether it owns an unknown actor.
    ActorAsk(ActorAsk),
    /// Response to `ActorAsk`: it does not.
    ActorDenial(ActorDenial),
    /// Writes for an owner, to apply in order. Never empty.
    Writes(Vec<ReplicatedWrite>),
    /// The response to a write that a replica has not stored.
    Refusal(Box<WriteRefusal>),
    /// A forwarded request or its reply.
    Forwarding(Box<ForwardMessage>),
    /// A read of part of a collection.
    PartialFetch(PartialFetch),
    /// Transactions and steps of rounds, in order and of any partitions.
    Consensus(Vec<ConsensusMessage>),
    /// A step of a ring change. It must be alone in its batch, because a new configuration takes effect at the batch's end.
    Control(Box<Control>),
    /// Requests for locks, and grants.
    Lock(Box<LockMessage>),
    /// A sign of life.
    Heartbeat(Box<Heartbeat>),
    /// A batch of reads or its answers.
    Values(ValueMessage),
    /// A scan with a delimiter, or in reverse.
    Folders(Box<FolderAsk>),
    /// Objects whose chunks are becoming garbage.
    Retired(Retirements),
    /// Subscriptions and published messages.
    Channels(ChannelEnvelope),
    /// A step of the change feed.
    Feed(Box<FeedMessage>),
    /// A round of a query.
    Query(Box<QueryMessage>),
}

impl PeerMessage {
    /// True if no request waits for it.
    #[inline]
    pub fn is_background(&self) -> bool {
        use PeerMessage::{ActorAsk, ActorDenial, Control, Exchange, FenceAsk, FencePromise, Gossip, Heartbeat, Retired};
        matches!(
            self,
            Heartbeat(_)
                | Control(_)
                | Retired(_)
                | Gossip(_)
                | Exchange(_)
                | FenceAsk(_)
                | FencePromise(_)
                | ActorAsk(_)
                | ActorDenial(_)
        )
    }

    /// The name and the operations of a message between a coordinator and a replica; `None` for all others.
    pub fn client_operations(&self) -> Option<(&'static str, OperationOwner, SmallVec<OperationId, 1>)> {
        use OperationOwner::{Recipient, Sender};
        let (name, owner, operation) = match self {
            PeerMessage::Apply(apply) => ("apply", Sender, apply.operation),
            PeerMessage::Writes(writes) => {
                return Some(("apply", Sender, writes.iter().map(|write| write.apply.operation).collect()));
            }
            PeerMessage::Applied(applied) => return Some(("applied", Recipient, applied.operations.clone())),
            PeerMessage::Refusal(refusal) => ("applied", Recipient, refusal.operation),
            PeerMessage::Fetch(fetch) | PeerMessage::PartialFetch(PartialFetch { fetch, .. }) => ("fetch", Sender, fetch.operation),
            PeerMessage::Fetched(fetched) => ("fetched", Recipient, fetched.operation),
            PeerMessage::Agreed(agreed) => ("agreed", Recipient, agreed.operation),
            // These serve a batch of reads but carry only the first one's ID.
            PeerMessage::Confirm(confirm) => ("confirm", Sender, confirm.operation),
            PeerMessage::Confirmed(confirmed) => ("confirmed", Recipient, confirmed.operation),
            PeerMessage::ScanAsk(request) => ("scan", Sender, request.operation),
            PeerMessage::ScanPage(page) => ("scanned", Recipient, page.operation),
            _ => return None,
        };
        Some((name, owner, [operation].into()))
    }
}

impl From<ForwardMessage> for PeerMessage {
    #[inline]
    fn from(message: ForwardMessage) -> PeerMessage {
        PeerMessage::Forwarding(Box::new(message))
    }
}
