//! The other members' Redis frontends, and the choice of one for a client that must not be given this peer.

use super::discovery::Address;
use crate::ring::MemberId;
use crate::server::{LocalClient, MasterScope, Readiness};
use rand::seq::IndexedRandom;

/// Another member that serves Redis clients.
#[derive(Clone, PartialEq)]
pub(super) struct Other {
    pub(super) member: MemberId,
    pub(super) address: Address,
    pub(super) is_reachable: bool,
}

/// This peer's view of the other members.
pub(super) struct Others {
    /// In the order of their ids, without those that are leaving.
    pub(super) frontends: Vec<Other>,
    readiness: Readiness,
}

impl Other {
    /// The member at which clients gather. `None` if that is this peer or no member.
    pub(super) async fn master(client: &LocalClient, scope: MasterScope) -> Option<Other> {
        let (member, address) = client.choose_master(scope).await?;
        Some(Other { member, address: Address::parse(&address)?, is_reachable: true })
    }
}

impl Others {
    /// `None` if this peer has no cluster, or is stopping.
    pub(super) async fn observe(client: &LocalClient) -> Option<Others> {
        let readiness = client.readiness().await.ok().filter(|readiness| readiness.member_count() > 0)?;
        let addresses = client.redis_addresses().await?;

        let staying = addresses.into_iter().filter(|(member, _)| !readiness.is_departing(*member));
        let frontends = staying.filter_map(|(member, address)| {
            Some(Other { member, address: Address::parse(&address)?, is_reachable: readiness.reachable().contains(&member) })
        });
        Some(Others { frontends: frontends.collect(), readiness })
    }

    /// The ready member with the lowest id that has not stepped back, on which all ready peers agree. `None` if that is this peer,
    /// which must be ready.
    pub(super) fn first_ready(&self) -> Option<&Other> {
        let place_of = |member| (self.readiness.has_stepped_back(member), member);
        let first = self.presumed_ready().min_by_key(|other| place_of(other.member))?;
        (place_of(first.member) < place_of(self.readiness.member())).then_some(first)
    }

    /// A member to name in place of this peer, which is not ready. Unless `may_guess`, it is ready if any member is.
    ///
    /// The choice is random, which spreads the load and lets a client that asks again get past a wrong guess.
    pub(super) fn substitute(&self, may_guess: bool) -> Option<&Other> {
        let candidates: Vec<&Other> = if self.readiness.is_on_larger_side() {
            self.presumed_ready().collect()
        } else if may_guess || self.needs_all_unreachable() {
            self.frontends.iter().filter(|other| !other.is_reachable).collect()
        } else {
            return None;
        };
        candidates.choose(&mut rand::rng()).copied()
    }

    /// The members on this side of any cut, with a right clock.
    fn presumed_ready(&self) -> impl Iterator<Item = &Other> {
        self.frontends.iter().filter(|other| other.is_reachable && self.readiness.trusts_clock_of(other.member))
    }

    /// True if the unreachable members are a majority only with every one of them up, as the other two of three are.
    fn needs_all_unreachable(&self) -> bool {
        let members = self.readiness.member_count();
        members.saturating_sub(self.readiness.reachable().len()) == members / 2 + 1
    }
}
