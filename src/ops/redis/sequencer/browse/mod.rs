//! Lists and reads the keys of a clone of a database. Any thread can do that without delaying the database's commands.

#[cfg(test)]
mod tests;
mod value;

pub(crate) use value::ValueReader;

use super::SerialDatabases;
use super::client::SerialClient;
use crate::activity::Largest;
use crate::auth::Action;
use crate::limits::SCAN_PAGE_KEYS_MAX;
use crate::message::browse::{BrowseQuery, BrowseReply, KeySearch, KeySummary};
use crate::message::{DatabaseId, Failure};
use crate::ops::redis::backend::{Authorizer, RedisBackend};
use crate::serial::{Dataset, Item, Kind};
use crate::vclock::{CheckedTime, POSITION_BITS, PageRequest, member_position};
use bytes::Bytes;
use std::sync::Arc;

/// One step of a walk looks at up to about this many keys, however few of them match.
const STEP_KEYS: usize = if cfg!(test) { 64 } else { 1 << 17 };
/// A reply ends once its names or pieces have this size.
const REPLY_BYTES: usize = if cfg!(test) { 64 } else { 128 << 10 };
/// A ranking cannot end early, so only this number bounds its size.
const QUEUES_MAX: u64 = 20;

/// A database at one instant, as one user sees it.
pub(crate) struct DatabaseView {
    database: DatabaseId,
    dataset: Dataset,
    time: CheckedTime,
    user: Authorizer,
}

impl DatabaseView {
    /// Waits for a view that has every earlier write.
    pub async fn current(
        databases: &Arc<SerialDatabases>,
        backend: &impl RedisBackend,
        database: DatabaseId,
    ) -> Result<DatabaseView, Failure> {
        let dataset = SerialClient::new(databases.clone()).current_copy(backend, database).await?;
        let time = backend.checked_time().ok_or_else(Failure::unchecked_clock)?.follow([dataset.time_ms]);
        Ok(DatabaseView { database, dataset, time, user: backend.authorizer() })
    }

    /// The reply, and a reader if the reply has only a part of a value. Keys that the user may not read are treated as missing.
    pub fn answer(self, query: BrowseQuery) -> (BrowseReply, Option<ValueReader>) {
        match query {
            BrowseQuery::Keys(search) => (self.keys(&search), None),
            BrowseQuery::Queues(search) => (self.queues(&search), None),
            BrowseQuery::Value { name, from, limit } => {
                let Some(item) = self.visible_item(&name) else { return (BrowseReply::Missing, None) };
                let summary = self.summary(name, &item);
                let (part, rest) = ValueReader::new(item.value, from, limit).next_part();
                (BrowseReply::Value(summary, part), rest)
            }
        }
    }

    fn keys(&self, search: &KeySearch) -> BrowseReply {
        let limit = search.limit.clamp(1, SCAN_PAGE_KEYS_MAX as u64) as usize;
        let mut keys: Vec<KeySummary> = Vec::new();
        let mut bytes = 0;
        let mut next = self.step_end(search.cursor);

        for key in self.step(search, |_| true) {
            let position = member_position(&key.name);
            let is_full = keys.len() >= limit || bytes >= REPLY_BYTES;
            // A cursor cannot separate two keys that have the same position.
            if is_full && keys.last().is_some_and(|last| member_position(&last.name) != position) {
                next = Some(position);
                break;
            }
            bytes += key.name.len();
            keys.push(key);
        }

        keys.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        BrowseReply::Keys(keys, next)
    }

    fn queues(&self, search: &KeySearch) -> BrowseReply {
        let mut longest = Largest::new(search.limit.clamp(1, QUEUES_MAX) as usize);
        for key in self.step(search, |kind| matches!(kind, Kind::List | Kind::Stream | Kind::SortedSet)) {
            let length = key.length;
            if longest.admits(length) {
                longest.offer(key, length);
            }
        }
        BrowseReply::Keys(longest.into_rows().into_iter().map(|(key, _)| key).collect(), self.step_end(search.cursor))
    }

    /// The matching keys of one step, in the order of their positions.
    fn step(&self, search: &KeySearch, is_wanted: fn(Kind) -> bool) -> impl Iterator<Item = KeySummary> {
        let end = self.step_end(search.cursor).unwrap_or(u64::MAX);
        let (headers, _) = self.dataset.page(PageRequest { from: search.cursor, members: u32::MAX });
        headers
            .take_while(move |(name, _)| member_position(name) < end)
            .filter(move |(name, header)| is_wanted(header.kind) && name.starts_with(&search.prefix))
            .filter_map(move |(name, _)| self.visible_item(&name).map(|item| self.summary(name, &item)))
    }

    /// The cursor after a whole step, or `None` after the last one. A step is a fixed share of all positions. If it ended after a
    /// number of keys, its cursor would be the hash of a name that the user may not be allowed to read.
    fn step_end(&self, cursor: u64) -> Option<u64> {
        let positions = 1_u64 << POSITION_BITS;
        let steps = self.dataset.keys().len().div_ceil(STEP_KEYS).next_power_of_two() as u64;
        let end = cursor.saturating_add(positions / steps);
        (end < positions).then_some(end)
    }

    fn visible_item(&self, name: &[u8]) -> Option<Item> {
        if !self.user.may(Action::Read(&self.database.key(name))) {
            return None;
        }
        self.dataset.get(name)?.at(self.time.unix_ms())
    }

    /// Requires: the item has not expired.
    fn summary(&self, name: Bytes, item: &Item) -> KeySummary {
        KeySummary {
            name,
            type_name: item.value.type_name().to_string(),
            length: value::length(&item.value) as u64,
            ttl_ms: item.expiry_ms.map(|expiry_ms| expiry_ms - self.time.unix_ms()),
        }
    }
}
