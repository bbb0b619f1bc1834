//! Reads the members of a hash, set or sorted set by name or by page, in either kind of database.

use super::database::Database;
use super::scratch::copied_bytes;
use crate::message::Found;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::response::Response;
use crate::serial::{MemberValue, Members, Value};
use crate::vclock::{Cardinality, PageRequest};
use bytes::Bytes;
use std::collections::BTreeMap;

/// All or some members, each with its value. A missing key has none.
pub(crate) type Entries<V> = BTreeMap<Bytes, V>;

/// A type of collection, whose members have values of type `V`.
pub(crate) struct Collection<V: MemberValue> {
    /// Checks the type of a replicated value, and lists its members.
    pub parse: fn(Option<Found>) -> Result<Entries<V>, Response>,
    /// Checks the type of a serial value.
    pub view: fn(&Value) -> Option<&Members<V>>,
}

impl<V: MemberValue> Collection<V> {
    pub(crate) async fn all(&self, db: &Database<impl RedisBackend>, key: &Bytes) -> Result<Entries<V>, Response> {
        if let Some(mut workspace) = db.workspace() {
            let Some(members) = workspace.get(key, self.view)?.cloned() else { return Ok(Entries::new()) };
            workspace.scratch.claim(copied_bytes::<V>(members.len()))?;
            return Ok(collect(members.iter()));
        }
        (self.parse)(db.get(key).await?)
    }

    /// May omit the members that are not named.
    pub(crate) async fn named(
        &self,
        db: &Database<impl RedisBackend>,
        key: &Bytes,
        names: &[Bytes],
    ) -> Result<Entries<V>, Response> {
        if let Some(mut workspace) = db.workspace() {
            let members = workspace.get(key, self.view)?;
            return Ok(collect(names.iter().filter_map(|name| Some((name.clone(), members?.get(name)?)))));
        }
        (self.parse)(db.sample(key, names).await?)
    }

    /// If it returns a cardinality, it may omit the members outside the page.
    pub(crate) async fn page(
        &self,
        db: &Database<impl RedisBackend>,
        key: &Bytes,
        page: PageRequest,
    ) -> Result<(Entries<V>, Option<Cardinality>), Response> {
        if let Some(mut workspace) = db.workspace() {
            let Some(members) = workspace.get(key, self.view)?.cloned() else { return Ok((Entries::new(), None)) };
            // A scan copies its page twice more, with the text of each value.
            workspace.scratch.claim(copied_bytes::<Bytes>(members.len().min(page.members as usize)))?;
            let (entries, page_end) = members.page(page);
            let cardinality = Cardinality { members: members.len() as u32, has_only_strings: true, page_end };
            return Ok((Entries::from_iter(entries), Some(cardinality)));
        }

        let (found, cardinality) = db.cardinality(key, page).await?;
        Ok(((self.parse)(found)?, cardinality))
    }

    pub(crate) async fn count(&self, db: &Database<impl RedisBackend>, key: &Bytes) -> Result<usize, Response> {
        if let Some(mut workspace) = db.workspace() {
            return Ok(workspace.get(key, self.view)?.map_or(0, Members::len));
        }
        let (entries, cardinality) = self.page(db, key, PageRequest::default()).await?;
        Ok(cardinality.map_or(entries.len(), |cardinality| cardinality.members as usize))
    }
}

fn collect<V>(members: impl Iterator<Item = (Bytes, V)>) -> Entries<V> {
    // A map is built by sorting a vector, with code that is compiled for each type of iterator. So all callers pass the same type.
    let entries: Vec<(Bytes, V)> = members.collect();
    Entries::from_iter(entries)
}
