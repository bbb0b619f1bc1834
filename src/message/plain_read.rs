//! A plain read as typed data.

use super::Quorum;
use crate::vclock::{MemberQuery, Path, element_text};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Members of more bytes than this are looked up in the whole value, so that the request stays far below the frame size limit.
const SAMPLE_BYTES_MAX: usize = 64 << 10;

/// A quorum read of one key. The options are those of a [`Get`](super::Get).
#[derive(Clone, PartialEq, Debug)]
pub struct PlainRead {
    pub key: Bytes,
    pub part: Part,
    pub r: Quorum,
    pub session: Bytes,
    pub last_writer_wins: bool,
    pub deadline_ms: u32,
    pub wants_context: bool,
}

/// The part of a value that is read or tested.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum Part {
    #[default]
    Whole,
    /// The subtree at a dotted path; the whole value if that is empty.
    Path(String),
    /// The whole value, except that it may omit what is not at or below these paths. It has the key's type, and the time at which
    /// all of the key has expired. It has a context only if nothing is omitted.
    Sample(Vec<Path>),
    /// A count, a page or ranks of a collection's members, or else the whole value. Only for plain reads.
    Members(MemberQuery),
    /// The key's encoded [`KeySnapshot`](super::KeySnapshot) as its value, or no value if that has more bytes. Only for plain reads.
    Snapshot { bytes_max: u32 },
}

impl PlainRead {
    /// A majority read of a whole key, resolved by last-writer-wins.
    #[inline]
    pub(crate) fn of_value(key: Bytes) -> PlainRead {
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

    /// The sample of these subtrees, or of all if their paths are too long.
    pub fn sample_at(paths: Vec<Path>) -> Part {
        let bytes: usize = paths.iter().map(|path| path.as_bytes().len()).sum();
        if bytes > SAMPLE_BYTES_MAX { Part::whole_sample() } else { Part::Sample(paths) }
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
}
