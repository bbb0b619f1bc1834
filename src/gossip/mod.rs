//! Failure detection and dissemination of member records: SWIM (Das, Gupta, Motivala, DSN 2002) with Lifeguard's local health
//! awareness (Dadgar, Phillips, Currey, 2017).
//!
//! [`Swim`] is a state machine that consumes time, link changes and messages, and produces messages and [`Event`]s. Each period it
//! probes one member, in randomized round-robin order. If both the direct and the indirect probes fail, it broadcasts a suspicion.
//! The suspect refutes it by raising its incarnation, or is declared dead after a timeout. A dead member remains a member, and is
//! alive again as soon as it responds.
//!
//! Updates merge in any order ([`View`]). A member's record is written only by that member and advances monotonically. Of two
//! claims about a member the newer wins, and on a tie the worse state. Broadcasts (`MemberUpdate`) are piggybacked on probes and
//! acks, and briefly sent in dedicated messages too. Each probe carries a digest of the view, so a peer that missed a broadcast can
//! catch up.

#![forbid(clippy::disallowed_methods, clippy::disallowed_types)]

mod broadcast;
mod clock_skew;
mod config;
mod health;
mod probe;
mod probe_order;
mod suspicion;
mod swim;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod view;

pub use config::GossipConfig;
pub use swim::{ClockReading, Event, GossipOutput, Swim};
pub use view::{MemberState, View};
