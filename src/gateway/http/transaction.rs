//! Conditional writes and linearizable reads, which run as transactions.

use super::conditional::precondition_failed;
use super::problem::{Kind, Problem};
use super::state::{AppState, unexpected_reply};
use crate::message::{Condition, KeyOperation, KeyResult, Quorum, Transaction};

/// Rejects options that a transaction cannot honour. `parameter` is the quorum's name in the query string.
pub(super) fn check_options(parameter: &str, quorum: Quorum, context: &[u8]) -> Result<(), Problem> {
    const SUBJECT: &str = "conditional writes and linearizable reads";
    if !matches!(quorum, Quorum::Default | Quorum::Exactly(1)) {
        let detail = format!("{SUBJECT} always use a majority of the owners");
        return Err(Problem::new(Kind::BadQuery, detail).next(format!("omit {parameter}")));
    }
    if !context.is_empty() {
        let detail = format!("{SUBJECT} act on the current value, and take no context");
        return Err(Problem::new(Kind::BadContext, detail).next("omit the Henge-Context header"));
    }
    Ok(())
}

/// Runs one operation, and returns its result and fencing token. A false condition of the operation is a 412. `guard` is a further
/// condition that the client did not send, so a false one is a 409.
pub(super) async fn run(
    state: &AppState,
    mut operation: KeyOperation,
    guard: Option<Condition>,
    deadline_ms: u32,
) -> Result<(KeyResult, u64), Problem> {
    let preconditions = operation.conditions.len();
    operation.conditions.extend(guard);
    let mut outcome = state.transact(Transaction { operations: vec![operation], deadline_ms }).await?;
    let result = outcome.results.pop().ok_or_else(unexpected_reply)?;
    match outcome.failed_condition {
        None => Ok((result, outcome.fencing_token)),
        Some(index) if (index as usize) < preconditions => Err(precondition_failed(result.previous_etag)),
        Some(_) => Err(Problem::new(Kind::TooManySiblings, "the value changed during the request; nothing was written")
            .next("send the request again")),
    }
}
