//! The durable consensus state of one replica.

use super::Heads;
use crate::base::msgpack::{self, BodyWriter};
use crate::broken::mutant;
use crate::membership::paxos::{Acceptor, Ballot};
use crate::vclock::Actor;
use bytes::Bytes;
use serde::ser::SerializeStruct;
use serde::{Deserialize, Serialize, Serializer};
use smallvec::SmallVec;

/// The number of distinct proposers that a batch remembers.
const HISTORY_MAX: usize = 4;

type History = SmallVec<Ballot, 2>;

/// A write to one key. Applying it again has no effect, because its dots are then known.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Delta {
    /// The key.
    pub key: Bytes,
    /// A packed entry (`vclock::pack`).
    pub entry: Bytes,
}

/// The value of one Paxos instance: writes computed from a state that contains all earlier batches.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug, Deserialize)]
pub struct Batch {
    /// For each recent proposer, the original ballot of its last batch up to this one. Ascending.
    pub(crate) history: History,
    pub(crate) fencing_token: u64,
    /// A batch of appends begins with the deltas of earlier batches that a quorum has yet to apply.
    pub(crate) deltas: Vec<Delta>,
    /// Encoded, since only proposers look at them. They stay when the batch is settled.
    #[serde(default)]
    pub(crate) receipts: Bytes,
    /// These stay too. They need storage format 8.
    #[serde(default)]
    pub(crate) heads: Heads,
}

impl Serialize for Batch {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = serializer.serialize_struct("Batch", self.encoded_fields())?;
        fields.serialize_field("history", &self.history)?;
        fields.serialize_field("fencing_token", &self.fencing_token)?;
        fields.serialize_field("deltas", &self.deltas)?;
        if self.encodes_receipts() {
            fields.serialize_field("receipts", &self.receipts)?;
        }
        if !self.heads.is_empty() {
            fields.serialize_field("heads", &self.heads)?;
        }
        fields.end()
    }
}

impl Batch {
    /// The batch that follows this one, first proposed under `ballot`.
    pub fn followed_by(&self, ballot: Ballot, fencing_token: u64, deltas: Vec<Delta>) -> Batch {
        let mut history: History =
            self.history.iter().copied().filter(|earlier| earlier.actor != ballot.actor).chain([ballot]).collect();
        history.drain(..history.len().saturating_sub(HISTORY_MAX));
        Batch { history, fencing_token, deltas, receipts: self.receipts.clone(), heads: self.heads.clone() }
    }

    /// The writes, in order. Empty once the batch is *settled*: known to be applied on a majority.
    pub fn deltas(&self) -> &[Delta] {
        &self.deltas
    }

    /// The highest fencing token issued up to this batch.
    pub fn fencing_token(&self) -> u64 {
        self.fencing_token
    }

    /// The ballot under which it was first proposed.
    pub(crate) fn original_ballot(&self) -> Option<Ballot> {
        self.history.last().copied()
    }

    /// Whether a proposer's last batch, first proposed under `ballot`, is this one or precedes it. `None` if too many other
    /// proposers have succeeded since.
    pub fn includes(&self, ballot: Ballot) -> Option<bool> {
        let is_remembered = self.history.len() < HISTORY_MAX || self.history[0] <= ballot;
        is_remembered.then(|| self.history.contains(&ballot))
    }

    /// Encodes it as serde would, for registers and messages alike.
    pub(crate) fn write(&self, out: &mut BodyWriter<'_>) {
        let write_delta = |out: &mut BodyWriter<'_>, delta: &Delta| {
            out.array(2);
            out.bytes(&delta.key);
            out.bytes(&delta.entry);
        };

        out.array(self.encoded_fields());
        out.list(&self.history, |out, ballot| ballot.write(out));
        out.number(self.fencing_token);
        out.list(&self.deltas, write_delta);
        if self.encodes_receipts() {
            out.bytes(&self.receipts);
        }
        if !self.heads.is_empty() {
            out.list(&self.heads.0, write_delta);
        }
    }

    /// Empty fields at the end are left out.
    fn encoded_fields(&self) -> usize {
        3 + usize::from(self.encodes_receipts()) + usize::from(!self.heads.is_empty())
    }

    fn encodes_receipts(&self) -> bool {
        !self.receipts.is_empty() || !self.heads.is_empty()
    }

    pub(super) fn settle(&mut self) {
        self.deltas = Vec::new();
        mutant!(SettleDropsHeads, self.heads = Heads::default());
        mutant!(SettleDropsReceipts, self.receipts.clear());
    }
}

/// A replica's votes. They must be synced before any message that reflects them is sent.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug, Serialize, Deserialize)]
pub struct Register {
    votes: Acceptor<Batch>,
    is_recovering: bool,
}

impl Register {
    /// The register of a partition that has seen no transaction and no data loss. It is not stored.
    pub const BLANK: Register = Register { votes: Acceptor::NEW, is_recovering: false };

    /// The promise and the accepted batch.
    pub fn votes(&self) -> &Acceptor<Batch> {
        &self.votes
    }

    /// The highest ballot seen; `None` if this replica has never voted.
    pub fn promised(&self) -> Option<Ballot> {
        self.votes.promised()
    }

