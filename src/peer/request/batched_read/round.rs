//! Reads whose queries are sent together: one message to each owner that is needed, and one back.

use crate::broken::mutant;
use crate::message::values::{ValueAnswer, ValueMessage, ValueQuery};
use crate::message::{Confirm, Lsn, Message, OperationId};
use crate::peer::env::Cx;
use crate::peer::outgoing::Part;
use crate::peer::request::operation::ReadParams;
use crate::peer::{Effect, PeerMessage};
use crate::ring::{MemberId, PartitionId};
use bytes::Bytes;
use smallvec::{SmallVec, smallvec};

#[derive(Default, Debug)]
pub(super) struct Round {
    pub id: OperationId,
    /// A read is `None` once it has ended.
    pub reads: Vec<Option<Read>>,
    /// The owners that have yet to answer.
    pub targets: Vec<Target>,
    pub sent_ms: u64,
    /// When to check next whether to stop waiting (monotonic milliseconds).
    pub due_ms: u64,
}

#[derive(Debug)]
pub(super) struct Target {
    pub member: MemberId,
    /// False if its protocol has only queries about partitions.
    pub answers_keys: bool,
    /// The index in the round of each query's read.
    pub reads: Vec<u32>,
}

#[derive(Debug)]
pub(super) struct Read {
    pub reader: Reader,
    pub partition: PartitionId,
    pub source: Source,
    /// The index of its nearest target, until the round is sent.
    pub first_target: u16,
    pub missing_answers: u8,
    /// The hash in all answers so far, and the entry if one had it.
    pub agreed: Option<ValueAnswer>,
}

#[derive(Debug)]
pub(super) enum Reader {
    /// One of a frontend's majority reads of whole values.
    Value { to: Part, key: Bytes },
    /// A read of any kind that has been admitted. Its source is [`Source::LocalByPartition`].
    Admitted(Box<ReadParams>),
}

/// Where a read's value comes from.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum Source {
    /// The local replica, if the others have this hash of the partition. That spares them a lookup, but any write changes it.
    LocalByPartition(u64),
    /// The local replica, if the others have its hash of the key.
    LocalByKey,
    /// One of the owners that are asked.
    Remote,
}

impl Round {
    pub fn members(&self) -> SmallVec<[MemberId; 8]> {
        self.targets.iter().map(|target| target.member).collect()
    }

    pub fn position_of(&self, member: MemberId) -> Option<usize> {
        self.targets.iter().position(|target| target.member == member)
    }

    /// Queries that are all about partitions travel as a [`Confirm`], which every protocol has and whose answer is shorter.
    pub fn send_to(&self, cx: &mut Cx<'_>, index: usize) {
        let target = &self.targets[index];
        let reads = target.reads.iter().filter_map(|read| self.reads[*read as usize].as_ref());

        let sums = reads.clone().map(|read| Some((read.partition, read.partition_hash()?)));
        if let Some(sums) = sums.collect() {
            cx.outgoing.messages().send(target.member, Message::Confirm(Confirm { operation: self.id, sums }));
            return;
        }

        let mut queries = Vec::with_capacity(target.reads.len());
        for read in reads {
            queries.push(match read.source {
                Source::LocalByPartition(_) => ValueQuery::Partition(read.partition),
                Source::Remote if usize::from(read.first_target) == index => ValueQuery::Entry(read.reader.key().clone()),
                Source::LocalByKey | Source::Remote => ValueQuery::Digest(read.reader.key().clone()),
            });
        }
        cx.latency.on_read_sent(target.member, cx.now.monotonic_ms);
        send(cx, target.member, ValueMessage::Queries(self.id, queries));
    }
}

impl Read {
    pub fn partition_hash(&self) -> Option<u64> {
        if let Source::LocalByPartition(hash) = self.source { Some(hash) } else { None }
    }

    /// Adds an owner's answer. False if there is none, or if it differs from an earlier one.
    #[inline]
    pub fn accept(&mut self, answer: Option<ValueAnswer>) -> bool {
        let Some(answer) = answer else { return false };
        self.missing_answers -= 1;

        let mut is_equal = self.agreed.as_ref().is_none_or(|agreed| agreed.hash == answer.hash);
        mutant!(ValueHashesUnread, is_equal = true);
        if self.agreed.is_none() || !answer.entry.is_empty() {
            self.agreed = Some(answer);
        }
        is_equal
    }
}

impl Reader {
    pub fn key(&self) -> &Bytes {
        match self {
            Reader::Value { key, .. } => key,
            Reader::Admitted(params) => &params.key,
        }
    }
}

pub(super) fn send(cx: &mut Cx<'_>, to: MemberId, message: ValueMessage) {
    cx.outbox.push(Effect::Send { to: smallvec![to], message: PeerMessage::Values(message), after: Lsn(0) });
}
