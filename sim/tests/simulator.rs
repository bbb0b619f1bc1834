//! In-process tests: the simulator, its oracles, the simulated disk and the decoders.

mod bad_histories;
mod crash_exhaustion;
mod directed;
mod fuzz;
mod gossip;
mod log;
mod model;
mod seeds;
mod shrink;

#[path = "../../tests/harness/long.rs"]
mod long;
