//! An owner's answers to the queries of a round.

use super::PartitionHashes;
use crate::broken::{mutant, unless_mutant};
use crate::limits::VALUE_ANSWER_BYTES_MAX;
use crate::message::values::{QueryResult, ValueAnswer, ValueMessage, ValueQuery};
use crate::message::{Confirm, Confirmed, Lsn, OperationId};
use crate::peer::env::Cx;
use crate::peer::replica::Replica;
use crate::peer::{Effect, PeerMessage};
use crate::ring::MemberId;
use bytes::Bytes;

impl PartitionHashes {
    /// Lists the hashes that this peer cannot confirm.
    pub fn confirm(&mut self, cx: &Cx<'_>, replica: &Replica, confirm: &Confirm) -> Confirmed {
        let mut others = Vec::new();
        for (slot, (partition, hash)) in (0..).zip(&confirm.sums) {
            let own = self.if_durable(cx, replica, *partition);
            let is_equal = unless_mutant!(SumsUnread, own == Some(*hash), own.is_some());
            if !is_equal {
                others.push(slot);
            }
        }
        Confirmed { operation: confirm.operation, others }
    }

    /// Answers the queries with this moment's state. What is not durable yet goes in a second message, which waits for the disk.
    pub(super) fn answer(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, to: MemberId, id: OperationId, queries: &[ValueQuery]) {
        let durable = replica.store().durable();

        let mut at_once = Vec::with_capacity(queries.len());
        let mut later = Vec::new();
        let mut after = Lsn(0);
        for (index, state) in self.look_up(cx, replica, queries).enumerate() {
            at_once.push(match state {
                Some((answer, lsn)) if lsn <= durable => QueryResult::Answered(answer),
                Some((answer, lsn)) => {
                    later.resize(queries.len(), QueryResult::Omitted);
                    later[index] = QueryResult::Answered(answer);
                    after = after.max(lsn);
                    QueryResult::Omitted
                }
                None => QueryResult::Declined,
            });
        }
        mutant!(UnsyncedAnswerSent, after = Lsn(0));

        for (results, after) in [(at_once, Lsn(0)), (later, after)] {
            if results.iter().any(|result| *result != QueryResult::Omitted) {
                cx.outbox.push(Effect::send(to, PeerMessage::Values(ValueMessage::Answers(id, results)), after));
            }
        }
    }

    /// The answer to each query, if this peer has one, and the LSN that must be durable before it is sent.
    fn look_up(
        &mut self,
        cx: &Cx<'_>,
        replica: &mut Replica,
        queries: &[ValueQuery],
    ) -> impl Iterator<Item = Option<(ValueAnswer, Lsn)>> {
        let lookups = replica.store().prefetch(queries.iter().filter_map(|query| {
            let (ValueQuery::Digest(key) | ValueQuery::Entry(key)) = query else { return None };
            let partition = cx.cluster.partition_to_serve(key).ok().filter(|partition| cx.cluster.is_owner(*partition));
            Some(partition.map(|partition| (partition, &key[..], matches!(query, ValueQuery::Entry(_)))))
        }));

        let mut lookups = lookups.into_iter();
        let mut room = VALUE_ANSWER_BYTES_MAX;
        queries.iter().map(move |query| {
            let (hash, after, entry) = match query {
                ValueQuery::Partition(partition) => (self.if_durable(cx, replica, *partition)?, Lsn(0), Bytes::new()),
                ValueQuery::Digest(key) | ValueQuery::Entry(key) => {
                    let lookup = lookups.next()?;
                    let (hash, after) = replica.latest_digest(cx.cluster, lookup.partition?, key, lookup)?;
                    if hash == 0 || matches!(query, ValueQuery::Digest(_)) {
                        (hash, after, Bytes::new())
                    } else {
                        (hash, after, replica.store_mut().read_encoded(lookup.partition?, key, lookup, room)?)
                    }
                }
            };
            room = room.checked_sub(entry.len())?;
            Some((ValueAnswer { hash, entry }, after))
        })
    }
}
