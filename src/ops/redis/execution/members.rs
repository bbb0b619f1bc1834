//! Counts, pages and ranks of a collection, which its owners can compute without reading all members.

use super::database::{Database, Mode};
use crate::message::{Failure, Found, FoundMembers, Part, PlainRead, Reply, Request, check_redis_read};
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::response::Response;
use crate::ops::{Backend, Lookup, unexpected_reply};
use crate::vclock::{Cardinality, MemberQuery, MemberReport, PageRequest};
use bytes::Bytes;

/// The reply to a query of members.
pub(super) enum Queried {
    Answered(FoundMembers),
    /// The caller must evaluate the query on this value.
    Whole(Option<Found>),
    /// See [`Reply::Diverged`].
    Diverged,
}

impl<B: RedisBackend> Database<B> {
    /// Like [`Database::get`], but a value that comes with a cardinality may lack the members outside the page.
    pub(super) async fn cardinality(
        &self,
        key: &Bytes,
        page: PageRequest,
    ) -> Result<(Option<Found>, Option<Cardinality>), Response> {
        match self.read_members(key, MemberQuery::Page(page)).await? {
            Queried::Answered(FoundMembers { sample, report: MemberReport::Page(cardinality) }) => {
                Ok((Some(sample), Some(cardinality)))
            }
            Queried::Whole(found) => Ok((found, None)),
            _ => Err(unexpected_reply().into()),
        }
    }

    /// Like [`Database::read`].
    pub(super) async fn read_members(&self, key: &Bytes, query: MemberQuery) -> Result<Queried, Response> {
        if !self.reads_plainly(key) && !matches!(self.mode, Mode::Locked(_)) {
            return Ok(Queried::Whole(self.read(key, Part::Whole).await?));
        }

        let queried = self.peek_members(key, query).await?;
        if let Queried::Answered(FoundMembers { sample: found, .. }) | Queried::Whole(Some(found)) = &queried {
            self.count_hidden(found.hidden);
        }
        self.count_lookup(!matches!(queried, Queried::Whole(None)));
        Ok(queried)
    }

    /// Like [`Database::peek`].
    pub(super) async fn peek_members(&self, key: &Bytes, mut query: MemberQuery) -> Result<Queried, Failure> {
        if self.is_on_copy() || self.is_linearizable(key) {
            return Ok(Queried::Whole(self.peek(key, Part::Whole).await?));
        }

        if let MemberQuery::Ranks(ranks) = &mut query {
            ranks.shorten_names();
        }
        let read = PlainRead { part: Part::Members(query), r: self.quorums.r, ..PlainRead::of_value(key.clone()) };
        match self.call(Request::Read(read)).await {
            Reply::Members(found) => Ok(Queried::Answered(*found)),
            Reply::Diverged { .. } => Ok(Queried::Diverged),
            Reply::Found(found) => check_redis_read(self.quorums.r, found.stood_in).map(|()| Queried::Whole(Some(found))),
            other => Ok(Queried::Whole(Lookup::of(other)?.into_found())),
        }
    }
}
