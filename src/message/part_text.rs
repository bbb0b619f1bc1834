//! The part of a read as client frames carry it, in the text of a path. A sample or a snapshot begins with an escape that no dotted
//! path has.

use super::Part;
use crate::vclock::Selection;
use std::borrow::Cow;

const SNAPSHOT_PREFIX: &str = "\\snapshot:";

impl Part {
    #[inline]
    pub fn to_text(&self) -> Cow<'_, str> {
        match self {
            Part::Whole => "".into(),
            Part::Path(path) => path.into(),
            Part::Sample(paths) => Selection::sample_path(paths).into(),
            Part::Snapshot { bytes_max } => format!("{SNAPSHOT_PREFIX}{bytes_max}").into(),
            Part::Members(_) => unreachable!("only the Redis frontend queries members, and it sends no client frames"),
        }
    }

    /// Invalid text becomes a path, which its coordinator refuses.
    #[inline]
    pub fn from_text(text: String) -> Part {
        if text.is_empty() { Part::Whole } else { parse_other_part(&text).unwrap_or(Part::Path(text)) }
    }
}

fn parse_other_part(text: &str) -> Option<Part> {
    if let Some(bytes_max) = text.strip_prefix(SNAPSHOT_PREFIX) {
        return Some(Part::Snapshot { bytes_max: bytes_max.parse().ok()? });
    }
    Some(Part::Sample(Selection::parse_sample(text)?.ok()?.subtrees().cloned().collect()))
}