    /// The writes that may be chosen but not yet applied on a majority.
    pub fn unsettled(&self) -> &[Delta] {
        self.votes.value().map_or(&[], Batch::deltas)
    }

    /// True if the replica has itself voted for the batch of this ballot, and has promised nothing since. A copied vote does not
    /// count, since [`Register::adopt`] raises the promise.
    #[cfg(feature = "server")]
    pub(crate) fn has_just_accepted(&self, ballot: Ballot) -> bool {
        self.votes.accepted_ballot() == Some(ballot) && self.promised() == Some(ballot.next())
    }

    /// True if the replica may lack votes or committed writes. It still takes part in rounds, but is not a *voter*.
    pub fn is_recovering(&self) -> bool {
        self.is_recovering
    }

    /// Marks the start or the end of recovery.
    pub fn set_recovering(&mut self, is_recovering: bool) {
        self.is_recovering = is_recovering;
    }

    /// Phase 1.
    ///
    /// # Errors
    /// The higher ballot that has been promised.
    pub fn prepare(&mut self, ballot: Ballot) -> Result<(), Ballot> {
        self.votes.promise(ballot);
        self.promised().filter(|promised| *promised > ballot).map_or(Ok(()), Err)
    }

    /// Phase 2, together with phase 1 of the proposer's next ballot. Idempotent.
    ///
    /// # Errors
    /// The higher ballot that has been promised.
    pub fn accept(&mut self, ballot: Ballot, batch: Batch) -> Result<(), Ballot> {
        mutant!(StaleBatchAccepted, self.votes = Acceptor::NEW);
        self.votes.accept(ballot, batch);
        if self.votes.accepted_ballot() == Some(ballot) {
            self.prepare(ballot.next())
        } else {
            Err(self.promised().unwrap_or(ballot))
        }
    }

    /// Frees the writes once the batch of `ballot` is applied on a majority. No quorum can adopt an older batch after that.
    pub fn settle(&mut self, ballot: Ballot) {
        if self.votes.accepted_ballot() <= Some(ballot) {
            self.votes.value_mut().into_iter().for_each(Batch::settle);
        }
    }

    /// Adopts the merged votes of all other holders, and preempts their rounds. A copied batch must not count as a vote for it,
    /// because this replica may have promised a higher ballot without reporting it.
    pub fn adopt(&mut self, others: &Acceptor<Batch>) {
        self.votes.merge(others);
        mutant!(CopiedVoteCounts, return);
        if let Some(promised) = self.promised() {
            self.votes.promise(Ballot { actor: Actor(0), ..promised.next() });
        }
    }

    /// Frees the batch of a partition that has moved away. The promise stays, so that this store never reuses a ballot.
    pub fn retire(&mut self) {
        let promised = self.promised();
        *self = Register { votes: Acceptor::NEW, is_recovering: true };
        promised.into_iter().for_each(|ballot| self.votes.promise(ballot));
    }

    /// Differs after any change, since a ballot has only one batch.
    pub(crate) fn revision(&self) -> impl PartialEq + use<> {
        (self.promised(), self.votes.accepted_ballot(), self.unsettled().len(), self.is_recovering)
    }

    /// The stored form.
    pub fn encode(&self) -> Vec<u8> {
        let heads = self.votes.value().into_iter().flat_map(|batch| &batch.heads.0);
        let deltas: usize = self.unsettled().iter().chain(heads).map(|delta| delta.key.len() + delta.entry.len()).sum();
        let receipts = self.votes.value().map_or(0, |batch| batch.receipts.len());

        let encoded = super::encode(deltas + receipts, |out| {
            out.array(2);
            out.array(2);
            out.option(self.promised(), |out, ballot| ballot.write(out));
            out.option(self.votes.accepted_ballot().zip(self.votes.value()), |out, (ballot, batch)| {
                out.array(2);
                ballot.write(out);
                batch.write(out);
            });
            out.flag(self.is_recovering);
        });
        encoded.into()
    }

    /// The inverse of [`Register::encode`].
    pub fn decode(bytes: &[u8]) -> Option<Register> {
        msgpack::decode(bytes).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::ChaCha8Rng;
    use rand::{RngExt, SeedableRng};

    #[test]
    fn a_register_is_encoded_as_serde_would_encode_it() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut number = |bits: u32| rng.random::<u64>() >> rng.random_range(64 - bits..64);
        let mut batch = Batch::default();

        for _ in 0..300 {
            let ballot = Ballot { round: number(63), actor: Actor(number(64)) };
            let deltas = (0..number(5)).map(|_| Delta { key: "k".into(), entry: vec![0; number(17) as usize].into() }).collect();
            batch = Batch { receipts: vec![0; number(9) as usize].into(), ..batch.followed_by(ballot, number(64), deltas) };
            batch.heads = Heads(vec![Delta { key: "head".into(), entry: "entry".into() }; number(2) as usize]);

            let mut register = Register { is_recovering: number(1) == 0, ..Register::BLANK };
            match number(2) {
                0 => register.accept(ballot, batch.clone()).unwrap(),
                1 => register.prepare(ballot).unwrap(),
                _ => {}
            }
            assert!(register.encode() == rmp_serde::to_vec(&register).unwrap(), "{register:?}");
            assert!(Register::decode(&register.encode()) == Some(register));
        }
    }
}
