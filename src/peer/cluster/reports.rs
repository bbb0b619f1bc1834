//! The conditions of other members that this peer learns from forwarded requests and their responses.

use super::Cluster;
use crate::limits::CUT_OFF_OWNER_MS;
use crate::ring::MemberId;
use crate::vclock::Generation;
use std::collections::BTreeMap;

#[derive(Default, Debug)]
pub(in crate::peer) struct Reports {
    /// The members that are stopping, each with the generation that sent the notice.
    draining: BTreeMap<MemberId, Generation>,
    /// Until when each owner counts as cut off (monotonic milliseconds).
    cut_off_until_ms: BTreeMap<MemberId, u64>,
}

impl Reports {
    pub fn record_draining(&mut self, member: MemberId, generation: Generation) {
        self.draining.insert(member, generation);
    }

    pub fn record_cut_off(&mut self, owner: MemberId, now_ms: u64) {
        self.cut_off_until_ms.retain(|_, until_ms| now_ms < *until_ms);
        self.cut_off_until_ms.insert(owner, now_ms + CUT_OFF_OWNER_MS);
    }

    /// A restart ends the drain.
    pub(super) fn is_draining(&self, cluster: &Cluster, member: MemberId) -> bool {
        let Some(generation) = self.draining.get(&member) else { return false };
        cluster.links().get(&member).is_some_and(|link| link.generation == *generation)
    }

    pub(super) fn is_cut_off(&self, owner: MemberId, now_ms: u64) -> bool {
        self.cut_off_until_ms.get(&owner).is_some_and(|until_ms| now_ms < *until_ms)
    }
}
