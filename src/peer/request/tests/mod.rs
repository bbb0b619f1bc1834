//! Tests of request coordination.

mod arrays;
mod cardinality;
mod collections;
mod counters;
mod deadlines;
mod digest_reads;
mod distance;
mod expired;
mod fallback_reads;
mod overload;
mod reads;
mod scans;
mod sets;
mod types;
mod values;
mod why;
mod writes;

use crate::peer::testing::*;
