//! Names that may be secrets, as a log shows them. The key of a session is often its cookie, and more people read logs than data.

use std::fmt;
use twox_hash::XxHash3_64;

/// A name of up to this length is too short for a random id with a prefix, and is shown whole.
const WHOLE_BYTES_MAX: usize = 12;
const SHOWN_BYTES_MAX: usize = 16;

/// Displays at most the first half of a name, and a hash that tells it from others with that beginning. The hash has only 16 bits,
/// so that it cannot confirm a guess of the rest.
pub(crate) struct Redacted<'a>(pub &'a [u8]);

impl fmt::Display for Redacted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Redacted(name) = self;
        if name.len() <= WHOLE_BYTES_MAX {
            return name.escape_ascii().fmt(f);
        }

        let shown = &name[..SHOWN_BYTES_MAX.min(name.len() / 2)];
        write!(f, "{}...{:04x}", shown.escape_ascii(), XxHash3_64::oneshot(name) as u16)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(name: &str) -> String {
        Redacted(name.as_bytes()).to_string()
    }

    #[test]
    fn a_short_name_is_whole_and_escaped() {
        assert_eq!(["cart:ada", "k\n"].map(shown), ["cart:ada", "k\\n"]);
    }

    #[test]
    fn a_long_name_keeps_at_most_its_first_half() {
        for (name, beginning) in [("sess:0123456789abcdef", "sess:01234"), (&"k".repeat(4_096), &"k".repeat(16))] {
            let text = shown(name);
            let (start, hash) = text.split_once("...").unwrap();
            assert_eq!((start, hash.len()), (beginning, 4));
        }
        assert_ne!(shown("sess:0123456789abcdef"), shown("sess:0123456789abcdee"));
    }
}
