//! Replica repair: hinted handoff, anti-entropy, clock-gap sealing, and recovery from corruption and data loss.

mod clock_gaps;
mod completeness;
pub(super) mod corruption;
pub(super) mod exchange;
mod handoff;
pub(super) mod losses;
#[cfg(test)]
mod tests;
