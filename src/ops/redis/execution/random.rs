//! Chooses members of a collection at random.

use super::collection::{Collection, Entries};
use super::database::Database;
use super::scratch::copied_bytes;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::response::Response;
use crate::ops::{Backend, Runtime};
use crate::serial::MemberValue;
use crate::vclock::{POSITION_BITS, PageRequest, member_position};
use bytes::Bytes;
use std::collections::BTreeMap;

/// A large collection of the sharded port is not read whole. The choice is among consecutive members, in the order of their hashes,
/// from a random position. With this many, the gaps between the hashes change a member's chance by about 6%.
const WINDOW_MEMBERS_MIN: usize = 256;
const WINDOW_MEMBERS_PER_CHOICE: usize = 16;

/// How many members to choose.
#[derive(Clone, Copy)]
pub(crate) enum Draw {
    /// This many different members, or all if there are fewer.
    Distinct(usize),
    /// This many members, each chosen from all, so that they may repeat.
    Independent(usize),
}

impl Draw {
    pub fn count(self) -> usize {
        let (Draw::Distinct(count) | Draw::Independent(count)) = self;
        count
    }

    fn indexes(self, len: usize, runtime: &impl Runtime) -> Vec<usize> {
        match self {
            Draw::Independent(count) if len > 0 => (0..count).map(|_| random_index(runtime, len)).collect(),
            Draw::Distinct(count) if count < len => {
                // The first steps of a Fisher-Yates shuffle, which stores only the places that it has changed.
                let mut moved = BTreeMap::new();
                let step = |first: usize| {
                    let chosen = first + random_index(runtime, len - first);
                    let displaced = moved.get(&first).copied().unwrap_or(first);
                    moved.insert(chosen, displaced).unwrap_or(chosen)
                };
                (0..count).map(step).collect()
            }
            _ => (0..len).collect(),
        }
    }
}

/// Below `len`, or 0.
pub(crate) fn random_index(runtime: &impl Runtime, len: usize) -> usize {
    ((runtime.random_fraction() * len as f64) as usize).min(len.saturating_sub(1))
}

impl<V: MemberValue> Collection<V> {
    pub(crate) async fn random(
        &self,
        db: &Database<impl RedisBackend>,
        key: &Bytes,
        draw: Draw,
    ) -> Result<Vec<(Bytes, V)>, Response> {
        if let Some(mut workspace) = db.workspace() {
            let Some(members) = workspace.get(key, self.view)?.cloned() else { return Ok(Vec::new()) };
            let count = if let Draw::Distinct(count) = draw { count.min(members.len()) } else { draw.count() };
            workspace.scratch.claim(copied_bytes::<V>(count))?;
            let chosen = draw.indexes(members.len(), db.runtime()).into_iter().flat_map(|index| members.range(index..index + 1));
            return Ok(chosen.collect());
        }

        let wanted = draw.count().saturating_mul(WINDOW_MEMBERS_PER_CHOICE).max(WINDOW_MEMBERS_MIN);
        let window = Vec::from_iter(self.window(db, key, wanted.try_into().unwrap_or(u32::MAX)).await?);
        Ok(draw.indexes(window.len(), db.runtime()).into_iter().map(|index| window[index].clone()).collect())
    }

    /// At least this many members, or all.
    async fn window(&self, db: &Database<impl RedisBackend>, key: &Bytes, wanted: u32) -> Result<Entries<V>, Response> {
        let mut window = Entries::new();
        for from in [random_index(db.runtime(), 1 << POSITION_BITS) as u64, 0] {
            let members = wanted - window.len() as u32;
            let (entries, cardinality) = self.page(db, key, PageRequest { from, members }).await?;
            let Some(cardinality) = cardinality else { return Ok(entries) };

            // A page comes with some other members, which would be chosen too often.
            window.extend(entries.into_iter().filter(|(name, _)| (from..=cardinality.page_end).contains(&member_position(name))));
            if window.len() >= wanted.min(cardinality.members) as usize {
                break;
            }
        }
        Ok(window)
    }
}
