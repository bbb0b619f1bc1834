//! The kinds of read. On the wire they all share [`Get`], whose path tells them apart.

use crate::message::{Get, Part};
use crate::vclock::sorted::RankQuery;
use crate::vclock::{MemberQuery, PageRequest, Path, PathError, Selection};
use std::sync::Arc;

/// The kind of result that a read returns.
#[derive(Clone, Debug)]
pub(in crate::peer) enum ReadMode {
    /// The value at the read's path.
    Value,
    /// The whole value, except that the members of a collection outside this selection may be omitted.
    Sample(Arc<Selection>),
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
            Part::Sample(paths) => ReadMode::Sample(Arc::new(Selection::sample(paths.into_iter().collect()))),
            Part::Cardinality(page) => ReadMode::querying(MemberQuery::Page(page)),
            Part::Ranks(query) => ReadMode::querying(MemberQuery::Ranks(query)),
            Part::Path(text) => return ReadMode::parse(&text),
        };
        Ok((mode, Path::ROOT))
    }

    pub fn querying(query: MemberQuery) -> ReadMode {
        ReadMode::Cardinality { query, attempts: 0 }
    }

    fn parse(text: &str) -> Result<(ReadMode, Path), PathError> {
        if let Some(bytes_max) = Get::parse_snapshot_path(text) {
            return Ok((ReadMode::Snapshot { bytes_max }, Path::ROOT));
        }
        if let Some(page) = PageRequest::parse(text) {
            return Ok((ReadMode::querying(MemberQuery::Page(page)), Path::ROOT));
        }
        if let Some(query) = RankQuery::parse(text) {
            return Ok((ReadMode::querying(MemberQuery::Ranks(Box::new(query))), Path::ROOT));
        }

        let (path, sample) = Selection::parse_path(text)?;
        Ok((sample.map_or(ReadMode::Value, |sample| ReadMode::Sample(Arc::new(sample))), path))
    }
}
