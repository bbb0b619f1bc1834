//! The chaos harness: real `henge` processes and the real client, checked by the simulator's oracles.
//!
//! | module | purpose |
//! |---|---|
//! | `proxy` | TCP proxy in front of each peer; cuts and delays directed links at run time |
//! | `namespaces` | network namespaces with a router that drops packets on cut links |
//! | `program`, `process`, `temp_dir` | the binary under test, its child processes and their directories |
//! | `cluster` | starts, kills and pauses peers; assigns ports |
//! | `recorder` | client that records the history for the oracles |
//! | `checker` | checks the history and the final state after healing |
//! | `keeper` | process that holds a namespace open |
//! | `disks`, `capabilities` | power-loss and disk-full faults; host capability probes |
//! | `nemesis` | nemesis run: rounds of workload, faults, healing and checking |
//! | `ring` | ring changes under faults |
//! | `transactions` | transactions under faults and ring changes, checked for linearizability |
//! | `applications` | typical uses of RESP, HTTP and S3 under faults and ring changes |
//! | `soak` | sustained load with rolling restarts, checked for resource leaks |
//! | `partition` | network partition scenario with writes on both sides |
//! | `partition_plan` | partition shapes and per-key operations for `partition` |

pub mod applications;
pub mod capabilities;
pub mod checker;
pub mod cluster;
pub mod counter;
pub mod disks;
mod keeper;
pub mod namespaces;
pub mod nemesis;
pub mod partition;
pub mod partition_plan;
mod process;
pub mod program;
pub mod proxy;
pub mod recorder;
pub mod ring;
pub mod soak;
mod temp_dir;
pub mod transactions;

use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Timeout for conditions that must eventually hold. Long enough to catch only hangs, even on a slow host.
const WAIT_TIMEOUT: Duration = Duration::from_secs(240);
/// Polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Polls `poll` until it returns a value.
///
/// # Errors
/// The wait times out. `condition` names the condition in the message.
async fn wait_until<T>(condition: &str, mut poll: impl AsyncFnMut() -> Option<T>) -> Result<T, String> {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        if let Some(found) = poll().await {
            return Ok(found);
        }
        if Instant::now() >= deadline {
            return Err(format!("timed out after {} s waiting for {condition}", WAIT_TIMEOUT.as_secs()));
        }
        sleep(POLL_INTERVAL).await;
    }
}
