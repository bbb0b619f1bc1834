//! Graceful shutdown without failing requests that other peers have forwarded here.
//!
//! A forwarded write whose link closes has an unknown outcome. So a stopping peer first sends every member a drain notice, after
//! which that member forwards to other owners. Links deliver in order, which makes the acknowledgement a barrier: all earlier
//! forwards have arrived, and all earlier replies have been read. The peer repeats the notice until a round passes without work.

use super::Requests;
use crate::broken::mutant;
use crate::message::Lsn;
use crate::message::forwarding::ForwardMessage;
use crate::peer::Effect;
use crate::peer::cluster::Cluster;
use crate::peer::env::Cx;
use crate::ring::MemberId;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

#[derive(Default, Debug)]
pub(super) struct Drain {
    /// The current round of notices, once this peer is draining.
    round: Option<Round>,
}

#[derive(Default, Debug)]
struct Round {
    /// Notified members, and whether each has acknowledged.
    acknowledged: BTreeMap<MemberId, bool>,
    /// A request was in flight during this round, so another one has to follow.
    had_work: bool,
}

impl Requests {
    /// See [`Peer::begin_drain`](crate::peer::Peer::begin_drain).
    pub fn start_draining(&mut self) {
        self.drain.round.get_or_insert_default();
    }

    /// See [`Peer::is_ready_to_stop`](crate::peer::Peer::is_ready_to_stop).
    pub fn is_drain_complete(&self, cluster: &Cluster) -> bool {
        mutant!(DrainSkipped, return true);
        self.drain.round.as_ref().is_some_and(|round| self.is_round_finished(cluster, round) && !round.had_work)
    }

    fn is_round_finished(&self, cluster: &Cluster, round: &Round) -> bool {
        let has_acknowledged = |member| round.acknowledged.get(member) == Some(&true);
        self.in_flight() == 0 && cluster.links().keys().filter(|member| cluster.is_live(**member)).all(has_acknowledged)
    }

    /// Requires another round of notices, because a call was forwarded here.
    #[inline]
    pub fn postpone_drain(&mut self) {
        if let Some(round) = &mut self.drain.round {
            round.had_work = true;
        }
    }

    /// Sends the notices that are due. `other_work` counts the transactions in flight and the locks held.
    pub fn drive_drain(&mut self, cx: &mut Cx<'_>, other_work: usize) {
        let Some(mut round) = self.drain.round.take() else { return };
        if round.had_work && other_work == 0 && self.is_round_finished(cx.cluster, &round) {
            round = Round::default();
        }
        round.had_work |= self.in_flight() + other_work > 0;

        // A notice may have been lost with its link.
        round.acknowledged.retain(|member, _| cx.cluster.links().contains_key(member));
        for member in cx.cluster.links().keys() {
            if let Entry::Vacant(entry) = round.acknowledged.entry(*member) {
                cx.outgoing.forward(*member, ForwardMessage::DRAIN);
                entry.insert(false);
            }
        }

        self.drain.round = Some(round);
        cx.send_queued();
    }

    pub fn on_drain_notice(&mut self, cx: &mut Cx<'_>, from: MemberId) {
        // The acknowledgement must follow the forwards of this batch.
        cx.send_queued();
        if let Some(link) = cx.cluster.links().get(&from) {
            cx.reports.record_draining(from, link.generation);
        }
        cx.outbox.push(Effect::send(from, ForwardMessage::DRAINED, Lsn(0)));
    }

    pub fn on_drained(&mut self, cx: &mut Cx<'_>, from: MemberId) {
        cx.latency.on_forwarded(from);
        if let Some(round) = &mut self.drain.round {
            round.acknowledged.insert(from, true);
        }
    }
}
