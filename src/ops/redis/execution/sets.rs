//! Reads sets, and pops their members.

use super::collection::{Collection, Entries};
use super::database::{Database, Mode};
use super::random::Draw;
use super::scratch::copied_bytes;
use super::take::{self, Removal};
use crate::message::operation::Operation;
use crate::message::{Found, Value};
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::response::{Response, wrong_type};
use crate::serial;
use bytes::Bytes;
use std::collections::BTreeSet;

pub(crate) const SET: Collection<()> = Collection { parse: members_of, view: serial::Value::as_set };

fn members_of(found: Option<Found>) -> Result<Entries<()>, Response> {
    match found.map(|found| found.value) {
        None => Ok(Entries::new()),
        Some(Some(Value::Set(members))) => Ok(members.iter().map(|member| (member, ())).collect()),
        Some(_) => Err(wrong_type()),
    }
}

impl<B: RedisBackend> Database<B> {
    /// Removes and returns up to `count` random members of a set.
    pub(crate) async fn pop_random(&self, key: &Bytes, count: usize) -> Result<Vec<Bytes>, Response> {
        let Mode::Serial(workspace) = &self.mode else { return take::pop(self, key, &RandomPop(count)).await };

        let members = RandomPop(count).find_on_copy(self, key).await?;
        // The members are in two effects: their removal, and their hold.
        self.claim(copied_bytes::<()>(members.len()))?;
        workspace.borrow_mut().pop_members(key, members.clone());
        Ok(members)
    }
}

/// This many random members.
struct RandomPop(usize);

impl Removal for RandomPop {
    type Member = Bytes;

    fn name(member: &Bytes) -> &Bytes {
        member
    }

    fn limit(&self) -> usize {
        self.0
    }

    fn is_pop(&self) -> bool {
        true
    }

    async fn find(&self, db: &Database<impl RedisBackend>, key: &Bytes) -> Result<Option<Vec<Bytes>>, Response> {
        self.find_on_copy(db, key).await.map(Some)
    }

    async fn find_on_copy(&self, copy: &Database<impl RedisBackend>, key: &Bytes) -> Result<Vec<Bytes>, Response> {
        Ok(SET.random(copy, key, Draw::Distinct(self.0)).await?.into_iter().map(|(name, ())| name).collect())
    }

    fn unchanged(members: &[Bytes], found: Option<Found>) -> Result<Vec<Bytes>, Response> {
        let current = members_of(found)?;
        Ok(members.iter().filter(|member| current.contains_key(*member)).cloned().collect())
    }

    fn operation(names: BTreeSet<Bytes>) -> Operation {
        Operation::RemoveMembers(names)
    }
}
