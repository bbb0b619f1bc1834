//! A read of the order of a sorted set.

use super::{Conflict, Found, Value};
use crate::msgpack;
use crate::vclock::sorted::{RankQuery, Ranked};
use crate::vclock::{Dots, ExpiresAt};
use bytes::Bytes;

/// Starts the path of such a read, and names the conflict in which its result travels. It is not a valid path, so earlier releases
/// refuse the read.
const RANKS_PATH: &str = "\\ranks";

/// A coordinator's reply to a [`RankQuery`].
#[derive(PartialEq, Debug)]
pub(crate) enum RankReply {
    Ranked(Ranked),
    /// The replicas differ, usually because of a write in flight.
    Declined,
    /// The caller must evaluate the query on the value.
    Whole,
}

impl RankQuery {
    /// The `path` of a [`Get`](super::Get) with this query.
    pub fn to_path(&self) -> String {
        format!("{RANKS_PATH}:{}", serde_json::to_string(self).expect("a query serializes"))
    }

    /// The inverse of [`RankQuery::to_path`]. `None` for any other text.
    pub fn parse(path: &str) -> Option<RankQuery> {
        serde_json::from_str(path.strip_prefix(RANKS_PATH)?.strip_prefix(':')?).ok()
    }
}

impl Found {
    /// Marks the value as a sample of a sorted set in which a query had this result.
    pub(crate) fn add_ranks(&mut self, ranked: &Ranked) {
        let encoded = rmp_serde::to_vec(ranked).expect("a result serializes");
        self.conflicts.push(Conflict { path: RANKS_PATH.into(), values: vec![Value::Bytes(encoded.into())] });
    }

    pub(crate) fn declining_ranks(answered: u8) -> Found {
        Found {
            value: None,
            conflicts: vec![Conflict { path: RANKS_PATH.into(), values: vec![Value::Bytes(Bytes::new())] }],
            hidden: 0,
            context: Bytes::new(),
            answered,
            agreed: 1,
            dots: Dots::new(),
            stood_in: 0,
            expiry_ms: ExpiresAt::NEVER.to_stored(),
        }
    }

    pub(crate) fn declines_ranks(&self) -> bool {
        self.value.is_none() && self.ranks() == RankReply::Declined
    }

    pub(crate) fn ranks(&self) -> RankReply {
        let Some(conflict) = self.conflicts.last().filter(|conflict| conflict.path == RANKS_PATH) else { return RankReply::Whole };
        match &conflict.values[..] {
            [Value::Bytes(encoded)] => msgpack::decode(encoded).map_or(RankReply::Declined, RankReply::Ranked),
            _ => RankReply::Declined,
        }
    }

    /// True if it has a conflict that is not the result of a count or of a query of ranks.
    pub(crate) fn shows_siblings(&self) -> bool {
        self.conflicts.first().is_some_and(|conflict| conflict.path != RANKS_PATH) && self.cardinality().is_none()
    }
}
