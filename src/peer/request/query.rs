//! Runs a round of a query, and adds the values that need no further read.

use super::Requests;
use super::admit::deadline;
use super::operation::{ActiveOperation, Machine, ReplyTo, send_reply};
use super::scan::{choose_owners, long_bounds, send_to_owner};
use crate::broken::{mutant, unless_mutant};
use crate::coordinator::{Merged, Outcome, QueryResult, QueryRound, Target, document_reply, read_reply};
use crate::limits::QUERY_VALUES_MAX;
use crate::message::query::{Query, QueryAnswer, QueryAsk, QueryMessage};
use crate::message::{Failure, FailureKind, Lsn, OperationId, Reply};
use crate::peer::PeerMessage;
use crate::peer::env::Cx;
use crate::peer::replica::Replica;
use crate::ring::MemberId;
use crate::storage::Reuse;
use crate::vclock::Path;

impl Requests {
    pub fn start_query(&mut self, cx: &mut Cx<'_>, replica: &Replica, to: ReplyTo, mut query: Query) -> Result<(), Failure> {
        self.check_scanning(cx, replica)?;
        if query.search.has_long_key() {
            return Err(long_bounds());
        }
        if !query.search.is_valid() {
            return Err(Failure::new(FailureKind::BadRequest, "the query exceeds a limit, or lacks its lead"));
        }
        if !cx.cluster.topology().is_some_and(|topology| topology.config().has_queries()) {
            return Err(Failure::new(FailureKind::BadRequest, "indexes need protocol 10: run `henge cluster upgrade`"));
        }

        mutant!(QueryAsksOneOwner, query.r = crate::message::Quorum::Exactly(1));
        let owners = choose_owners(cx, &query.search.prefix, query.r)?;
        let deadline_ms = deadline(cx.now, query.deadline_ms);
        let prefix = query.search.prefix.clone();
        let fingerprint_of = |partitions: &[u16]| replica.store().fingerprint(&prefix, partitions);
        let round = QueryRound::new(query, owners, cx.cluster.me(), cx.now.wall_ms, fingerprint_of);

        let id = cx.next_operation_id();
        send_asks(cx, round.requests(id));
        self.begin(cx.now, id, ActiveOperation { to, deadline_ms, machine: Machine::Query(Box::new(round)), wants_context: false });
        Ok(())
    }

    pub fn on_query_answer(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &mut Replica,
        from: MemberId,
        id: OperationId,
        answer: QueryAnswer,
    ) {
        let Some(Machine::Query(round)) = self.operations.get_mut(&id).map(|operation| &mut operation.machine) else { return };
        match round.on_answer(from, answer) {
            Outcome::Pending => {}
            Outcome::Again => self.list_again(cx, id),
            Outcome::Done(mut result) => {
                if result.is_news {
                    send_asks(cx, round.notices());
                }
                add_values(cx, replica, round, &mut result);

                let Some(operation) = self.operations.remove(&id) else { return };
                send_reply(cx, operation.to, Reply::Queried(Box::new(result.reply)), Lsn(0));
            }
        }
    }
}

pub(super) fn send_asks(cx: &mut Cx<'_>, asks: impl Iterator<Item = (MemberId, QueryAsk)>) {
    for (member, ask) in asks {
        send_to_owner(cx, member, PeerMessage::Query(Box::new(QueryMessage::Ask(ask))));
    }
}

/// If the local replica has the state on which R owners agree, its value is the result of a quorum read.
fn add_values(cx: &Cx<'_>, replica: &mut Replica, round: &QueryRound, result: &mut QueryResult) {
    let Query { search, wants_values, wants_context, last_writer_wins, .. } = round.query();
    let signing_keys = wants_context.then(|| cx.cluster.signing_keys());
    let answered = round.quorum() as u8;

    let mut wanted = Vec::new();
    for (candidate, hash) in result.reply.candidates.iter_mut().zip(&result.hashes) {
        let Some(hash) = hash.filter(|_| *wants_values || !candidate.is_match) else { continue };
        let partition = cx.cluster.partition_of(&candidate.position.key);
        if cx.cluster.is_owner(partition) && wanted.len() < QUERY_VALUES_MAX {
            wanted.push((candidate, partition, hash));
        }
    }
    let keys = wanted.iter().map(|(candidate, partition, _)| Some((*partition, &candidate.position.key[..], true)));
    let lookups = replica.store().prefetch(keys);

    let mut room = search.value_bytes_max();
    for ((candidate, partition, hash), lookup) in wanted.into_iter().zip(lookups) {
        let key = &candidate.position.key;
        // The cost of a plain value is a quarter of its size.
        if 4 * replica.store().read_cost(partition, key, lookup) > room {
            continue;
        }

        let is_agreed = |own_hash: u64| unless_mutant!(QueryReturnsOwnValue, own_hash == hash, true);
        let reply = if let Some(document) = replica.read_local_document(cx, partition, key, lookup) {
            is_agreed(document.hash).then(|| document_reply(document.rendered, document.context, key, signing_keys, answered))
        } else {
            let local = replica.read_local(cx.cluster, partition, key, None, lookup, Reuse::Likely);
            local.filter(|local| local.complete && is_agreed(local.hash)).map(|local| {
                let merged = Merged { entry: local.entry, answered, agreed: answered, stood_in: 0, behind: Vec::new() };
                read_reply(&merged, key, Target::Path(&Path::ROOT, signing_keys), cx.now.wall_ms, *last_writer_wins)
            })
        };

        if let Some(Reply::Found(found)) = reply {
            room = room.saturating_sub(found.approximate_bytes());
            candidate.found = Some(Box::new(found));
        }
    }
}
