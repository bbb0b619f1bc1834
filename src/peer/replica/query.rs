//! Answers the coordinators of queries, and drives the work on the store's indexes of fields.

use super::{Replica, Task};
use crate::message::query::{QueryAnswer, QueryAsk, QueryMessage};
use crate::peer::env::Cx;
use crate::peer::{Now, PeerMessage};
use crate::ring::{MemberId, PartitionId};
use crate::storage::IndexName;
use bytes::Bytes;

/// The requests that wait for an index to catch up, or for a partition to load.
#[derive(Default, Debug)]
pub(super) struct DeferredQueries {
    asks: Vec<(MemberId, QueryAsk)>,
    /// When those that wait for an index are tried again (monotonic milliseconds).
    due_ms: Option<u64>,
}

impl Replica {
    pub fn on_query(&mut self, cx: &mut Cx<'_>, from: MemberId, ask: QueryAsk) {
        let Some(scope) = cx.cluster.placement().map(|placement| placement.partitions_with(&ask.search.prefix)) else { return };
        if !ask.search.is_valid() || !ask.partitions.iter().all(|partition| scope.contains(partition)) {
            return;
        }
        if !self.store.ensure_some_loaded(scope.clone().map(PartitionId)) {
            return self.deferred_queries.asks.push((from, ask));
        }

        let incomplete = self.incomplete_among(cx.cluster, &ask.partitions);
        let answer = if incomplete.is_empty() {
            self.store.answer_query(&ask, scope, cx.now.monotonic_ms)
        } else {
            Some(QueryAnswer::Incomplete(incomplete))
        };
        self.read_cold_keys(cx);

        match answer {
            _ if ask.partitions.is_empty() => {}
            Some(answer) => {
                let message = PeerMessage::Query(Box::new(QueryMessage::Answer(ask.operation, answer)));
                self.respond(cx, from, message, self.store.ack_barrier(self.store.appended()));
            }
            None => {
                self.deferred_queries.asks.push((from, ask));
                self.deferred_queries.due_ms.get_or_insert(cx.now.monotonic_ms + 1);
            }
        }
    }

    pub fn resume_queries(&mut self, cx: &mut Cx<'_>) {
        for (from, ask) in std::mem::take(&mut self.deferred_queries).asks {
            self.on_query(cx, from, ask);
        }
    }

    /// When [`Replica::advance_indexes`] is next due, in monotonic milliseconds.
    #[inline]
    pub fn next_index_step(&self, now: Now) -> Option<u64> {
        self.store.field_indexes().next_step(now.monotonic_ms).into_iter().chain(self.deferred_queries.due_ms).min()
    }

    pub fn advance_indexes(&mut self, cx: &mut Cx<'_>) {
        self.store.advance_indexes(cx.now.monotonic_ms);
        self.read_cold_keys(cx);
        if self.deferred_queries.due_ms.is_some_and(|due_ms| due_ms <= cx.now.monotonic_ms) {
            self.resume_queries(cx);
        }
    }

    fn read_cold_keys(&mut self, cx: &mut Cx<'_>) {
        for (name, partition, key) in self.store.field_indexes_mut().take_cold_keys() {
            self.index_cold_key(cx, partition, key, Box::new(name));
        }
    }

    /// Updates an index once the record of a key is in memory.
    pub fn index_cold_key(&mut self, cx: &mut Cx<'_>, partition: PartitionId, key: Bytes, name: Box<IndexName>) {
        match self.check_ready(partition, &key).and_then(|()| Ok(self.store.index_key(&name, partition, &key)?)) {
            Ok(()) => self.store.field_indexes_mut().end_read(),
            Err(blocked) => _ = self.defer(cx, partition, Task::Index(key, name), blocked),
        }
    }
}
