//! Anti-entropy: compares Merkle tries between owners, fetches the differences, and seals the clock gaps of past generations.
//!
//! The unit of work is a *pull*, in which one owner updates one partition from another owner, its *partner*. A two-way exchange is
//! two independent pulls.
//!
//! | Module | Purpose |
//! |---|---|
//! | `pull` | The requesting side of a pull |
//! | `walk` | The Merkle walk, which finds the keys that differ |
//! | `responder` | The responding side: context snapshots, and responses waiting for disk reads |
//! | `context_page` | The packed pages of those snapshots |
//! | `scheduler` | Pull scheduling and results |
//! | `throttle` | Rate limiting under client load |
//! | `clock_gaps` | Clock gap sealing |
//! | `orphans` | Detection of orphaned actors |
//! | `transfer` | The pulls that a ring change requires |

#![forbid(clippy::disallowed_methods, clippy::disallowed_types)]

mod clock_gaps;
mod context_page;
mod gap_detection;
mod orphans;
mod pull;
mod pull_table;
mod responder;
mod scheduler;
mod throttle;
mod transfer;
mod walk;

pub use clock_gaps::{ClockGap, GapSealer};
pub(crate) use gap_detection::find_open_gaps;
pub use orphans::OrphanDetector;
pub use pull::{Pull, PullAction, PullMetrics, PulledItem};
pub(crate) use pull_table::Pulls;
pub use responder::PullResponder;
pub(crate) use scheduler::PullStart;
pub use scheduler::{PartnerStatus, PullResult, PullScheduler};
pub(crate) use throttle::Throttle;
pub(crate) use transfer::Transfer;

use crate::limits::{FETCH_KEYS_MAX, FETCH_RESPONSE_BYTES, WIDE_FETCH_RESPONSE_BYTES};

/// The approximate limit on the response to a fetch of this many keys (bytes).
fn response_bytes_max(keys: usize) -> usize {
    if keys > FETCH_KEYS_MAX { WIDE_FETCH_RESPONSE_BYTES } else { FETCH_RESPONSE_BYTES }
}
