//! Runs the commands of a connection.
//!
//! `dispatch` finds a command in the `table`, checks it and starts it, and the `queue` orders commands by their keys. `multi` and
//! `script` run commands of the same table on a copy of their keys, and `serial` on that of a whole database.

mod access;
pub(super) mod answers;
pub(super) mod dispatch;
mod monitored;
pub(super) mod multi;
pub(super) mod plain;
pub(super) mod queue;
pub(super) mod shared;
pub(super) mod turn;
mod wait;

#[cfg(test)]
mod tests;
