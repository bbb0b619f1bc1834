//! Starts scans, and drives them through their rounds and reads.

use super::Requests;
use super::admit::{check_clock, deadline, not_formed, too_few_replicas, unconfirmed};
use super::operation::{ActiveOperation, Machine, ReadParams, ReplyTo, send_reply};
use super::quorum::read_quorum;
use super::read_mode::ReadMode;
use crate::broken::mutant;
use crate::coordinator::{Fanout, Outcome, Owners, Scan, ScanStep, Standing};
use crate::limits::{KEY_BYTES_MAX, SCAN_PAGE_KEYS_MAX};
use crate::message::folders::Direction;
use crate::message::{Failure, FailureKind, List, Listed, Lsn, OperationId, Quorum, Reply, ScanPage};
use crate::peer::cluster::health::{Criterion, Health};
use crate::peer::env::Cx;
use crate::peer::replica::Replica;
use crate::peer::{Effect, PeerMessage};
use crate::ring::{MemberId, PartitionId};
use crate::vclock::Path;
use bytes::Bytes;
use std::collections::BTreeSet;

impl Requests {
    /// `delimiter` is empty unless the caller needs only one key of each folder.
    pub fn start_scan(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &Replica,
        to: ReplyTo,
        list: &List,
        delimiter: Bytes,
        direction: Direction,
    ) -> Result<(), Failure> {
        self.check_scanning(cx, replica)?;
        if list.limit == 0 || list.limit as usize > SCAN_PAGE_KEYS_MAX {
            let message = format!("the page size must be 1 to {SCAN_PAGE_KEYS_MAX} keys, got {}", list.limit);
            return Err(Failure::new(FailureKind::BadRequest, message));
        }
        if list.prefix.len() > KEY_BYTES_MAX || list.after.len() > KEY_BYTES_MAX {
            return Err(long_bounds());
        }

        let bounds = (list.prefix.clone(), list.after.clone(), list.limit as usize);
        let mut scan = Scan::new(bounds, choose_owners(cx, &list.prefix, list.r)?);
        scan.set_delimiter(delimiter, cx.now.wall_ms);
        scan.set_direction(direction);

        let id = cx.next_operation_id();
        send_scan(cx, id, &scan);
        let operation = ActiveOperation {
            to,
            deadline_ms: deadline(cx.now, list.deadline_ms),
            machine: Machine::Scan(Box::new(scan)),
            wants_context: false,
        };
        self.begin(cx.now, id, operation);
        Ok(())
    }

    /// The checks common to scans and queries.
    pub(super) fn check_scanning(&self, cx: &mut Cx<'_>, replica: &Replica) -> Result<(), Failure> {
        self.check_serving(cx.cluster, replica)?;
        cx.stats.counts_mut().lists += 1;
        if !cx.cluster.is_confirmed() {
            return Err(unconfirmed(cx.cluster));
        }
        // A cluster that uses no TTLs needs no clock to list its keys.
        if cx.cluster.has_wrong_clock() && replica.store().expiring_keys() > 0 {
            check_clock(cx, "tell which keys have expired")?;
        }
        Ok(())
    }

    /// Handles a replica's page of scan results.
    pub fn on_scan_page(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, from: MemberId, page: ScanPage) {
        let id = page.operation;
        let Some(Machine::Scan(scan)) = self.operations.get_mut(&id).map(|operation| &mut operation.machine) else { return };
        let outcome = scan.on_page(from, page, cx.now.wall_ms);
        self.advance_scan(cx, replica, id, outcome);
    }

    fn fanout(&mut self, id: OperationId) -> Option<&mut dyn Fanout> {
        match &mut self.operations.get_mut(&id)?.machine {
            Machine::Scan(scan) => Some(&mut **scan),
            Machine::Query(round) => Some(&mut **round),
            _ => None,
        }
    }

    /// Continues a scan or a query at other owners, if it waits for this member, which went down.
    pub(super) fn fail_over_scan(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, id: OperationId, member: MemberId) {
        let Some(fanout) = self.fanout(id).filter(|fanout| fanout.waits_for(member)) else { return };
        if fanout.fail_over(&|owner| owner == cx.cluster.me() || cx.cluster.gossip().is_reachable(owner)) {
            self.list_again(cx, id);
        } else {
            self.end_without_quorum(cx, replica, id);
        }
    }

    /// Continues a scan or a query at other owners, if it waits for one that is stuck.
    pub(super) fn reassign_scan(&mut self, cx: &mut Cx<'_>, id: OperationId) {
        if self.fanout(id).is_some_and(|fanout| fanout.avoid(&avoided_by_scans(cx.health()))) {
            self.list_again(cx, id);
        }
    }

    /// Sends the next requests of a scan or a query, under a new id.
    pub(super) fn list_again(&mut self, cx: &mut Cx<'_>, id: OperationId) {
        let Some(operation) = self.operations.remove(&id) else { return };
        let id = self.renumber(cx, id);
        self.begin(cx.now, id, operation);
        self.resend(cx, id);
    }

