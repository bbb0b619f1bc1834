//! Site oracle: which commands must succeed in a calm run with a fixed ring, and how soon.

use super::outages::{Loss, RECOVERY};
use crate::oracle::Violation;
use crate::world::World;
use crate::world::redis::{Connection, Frontend};
use henge::message::Quorum;
use henge::unstable::redis::{Quorums, Response};
use henge::unstable::ring::PartitionId;

/// The quorums of a listener that relies on its own site.
pub(crate) const LOCAL: Quorums = Quorums { r: Quorum::Exactly(1), w: Quorum::Exactly(1) };
/// Majority commands must succeed from this long after a zone was lost (microseconds).
const FAILOVER: u64 = 1_000_000;

/// A command that has ended.
struct Sent {
    node: usize,
    command: String,
    /// Microseconds.
    start: u64,
    response: Response,
}

/// Sends a command on a listener with these quorums, and checks its reply. Its keys must share a hash tag, and a local command must
/// be one that needs no majority.
pub(crate) async fn send_checked(frontend: &Frontend, quorums: Quorums, command: String) -> Response {
    let (node, start) = (frontend.task.node, frontend.task.query(|world| world.time).await);
    let response = Connection::with_quorums(frontend, quorums).send(command.clone()).await;
    let sent = Sent { node, command, start, response: response.clone() };
    frontend.task.effect(move |world| {
        if world.plan.sites.is_some_and(|sites| sites.is_calm) && world.plan.ring.is_none() && world.faults_active {
            if quorums == LOCAL {
                world.check_local(&sent);
            } else if quorums == Quorums::default() {
                world.check_majority(&sent);
            }
        }
    });
    response
}

impl World {
    /// A site with an owner answers in less than a round trip to any other, also while it is cut off.
    fn check_local(&mut self, sent: &Sent) {
        let zone = self.plan.zone_of(sent.node);
        let has_owner = |partition| self.owners_of(partition).iter().any(|owner| self.plan.zone_of(*owner) == zone);
        let outages = || self.sites.outages.iter().filter(|outage| outage.zone == zone);
        let is_restarting = outages().any(|outage| outage.loss == Loss::Stop && sent.start < outage.end + RECOVERY);
        if is_restarting || !self.partitions_of(sent).into_iter().all(has_owner) {
            return;
        }
        self.stats.cut_off_commands += u64::from(outages().any(|outage| (outage.start..outage.end).contains(&sent.start)));
        self.stats.local_commands += 1;
        let nearest = (0..self.nodes.len()).map(|other| self.plan.distance(sent.node, other)).filter(|delay| *delay > 0).min();
        let is_slow = nearest.is_some_and(|delay| self.time - sent.start >= 2 * delay);
        let may_lack_owner = self.sites.restarted_at.get(&zone).is_some_and(|time| sent.start < time + RECOVERY);
        if matches!(sent.response, Response::Error(_)) || (is_slow && !may_lack_owner) {
            self.report_reply(sent, "its site has an owner");
        }
    }

    /// Once a zone has been lost for a moment, the others serve the keys of which they have a majority.
    fn check_majority(&mut self, sent: &Sent) {
        let Some(&outage) = self.sites.outages.last() else { return };
        let survives = |node: &usize| self.plan.zone_of(*node) != outage.zone;
        let has_majority = |partition| {
            let owners = self.owners_of(partition);
            owners.iter().filter(|owner| survives(owner)).count() > owners.len() / 2
        };
        if (outage.start + FAILOVER..outage.end).contains(&sent.start)
            && survives(&sent.node)
            && self.partitions_of(sent).into_iter().all(has_majority)
        {
            self.stats.surviving_commands += 1;
            if matches!(sent.response, Response::Error(_)) {
                self.report_reply(sent, "the other zones have a majority");
            }
        }
    }

    fn partitions_of(&self, sent: &Sent) -> Vec<PartitionId> {
        match sent.command.split(' ').collect::<Vec<_>>()[..] {
            ["SCAN", ..] => self.partitions(),
            [_, key, ..] => vec![self.partition_of(key.as_bytes())],
            _ => unreachable!("{} has no key", sent.command),
        }
    }

    fn report_reply(&mut self, Sent { node, command, start, response }: &Sent, although: &str) {
        let (name, took, outage) = (&self.nodes[*node].name, self.time - start, self.sites.outages.last());
        let what = format!("{command} at {name} from {start} µs got {response:?} after {took} µs, although {although}; {outage:?}");
        self.violations.push(Violation::new("site", what));
    }
}
