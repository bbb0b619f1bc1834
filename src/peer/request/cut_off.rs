//! Owners that this peer reaches, but that lack links to the other owners.
//!
//! Such an owner fills its quorums with fallback nodes, so it returns stale values, and its writes miss the next majority read. A
//! peer that has forwarded a request recognizes this in the response. It then repeats a read as its coordinator, and sends later
//! writes to another owner. Reads still go to that owner, and so show whether it remains cut off.

use super::Requests;
use super::operation::{Machine, send_reply};
use crate::broken::mutant;
use crate::message::{FailureKind, Lsn, OperationId, Reply, Request};
use crate::peer::env::Cx;
use crate::peer::replica::Replica;
use crate::ring::MemberId;
use crate::storage::LookupHint;

impl Requests {
    /// Checks an owner's response to a forwarded write for hints to owners that this peer reaches.
    pub(super) fn check_forwarded_write(&self, cx: &mut Cx<'_>, owner: MemberId, reply: &Reply) {
        if let Reply::Written(receipt) = reply
            && receipt.stood_in.iter().flat_map(|fallback| &fallback.hint_targets).any(|target| cx.cluster.is_live(*target))
        {
            cx.reports.record_cut_off(owner, cx.now.monotonic_ms);
        }
    }

    /// Takes over a forwarded read that ended without R owners, if this peer reaches R. Returns true if it did.
    pub(super) fn take_over_read(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &mut Replica,
        id: OperationId,
        owner: MemberId,
        reply: &Reply,
    ) -> bool {
        mutant!(SloppyReadKept, return false);
        // A wrong clock is the last resort. Without it, no key could be read once the clocks of all its owners have jumped.
        let lacked_owners = match reply {
            Reply::Found(found) => found.stood_in > 0 && !cx.cluster.has_wrong_clock(),
            Reply::Failed(failure) => failure.kind == FailureKind::Unavailable,
            _ => false,
        };
        if !lacked_owners {
            return false;
        }

        let Some(operation) = self.operations.get(&id) else { return false };
        let Machine::Forward(forwarding) = &operation.machine else { return false };
        let Some(Request::Read(read)) = forwarding.request() else { return false };

        let partition = cx.cluster.partition_of(&read.key);
        let owners = cx.cluster.owners_of(partition);
        let may_coordinate = cx.cluster.is_confirmed() && !cx.cluster.is_departing() && cx.now.monotonic_ms < operation.deadline_ms;
        if !may_coordinate || cx.cluster.count_live(owners) < read.r.capped_size(owners.len()) {
            return false;
        }

        let read = read.clone();
        let to = operation.to;
        let deadline_ms = operation.deadline_ms;
        self.operations.remove(&id);
        if matches!(reply, Reply::Found(_)) {
            cx.reports.record_cut_off(owner, cx.now.monotonic_ms);
        }

        match super::admit::read_params(cx, to, read, partition, deadline_ms) {
            Ok(params) => self.read(cx, replica, params, LookupHint::default()),
            Err(rejection) => send_reply(cx, to, rejection.into(), Lsn(0)),
        }
        true
    }
}
