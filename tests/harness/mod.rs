//! Runs real `henge` peers on loopback ports, with data directories under `target/tmp`.
//!
//! Every wait polls a condition until [`TIMEOUT`] expires. Processes are killed on drop, including during a panic, and peers exit
//! on their own if the test process dies.
#![allow(dead_code, unused_imports, reason = "each test uses a part of it")]

#[cfg(target_os = "linux")]
pub mod budget;
#[cfg(target_os = "linux")]
pub mod cgroup;
pub mod cluster;
pub mod console;
pub mod fixture;
pub mod folder;
pub mod http;
mod http_message;
mod long;
pub mod machine;
pub mod peer;
mod port_range;
mod ports;
pub mod process;
pub mod pytest;
pub mod relay;
pub mod s3;
mod s3_signature;
pub mod sentinel;
pub mod stalls;
pub mod tools;
pub mod values;

pub use cluster::Cluster;
pub use folder::Folder;
pub use long::{is_long, sized};
pub use peer::{Frontend, Peer};
pub use ports::{free_address, free_base_port, free_ports};
pub use process::{Process, henge};
pub use values::{bytes, conflict, get, json, put, read, read_all, value, write};

use henge::client::Client;
use henge::message::Failure;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Timeout for any wait; ample even on a loaded machine.
pub const TIMEOUT: Duration = Duration::from_secs(60);
/// Polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Calls `poll` until it returns a value.
///
/// # Panics
/// On timeout. The message names `condition`.
pub async fn until<T>(condition: &str, poll: impl AsyncFnMut() -> Option<T>) -> T {
    until_within(TIMEOUT, condition, poll).await
}

/// Like [`until`], for work that may take longer.
pub async fn until_within<T>(limit: Duration, condition: &str, mut poll: impl AsyncFnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + limit;
    loop {
        if let Some(found) = poll().await {
            return found;
        }
        assert!(Instant::now() < deadline, "timed out after {} s waiting for: {condition}", limit.as_secs());
        sleep(POLL_INTERVAL).await;
    }
}

/// Connects a client. Panics if no peer responds.
pub async fn connect(addresses: &[String]) -> Client {
    Client::connect(addresses, henge::client::Options::default()).await.expect("a peer answers")
}

/// Unwraps an expected failure.
#[track_caller]
pub fn failed<T: std::fmt::Debug>(result: Result<T, Failure>) -> Failure {
    result.expect_err("the request should fail")
}

/// Asserts that `text` contains all of `parts`.
#[track_caller]
pub fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} not found in {text:?}");
    }
}
