//! Builds the write that delivers a hint.

use super::{Delivery, without_expired};
use crate::message::{Apply, DotReport, OperationId};
use crate::storage::{Store, StoreError};

/// Reads a hint for delivery, without the versions that have expired by `wall_ms`, if given. Returns `None` if the hint has been
/// updated or removed since it was scheduled.
pub(crate) fn delivery_message(
    store: &mut Store,
    operation: OperationId,
    delivery: &Delivery,
    wall_ms: Option<u64>,
) -> Result<Option<Apply>, StoreError> {
    let hint = store.hint_to_deliver(delivery.partition, &delivery.key)?;
    let Some((entry, _)) = hint.filter(|(_, lsn)| *lsn == delivery.position) else { return Ok(None) };

    let entry = wall_ms.and_then(|wall_ms| without_expired(&entry, wall_ms)).unwrap_or(entry);
    // `relief` makes the target sync before it acknowledges, because the ack lets this peer delete the hint.
    Ok(Some(Apply { operation, key: delivery.key.clone(), entry, naming: DotReport::Nothing, owed: Vec::new(), relief: true }))
}
