//! The changes of `POST /doc`, which an operation of `/transact` takes too: to counters, sets and arrays.

use super::batch_body::{Entries, bad_body, parse_bytes};
use super::problem::Problem;
use crate::limits::BATCH_ENTRIES_MAX;
use bytes::Bytes;
use serde::Deserialize;
use serde_json::value::RawValue;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct UpdateFields<'a> {
    pub increment: Option<i64>,
    #[serde(borrow)]
    pub add: Option<Entries<'a>>,
    #[serde(borrow)]
    pub remove: Option<Entries<'a>>,
    #[serde(borrow)]
    pub append: Option<&'a RawValue>,
}

pub(super) enum Update {
    Increment(i64),
    Members {
        add: Vec<Bytes>,
        remove: Vec<Bytes>,
    },
    /// A JSON array of the new elements.
    Append(Bytes),
}

impl UpdateFields<'_> {
    /// `None` if no field is given.
    pub(super) fn parse(self) -> Result<Option<Update>, Problem> {
        let members = |list: Option<Entries<'_>>| match list.filter(|list| !list.is_empty()) {
            Some(list) => list.parse(BATCH_ENTRIES_MAX, |member| parse_bytes(member, "member").map(Bytes::from)),
            None => Ok(Vec::new()),
        };

        let has_members = self.add.is_some() || self.remove.is_some();
        Ok(match (self.increment, has_members, self.append) {
            (None, false, None) => None,
            (Some(amount), false, None) => Some(Update::Increment(amount)),
            (None, true, None) => Some(Update::Members { add: members(self.add)?, remove: members(self.remove)? }),
            (None, false, Some(elements)) => Some(Update::Append(parse_elements(elements)?)),
            _ => return Err(not_one_update()),
        })
    }
}

fn parse_elements(json: &RawValue) -> Result<Bytes, Problem> {
    let inside = json.get().strip_circumfix('[', ']').filter(|inside| !inside.trim_ascii().is_empty());
    let problem = || bad_body("append takes an array of one or more elements").next(r#"send {"append": [ELEMENT]}"#);
    inside.map(|_| Bytes::copy_from_slice(json.get().as_bytes())).ok_or_else(problem)
}

pub(super) fn not_one_update() -> Problem {
    bad_body("give exactly one of increment, append, or add and remove")
        .next(r#"send {"increment": 1}, {"append": ["x"]}, or {"add": ["a"], "remove": ["b"]}"#)
}
