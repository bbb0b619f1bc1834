//! Fault tests against real processes. `cargo sim chaos` runs longer versions.

mod chaos;
mod partition;
mod ring_changes;
mod soak;
mod timeouts;
mod transaction_faults;

#[path = "../../tests/harness/machine.rs"]
mod machine;

use sim::chaos::program::Program;
use std::path::Path;

/// The `henge` that cargo has built for these tests, with a directory named after the current test. Waits for the test's share of
/// the machine.
fn program() -> Program {
    machine::share_a_core();

    let test = std::thread::current().name().expect("a test's thread has its name").replace("::", "-");
    let temp_root = Path::new(env!("CARGO_TARGET_TMPDIR")).join(test);
    Program::at(Path::new(env!("CARGO_BIN_EXE_henge_under_test"))).with_temp_root(&temp_root)
}
