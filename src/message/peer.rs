//! What peers say to each other.

use super::{ActorAsk, ActorDenial, Comparing, FenceAsk, FencePromise, Gossip, Holding, Reply, Request, SyncMode};
use crate::ring::{MemberId, PartitionId};
use crate::vclock::{Dots, Entry, Path, Timestamp};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smallvec::{SmallVec, smallvec};
use std::slice;
use std::sync::Arc;

/// How far a log has come: the number of its last record. 0 is before the first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug, Serialize, Deserialize)]
pub struct Position(pub u64);

/// Identifies an operation at its coordinator. Each start counts up from a different base, so a response that is delayed past a
/// restart matches no operation. 0 is reserved for messages that belong to none.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct OperationId(pub u64);

/// To whom a message goes: mostly to one, or to the owners of a key.
pub type Recipients = SmallVec<[MemberId; 3]>;

/// A message from one peer to another.
#[derive(Clone, PartialEq, Debug)]
pub enum Message {
    /// Coordinator to replica: take this entry in.
    Apply(Apply),
    /// Coordinator to replica: take in these, in order. Never none; each says what most writes say ([`Apply::is_usual`]).
    ApplyAll(Vec<Apply>),
    /// Replica to coordinator: it is stored as safely as my sync mode says.
    Applied(Applied),
    /// Coordinator to replica: what do you hold of this key?
    Fetch(Fetch),
    /// Replica to coordinator: this.
    Fetched(Fetched),
    /// Replica to coordinator: the same as you.
    Agreed(Agreed),
    /// Coordinator to replica: do you hold the same as I of these partitions?
    Confirm(Confirm),
    /// Replica to coordinator: but for some of them, yes.
    Confirmed(Confirmed),
    /// Coordinator to replica: which keys do you hold?
    ScanAsk(ScanAsk),
    /// Replica to coordinator: these.
    ScanPage(ScanPage),
    /// A peer that is no owner hands a request to one that is.
    Forward(Box<Forward>),
    /// The owner's answer.
    Forwarded(Box<Forwarded>),
    /// One owner learns from another.
    Comparing(Box<Comparing>),
    /// Who is alive.
    Gossip(Box<Gossip>),
    /// Whoever closes a gap to every member: refuse what this start said, from now on.
    FenceAsk(FenceAsk),
    /// Every member to it: promised.
    FencePromise(FencePromise),
    /// Whoever looks for gaps to every member: is this actor yours?
    ActorAsk(ActorAsk),
    /// Every member to it: it is not.
    ActorDenial(ActorDenial),
}

/// Whose operations a message serves.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Serves {
    /// A question: those of its sender.
    Sender,
    /// An answer: those of its recipient.
    Recipient,
}

impl Message {
    /// The entries that it brings to be taken in.
    #[inline]
    pub fn applies(&self) -> &[Apply] {
        match self {
            Message::Apply(apply) => slice::from_ref(apply),
            Message::ApplyAll(all) => all,
            _ => &[],
        }
    }

    /// The same, to be changed.
    pub fn applies_mut(&mut self) -> &mut [Apply] {
        match self {
            Message::Apply(apply) => slice::from_mut(apply),
            Message::ApplyAll(all) => all,
            _ => &mut [],
        }
    }

    /// What it is called, and which clients' requests it serves, if it serves any.
    pub fn serves(&self) -> Option<(&'static str, Serves, SmallVec<[OperationId; 1]>)> {
        use Serves::{Recipient, Sender};
        let (name, whose, operation) = match self {
            Message::Apply(apply) => ("apply", Sender, apply.operation),
            Message::ApplyAll(all) => return Some(("apply", Sender, all.iter().map(|apply| apply.operation).collect())),
            Message::Applied(applied) => return Some(("applied", Recipient, applied.operations.clone())),
            Message::Fetch(fetch) => ("fetch", Sender, fetch.operation),
            Message::Fetched(fetched) => ("fetched", Recipient, fetched.operation),
            Message::Agreed(agreed) => ("agreed", Recipient, agreed.operation),
            // Of the reads that they serve they name the first.
            Message::Confirm(confirm) => ("confirm", Sender, confirm.operation),
            Message::Confirmed(confirmed) => ("confirmed", Recipient, confirmed.operation),
            Message::ScanAsk(ask) => ("scan", Sender, ask.operation),
            Message::ScanPage(page) => ("scanned", Recipient, page.operation),
            Message::Forward(forward) => ("forward", Sender, forward.operation),
            Message::Forwarded(forwarded) => ("forwarded", Recipient, forwarded.operation),
            Message::Comparing(_) | Message::Gossip(_) | Message::FenceAsk(_) | Message::FencePromise(_) => return None,
            Message::ActorAsk(_) | Message::ActorDenial(_) => return None,
        };
        Some((name, whose, smallvec![operation]))
    }
}

