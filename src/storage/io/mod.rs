//! The disk interface and byte-level helpers.

pub(super) mod disk;
pub(super) mod fields;
pub(super) mod quarantine;
pub(super) mod window;
