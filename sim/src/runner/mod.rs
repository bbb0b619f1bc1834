//! Runs seeds singly or in batches, shrinks failures and records results.

pub mod batch;
pub mod case;
pub mod coverage;
pub mod shrink;
pub mod tally;
pub mod throughput;
