//! Sorted sets, which are JSON objects with one score per member. They are stored, merged and expired like any other object.
//!
//! Their order is derived: a `Ranking` indexes the members, and answers a `RankQuery`.

mod escape;
mod query;
mod ranking;
mod score;
#[cfg(test)]
mod tests;

pub use escape::{escape_scores, unescape_scores};
pub use query::RankQuery;
pub(crate) use query::{Boundary, Ranked, Span};
pub(crate) use ranking::{Ranking, Scored};
pub use score::Score;