    pub(super) fn on_scan_key(&mut self, cx: &mut Cx<'_>, id: OperationId, key: &Bytes, is_live: bool) {
        let Some(operation) = self.operations.get_mut(&id) else { return };
        let Machine::Scan(scan) = &mut operation.machine else { return };
        let outcome = scan.on_read(key, is_live);
        if let Outcome::Done(ScanStep::Page { keys, resume_after }) = outcome {
            self.finish_scan(cx, id, keys, resume_after);
        }
    }

    fn advance_scan(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, id: OperationId, outcome: Outcome<ScanStep>) {
        match outcome {
            Outcome::Pending => {}
            Outcome::Again => self.list_again(cx, id),
            Outcome::Done(ScanStep::Page { keys, resume_after }) => self.finish_scan(cx, id, keys, resume_after),
            Outcome::Done(ScanStep::Read(keys)) => {
                let Some(operation) = self.operations.get(&id) else { return };
                let Machine::Scan(scan) = &operation.machine else { return };
                let deadline_ms = operation.deadline_ms;
                let quorum = scan.quorum();

                for key in keys {
                    let partition = cx.cluster.partition_of(&key);
                    let owners = cx.cluster.owners_of(partition).len();
                    let majority = owners / 2 + 1;
                    let params = ReadParams {
                        id: cx.next_operation_id(),
                        to: ReplyTo::Scan(id),
                        deadline_ms,
                        partition,
                        key,
                        // A majority could miss a key that a larger R has just listed.
                        r: quorum.min(owners).max(majority),
                        is_strict: quorum > majority,
                        must_see: None,
                        path: Path::ROOT,
                        mode: ReadMode::Value,
                        last_writer_wins: false,
                        wants_context: false,
                        precedes_write: false,
                    };
                    self.begin_read(cx, replica, params);
                }
            }
        }
    }

    fn finish_scan(&mut self, cx: &mut Cx<'_>, id: OperationId, keys: Vec<Bytes>, resume_after: Option<Bytes>) {
        let Some(operation) = self.operations.remove(&id) else { return };
        let listed = Listed { keys, more: resume_after.is_some(), resume_after: resume_after.unwrap_or_default() };
        send_reply(cx, operation.to, Reply::Listed(listed), Lsn(0));
    }
}

/// Sends a scan's outstanding requests.
pub(super) fn send_scan(cx: &mut Cx<'_>, id: OperationId, scan: &Scan) {
    for (member, request) in scan.requests(id) {
        if request.delimiter.is_empty() && request.direction == Direction::Forward {
            cx.outgoing.messages().send(member, PeerMessage::ScanAsk(request.scan));
        } else {
            send_to_owner(cx, member, PeerMessage::Folders(Box::new(request)));
        }
    }
}

/// Sends a message that has a frame of its own.
pub(super) fn send_to_owner(cx: &mut Cx<'_>, member: MemberId, message: PeerMessage) {
    if member == cx.cluster.me() {
        cx.outgoing.loopback.push_back(message);
    } else {
        cx.outbox.push(Effect::send(member, message, Lsn(0)));
    }
}

/// The owners that list the keys with a prefix.
pub(super) fn choose_owners(cx: &Cx<'_>, prefix: &[u8], r: Quorum) -> Result<Owners, Failure> {
    let cluster = cx.cluster;
    let Some(placement) = cluster.placement() else { return Err(not_formed(cluster)) };
    let partitions = placement.partitions_with(prefix);
    let r = read_quorum(cluster.route(PartitionId(partitions.start)), r)?;

    let avoided = avoided_by_scans(cx.health());
    let distances = cluster.distance_ranks();
    let standing_of = |member| {
        let distance = distances.get(&member).copied();
        cluster.is_live(member).then(|| Standing {
            is_avoided: avoided.contains(&member),
            is_remote: member != cluster.me(),
            distance,
        })
    };

    let owners_of = |partition| cluster.owners_of(PartitionId(partition));
    Owners::new(partitions.map(|partition| (partition, owners_of(partition))), r, standing_of)
        .map_err(|shortage| too_few_replicas(cluster, shortage.owners, r, "owner", owners_of(shortage.partition)))
}

pub(super) fn long_bounds() -> Failure {
    Failure::new(FailureKind::TooLarge, format!("a scan's prefix and start key must each be at most {KEY_BYTES_MAX} bytes"))
}

fn avoided_by_scans(health: Health<'_>) -> BTreeSet<MemberId> {
    mutant!(ScanAsksStuckOwner, return BTreeSet::new());
    let is_avoided =
        |member: &MemberId| health.cluster.stages.of(*member).has_stepped_back() || !health.meets(*member, Criterion::Serving);
    health.cluster.members().iter().map(|known| known.member).filter(is_avoided).collect()
}
