//! The alarm for addresses at which two clusters meet, usually because a member has lost its data directory.
//!
//! The evidence is a refused handshake. Members redial about once a second, so the alarm lasts while such handshakes recur.

use super::Cluster;
use crate::peer::{NodeIdentity, Now};
use crate::ring::{ClusterId, MemberId, Placement};

/// While a cluster is formed or joined, a member can dial a peer a moment before that learns of it.
const GRACE_MS: u64 = 2_000;
/// Longer than a round of dials in which every other address times out.
const EXPIRY_MS: u64 = 15_000;

/// A run of refused handshakes.
#[derive(Debug)]
pub(super) struct Encounter {
    alarm: String,
    /// This peer's cluster at the time.
    cluster: Option<ClusterId>,
    /// The member whose address is taken, if this peer dialled.
    displaced: Option<MemberId>,
    first_ms: u64,
    last_ms: u64,
}

impl Cluster {
    /// Takes note of the authenticated peer that has answered at `address`.
    pub fn on_found_at(&mut self, address: &str, other: &NodeIdentity, now: Now) {
        let Some(theirs) = self.foreign_cluster(other) else { return };
        let Some(known) = self.members().iter().find(|known| self.address_of(known.member) == Some(address)) else { return };

        let name = &known.name;
        let alarm = format!(
            "a peer of another cluster ({theirs}) has the address of {name}, {address}, and its writes do not reach this cluster. \
             If {name} has lost its data, stop that peer, and start it on an empty directory with `--replace {name}`"
        );
        self.record_encounter(alarm, Some(known.member), now);
    }

    /// Takes note of an authenticated peer with which a link was refused.
    pub fn on_refused_link(&mut self, other: &NodeIdentity, now: Now) {
        let Some(theirs) = self.foreign_cluster(other) else { return };

        // A lost directory leaves no cluster, or with `--found` one of a single member. To a larger one, a stray dial does no harm.
        let remedy = match self.members().len() {
            0 => "restart it",
            1 => "it has formed a second cluster: stop it, and start it on an empty directory",
            _ => return,
        };
        let alarm = format!(
            "cluster {theirs} expects a member at this address. If this peer has lost its data, {remedy} with \
             `--replace {} --from {}`",
            self.config().name,
            other.address.escape_debug()
        );
        self.record_encounter(alarm, None, now);
    }

    /// The alarm, while its cause lasts.
    pub fn foreign_cluster_alarm(&self, now: Now) -> Option<String> {
        let encounter = self.current_encounter(now)?;
        (encounter.last_ms - encounter.first_ms >= GRACE_MS).then(|| encounter.alarm.clone())
    }

    /// Says what the operator of a peer without a cluster should do. Forming one beside a running cluster would split the data.
    pub fn advice_without_cluster(&self) -> &str {
        match &self.encounter {
            Some(encounter) => &encounter.alarm,
            None => "if it is a member that has lost its data, restart it with `--replace`; otherwise run `henge form ADDR…`",
        }
    }

    fn own_cluster(&self) -> Option<ClusterId> {
        self.placement().map(Placement::cluster)
    }

    fn foreign_cluster(&self, other: &NodeIdentity) -> Option<ClusterId> {
        other.cluster.filter(|theirs| Some(*theirs) != self.own_cluster())
    }

    fn current_encounter(&self, now: Now) -> Option<&Encounter> {
        let encounter = self.encounter.as_ref()?;
        let has_expired = now.monotonic_ms > encounter.last_ms + EXPIRY_MS;
        let is_member_back = encounter.displaced.is_some_and(|member| self.links().contains_key(&member));
        (!has_expired && !is_member_back && encounter.cluster == self.own_cluster()).then_some(encounter)
    }

    fn record_encounter(&mut self, alarm: String, displaced: Option<MemberId>, now: Now) {
        let last_ms = now.monotonic_ms;
        let first_ms = self.current_encounter(now).map_or(last_ms, |encounter| encounter.first_ms);
        self.encounter = Some(Encounter { alarm, cluster: self.own_cluster(), displaced, first_ms, last_ms });
    }
}
