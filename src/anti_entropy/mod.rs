//! Anti-entropy: compares Merkle tries between owners, fetches the differences, and seals the clock gaps of past generations.
//!
//! The unit of work is a *pull*, in which one owner updates one partition from another owner, its *partner*. A two-way exchange is
//! two independent pulls.
//!
//! | Module | Purpose |
//! |---|---|
//! | `pull` | The requesting side of a pull |
//! | `walk` | The Merkle walk, which finds the keys that differ |
//! | `serve` | The responding side: context snapshots, and responses waiting for disk reads |
//! | `rounds` | Pull scheduling and results |
//! | `throttle` | Rate limiting under client load |
//! | `closing` | Clock gap sealing |
//! | `strangers` | Detection of orphaned actors |

#![forbid(clippy::disallowed_methods, clippy::disallowed_types)]

mod closing;

pub use closing::{Closing, Gap};
mod pull;
mod rounds;
mod serve;
mod strangers;
mod throttle;
mod walk;

pub use pull::{Figures, Next, Pull, Taking};
pub use rounds::{Ended, Pairing, Rounds};
pub use serve::Serving;
pub use strangers::Strangers;
pub(crate) use throttle::Throttle;

mod gap_detection;
mod pull_table;
pub(crate) use gap_detection::find_open_gaps;
pub(crate) use pull_table::Pulls;
