//! Builds the write that delivers a hint.

use super::Delivery;
use crate::message::{Apply, DotReport, OperationId};
use crate::storage::{Store, StoreError};

/// Reads a hint for delivery. Its expired versions stay, since the owners may have extended them. Returns `None` if the hint has
/// been updated or removed since it was scheduled.
pub(crate) fn delivery_message(
    store: &mut Store,
    operation: OperationId,
    delivery: &Delivery,
) -> Result<Option<Apply>, StoreError> {
    let hint = store.hint_to_deliver(delivery.partition, &delivery.key)?;
    let Some((entry, _)) = hint.filter(|(_, lsn)| *lsn == delivery.position) else { return Ok(None) };

    // `needs_sync` makes the target sync before it acknowledges, because the ack lets this peer delete the hint.
    Ok(Some(Apply {
        operation,
        key: delivery.key.clone(),
        entry,
        report: DotReport::Nothing,
        hint_targets: Vec::new(),
        needs_sync: true,
    }))
}
