//! Cluster bootstrap: sends membership change 0 to every founder until it acknowledges.
//!
//! An acknowledged change is durable. A founder that loses power before acknowledging is sent it again, if necessary while the
//! workload runs.

use super::{Event, World};
use crate::node::Node;
use crate::oracle::{Violation, placement};
use crate::rng::SimRng;
use henge::message::ClusterId;
use henge::unstable::membership::{PROTOCOL, PROTOCOL_MIN};
use henge::unstable::message::{Form, Reply, Request};
use henge::unstable::peer::Origin;
use henge::unstable::ring::{Change, Placement};

/// First client id for bootstrap requests, which use one id per peer.
const BOOTSTRAP_CLIENT: u64 = 1 << 32;
/// Resend interval (microseconds).
const TIMEOUT: u64 = 200_000;

impl World {
    /// Begins to form the cluster.
    pub(crate) fn begin_bootstrap(&mut self) {
        let change = self.bootstrap_change();
        self.placement = Placement::from_changes(std::slice::from_ref(&change)).ok();
        let placement = self.placement.as_ref().expect("the plan's membership is valid");
        self.violations.extend(placement::check(placement));
        self.change = Some(change);
        for node in 0..self.plan.founders() {
            self.after(node as u64 * 100, Event::Form { node });
        }
    }

    /// How many peers have acknowledged change 0.
    pub(crate) fn bootstrapped_count(&self) -> usize {
        self.nodes.iter().filter(|node| node.is_bootstrapped).count()
    }

    pub(super) fn on_bootstrap(&mut self, n: usize) {
        if self.nodes[n].is_bootstrapped {
            return;
        }
        if let Some(change) = self.change.clone()
            && self.nodes[n].peer.is_some()
        {
            let origin = Origin { client: BOOTSTRAP_CLIENT + n as u64, request: self.nodes[n].incarnation };
            self.send_request(100, n, origin, Request::Form(Form { change }));
        }
        self.after(TIMEOUT, Event::Form { node: n });
    }

    /// Handles a bootstrap response. Returns false for any other response.
    pub(crate) fn handle_bootstrap_response(&mut self, origin: Origin, reply: &Reply) -> bool {
        let Some(n) = origin.client.checked_sub(BOOTSTRAP_CLIENT).filter(|n| *n < self.nodes.len() as u64) else { return false };
        match reply {
            Reply::Formed => self.nodes[n as usize].is_bootstrapped = true,
            other => {
                let what = format!("{} responded to bootstrap with {other:?}", self.nodes[n as usize].name);
                self.violations.push(Violation::new("liveness", what));
            }
        }
        true
    }

    /// Change 0, from the peers' own descriptions.
    fn bootstrap_change(&self) -> Change {
        let mut rng = SimRng::new(self.plan.seed, 3);
        let random = u128::from(rng.next_u64()) << 64 | u128::from(rng.next_u64());
        let offered = if self.plan.old_peers.is_empty() { PROTOCOL } else { PROTOCOL_MIN };
        let protocol = self.plan.old_level.unwrap_or(offered);
        Change::Formed {
            cluster: ClusterId::with_protocol(random as u64, protocol),
            secret: (u128::from(rng.next_u64()) << 64 | u128::from(rng.next_u64())).to_le_bytes(),
            partitions: self.plan.partitions,
            replicas: self.plan.replicas,
            placement_rule: 1,
            founders: self.members().map(Node::founder).collect(),
        }
    }
}
