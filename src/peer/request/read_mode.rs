//! The kinds of read.

use crate::message::Part;
use crate::vclock::{MemberQuery, Path, PathError, Selection};
use std::sync::Arc;

/// The kind of result that a read returns.
#[derive(Clone, Debug)]
pub(in crate::peer) enum ReadMode {
    /// The value at the read's path.
    Value,
    /// The whole value, except that the members of a collection outside these paths may be omitted.
    Sample(Vec<Path>),
    /// The versions on which a write of this peer depends. It has no reply.
    Prior(Arc<Selection>),
    /// A count, a page or ranks of a collection's members, or else the whole value. `attempts` have failed so far.
    Cardinality { query: MemberQuery, attempts: u8 },
    /// The key's encoded snapshot, or no value if that has more bytes.
    Snapshot { bytes_max: u32 },
}

impl ReadMode {
    /// The mode of a read, and the path to read.
    #[inline(always)]
    pub fn of(part: Part) -> Result<(ReadMode, Path), PathError> {
        let mode = match part {
            Part::Whole => ReadMode::Value,
            Part::Sample(paths) => ReadMode::Sample(paths),
            Part::Members(query) => ReadMode::querying(query),
            Part::Snapshot { bytes_max } => ReadMode::Snapshot { bytes_max },
            Part::Path(text) => return Ok((ReadMode::Value, Path::parse(&text)?)),
        };
        Ok((mode, Path::ROOT))
    }

    pub fn querying(query: MemberQuery) -> ReadMode {
        ReadMode::Cardinality { query, attempts: 0 }
    }
}
