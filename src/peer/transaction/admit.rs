//! The checks that a transaction passes at the peer that receives it, and at its proposer.

use super::in_flight::InFlight;
use crate::limits::{TRANSACTION_BYTES_MAX, TRANSACTION_OPERATIONS_MAX};
use crate::message::{Failure, FailureKind, KeyStep, TransactionRequest, is_record_key};
use crate::peer::cluster::Cluster;
use crate::peer::env::Cx;
use crate::peer::replica::Replica;
use crate::peer::request::Requests;
use crate::peer::request::admit::unconfirmed;
use crate::ring::{MemberId, PartitionId, routing_key};
use crate::storage::LookupHint;

/// Checks the limits, and that this peer is serving. Returns the transaction's partition.
pub(super) fn validate(
    cluster: &Cluster,
    replica: &Replica,
    requests: &Requests,
    in_flight: &InFlight,
    transaction: &TransactionRequest,
) -> Result<PartitionId, Failure> {
    let count = transaction.own_steps().len();
    let bytes = transaction.bytes();
    let Some((first, others)) = transaction.own_steps().split_first() else {
        return Err(Failure::new(FailureKind::BadRequest, "a transaction needs at least one operation"));
    };
    if count > TRANSACTION_OPERATIONS_MAX || bytes > TRANSACTION_BYTES_MAX {
        let limits = format!("the limits are {TRANSACTION_OPERATIONS_MAX} and {TRANSACTION_BYTES_MAX}");
        return Err(Failure::new(
            FailureKind::TooLarge,
            format!("the transaction has {count} operations and {bytes} bytes; {limits}"),
        ));
    }

    // Their size is not counted, so they must not wait for a round.
    transaction.steps.iter().try_for_each(KeyStep::check_part)?;

    let partition = requests.admit_key(cluster, replica, &first.key, LookupHint::default())?;
    let is_bulk = transaction.is_bulk_restore() || transaction.is_eviction();
    for other in others {
        let is_same_partition = requests.admit_key(cluster, replica, &other.key, LookupHint::default())? == partition;
        let is_related =
            routing_key(&other.key) == routing_key(&first.key) || is_record_key(&other.key) || is_record_key(&first.key);
        if !(is_same_partition && (is_related || is_bulk)) {
            return Err(Failure::new(
                FailureKind::BadRequest,
                "the keys of a transaction must share a hash tag, as {user:1}:a and {user:1}:b do",
            ));
        }
    }

    if transaction.mark().is_some() {
        cluster.check_copies()?;
        if count > 1 || first.conditions.len() > 1 || first.write.is_some() {
            return Err(Failure::new(FailureKind::BadRequest, "a transaction that reads a mark must do nothing else"));
        }
    }

    cluster.check_upgraded()?;
    if !cluster.topology().is_some_and(|topology| topology.config().has_amendments()) && transaction.needs_amendments() {
        return Err(Failure::needs_upgrade());
    }
    if in_flight.is_overloaded() {
        let message = format!("{} has too many transactions in flight: try again shortly", cluster.config().name);
        return Err(Failure::new(FailureKind::Overloaded, message));
    }
    Ok(partition)
}

/// Checks that this peer can propose a valid transaction. If not, another owner may.
pub(super) fn check_proposer(
    cx: &Cx<'_>,
    replica: &Replica,
    partition: PartitionId,
    transaction: &TransactionRequest,
) -> Result<(), Failure> {
    let cluster = cx.cluster;
    let store = replica.store();
    let refuse = |kind, reason: &str| Err(Failure::new(kind, format!("{} {reason}; nothing was written", cluster.config().name)));
    let is_new_key = |step: &KeyStep| step.adds_data() && store.needs_memory_for(partition, &step.key);

    if !cluster.is_confirmed() {
        Err(unconfirmed(cluster))
    } else if !cluster.is_writer(partition) {
        refuse(FailureKind::Unavailable, "does not own the key")
    } else if !replica.has_disk_space(transaction.adds_data()) {
        refuse(FailureKind::Storage, "has a full disk")
    } else if store.is_short_of_memory() && transaction.steps.iter().any(is_new_key) {
        refuse(FailureKind::OutOfMemory, "has no memory left for new keys: start it with a larger --memory, or remove keys")
    } else if store.must_catch_up(partition) && !transaction.is_read_only() {
        refuse(FailureKind::OutOfMemory, "has missed writes, and has no memory left to catch up: give it a larger --memory")
    } else if let Some(skew) = cluster.clock_skew_warning(cx.now) {
        // A round deletes the versions that its clock shows as expired.
        refuse(FailureKind::Unavailable, &format!("cannot evaluate conditions until its clock is corrected: {skew}"))
    } else if !has_quorum(cluster, partition) {
        Err(no_quorum(cluster, partition))
    } else if transaction.is_read_only() {
        Ok(())
    } else {
        cluster.check_links()
    }
}

/// True if enough replicas are reachable for a round.
pub(super) fn has_quorum(cluster: &Cluster, partition: PartitionId) -> bool {
    // Each round asks at every input.
    if cluster.are_all_live() {
        return true;
    }

    let route = cluster.route(partition);
    let has_majority = |owners: &[MemberId]| owners.iter().filter(|owner| cluster.is_live(**owner)).nth(owners.len() / 2).is_some();
    has_majority(route.owners()) && route.joint_owners().is_none_or(has_majority)
}

pub(super) fn no_quorum(cluster: &Cluster, partition: PartitionId) -> Failure {
    Failure::new(FailureKind::Unavailable, format!("{}; nothing was written", describe_missing(cluster, partition)))
}

/// Names the replicas that cannot take part in a round.
pub(super) fn describe_missing(cluster: &Cluster, partition: PartitionId) -> String {
    let describe = |member: MemberId| format!("{} is down", cluster.name_of(member));
    let missing: Vec<String> =
        cluster.route(partition).writers().filter(|member| !cluster.is_live(*member)).map(describe).collect();
    format!("a conditional operation needs a majority of the key's owners, and {}", missing.join(", "))
}
