//! Reads whose queries are sent together: one message to each owner that is needed, and one back.

use crate::broken::mutant;
use crate::message::values::{ValueAnswer, ValueMessage, ValueQuery};
use crate::message::{Confirm, Lsn, OperationId};
use crate::peer::PeerMessage;
use crate::peer::env::Cx;
use crate::peer::outgoing::Part;
use crate::peer::replica::Replica;
use crate::peer::request::large_read::{cost_of_value, is_large};
use crate::peer::request::operation::ReadParams;
use crate::ring::{MemberId, PartitionId};
use crate::storage::LookupHint;
use bytes::Bytes;
use smallvec::SmallVec;

#[derive(Default, Debug)]
pub(super) struct Round {
    pub id: OperationId,
    /// A read is `None` once it has ended.
    pub reads: Vec<Option<Read>>,
    /// The owners that have yet to answer.
    pub targets: Vec<Target>,
    /// Present while reads on which the owners agree wait for the local disk: the LSN that all of them need.
    pub unsynced_lsn: Option<Lsn>,
    pub sent_ms: u64,
    /// When to check next whether to stop waiting (monotonic milliseconds).
    pub due_ms: u64,
}

#[derive(Debug)]
pub(super) struct Target {
    pub member: MemberId,
    /// The index in the round of each query's read, until this owner has answered it.
    pub reads: Vec<Option<u32>>,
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
    /// Like `LocalByKey`, but as the key was when the queries were sent, so that later writes do not fail the read. The entry is
    /// in [`Read::agreed`], and must not be served before this LSN is durable.
    LocalCopy(Lsn),
    /// One of the owners that are asked.
    Remote,
}

impl Round {
    pub fn members(&self) -> SmallVec<MemberId, 8> {
        self.targets.iter().map(|target| target.member).collect()
    }

    pub fn position_of(&self, member: MemberId) -> Option<usize> {
        self.targets.iter().position(|target| target.member == member)
    }

    pub fn has_ended(&self) -> bool {
        self.targets.is_empty() && self.unsynced_lsn.is_none()
    }

    /// Turns the reads that compare a key's hash into [`Source::LocalCopy`] where that is cheap.
    pub fn copy_local_entries(&mut self, cx: &Cx<'_>, replica: &mut Replica) {
        let is_by_key = |read: &Read| read.source == Source::LocalByKey;
        let mut keys = self.reads.iter().flatten().filter(|read| is_by_key(read)).peekable();
        if keys.peek().is_none() {
            return;
        }

        let lookups = replica.store().prefetch(keys.map(|read| Some((read.partition, &read.reader.key()[..], true))));
        for (read, lookup) in self.reads.iter_mut().flatten().filter(|read| is_by_key(read)).zip(lookups) {
            if let Some((answer, after)) = read.local_answer(cx, replica, lookup) {
                read.agreed = Some(answer);
                read.source = Source::LocalCopy(after);
            }
        }
    }

    /// Queries that are all about partitions travel as a [`Confirm`], whose answer is shorter.
    pub fn send_to(&self, cx: &mut Cx<'_>, index: usize) {
        let target = &self.targets[index];
        let reads = target.reads.iter().flatten().filter_map(|read| self.reads[*read as usize].as_ref());

        let sums = reads.clone().map(|read| Some((read.partition, read.partition_hash()?)));
        if let Some(sums) = sums.collect() {
            cx.outgoing.messages().send(target.member, PeerMessage::Confirm(Confirm { operation: self.id, sums }));
            return;
        }

        let mut queries = Vec::with_capacity(target.reads.len());
        for read in reads {
            queries.push(match read.source {
                Source::LocalByPartition(_) => ValueQuery::Partition(read.partition),
                Source::Remote if usize::from(read.first_target) == index => ValueQuery::Entry(read.reader.key().clone()),
                Source::LocalByKey | Source::LocalCopy(_) | Source::Remote => ValueQuery::Digest(read.reader.key().clone()),
            });
        }
        cx.latency.on_read_sent(target.member, cx.now.monotonic_ms);
        cx.outgoing.send_queries(target.member, ValueMessage::Queries(self.id, queries));
    }
}

impl Read {
    pub fn partition_hash(&self) -> Option<u64> {
        if let Source::LocalByPartition(hash) = self.source { Some(hash) } else { None }
    }

    /// `None` for an entry that is large, needs a reservation or is only on disk. It is read only once the owners are known to agree.
    #[inline]
    fn local_answer(&self, cx: &Cx<'_>, replica: &mut Replica, lookup: LookupHint) -> Option<(ValueAnswer, Lsn)> {
        let key = self.reader.key();
        let (hash, after) = replica.latest_digest(cx.cluster, self.partition, key, lookup)?;
        if hash == 0 {
            return Some((ValueAnswer { hash, entry: Bytes::new() }, after));
        }
        // A call for one value has reserved its memory already.
        let is_alone = || matches!(self.reader, Reader::Value { to, .. } if cx.outgoing.groups.is_alone(to));
        if cost_of_value(replica, self.partition, key, lookup).is_some_and(|cost| is_large(&cost) || !is_alone()) {
            return None;
        }

        let (entry, _) = replica.store_mut().read_packed(self.partition, key, lookup)?;
        Some((ValueAnswer { hash, entry }, after))
    }

    /// The LSN that must be durable before it is served.
    #[inline]
    pub fn needed_lsn(&self) -> Lsn {
        mutant!(UnsyncedCopyServed, return Lsn(0));
        if let Source::LocalCopy(after) = self.source { after } else { Lsn(0) }
    }

    /// True if the value is to be read from the local replica once the owners agree.
    pub fn needs_replica(&self) -> bool {
        matches!(self.source, Source::LocalByPartition(_) | Source::LocalByKey)
    }

    /// Adds an owner's answer. False if it differs from an earlier one.
    #[inline]
    pub fn accept(&mut self, answer: ValueAnswer) -> bool {
        self.missing_answers -= 1;

        let mut is_equal = self.agreed.as_ref().is_none_or(|agreed| agreed.hash == answer.hash);
        mutant!(ValueHashesUnread, is_equal |= self.source == Source::Remote);
        mutant!(OwnValueHashUnread, is_equal |= self.source != Source::Remote);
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
