//! The store's part in the change feed.

use super::Store;
use crate::base::msgpack;
use crate::message::changes::{Answer, Question};
use crate::ring::{MemberId, PartitionId};
use crate::storage::index::changes::{ChangeLogs, KeyBudget};
use crate::vclock::Entry;
use twox_hash::XxHash3_64;

impl Store {
    /// Answers a question, and logs its subject's changes from now on. `is_served` is true for the partitions that get all writes.
    ///
    /// The answer need not wait for the WAL. A cursor only names states, and the reads that deliver their keys do wait.
    pub(crate) fn answer_question(
        &mut self,
        question: &Question,
        from: MemberId,
        monotonic_ms: u64,
        is_served: impl Fn(PartitionId) -> bool,
    ) -> Answer {
        let process_hash = XxHash3_64::oneshot(&msgpack::encode(&(self.actor().0, self.generation().0)));
        self.index.changes_mut().number_from(process_hash);
        self.index.changes_mut().register(question, from, monotonic_ms);

        let mut budget = KeyBudget::new(question.limit);
        let mut partitions = Vec::new();
        for asked in &question.partitions {
            let partition = asked.partition;
            if !self.index.has(partition) || !is_served(partition) || !self.is_complete(partition) {
                partitions.push((partition, None));
            } else if self.ensure_loaded(partition) && !budget.is_spent() {
                let view = self.index.changes().view(question, asked, self.index.partition(partition).trie(), &mut budget);
                partitions.push((partition, Some(view)));
            }
        }
        Answer { operation: question.operation, partitions }
    }

    #[inline]
    pub(crate) fn change_logs(&self) -> &ChangeLogs {
        self.index.changes()
    }

    pub(crate) fn change_logs_mut(&mut self) -> &mut ChangeLogs {
        self.index.changes_mut()
    }

    /// The hashes that a replica with these versions may have for a key: the canonical one, and that of a changing collection.
    pub(crate) fn hashes_of(&self, key: &[u8], entry: &Entry) -> [u64; 2] {
        [self.index.leaf_hash(key, entry), self.hash_sum(key, entry.live())]
    }

    /// The cluster's secret.
    pub(crate) fn hash_key(&self) -> &[u8; 16] {
        self.index.hash_key()
    }
}
