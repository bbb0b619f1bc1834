//! The `why` request: collects a key's state from every reachable member.

use super::Requests;
use super::admit::{deadline, not_formed};
use super::operation::{ActiveOperation, Machine, ReplyTo, send_reply};
use crate::coordinator::{Outcome, ReadFilter, WhyQuery};
use crate::limits::KEY_BYTES_MAX;
use crate::message::{Explained, Failure, FailureKind, Lsn, OperationId, Reply, Why};
use crate::peer::cluster::Cluster;
use crate::peer::env::Cx;
use crate::peer::replica::Replica;
use crate::ring::{MemberId, MemberInfo, routing_hash, routing_key};
use crate::vclock::{Actor, Path};
use bytes::Bytes;

impl Requests {
    pub(super) fn start_why(&mut self, cx: &mut Cx<'_>, replica: &Replica, to: ReplyTo, why: &Why) -> Result<(), Failure> {
        let Some(placement) = cx.cluster.placement() else { return Err(not_formed(cx.cluster)) };
        let bad = |message: String| Failure::new(FailureKind::BadRequest, message);
        if why.key.is_empty() || why.key.len() > KEY_BYTES_MAX {
            return Err(bad(format!("a key must be 1 to {KEY_BYTES_MAX} bytes, got {}", why.key.len())));
        }
        let path = Path::parse(&why.path).map_err(|error| bad(error.to_string()))?;

        let partition = placement.partition(&why.key);
        let member = |index: &crate::ring::MemberIndex| placement.member(*index).member;
        let owners: Vec<MemberId> = placement.owners(partition).iter().map(member).collect();
        let others = placement.fallbacks(partition).iter().map(member).filter(|member| cx.cluster.is_live(*member));
        let count = owners.len();
        let members: Vec<MemberId> = owners.iter().copied().chain(others).collect();

        let filter = ReadFilter { path, wall_ms: cx.now.wall_ms };
        let query = WhyQuery::new((why.key.clone(), filter), (members, count), |member| cx.cluster.is_live(member));
        let id = cx.next_operation_id();
        query.send(id, cx.outgoing.messages());

        let is_done = query.is_done();
        let machine = Machine::Why { query, path: why.path.clone() };
        self.begin(
            cx.now,
            id,
            ActiveOperation { to, deadline_ms: deadline(cx.now, why.deadline_ms), machine, wants_context: false },
        );
        if is_done {
            self.finish_why(cx, replica, id);
        }
        Ok(())
    }

    /// Stops waiting for a member that has become unreachable.
    pub(super) fn fail_over_why(&mut self, cx: &mut Cx<'_>, replica: &Replica, id: OperationId, member: MemberId) {
        let Some(Machine::Why { query, .. }) = self.operations.get_mut(&id).map(|operation| &mut operation.machine) else {
            return;
        };
        if query.stop_waiting_for(member) == Outcome::Done(()) {
            self.finish_why(cx, replica, id);
        }
    }

    /// Sends the result, once all reachable members have responded or the deadline has passed.
    pub(super) fn finish_why(&mut self, cx: &mut Cx<'_>, replica: &Replica, id: OperationId) {
        let Some(operation) = self.operations.remove(&id) else { return };
        let Machine::Why { query, path } = operation.machine else { return };
        let report = query.report(|actor| member_of_actor(cx.cluster, replica, actor));

        let (owners, others) = query.members();
        let members = owners.iter().map(|owner| (owner, true)).chain(others.iter().map(|other| (other, false)));
        let describe = |((member, is_owner), held): ((&MemberId, bool), _)| {
            let known = cx.cluster.members().iter().find(|known| known.member == *member);
            let text = |field: fn(&MemberInfo) -> &String| known.map(field).cloned().unwrap_or_default();
            crate::message::Replica {
                member: *member,
                name: text(|known| &known.name),
                address: text(|known| &known.address),
                zone: text(|known| &known.zone),
                is_owner,
                is_live: cx.cluster.is_live(*member),
                held,
            }
        };

        let key = query.key();
        let explained = Explained {
            key: key.clone(),
            path,
            group: Bytes::copy_from_slice(routing_key(key)),
            hash: routing_hash(key),
            partition: cx.cluster.partition_of(key).0,
            partitions: cx.cluster.partition_count() as u16,
            replicas: members.zip(report.held).map(describe).collect(),
            versions: report.versions,
            more: report.more,
            quorums: report.quorums,
        };
        send_reply(cx, operation.to, Reply::Explained(Box::new(explained)), Lsn(0));
    }
}

/// The member whose store writes under an actor, if it is known.
fn member_of_actor(cluster: &Cluster, replica: &Replica, actor: Actor) -> Option<MemberId> {
    if actor == replica.store().actor() {
        return Some(cluster.me());
    }
    cluster.links().iter().find(|(_, link)| link.actor == actor).map(|(member, _)| *member)
}
