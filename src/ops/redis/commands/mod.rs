//! One function for each command, which either parses its arguments into an `Operation` or is given a `Database`.
//!
//! They reach the keys in no other way, so the same ones run alone, under a WATCH, in a block and in a script. `CONTRIBUTING.md`
//! shows how to add one. A command that only serial databases have is given their `Workspace` instead.

pub(super) mod algebra;
pub(super) mod atomic;
pub(super) mod bitfield;
pub(super) mod bits;
pub(super) mod channels;
pub(super) mod counters;
pub(super) mod expiry;
mod failures;
pub(super) mod flush;
pub(super) mod hashes;
pub(super) mod hyperloglog;
pub(super) mod json;
pub(super) mod keys;
pub(super) mod lists;
mod member_scan;
pub(super) mod patch;
pub(super) mod payloads;
pub(super) mod pop_arguments;
pub(super) mod random;
pub(super) mod rename;
pub(super) mod scan;
pub(super) mod sets;
pub(super) mod sorted_sets;
pub(super) mod streams;
mod string_options;
pub(super) mod strings;
mod take;
mod whole_reads;