/// Take this entry in: the one way by which a value arrives at a replica.
#[derive(Clone, PartialEq, Debug)]
pub struct Apply {
    /// The coordinator's operation.
    pub operation: OperationId,
    /// The key.
    pub key: Bytes,
    /// The packed entry (`vclock::packed`): versions and context.
    pub entry: Bytes,
    /// Which versions the replica should name that the write does not cover.
    pub naming: Naming,
    /// Empty: the recipient takes it in as an owner. Else it stands in, and owes the entry to these owners, sorted.
    pub owed: Vec<MemberId>,
    /// True: the sender lets something go on the strength of the answer, which therefore waits for the disk in every sync mode.
    pub relief: bool,
}

impl Apply {
    /// True if it says what most writes do: here is a new whole value for its owners, name what it leaves.
    pub fn is_usual(&self) -> bool {
        matches!(self.naming, Naming::Rest) && self.owed.is_empty() && !self.relief
    }
}

/// Which of its live dots a replica is asked to name: those that a write without a context should have covered, and has not.
#[derive(Clone, PartialEq, Debug)]
pub enum Naming {
    /// None: the write has a context, or is none of a client.
    Nothing,
    /// All that is older than the versions of the entry: they are a new whole value. Most writes ask this.
    Rest,
    /// Those.
    Of(Arc<Uncovered>),
}

/// Live dots that a write without a context has not covered.
#[derive(Clone, PartialEq, Debug)]
pub struct Uncovered {
    /// What the write replaces.
    pub scope: Scope,
    /// The dots of the write. The replica names nothing unless all of them are live there after the merge: else the write has
    /// itself been replaced, and must not cover what came after it.
    pub dots: Dots,
    /// Only versions before this time are named, and of this time those whose dot is below the write's first. Of two writes without a context
    /// that meet, only the later is told of the other: if each were told, each would cover the other, and both would be gone.
    /// A write that makes no dot, which a removal is, cannot be covered itself, and has whatever there is named: `Timestamp(u64::MAX)`.
    pub before: Timestamp,
}

impl Uncovered {
    /// What a write of a whole value is to have covered: this is its entry, and holds nothing else.
    pub fn by_whole(written: &Entry) -> Uncovered {
        let before = written.versions().first().map_or(Timestamp(u64::MAX), |version| version.time);
        Uncovered { scope: Scope::whole(), dots: written.dots().collect(), before }
    }
}

/// What a write replaces in a document. Each list is sorted.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Scope {
    /// What is set: replaces what lies at and below these paths, and leaves above them. The root path: everything.
    pub set: SmallVec<[Path; 1]>,
    /// What is removed: replaces what lies at and below these paths.
    pub removed: Vec<Path>,
    /// What shall be an object: replaces leaves other than empty maps at and above these paths.
    pub objects: Vec<Path>,
}

impl Scope {
    /// What a write of a whole key replaces: everything.
    pub fn whole() -> Scope {
        Scope { set: smallvec![Path::ROOT], ..Scope::default() }
    }

    /// True if it is that.
    pub fn is_whole(&self) -> bool {
        matches!(self.set.as_slice(), [only] if only.is_root()) && self.removed.is_empty() && self.objects.is_empty()
    }
}

