//! The storage formats that a directory enters before it stores values that older releases would misread.

use crate::consensus::PROTOCOL_APPENDS;
use crate::membership::RingConfig;

/// The values that a directory may hold. The kind of its ring state record names the format, so an older release refuses it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub(in crate::storage) enum Format {
    /// Formats 1 to 6, which follow from the records themselves.
    #[default]
    Base,
    /// Format 7: entries may have lives and deadlines.
    Lives,
    /// Format 8: registers may have the heads of journals, and the only copies of acknowledged entries.
    Heads,
}

impl Format {
    /// The oldest format for a member of this configuration.
    pub fn required_by(config: &RingConfig) -> Format {
        if config.protocol >= PROTOCOL_APPENDS {
            Format::Heads
        } else if config.has_lives() {
            Format::Lives
        } else {
            Format::Base
        }
    }
}
