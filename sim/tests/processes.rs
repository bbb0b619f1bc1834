//! Fault tests against real processes. `cargo sim chaos` runs longer versions.

mod chaos;
mod partition;
mod ring_changes;
mod soak;
mod timeouts;
mod transaction_faults;

use tokio::sync::Mutex;

/// Runs one cluster at a time; in parallel they would only slow each other down.
static CLUSTER_LOCK: Mutex<()> = Mutex::const_new(());
