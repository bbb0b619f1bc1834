//! The kinds of read. On the wire they all share [`Get`], whose path tells them apart.

use crate::message::Get;
use crate::vclock::{PageRequest, Path, PathError, Selection};
use std::sync::Arc;

/// The kind of result that a read returns.
#[derive(Clone, Debug)]
pub(in crate::peer) enum ReadMode {
    /// The value at the read's path.
    Value,
    /// The whole value, except that the members of a collection outside this selection may be omitted.
    Sample(Arc<Selection>),
    /// The cardinality of a collection and a page of its members, or else the whole value. `attempts` have failed so far.
    Cardinality { page: PageRequest, attempts: u8 },
    /// The key's encoded snapshot, or no value if that has more bytes.
    Snapshot { bytes_max: u32 },
}

impl ReadMode {
    /// The mode of a request, and the path to read.
    #[inline]
    pub fn decode(get: &Get) -> Result<(ReadMode, Path), PathError> {
        if get.path.is_empty() {
            return Ok((ReadMode::Value, Path::ROOT));
        }
        if let Some(bytes_max) = get.snapshot_bytes_max() {
            return Ok((ReadMode::Snapshot { bytes_max }, Path::ROOT));
        }
        if let Some(page) = PageRequest::parse(&get.path) {
            return Ok((ReadMode::Cardinality { page, attempts: 0 }, Path::ROOT));
        }
        let (path, sample) = Selection::parse_path(&get.path)?;
        Ok((sample.map_or(ReadMode::Value, |sample| ReadMode::Sample(Arc::new(sample))), path))
    }
}
