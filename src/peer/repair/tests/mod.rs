//! Tests of replica repair.

mod clock_gaps;
mod corrupt_hints;
mod corruption;
mod exchange;
mod handoff;
mod lost_writes;

use crate::peer::testing::*;
