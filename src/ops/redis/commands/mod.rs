//! One function for each command, which either parses its arguments into an `Operation` or is given a `Database`.
//!
//! A function reaches the keys in no other way, so it runs unchanged on both ports: alone, under a WATCH, in a block and in a
//! script. A command that only the serial port has is given a `Workspace` instead. `CONTRIBUTING.md` shows how to add a command.

pub(super) mod algebra;
pub(super) mod atomic;
pub(super) mod bitfield;
pub(super) mod bits;
pub(super) mod channels;
pub(super) mod counters;
pub(super) mod expiry;
pub(super) mod field_expiry;
pub(super) mod flush;
pub(super) mod geo;
pub(super) mod hashes;
pub(super) mod hyperloglog;
pub(super) mod json;
pub(super) mod keys;
pub(super) mod lists;
mod member_scan;
pub(super) mod object;
pub(super) mod payloads;
pub(super) mod pop_arguments;
pub(super) mod random;
pub(super) mod rename;
pub(super) mod scan;
pub(super) mod sets;
pub(super) mod sort;
pub(super) mod sorted_sets;
pub(super) mod streams;
mod string_options;
pub(super) mod strings;
pub(super) mod subsequence;
pub(super) mod version;
mod whole_reads;
