//! Tracking oracle: a client that caches its reads is soon told when one of them has become stale.
//!
//! The oracle needs no model of the keys. A cached value is stale if a command that began after its arrival has found or left
//! another. Only a flush may be reported without the names of the keys, except with BCAST. Times are in microseconds.

use henge::unstable::redis::Response;
use std::collections::{BTreeMap, BTreeSet};

/// The caches of all tracking connections.
#[derive(Default)]
pub struct ClientCaches {
    by_connection: BTreeMap<usize, BTreeMap<String, Cached>>,
    /// The connections that were open when a client sent a flush.
    flushed: BTreeSet<usize>,
}

struct Cached {
    value: Response,
    stored_at: u64,
    /// The time at which a client first saw another value.
    stale_since: Option<u64>,
    /// The time for which the connection's peer has run since `stale_since`.
    stale_for: u64,
}

impl ClientCaches {
    /// Records that the reply of a read has reached a connection.
    pub fn store(&mut self, connection: usize, key: &str, value: Response, now: u64) {
        let cached = Cached { value, stored_at: now, stale_since: None, stale_for: 0 };
        self.by_connection.entry(connection).or_default().insert(key.to_string(), cached);
    }

    /// True if the connection has cached the key.
    pub fn contains(&self, connection: usize, key: &str) -> bool {
        self.by_connection.get(&connection).is_some_and(|cache| cache.contains_key(key))
    }

    /// True if no connection has cached anything.
    pub fn is_empty(&self) -> bool {
        self.by_connection.values().all(BTreeMap::is_empty)
    }

    /// Drops a key from a connection's cache, and returns whether it was there.
    pub fn invalidate(&mut self, connection: usize, key: &str) -> bool {
        self.by_connection.get_mut(&connection).is_some_and(|cache| cache.remove(key).is_some())
    }

    /// Drops a connection's whole cache.
    pub fn clear(&mut self, connection: usize) {
        self.by_connection.remove(&connection);
    }

    /// Records that a client is about to send a flush.
    pub fn announce_flush(&mut self) {
        self.flushed.extend(self.by_connection.keys());
    }

    /// Fails unless a flush explains the null that a connection without BCAST has received.
    pub fn check_null(&self, connection: usize) -> Result<(), String> {
        if self.flushed.contains(&connection) {
            return Ok(());
        }
        Err("a client got a null instead of the names of its keys, although nobody has flushed".into())
    }

    /// Records that a command at any peer, which was sent at `sent_at`, has found or left this value.
    pub fn observe(&mut self, key: &str, value: &Response, sent_at: u64, now: u64) {
        for cached in self.by_connection.values_mut().filter_map(|cache| cache.get_mut(key)) {
            if cached.stored_at < sent_at && cached.value != *value {
                cached.stale_since.get_or_insert(now);
            }
        }
    }

    /// Records that a connection's peer has just run for `length`. Fails if a value has then been stale for more than `stale_max`.
    pub fn advance(&mut self, connection: usize, length: u64, now: u64, stale_max: u64) -> Result<(), String> {
        for (key, cached) in self.by_connection.entry(connection).or_default() {
            let Some(since) = cached.stale_since else { continue };
            cached.stale_for += length.min(now - since);
            if cached.stale_for > stale_max {
                let value = &cached.value;
                let stale_ms = cached.stale_for / 1_000;
                return Err(format!("a client has kept {value:?} for {key}, {stale_ms} ms after a change was seen at {since}"));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Response::{Integer, Null};

    /// Caches a value at time 10, and lets its peer run for `length` until time 1,000.
    fn check(length: u64, events: fn(&mut ClientCaches)) -> Result<(), String> {
        let mut caches = ClientCaches::default();
        caches.store(0, "page", Integer(1), 10);
        events(&mut caches);
        caches.advance(0, length, 1_000, 100)
    }

    fn delete(caches: &mut ClientCaches) {
        caches.observe("page", &Null, 11, 20);
    }

    #[test]
    fn only_a_value_that_stays_stale_is_a_violation() {
        assert!(check(101, delete).is_err());
        assert_eq!(check(100, delete), Ok(()), "the peer was paused");
        assert_eq!(check(101, |it| it.observe("page", &Null, 11, 900)), Ok(()), "the change is recent");
        assert_eq!(check(101, |it| it.observe("page", &Null, 9, 20)), Ok(()), "the other value may be the older one");
        assert_eq!(check(101, |it| it.observe("page", &Integer(1), 11, 20)), Ok(()), "the value is the same");
    }

    #[test]
    fn a_null_needs_a_flush_while_its_connection_is_open() {
        let mut caches = ClientCaches::default();
        caches.store(0, "page", Integer(1), 10);
        assert!(caches.check_null(0).is_err());

        caches.announce_flush();
        caches.store(1, "page", Null, 20);
        assert_eq!(caches.check_null(0), Ok(()));
        assert!(caches.check_null(1).is_err());
    }

    #[test]
    fn an_invalidation_counts_only_for_its_connection() {
        for (connection, is_valid) in [(0, true), (1, false)] {
            let mut caches = ClientCaches::default();
            caches.store(0, "page", Integer(1), 10);
            delete(&mut caches);
            caches.invalidate(connection, "page");
            assert_eq!(caches.advance(0, 101, 1_000, 100).is_ok(), is_valid);
        }
    }
}
