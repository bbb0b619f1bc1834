//! Runs real `henge` peers on loopback ports, with data directories under `target/tmp`.
//!
//! Every wait polls a condition until [`PATIENCE`] expires. Processes are killed on drop, including during a panic, and peers exit
//! on their own if the test process dies.
#![allow(dead_code, unused_imports, reason = "each test uses a part of it")]

pub mod folder;
pub mod peer;
pub mod process;
pub mod tools;
pub mod values;

pub use folder::{Folder, free_base_port, free_ports};
pub use peer::{Cluster, Peer};
pub use process::{Process, henge};
pub use values::{bytes, conflict, get, json, put, read, read_all, value, write};

use henge::client::Client;
use henge::message::Failure;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Timeout for any wait; ample even on a loaded machine.
pub const PATIENCE: Duration = Duration::from_secs(60);
/// Polling interval.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// Polls `look` until it returns a value.
///
/// # Panics
/// On timeout. `what` names the condition in the message.
pub async fn until<T>(what: &str, mut look: impl AsyncFnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        if let Some(found) = look().await {
            return found;
        }
        assert!(Instant::now() < deadline, "after {} s still missing: {what}", PATIENCE.as_secs());
        sleep(LOOK_EVERY).await;
    }
}

/// Connects a client. Panics if no peer responds.
pub async fn connect(addresses: &[String]) -> Client {
    Client::connect(addresses, henge::client::Options::default()).await.expect("a peer answers")
}

/// Unwraps an expected failure.
#[track_caller]
pub fn failed<T: std::fmt::Debug>(result: Result<T, Failure>) -> Failure {
    result.expect_err("this had to fail")
}

/// Asserts that `text` contains all of `parts`.
#[track_caller]
pub fn says(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not said in {text:?}");
    }
}
