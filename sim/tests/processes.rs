//! Real processes in trouble, with every `cargo test`; `cargo sim chaos` has more of it.

mod chaos;
mod halves;

use tokio::sync::Mutex;

/// One cluster at a time: they would only wait for each other.
static ALONE: Mutex<()> = Mutex::const_new(());
mod soak;
