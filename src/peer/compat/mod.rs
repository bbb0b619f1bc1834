//! Released names and entry points, kept for source compatibility.

mod step;
#[cfg(test)]
mod tests;

pub(super) use step::Untaken;
pub use step::{Input, Output, RingOutput, TransactionOutput};
