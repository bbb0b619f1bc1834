//! Which keys of the serial databases may be evicted. A queue cannot be told from a cache by its types, so the operator says so.

use crate::broken::unless_mutant;
use crate::message::DatabaseId;
use crate::serial::{ItemHeader, KeyChange, Kind};
use bytes::Bytes;

/// Without a prefix, a key that expires this soon is spared. It may be the lock of a running job.
const LOCK_TTL_MS_MAX: u64 = 60_000;

/// The caches in the serial databases. The default has none.
#[derive(Clone, Default, Debug)]
pub struct SerialEviction {
    /// The databases that have a cache, each with a prefix of its keys. The empty prefix stands for the whole database.
    pub scopes: Vec<(DatabaseId, Bytes)>,
    /// The keys within those scopes that may be evicted.
    pub policy: MaxmemoryPolicy,
}

/// No policy evicts a list, a stream, or a key with a held pop.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum MaxmemoryPolicy {
    /// Evicts strings that have a TTL.
    #[default]
    VolatileLru,
    /// Evicts strings, hashes, sets and sorted sets.
    AllkeysLru,
}

/// The cache in one database.
pub(super) struct Scope {
    prefixes: Vec<Bytes>,
    policy: MaxmemoryPolicy,
}

impl MaxmemoryPolicy {
    /// The policy's name in Redis.
    pub fn name(self) -> &'static str {
        match self {
            MaxmemoryPolicy::VolatileLru => "volatile-lru",
            MaxmemoryPolicy::AllkeysLru => "allkeys-lru",
        }
    }
}

impl SerialEviction {
    /// The `maxmemory-policy` of a database.
    pub(crate) fn policy_name(&self, database: DatabaseId) -> &'static str {
        self.scope_of(database).map_or("noeviction", |scope| scope.policy.name())
    }

    pub(super) fn scope_of(&self, database: DatabaseId) -> Option<Scope> {
        let prefixes = Vec::from_iter(self.scopes.iter().filter(|(other, _)| *other == database).map(|(_, prefix)| prefix.clone()));
        (!prefixes.is_empty()).then_some(Scope { prefixes, policy: self.policy })
    }
}

impl Scope {
    /// True if a key without a held pop may be evicted at this Unix time.
    pub fn allows(&self, name: &[u8], header: ItemHeader, time_ms: u64) -> bool {
        let has_evictable_type = match self.policy {
            MaxmemoryPolicy::VolatileLru => header.kind == Kind::String && header.expiry_ms.is_some(),
            MaxmemoryPolicy::AllkeysLru => !matches!(header.kind, Kind::List | Kind::Stream),
        };
        let may_be_lock = unless_mutant!(JobLockEvicted, header.has_expired(time_ms.saturating_add(LOCK_TTL_MS_MAX)), false);

        has_evictable_type
            && self.prefixes.iter().any(|prefix| if prefix.is_empty() { !may_be_lock } else { name.starts_with(prefix) })
    }

    /// True if a change is likely to be a use of the cache. The writes of a busy queue must not displace those from the record.
    pub fn is_cache_write(&self, name: &[u8], change: &KeyChange) -> bool {
        let has_evictable_type = match change {
            KeyChange::Put(_) | KeyChange::Patch { .. } | KeyChange::Expire(Some(_)) | KeyChange::Rename(_) => true,
            KeyChange::SetFields(_) | KeyChange::AddMembers(_) | KeyChange::SetScores(_) | KeyChange::RemoveMembers(_) => {
                self.policy == MaxmemoryPolicy::AllkeysLru
            }
            _ => false,
        };
        has_evictable_type && self.prefixes.iter().any(|prefix| name.starts_with(prefix))
    }
}
