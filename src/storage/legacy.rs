//! The marks of earlier formats, which this release reads too. `spec/storage-format.md` describes each format.

/// The record kinds of the ring state in formats 2 to 5, in format 6, and in format 7. Their bodies are those of format 8.
pub(super) const RING_STATE_KINDS: [u8; 3] = [16, 20, 21];

/// The versions of checkpoint files before format 9. Each can hold a subset of its blocks and records. Format 4 changed only the
/// log.
pub(super) const CHECKPOINT_VERSIONS: [u32; 7] = [1, 2, 3, 5, 6, 7, 8];
