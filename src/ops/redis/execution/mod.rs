//! Reads keys and commits operations, through a `Database`.
//!
//! `operation` chooses how a write is committed. Every write holds a `lock` on its key: a plain one through `update`, a transaction
//! through `Database::transact`. Only a listener with small `quorums` writes without locks. `optimistic` runs several steps on a
//! `staging` area, which is a copy of their keys, and commits them as one write. In a serial database, every command runs on a
//! `workspace`.
//!
//! Commands do not know which port they serve. Where the ports differ, a method of `Database` or `Collection` has both forms, in a
//! file named after its subject, such as `strings`, `sorted_sets`, `rename` or `scan`.

mod batch_reads;
pub(super) mod channels;
pub(super) mod collection;
pub(super) mod combine;
mod cursors;
pub(super) mod database;
pub(super) mod digests;
pub(super) mod document_limits;
pub(super) mod documents;
pub(super) mod events;
mod expiry;
pub(super) mod failures;
pub(super) mod flush;
pub(super) mod formed_keys;
pub(super) mod keys;
mod large_removal;
pub(super) mod listener;
pub(super) mod lock;
pub(super) mod members;
pub(super) mod objects;
pub(super) mod operands;
mod operation;
pub(super) mod optimistic;
pub(super) mod quorums;
pub(super) mod random;
mod rename;
mod replace;
mod restore_fields;
pub(super) mod scan;
pub(super) mod scratch;
pub(super) mod sets;
pub(super) mod sorted_sets;
pub(super) mod staging;
pub(super) mod strings;
mod take;
pub(super) mod tracked_reads;
mod update;
pub(super) mod values;
pub(super) mod wait;
pub(super) mod watch;
pub(super) mod workspace;
