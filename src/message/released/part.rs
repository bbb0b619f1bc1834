//! The part of a read as the text of a path. The other parts start with an invalid escape, so a release that lacks one refuses it.

use crate::message::Part;
use crate::vclock::sorted::RankQuery;
use crate::vclock::{MemberQuery, PageRequest, Selection};

pub(super) const COUNT_PATH: &str = "\\count";
pub(super) const RANKS_PATH: &str = "\\ranks";
const SNAPSHOT_PATH: &str = "\\snapshot";

impl Part {
    #[inline]
    pub fn to_text(&self) -> String {
        match self {
            Part::Whole => String::new(),
            Part::Path(path) => path.clone(),
            Part::Sample(paths) => Selection::sample_path(paths),
            Part::Members(MemberQuery::Page(page)) => page.to_path(),
            Part::Members(MemberQuery::Ranks(query)) => query.to_path(),
            Part::Snapshot { bytes_max } => format!("{SNAPSHOT_PATH}:{bytes_max}"),
        }
    }

    /// Invalid text becomes a path, which its coordinator refuses.
    #[inline]
    pub fn from_text(text: String) -> Part {
        if text.is_empty() { Part::Whole } else { parse_other_part(&text).unwrap_or(Part::Path(text)) }
    }
}

fn parse_other_part(text: &str) -> Option<Part> {
    if let Some(bytes_max) = argument_of(SNAPSHOT_PATH, text) {
        return Some(Part::Snapshot { bytes_max: bytes_max.parse().ok()? });
    }
    if let Some(page) = PageRequest::parse(text) {
        return Some(Part::Members(MemberQuery::Page(page)));
    }
    if let Some(query) = RankQuery::parse(text) {
        return Some(Part::Members(MemberQuery::Ranks(Box::new(query))));
    }
    Some(Part::Sample(Selection::parse_sample(text)?.ok()?.subtrees().cloned().collect()))
}

fn argument_of<'a>(name: &str, text: &'a str) -> Option<&'a str> {
    text.strip_prefix(name)?.strip_prefix(':')
}

impl PageRequest {
    /// The `path` of a [`Get`](crate::message::Get) that asks for the cardinality with this page.
    pub(crate) fn to_path(self) -> String {
        format!("{COUNT_PATH}:{}:{}", self.from, self.members)
    }

    /// The inverse of [`PageRequest::to_path`]. `None` for any other text.
    pub fn parse(path: &str) -> Option<PageRequest> {
        let (from, members) = argument_of(COUNT_PATH, path)?.split_once(':')?;
        Some(PageRequest { from: from.parse().ok()?, members: members.parse().ok()? })
    }
}

impl RankQuery {
    /// The `path` of a [`Get`](crate::message::Get) with this query.
    pub fn to_path(&self) -> String {
        format!("{RANKS_PATH}:{}", serde_json::to_string(self).expect("a query serializes"))
    }

    /// The inverse of [`RankQuery::to_path`]. `None` for any other text.
    pub fn parse(path: &str) -> Option<RankQuery> {
        serde_json::from_str(argument_of(RANKS_PATH, path)?).ok()
    }
}
