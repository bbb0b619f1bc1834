//! Reads the operands of a union, an intersection or a difference.

use super::collection::Entries;
use super::database::Database;
use super::sets::SET;
use super::sorted_sets::SCORES;
use crate::message::{self, Found};
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::response::{Response, wrong_type};
use crate::serial::{Item, Members, Value};
use crate::vclock::sorted::Score;
use bytes::Bytes;

/// The memory of a member that has been read, besides its name.
const MEMBER_BYTES: usize = 64;
/// The score of a member of a set.
const SET_SCORE: f64 = 1.0;

/// The members of a set or sorted set, with their scores. A serial database shares its value instead of copying it.
pub(crate) enum Operand {
    Set(Members<()>),
    SortedSet(Members<Score>),
    Read(Entries<f64>),
}

impl<B: RedisBackend> Database<B> {
    /// Reads a whole set, or a sorted set if that is accepted. A missing key is an empty set.
    pub(crate) async fn read_operand(&self, key: &Bytes, accepts_sorted_sets: bool) -> Result<Operand, Response> {
        if let Some(mut workspace) = self.workspace() {
            return Operand::of_item(workspace.item(key), accepts_sorted_sets);
        }
        Operand::of_found(self.get(key).await?, accepts_sorted_sets)
    }
}

impl Operand {
    pub(crate) fn len(&self) -> usize {
        match self {
            Operand::Set(members) => members.len(),
            Operand::SortedSet(scores) => scores.len(),
            Operand::Read(scores) => scores.len(),
        }
    }

    pub(crate) fn get(&self, name: &Bytes) -> Option<f64> {
        match self {
            Operand::Set(members) => members.get(name).map(|()| SET_SCORE),
            Operand::SortedSet(scores) => scores.get(name).map(|score| score.get()),
            Operand::Read(scores) => scores.get(name).copied(),
        }
    }

    pub(crate) fn iter(&self) -> Box<dyn Iterator<Item = (Bytes, f64)> + '_> {
        match self {
            Operand::Set(members) => Box::new(members.iter().map(|(name, ())| (name, SET_SCORE))),
            Operand::SortedSet(scores) => Box::new(scores.iter().map(|(name, score)| (name, score.get()))),
            Operand::Read(scores) => Box::new(scores.iter().map(|(name, score)| (name.clone(), *score))),
        }
    }

    /// The memory that the read of this operand has taken.
    pub(crate) fn copied_bytes(&self) -> usize {
        match self {
            Operand::Set(_) | Operand::SortedSet(_) => 0,
            Operand::Read(scores) => scores.keys().map(|name| MEMBER_BYTES + name.len()).sum(),
        }
    }

    fn of_item(item: Option<&Item>, accepts_sorted_sets: bool) -> Result<Operand, Response> {
        match item.map(|item| &item.value) {
            None => Ok(Operand::Read(Entries::new())),
            Some(Value::Set(members)) => Ok(Operand::Set(members.clone())),
            Some(Value::SortedSet(set)) if accepts_sorted_sets => Ok(Operand::SortedSet(set.scores.clone())),
            Some(_) => Err(wrong_type()),
        }
    }

    fn of_found(found: Option<Found>, accepts_sorted_sets: bool) -> Result<Operand, Response> {
        let is_set = matches!(found.as_ref().and_then(|found| found.value.as_ref()), Some(message::Value::Set(_)));
        Ok(Operand::Read(if is_set || !accepts_sorted_sets {
            (SET.parse)(found)?.into_keys().map(|name| (name, SET_SCORE)).collect()
        } else {
            (SCORES.parse)(found)?.into_iter().map(|(name, score)| (name, score.get())).collect()
        }))
    }
}
