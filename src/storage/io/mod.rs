//! The disk interface and byte-level helpers.

pub(super) mod disk;
pub(super) mod quarantine;
pub(super) mod varint;
pub(super) mod window;
