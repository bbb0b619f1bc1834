//! Reads keys and commits operations, through a `Database`.
//!
//! `operation` chooses how a write is committed. Every write holds a `lock` on its key: a plain one through `update`, a transaction
//! through `Database::transact`. Only a listener with small `quorums` writes without locks. `optimistic` runs several steps on a
//! `stage`, which is a copy of their keys, and commits them as one write. In a serial database, every command runs on a `workspace`.

pub(super) mod collection;
pub(super) mod combine;
mod cursors;
pub(super) mod database;
pub(super) mod document_limits;
pub(super) mod events;
pub(super) mod listener;
pub(super) mod lock;
pub(super) mod members;
pub(super) mod objects;
mod older_proposer;
mod operation;
pub(super) mod optimistic;
pub(super) mod quorums;
pub(super) mod random;
mod replace;
pub(super) mod stage;
mod update;
pub(super) mod wait;
pub(super) mod watch;
pub(super) mod workspace;
