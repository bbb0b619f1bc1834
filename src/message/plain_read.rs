//! A plain read as typed data, and its encoding as a [`Get`].

use super::{Get, KeyOperation, Quorum, Request};
use crate::vclock::sorted::RankQuery;
use crate::vclock::{PageRequest, Path, Selection, element_text};
use bytes::Bytes;

/// Members of more bytes than this are looked up in the whole value, so that the request stays far below the frame size limit.
const SAMPLE_BYTES_MAX: usize = 64 << 10;

/// A quorum read of one key. The options are those of a [`Get`].
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct PlainRead {
    pub key: Bytes,
    pub part: Part,
    pub r: Quorum,
    pub session: Bytes,
    pub last_writer_wins: bool,
    pub deadline_ms: u32,
    pub wants_context: bool,
}

/// The part of a value that is read or tested.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) enum Part {
    #[default]
    Whole,
    /// The subtree at a dotted path; the whole value if that is empty.
    Path(String),
    /// The whole value, except that it may omit what is not at or below these paths. It has the key's type, and the time at which
    /// all of the key has expired. It has a context only if nothing is omitted.
    Sample(Vec<Path>),
    /// A sample with a page of members and a [cardinality](super::Found::cardinality), or else the whole value. Only for plain
    /// reads.
    Cardinality(PageRequest),
    /// The same, with [ranks](super::Found::ranks) of a sorted set.
    Ranks(Box<RankQuery>),
}

impl PlainRead {
    /// A majority read of a whole key, resolved by last-writer-wins.
    #[inline]
    pub fn of_value(key: Bytes) -> PlainRead {
        let session = Bytes::new();
        PlainRead {
            key,
            part: Part::Whole,
            r: Quorum::Default,
            session,
            last_writer_wins: true,
            deadline_ms: 0,
            wants_context: false,
        }
    }

    /// The text of the path is left for the coordinator to parse, which may be of a later release.
    #[inline]
    pub fn decode(get: Get) -> PlainRead {
        let Get { key, path, r, session, last_writer_wins, deadline_ms, wants_context } = get;
        let part = if path.is_empty() { Part::Whole } else { Part::Path(path) };
        PlainRead { key, part, r, session, last_writer_wins, deadline_ms, wants_context }
    }

    #[inline]
    pub fn encode(self) -> Request {
        let PlainRead { key, part, r, session, last_writer_wins, deadline_ms, wants_context } = self;
        Request::Get(Get { key, path: part.to_wire(), r, session, last_writer_wins, deadline_ms, wants_context })
    }
}

impl Part {
    /// A sample that shows only the key's type and expiry.
    pub const SUMMARY: Part = Part::Sample(Vec::new());

    /// The sample of these members, or of all if they are too many.
    pub fn sample_of<'a>(members: impl IntoIterator<Item = &'a Bytes, IntoIter: Clone>) -> Part {
        let members = members.into_iter();
        if Part::sample_capacity(members.clone()) < members.clone().count() {
            return Part::whole_sample();
        }

        // A name that is not a valid path cannot be a member of any value.
        Part::Sample(members.filter_map(|member| Path::ROOT.push(&element_text(member)).ok()).collect())
    }

    /// How many of these members, from the first, fit one sample.
    pub fn sample_capacity<'a>(members: impl Iterator<Item = &'a Bytes>) -> usize {
        let mut bytes = 0;
        let fitting = members.take_while(|member| {
            bytes += member.len() + 1;
            bytes <= SAMPLE_BYTES_MAX
        });
        fitting.count()
    }

    /// The sample of every member.
    pub fn whole_sample() -> Part {
        Part::Sample(vec![Path::ROOT])
    }

    /// A step of a transaction that tests and returns this part of a key.
    pub fn of(&self, key: &Bytes) -> KeyOperation {
        KeyOperation::new(key.clone()).at(self.to_wire())
    }

    /// The protocol has one text field for paths and samples.
    #[inline]
    pub fn to_wire(&self) -> String {
        match self {
            Part::Whole => String::new(),
            Part::Path(path) => path.clone(),
            Part::Sample(paths) => Selection::sample_path(paths),
            Part::Cardinality(page) => page.to_path(),
            Part::Ranks(query) => query.to_path(),
        }
    }
}
