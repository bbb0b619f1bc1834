//! Whether clients should be sent to this peer.

use super::health::reachable_members;
use crate::limits::CLOCK_AHEAD_MS_MAX;
use crate::membership::{Phase, RingConfig, RingReport};
use crate::message::{Quorum, Reply, Request, RequestError, RingTable, Status};
use crate::ring::MemberId;
use crate::server::LocalClient;
use std::collections::BTreeSet;

/// Why clients should use another peer.
#[derive(Debug, thiserror::Error)]
pub(super) enum NotReady {
    #[error("the peer is stopping")]
    Stopping,
    #[error("the peer is leaving the cluster")]
    Leaving,
    #[error("the peer is waiting for a cluster to be formed or joined")]
    NotFormed,
    #[error("{0}")]
    WrongClock(String),
    #[error("the peer is cut off from a majority of the owners of most partitions")]
    CutOff,
    /// The peer did not report its state.
    #[error(transparent)]
    Failed(RequestError),
}

/// The part of the cluster that this peer can reach.
pub(super) struct Reach {
    pub(super) me: MemberId,
    /// The reachable members, including this peer.
    pub(super) members: BTreeSet<MemberId>,
    /// The members whose clocks are too far from this peer's.
    pub(super) skewed: BTreeSet<MemberId>,
    /// The fault of this peer's own clock, if it has one.
    pub(super) clock_trouble: Option<String>,
    config: Option<RingConfig>,
    table: RingTable,
}

impl Reach {
    /// Fails if the peer should get no clients, whichever members it can reach.
    pub(super) async fn check(client: &LocalClient) -> Result<Reach, NotReady> {
        let report = ring_report(client).await?;
        if report.ring.as_ref().is_some_and(|ring| is_departing(&ring.config, report.me.member)) {
            return Err(NotReady::Leaving);
        }

        let reach = Reach::complete(client, report).await?;
        match reach.clock_trouble {
            Some(trouble) => Err(NotReady::WrongClock(trouble)),
            None => Ok(reach),
        }
    }

    /// Like [`Reach::check`], but also succeeds if the peer is leaving or has a wrong clock.
    pub(super) async fn observe(client: &LocalClient) -> Result<Reach, NotReady> {
        Reach::complete(client, ring_report(client).await?).await
    }

    async fn complete(client: &LocalClient, report: RingReport) -> Result<Reach, NotReady> {
        let Reply::Status(status) = query(client, Request::Status).await? else { unreachable!("a reply matches its request") };
        if status.member.cluster.is_none() {
            return Err(NotReady::NotFormed);
        }

        let Reply::Ring(table) = query(client, Request::Ring).await? else { unreachable!("a reply matches its request") };
        Ok(Reach {
            me: report.me.member,
            members: reachable_members(&status),
            skewed: skewed_members(&status),
            clock_trouble: status.gossip.has_wrong_clock().then(|| status.gossip.clock_trouble.clone().unwrap_or_default()),
            config: report.ring.map(|ring| ring.config),
            table,
        })
    }

    /// True if `member` is certain to leave, or has left.
    pub(super) fn is_departing(&self, member: MemberId) -> bool {
        self.config.as_ref().is_some_and(|config| is_departing(config, member))
    }

    /// The number of members in the cluster, reachable or not.
    pub(super) fn member_count(&self) -> usize {
        self.table.members.len()
    }

    /// No peer across a network cut can have more majorities than one that has half of them.
    pub(super) fn is_on_larger_side(&self) -> bool {
        2 * self.partitions_without(Quorum::Default) <= self.partitions()
    }

    /// The number of partitions in the cluster.
    pub(super) fn partitions(&self) -> usize {
        self.table.owners.len()
    }

    /// Counts the partitions whose reachable owners are fewer than `quorum`.
    pub(super) fn partitions_without(&self, quorum: Quorum) -> usize {
        let RingTable { members, owners, .. } = &self.table;
        let is_reachable =
            |owner: &&u16| members.get(usize::from(**owner)).is_some_and(|owner| self.members.contains(&owner.member));
        owners.iter().filter(|owners| owners.iter().filter(is_reachable).count() < quorum.capped_size(owners.len())).count()
    }
}

async fn ring_report(client: &LocalClient) -> Result<RingReport, NotReady> {
    let report = tokio::select! {
        biased;
        () = client.stopping() => None,
        report = client.ring_report() => report,
    };
    report.ok_or(NotReady::Stopping)
}

async fn query(client: &LocalClient, request: Request) -> Result<Reply, NotReady> {
    match client.call(request).await {
        Reply::Failed(failure) => Err(NotReady::Failed(failure.into())),
        reply => Ok(reply),
    }
}

/// True once a member's departure is certain: two phases before it refuses requests, to give load balancers some notice.
fn is_departing(config: &RingConfig, member: MemberId) -> bool {
    !config.is_participant(member) || (config.is_leaving(member) && config.phase() >= Some(Phase::Switch))
}

fn skewed_members(status: &Status) -> BTreeSet<MemberId> {
    let is_skewed = |offset_ms: i64| offset_ms.unsigned_abs() > CLOCK_AHEAD_MS_MAX;
    status.gossip.others.iter().filter(|view| view.wall_offset_ms.is_some_and(is_skewed)).map(|view| view.member).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::Command;
    use crate::ring::Founder;

    #[test]
    fn a_leaver_is_ready_only_while_its_departure_can_be_cancelled() {
        let members = [1, 2].map(|id| Founder {
            member: MemberId(id),
            name: String::new(),
            address: String::new(),
            zone: String::new(),
            weight: 1,
        });
        let stable = RingConfig {
            epoch: 0,
            protocol: 2,
            members: members.to_vec(),
            transition: None,
            evicted: BTreeSet::new(),
            replicas: None,
        };
        let leaving = stable.after(&Command::Reshape(members[..1].to_vec())).unwrap();
        for config in std::iter::successors(Some(leaving), RingConfig::advanced) {
            assert!(!is_departing(&config, MemberId(1)));
            assert_eq!(is_departing(&config, MemberId(2)), config.after(&Command::Cancel).is_err());
        }
    }
}
