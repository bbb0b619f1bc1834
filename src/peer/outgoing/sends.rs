//! The replication messages of a batch, in order. Small writes for the same owners share one.

use super::Outgoing;
use crate::limits::INPUTS_PER_BATCH_MAX;
use crate::message::writes::ReplicatedWrite;
use crate::message::{Apply, DotReport, Fetch, Lsn, OperationId, Recipients, is_chunk_key};
use crate::peer::cluster::Cluster;
use crate::peer::cluster::latency::LatencyTracker;
use crate::peer::{Effect, PeerMessage};

/// The most writes in a message: one input batch at its recipient.
const WRITES_MAX: usize = INPUTS_PER_BATCH_MAX;
/// A larger write has a message of its own, to keep messages small (bytes).
const SHARED_BYTES_MAX: usize = 4 << 10;
/// A larger merged entry would cost the links more than it saves the replicas (bytes).
const MERGED_BYTES_MAX: usize = 1 << 10;
/// How many queued messages are searched for one to join.
const LOOKBACK_MAX: usize = 32;

#[derive(Debug)]
pub(super) enum Queued {
    Message(PeerMessage),
    Writes(Vec<ReplicatedWrite>),
}

impl Outgoing {
    /// Queues a write for other owners until [`Outgoing::flush`]. It never overtakes another message about its key.
    #[inline]
    pub fn send_write(&mut self, mut to: Recipients, mut write: ReplicatedWrite) {
        if to.is_empty() {
            return;
        }
        // Sorted, so that partitions with the same owners share messages.
        to.sort_unstable();
        // A chunk belongs in its link's bulk queue.
        if bytes_of(&write.apply) > SHARED_BYTES_MAX || is_chunk_key(&write.apply.key) {
            return self.messages.send_entry(to, write.apply);
        }

        write.merged.take_if(|merged| merged.entry_bytes() > MERGED_BYTES_MAX);

        self.queue_messages();
        let key = &write.apply.key;
        for (earlier_to, earlier) in self.sends.iter_mut().rev().take(LOOKBACK_MAX) {
            match earlier {
                Queued::Writes(writes) if *earlier_to == to && writes.len() < WRITES_MAX => return writes.push(write),
                Queued::Writes(writes) if *earlier_to == to || writes.iter().any(|earlier| earlier.apply.key == *key) => break,
                Queued::Message(
                    PeerMessage::Apply(Apply { key: earlier, .. }) | PeerMessage::Fetch(Fetch { key: earlier, .. }),
                ) if earlier == key => {
                    break;
                }
                _ => {}
            }
        }

        let mut writes = Vec::with_capacity(WRITES_MAX / 4);
        writes.push(write);
        self.sends.push((to, Queued::Writes(writes)));
    }

    /// Moves the messages of the state machines to the end of the queue.
    #[inline]
    fn queue_messages(&mut self) {
        if !self.messages.sends.is_empty() {
            self.sends.extend(self.messages.sends.drain(..).map(|(to, message)| (to, Queued::Message(message))));
        }
    }

    pub(super) fn flush_sends(&mut self, cluster: &Cluster, latency: &mut LatencyTracker, now_ms: u64, outbox: &mut Vec<Effect>) {
        self.queue_messages();
        for (mut to, queued) in self.sends.drain(..) {
            let includes_self = to.contains(&cluster.me());
            to.retain(|member| *member != cluster.me() && cluster.links().contains_key(member));

            for member in &to {
                match &queued {
                    Queued::Message(PeerMessage::Fetch(_) | PeerMessage::Confirm(_)) => latency.on_read_sent(*member, now_ms),
                    // A read repair is not acknowledged, and an optional hint need not be.
                    Queued::Message(PeerMessage::Apply(apply)) if apply.operation == OperationId(0) || apply.is_optional_hint() => {
                    }
                    Queued::Message(PeerMessage::Apply(_)) | Queued::Writes(_) => latency.on_write_sent(*member, now_ms),
                    Queued::Message(_) => {}
                }
            }

            let send = |to, message| Effect::Send { to, message, after: Lsn(0) };
            match queued {
                Queued::Message(message) if to.is_empty() => self.loopback.extend(includes_self.then_some(message)),
                Queued::Message(message) => {
                    self.loopback.extend(includes_self.then(|| message.clone()));
                    outbox.push(send(to, message));
                }
                Queued::Writes(_) if to.is_empty() => {}
                Queued::Writes(writes) => outbox.push(send(to, PeerMessage::Writes(writes))),
            }
        }
    }
}

/// The size of a write without its key. A patch names every path that it removes, even if its entry is empty.
#[inline]
fn bytes_of(apply: &Apply) -> usize {
    let DotReport::Of(filter) = &apply.report else { return apply.entry.len() };
    let paths = filter.scope.set.iter().chain(&filter.scope.removed).chain(&filter.scope.objects);
    apply.entry.len() + paths.map(|path| 1 + path.as_bytes().len()).sum::<usize>()
}
