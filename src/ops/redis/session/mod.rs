//! Runs the commands of a connection.
//!
//! `dispatch` finds a command in the `table`, checks it and starts it, and the `queue` orders commands by their keys. `multi` and
//! `script` run commands of the same table on a copy of their keys, and `serial` on that of a whole database.

mod access;
pub(super) mod answers;
pub(super) mod command;
pub(super) mod dispatch;
#[cfg(test)]
mod manual;
mod monitored;
mod multi;
pub(super) mod plain;
mod property;
pub(super) mod queue;
pub mod script;
mod select;
pub(super) mod serial;
pub(super) mod shared;
mod table;
pub(super) mod turn;
mod wait;

#[cfg(test)]
mod tests;
