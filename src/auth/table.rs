//! The table of tokens. Every member holds all of it, so authentication needs no other peer.
//!
//! It is an observed-remove set without tombstones, by the rule that keys follow too: each token has a dot, the table has a clock of
//! the dots that it has seen, and a token that is seen and not held was revoked. A stale copy therefore cannot bring a token back.
//!
//! A token's S3 secret is a second entry of the same name under the next dot, with the secret in place of the hash. It is thus
//! stored, replicated and revoked with its token. No client can present it as a token, since that would take a preimage.
//!
//! A token's expiry never changes, and the table has no clock. An expired token stays until it is revoked, so a peer whose clock
//! jumps ahead destroys nothing.

use super::grant::GrantError;
use super::{Grant, S3Secret, TokenHash};
use crate::base::msgpack;
use crate::broken::{mutant, unless_mutant};
use crate::limits::{TOKEN_NAME_BYTES_MAX, TOKENS_MAX};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use twox_hash::XxHash3_64;

/// The start of the stored table, followed by the format version.
const MAGIC: &[u8; 4] = b"HNGT";
const FORMAT: u8 = 2;
/// The format of a table in which no token expires.
const FORMAT_WITHOUT_EXPIRY: u8 = 1;

/// A token as peers know it.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct TokenRecord {
    /// Identifies it in commands and logs.
    pub name: String,
    /// The hash of its text.
    pub hash: TokenHash,
    /// The token's rights.
    pub grant: Grant,
    /// When it was created, in Unix milliseconds.
    pub created_ms: u64,
}

/// The attributes of a token that are not in its [`TokenRecord`], which clients may list.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Extras {
    pub s3_secret: Option<S3Secret>,
    /// In Unix milliseconds.
    pub expires_ms: Option<u64>,
}

/// A token or its S3 secret in the table.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[serde(from = "EncodedEntry", into = "EncodedEntry")]
struct Entry {
    record: TokenRecord,
    expires_ms: Option<u64>,
}

/// Without an expiry, it has the encoding of a [`TokenRecord`].
#[derive(Serialize, Deserialize)]
struct EncodedEntry {
    name: String,
    hash: TokenHash,
    grant: Grant,
    created_ms: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    expires_ms: Option<u64>,
}

/// One peer's copy of the tokens.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug, Serialize, Deserialize)]
pub struct TokenTable {
    /// The highest counter of each actor. Only whole tables are merged, so there are no gaps.
    clock: BTreeMap<u64, u64>,
    /// The live tokens by dot: actor and counter.
    tokens: BTreeMap<(u64, u64), Entry>,
}

/// A message on a link.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum TokenSync {
    /// The digest of the table on the sender's disk. It follows each write and opens each link, and serves as an acknowledgement.
    Stored(u64),
    /// The sender's table.
    Table(TokenTable),
}

/// Why a token cannot be created.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CreateError {
    #[error("a token's name has 1 to {TOKEN_NAME_BYTES_MAX} ASCII letters, digits or characters of -_.@")]
    InvalidName,
    #[error(transparent)]
    InvalidGrant(#[from] GrantError),
    #[error("token {name} exists already; revoke it, or choose another name")]
    Exists { name: String },
    #[error("a cluster has at most {TOKENS_MAX} tokens; revoke one")]
    TableFull,
    #[error("a token that expires cannot be created yet: {reason}")]
    AwaitsUpgrade { reason: String },
    #[error("by this peer's clock, the token would already have expired; give it longer, or correct the clocks")]
    AlreadyExpired,
}

impl TokenRecord {
    /// Checks the name and the grant.
    ///
    /// # Errors
    /// A message for the operator.
    pub fn validate(&self) -> Result<(), String> {
        self.check().map_err(|error| error.to_string())
    }

    fn check(&self) -> Result<(), CreateError> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.@".contains(&byte);
        if !(1..=TOKEN_NAME_BYTES_MAX).contains(&self.name.len()) || !self.name.bytes().all(is_allowed) {
            return Err(CreateError::InvalidName);
        }
        Ok(self.grant.check()?)
    }
}

impl Extras {
    pub fn has_expired(self, wall_ms: u64) -> bool {
        self.expires_ms.is_some_and(|expires_ms| expires_ms <= wall_ms)
    }
}

impl From<EncodedEntry> for Entry {
    fn from(EncodedEntry { name, hash, grant, created_ms, expires_ms }: EncodedEntry) -> Entry {
        Entry { record: TokenRecord { name, hash, grant, created_ms }, expires_ms }
    }
}

impl From<Entry> for EncodedEntry {
    fn from(Entry { record: TokenRecord { name, hash, grant, created_ms }, expires_ms }: Entry) -> EncodedEntry {
        EncodedEntry { name, hash, grant, created_ms, expires_ms }
    }
}

impl TokenTable {
    /// The live tokens.
    pub fn records(&self) -> impl Iterator<Item = &TokenRecord> {
        self.with_extras().map(|(record, _)| record)
    }

    /// The live tokens, including those that have expired.
    pub(crate) fn with_extras(&self) -> impl Iterator<Item = (&TokenRecord, Extras)> {
        self.tokens.iter().filter_map(|(&(actor, counter), Entry { record, expires_ms })| {
            let namesake =
                |counter: Option<u64>| self.tokens.get(&(actor, counter?)).filter(|other| other.record.name == record.name);
            let s3_secret = namesake(counter.checked_add(1)).map(|entry| S3Secret(entry.record.hash));
            namesake(counter.checked_sub(1)).is_none().then_some((record, Extras { s3_secret, expires_ms: *expires_ms }))
        })
    }

