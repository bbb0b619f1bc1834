//! Keeps the members' ranks in the [`Succession`], and announces this peer's own.

use super::Driver;
use crate::ring::MemberId;
use crate::server::port::RedisPort;
use crate::server::succession::{Candidate, MasterScope, Rank, Succession};
use crate::server::{Ability, Readiness};
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct Ranks {
    pub(super) own: Option<Rank>,
    /// A rank outlasts its link, so that a successor can move ahead of it.
    others: BTreeMap<MemberId, AnnouncedRank>,
}

struct AnnouncedRank {
    rank: Rank,
    /// The link that carried the rank. A later link may lead to a process without a serial port, which announces nothing.
    link_id: u64,
    /// A member that was once measured as near stays so. Otherwise a round trip at the threshold would move clients to and fro.
    has_been_near: bool,
}

impl Driver {
    /// Records the rank that a member has announced, or that it has none.
    pub(super) fn on_rank(&mut self, member: MemberId, rank: Option<Rank>) {
        let has_been_near = self.ranks.others.remove(&member).is_some_and(|earlier| earlier.has_been_near);
        if let Some(rank) = rank
            && let Some(link) = self.links.get(&member)
        {
            self.ranks.others.insert(member, AnnouncedRank { rank, link_id: link.link_id, has_been_near });
        }
    }

    /// See `LocalClient::choose_master`.
    pub(in crate::server) fn choose_master(&mut self, port: RedisPort, scope: MasterScope) -> Option<(MemberId, String)> {
        match port {
            RedisPort::Serial => self.choose_serial_master(scope),
            // Its clients do not gather, and leave a ready peer only while it has stepped back.
            RedisPort::Sharded => self.substitute(port),
        }
    }

    /// If this peer has stepped back: a member nearby that can take over the clients of a port, with its `HOST:PORT`.
    pub(in crate::server) fn substitute(&self, port: RedisPort) -> Option<(MemberId, String)> {
        self.peer.slowness()?;
        let readiness = self.readiness().without_faltering();
        self.redis_addresses(port).into_iter().find(|(member, _)| {
            let is_near = self.peer.is_in_other_site(*member) == Some(false);
            is_near
                && readiness.reachable().contains(member)
                && !readiness.has_stepped_back(*member)
                && !readiness.is_departing(*member)
        })
    }

    fn choose_serial_master(&mut self, scope: MasterScope) -> Option<(MemberId, String)> {
        // A peer that hears nobody must not conclude that it is the successor.
        let readiness = self.readiness().without_faltering();
        let is_open = self.announces(RedisPort::Serial) && !self.frontends.is_draining();
        let is_ready = is_open && readiness.can(Ability::ServeSerial).is_ok() && readiness.can(Ability::KeepPace).is_ok();

        let others = self.master_candidates(&readiness);
        let mut succession = Succession { me: self.me, own_rank: self.ranks.own, others };
        succession.own_rank = succession.next_rank(is_ready);
        if self.ranks.own != succession.own_rank {
            self.ranks.own = succession.own_rank;
            self.announce_addresses_to_all();
        }

        let master = succession.master(scope)?;
        self.redis_addresses(RedisPort::Serial).remove_entry(&master)
    }

    fn master_candidates(&mut self, readiness: &Readiness) -> Vec<Candidate> {
        let members = self.peer.members();
        self.ranks.others.retain(|member, _| members.iter().any(|info| info.member == *member));

        let mut candidates = Vec::new();
        for (&member, announced) in &mut self.ranks.others {
            let is_in_other_site = self.peer.is_in_other_site(member);
            announced.has_been_near |= is_in_other_site == Some(false);

            let is_current = self.links.get(&member).is_some_and(|link| link.link_id == announced.link_id);
            candidates.push(Candidate {
                member,
                rank: announced.rank,
                is_responsive: is_current && readiness.reachable().contains(&member) && !readiness.has_stepped_back(member),
                is_distant: is_in_other_site == Some(true) && !announced.has_been_near,
            });
        }
        candidates
    }
}