/// It is stored.
#[derive(Clone, PartialEq, Debug)]
pub struct Applied {
    /// The coordinator's operations: never none, and several only if there is nothing to say of any that is not said of all.
    pub operations: SmallVec<[OperationId; 1]>,
    /// The sync mode under which it is stored.
    pub sync: SyncMode,
    /// The named dots, if naming was asked for.
    pub uncovered: Dots,
    /// Why it was refused, if it was; for people.
    pub refused: Option<String>,
    /// True if it was taken in by an owner that has lost nothing: it knows what a write without a context has to cover.
    pub complete: bool,
}

/// What do you hold of this key?
#[derive(Clone, PartialEq, Debug)]
pub struct Fetch {
    /// The coordinator's operation.
    pub operation: OperationId,
    /// The key.
    pub key: Bytes,
    /// How much of it.
    pub mode: FetchMode,
    /// With [`FetchMode::Dots`]: the hash of the live state that the coordinator's own replica holds (`vclock::leaf_hash`). Whoever holds the same has
    /// no more to say than that it [`Agreed`]. 0: there is none, or what has been seen counts too.
    pub hash: u64,
}

/// How much of an entry is asked for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum FetchMode {
    /// Everything.
    Full,
    /// Dots and context only: the versions of the answer have no values.
    Dots,
    /// Everything, and what belongs to an explanation.
    Explain,
}

/// This is what I hold.
#[derive(Clone, PartialEq, Debug)]
pub struct Fetched {
    /// The coordinator's operation.
    pub operation: OperationId,
    /// The packed entry, its context filled from the partition clock. With `FetchMode::Dots` the versions are bare.
    pub entry: Bytes,
    /// What was asked for.
    pub mode: FetchMode,
    /// True if this store has lost nothing, so that absence means something.
    pub complete: bool,
    /// With `FetchMode::Explain`: more about it.
    pub holding: Option<Box<Holding>>,
}

/// I hold what you hold. What else I have seen of the key is not said.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Agreed {
    /// The coordinator's operation.
    pub operation: OperationId,
    /// True if this store has lost nothing.
    pub complete: bool,
}

/// Do you hold the same as I of these partitions? For reads of any keys in them.
#[derive(Clone, PartialEq, Debug)]
pub struct Confirm {
    /// The coordinator's operation: the first of those reads.
    pub operation: OperationId,
    /// Partitions, and the sums of all that the coordinator holds of them: one for each read.
    pub sums: Vec<(PartitionId, u64)>,
}

/// I do, but for some.
#[derive(Clone, PartialEq, Debug)]
pub struct Confirmed {
    /// The coordinator's operation.
    pub operation: OperationId,
    /// The places in the question at which this replica holds something else, or cannot vouch for what it holds.
    pub others: Vec<u32>,
}

/// Which keys do you hold?
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ScanAsk {
    /// The coordinator's operation.
    pub operation: OperationId,
    /// The partitions to look into.
    pub partitions: Vec<u16>,
    /// Only keys with this prefix.
    pub prefix: Bytes,
    /// Only keys after this one.
    pub after: Bytes,
    /// At most this many.
    pub limit: u32,
}

/// These keys.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ScanPage {
    /// The coordinator's operation.
    pub operation: OperationId,
    /// In key order, over all partitions that were asked for.
    pub items: Vec<ScanItem>,
    /// True if there is more after the last of them.
    pub more: bool,
    /// True if this store has lost nothing of any of the partitions.
    pub complete: bool,
    /// Of the partitions that were asked for those of which it has lost something: for them, what is not listed means nothing.
    pub incomplete: Vec<u16>,
}

/// One key and the keyed hash of its live state: equal hashes, equal states.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ScanItem {
    /// The key.
    pub key: Bytes,
    /// The leaf's hash in the trie.
    pub hash: u64,
    /// When its last version expires, in milliseconds since 1970; 0: never.
    pub hidden_ms: u64,
}

/// A request handed on. It is handed on only once.
#[derive(Clone, PartialEq, Debug)]
pub struct Forward {
    /// The forwarding peer's operation.
    pub operation: OperationId,
    /// The request.
    pub request: Request,
}

/// The answer to a forwarded request.
#[derive(Clone, PartialEq, Debug)]
pub struct Forwarded {
    /// The forwarding peer's operation.
    pub operation: OperationId,
    /// The answer.
    pub reply: Reply,
}
