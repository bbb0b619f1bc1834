//! Durability oracle, for consensus: a peer recovers every vote that it has sent, in every sync mode.

use henge::unstable::consensus::ConsensusMessage;
use henge::unstable::membership::paxos::Ballot;
use henge::unstable::ring::PartitionId;
use std::collections::BTreeMap;

/// The highest ballot that one peer has promised, by partition.
#[derive(Default, Debug)]
pub struct Promises(BTreeMap<u16, Option<Ballot>>);

impl Promises {
    /// Records the vote in an outgoing message. Accepting a batch promises the next ballot, in the same log record.
    pub fn record(&mut self, message: &ConsensusMessage) {
        let (partition, promised) = match message {
            ConsensusMessage::Promise { partition, votes, .. } => (*partition, votes.promised()),
            ConsensusMessage::Accepted { partition, ballot, .. } => (*partition, Some(ballot.next())),
            ConsensusMessage::Tentative(reply) => (reply.partition, Some(reply.ballot.next())),
            _ => return,
        };
        let highest = self.0.entry(partition).or_default();
        *highest = promised.max(*highest);
    }

    /// Describes a promise that is above the `recovered` one.
    pub fn find_broken(&self, recovered: impl Fn(PartitionId) -> Option<Ballot>) -> Option<String> {
        self.0.iter().find_map(|(partition, promised)| {
            let recovered = recovered(PartitionId(*partition));
            (recovered < *promised).then(|| format!("partition {partition} had promised {promised:?}, but recovered {recovered:?}"))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use henge::unstable::vclock::Actor;

    #[test]
    fn the_highest_vote_must_be_recovered() {
        let ballot = |round| Ballot { round, actor: Actor(1) };
        let mut promises = Promises::default();
        for round in [5, 3] {
            promises.record(&ConsensusMessage::Accepted { partition: 2, ballot: ballot(round), is_voter: true });
        }
        let is_broken = [None, Some(5), Some(6), Some(7)].map(|round| promises.find_broken(|_| round.map(ballot)).is_some());
        assert_eq!(is_broken, [true, true, false, false]);
    }
}