    /// Adds a token. Repeating the call has no effect. `actor` must be drawn at random for each process, so that no crash or restored
    /// copy can reuse a dot.
    ///
    /// # Errors
    /// A message for the operator, if the record is invalid, its name or hash is taken, or the table is full.
    pub fn create(&mut self, actor: u64, record: TokenRecord) -> Result<(), String> {
        self.create_with_extras(actor, record, Extras::default()).map_err(|error| error.to_string())
    }

    /// Like [`TokenTable::create`]. A secret counts as a token of its own towards the limit.
    pub(crate) fn create_with_extras(&mut self, actor: u64, record: TokenRecord, extras: Extras) -> Result<(), CreateError> {
        record.check()?;
        match self.with_extras().find(|(known, _)| known.name == record.name || known.hash == record.hash) {
            Some(known) if known == (&record, extras) => return Ok(()),
            Some((known, _)) => return Err(CreateError::Exists { name: known.name.clone() }),
            None if self.tokens.len() + usize::from(extras.s3_secret.is_some()) >= TOKENS_MAX => {
                return Err(CreateError::TableFull);
            }
            None => {}
        }

        let secret = extras.s3_secret.map(|S3Secret(hash)| TokenRecord { hash, ..record.clone() });
        for record in std::iter::once(record).chain(secret) {
            let counter = self.clock.entry(actor).or_default();
            *counter = counter.saturating_add(1);
            self.tokens.insert((actor, *counter), Entry { record, expires_ms: extras.expires_ms });
        }
        Ok(())
    }

    /// Removes the tokens of this name, and returns false if there is none. Both sides of a network partition may have created one.
    pub fn revoke(&mut self, name: &str) -> bool {
        let before = self.tokens.len();
        self.tokens.retain(|_, entry| entry.record.name != name);
        self.tokens.len() < before
    }

    /// Merges another copy. Commutative, associative and idempotent.
    pub fn merge(&mut self, other: &TokenTable) {
        self.tokens.retain(|dot, _| other.tokens.contains_key(dot) || !other.has_seen(*dot));
        for (dot, entry) in &other.tokens {
            if unless_mutant!(RevokedTokenReturns, !self.has_seen(*dot), true) {
                self.tokens.insert(*dot, entry.clone());
            }
        }
        for (actor, counter) in &other.clock {
            let ours = self.clock.entry(*actor).or_default();
            *ours = (*ours).max(*counter);
        }
    }

    /// The first message on a new link, given the digest of the stored table. A cluster that has never had a token sends none.
    pub fn offer(&self, stored: u64) -> Option<TokenSync> {
        // A full disk must not keep a revocation from spreading.
        if stored != self.digest() {
            return Some(TokenSync::Table(self.clone()));
        }
        (!self.clock.is_empty()).then_some(TokenSync::Stored(stored))
    }

    /// Handles a message and returns the response, if any. The caller must store a changed table, and then send every linked member
    /// its [`TokenSync::Stored`].
    pub fn receive(&mut self, message: &TokenSync) -> Option<TokenSync> {
        let is_different = match message {
            TokenSync::Stored(digest) => *digest != self.digest(),
            TokenSync::Table(theirs) => {
                self.merge(theirs);
                mutant!(TokenSyncOneWay, return None);
                self != theirs
            }
        };
        is_different.then(|| TokenSync::Table(self.clone()))
    }

    /// A hash of the whole table.
    pub fn digest(&self) -> u64 {
        XxHash3_64::oneshot(&self.body())
    }

    /// The contents of the `TOKENS` file: magic, format version, digest and MessagePack.
    pub fn encode(&self) -> Vec<u8> {
        let format = if self.tokens.values().any(|entry| entry.expires_ms.is_some()) { FORMAT } else { FORMAT_WITHOUT_EXPIRY };
        [&MAGIC[..], &[format], &self.digest().to_be_bytes(), &self.body()].concat()
    }

    /// Decodes the `TOKENS` file; `None` if it is corrupt.
    ///
    /// # Errors
    /// The format version, if a newer release wrote the file.
    pub fn decode(file: &[u8]) -> Result<Option<TokenTable>, u8> {
        let parts = || {
            let (format, rest) = file.strip_prefix(MAGIC)?.split_first()?;
            let (digest, body) = rest.split_first_chunk()?;
            (XxHash3_64::oneshot(body) == u64::from_be_bytes(*digest)).then_some((*format, body))
        };
        match parts() {
            Some((FORMAT_WITHOUT_EXPIRY | FORMAT, body)) => Ok(msgpack::decode(body).ok().filter(TokenTable::is_valid)),
            Some((newer, _)) if newer > FORMAT => Err(newer),
            _ => Ok(None),
        }
    }

    /// False for a table that `create` and `merge` cannot produce. Check each one that comes from outside.
    pub fn is_valid(&self) -> bool {
        self.tokens.iter().all(|(dot, entry)| self.has_seen(*dot) && entry.record.validate().is_ok())
    }

    fn has_seen(&self, (actor, counter): (u64, u64)) -> bool {
        self.clock.get(&actor).is_some_and(|seen| *seen >= counter)
    }

    fn body(&self) -> Vec<u8> {
        msgpack::encode(self)
    }
}
