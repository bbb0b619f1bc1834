//! An owner's answers to the queries of a round.

use super::PartitionHashes;
use crate::broken::mutant;
use crate::limits::VALUE_ANSWER_BYTES_MAX;
use crate::message::values::{ValueAnswer, ValueQuery};
use crate::message::{Confirm, Confirmed};
use crate::peer::env::Cx;
use crate::peer::replica::Replica;
use bytes::Bytes;

impl PartitionHashes {
    /// Lists the hashes that this peer cannot confirm.
    pub fn confirm(&mut self, cx: &Cx<'_>, replica: &Replica, confirm: &Confirm) -> Confirmed {
        let mut others = Vec::new();
        for (slot, (partition, hash)) in (0..).zip(&confirm.sums) {
            let own = self.if_durable(cx, replica, *partition);
            let mut is_equal = own == Some(*hash);
            mutant!(SumsUnread, is_equal = own.is_some());
            if !is_equal {
                others.push(slot);
            }
        }
        Confirmed { operation: confirm.operation, others }
    }

    pub(super) fn answer(&mut self, cx: &Cx<'_>, replica: &mut Replica, queries: &[ValueQuery]) -> Vec<Option<ValueAnswer>> {
        let lookups = replica.store().prefetch(queries.iter().filter_map(|query| {
            let (ValueQuery::Digest(key) | ValueQuery::Entry(key)) = query else { return None };
            let partition = cx.cluster.partition_to_serve(key).ok().filter(|partition| cx.cluster.is_owner(*partition));
            Some(partition.map(|partition| (partition, &key[..], matches!(query, ValueQuery::Entry(_)))))
        }));

        let mut lookups = lookups.into_iter();
        let mut room = VALUE_ANSWER_BYTES_MAX;
        let answer = |query: &ValueQuery| {
            let (hash, entry) = match query {
                ValueQuery::Partition(partition) => (self.if_durable(cx, replica, *partition)?, Bytes::new()),
                ValueQuery::Digest(key) | ValueQuery::Entry(key) => {
                    let lookup = lookups.next()?;
                    let hash = replica.digest_at(cx.cluster, lookup.partition?, key, lookup)?;
                    if hash == 0 || matches!(query, ValueQuery::Digest(_)) {
                        (hash, Bytes::new())
                    } else {
                        (hash, replica.store_mut().read_encoded(lookup.partition?, key, lookup, room)?)
                    }
                }
            };
            room = room.checked_sub(entry.len())?;
            Some(ValueAnswer { hash, entry })
        };
        queries.iter().map(answer).collect()
    }
}
