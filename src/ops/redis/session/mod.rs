//! Runs the commands of a connection.
//!
//! `dispatch` finds a command in the `table`, checks it and starts it, and the `queue` orders commands by their keys. `multi` runs blocks
//! and `scripts` on a copy of their keys. On the serial port, all of them go to a sequencer instead.

mod access;
pub(super) mod answers;
pub(super) mod dispatch;
pub(super) mod key_access;
mod libraries;
mod monitored;
mod multi;
pub(super) mod plain;
pub(super) mod queue;
mod scripts;
pub(super) mod shared;
mod tracking;
pub(super) mod turn;
mod wait;

#[cfg(test)]
mod tests;
