//! Tests of the local replica.

mod expiry;
mod full_disks;
mod memory;

use crate::peer::testing::*;
