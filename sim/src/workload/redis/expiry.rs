//! Commands that change the members and expiries of one key. Times are Unix milliseconds.

use crate::rng::SimRng;

/// The longest TTL that is reached in a run (milliseconds).
pub const NEAR_MS_MAX: u64 = 2_000;
/// A TTL that is not (milliseconds).
const DISTANT_MS: u64 = super::DAY_MS;
const MEMBERS: [&str; 4] = ["a", "b", "c", "d"];

/// The type of a key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum KeyType {
    /// The string has one member, without a name.
    String,
    /// The hash's members are fields.
    Hash,
    /// The set's members have empty values.
    Set,
}

/// One operation on the key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Step {
    /// HSET, SADD or SET KEEPTTL of a name and a value.
    Add(String, String),
    /// The addition of a name and a value with an expiry of its own, as another frontend writes it.
    AddUntil(String, String, u64),
    /// HDEL, SREM or DEL.
    Remove(String),
    /// PEXPIREAT.
    ExpireAt(u64),
    /// PERSIST.
    Persist,
    /// PEXPIRETIME.
    ReadExpiry,
    /// HGETALL, SMEMBERS or GET.
    ReadMembers,
}

impl KeyType {
    /// All types.
    pub const ALL: [KeyType; 3] = [KeyType::String, KeyType::Hash, KeyType::Set];

    /// The name and value of a member, less what this type does not have.
    pub fn member(self, name: &str, value: &str) -> (String, String) {
        match self {
            KeyType::String => (String::new(), value.into()),
            KeyType::Hash => (name.into(), value.into()),
            KeyType::Set => (name.into(), String::new()),
        }
    }
}

impl Step {
    /// A random step at this time.
    pub fn draw(key_type: KeyType, now_ms: u64, rng: &mut SimRng) -> Step {
        let (name, value) = key_type.member(rng.pick::<&str>(&MEMBERS), &now_ms.to_string());
        let expiry_ms = now_ms + if rng.chance(0.2) { DISTANT_MS } else { rng.between(NEAR_MS_MAX / 10, NEAR_MS_MAX) };
        match rng.weighted(&[6, 3, 2, 3, 3, 2, 3]) {
            0 => Step::Add(name, value),
            1 => Step::AddUntil(name, value, expiry_ms),
            2 => Step::Remove(name),
            3 => Step::ExpireAt(expiry_ms),
            4 => Step::Persist,
            5 => Step::ReadExpiry,
            _ => Step::ReadMembers,
        }
    }

    /// The Redis command; `None` if there is none.
    pub fn command(&self, key: &str, key_type: KeyType) -> Option<String> {
        Some(match (self, key_type) {
            (Step::Add(_, value), KeyType::String) => format!("SET {key} {value} KEEPTTL"),
            (Step::Add(name, value), KeyType::Hash) => format!("HSET {key} {name} {value}"),
            (Step::Add(name, _), KeyType::Set) => format!("SADD {key} {name}"),
            (Step::AddUntil(_, value, expiry_ms), KeyType::String) => format!("SET {key} {value} PXAT {expiry_ms}"),
            (Step::AddUntil(..), _) => return None,
            (Step::Remove(_), KeyType::String) => format!("DEL {key}"),
            (Step::Remove(name), KeyType::Hash) => format!("HDEL {key} {name}"),
            (Step::Remove(name), KeyType::Set) => format!("SREM {key} {name}"),
            (Step::ExpireAt(expiry_ms), _) => format!("PEXPIREAT {key} {expiry_ms}"),
            (Step::Persist, _) => format!("PERSIST {key}"),
            (Step::ReadExpiry, _) => format!("PEXPIRETIME {key}"),
            (Step::ReadMembers, KeyType::String) => format!("GET {key}"),
            (Step::ReadMembers, KeyType::Hash) => format!("HGETALL {key}"),
            (Step::ReadMembers, KeyType::Set) => format!("SMEMBERS {key}"),
        })
    }
}
