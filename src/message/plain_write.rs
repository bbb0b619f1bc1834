//! A plain write as typed data.

use super::{Body, Expiry, Quorum, Retry, TTL_INHERITED};
use crate::vclock::{ExpiresAt, Path, write_string};
use bytes::Bytes;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};
use std::hash::Hasher;

/// An unconditional write of one key. The options are those of a [`Put`](super::Put).
#[derive(Clone, PartialEq, Debug)]
#[allow(missing_docs, reason = "`Put` describes the fields")]
pub struct PlainWrite {
    pub key: Bytes,
    pub change: Change,
    pub expiry: WriteExpiry,
    pub context: Bytes,
    pub w: Quorum,
    pub strict: bool,
    pub deadline_ms: u32,
    pub retry: Option<Retry>,
    pub wants_context: bool,
    /// True if its client has read a majority and sees only winners, so that no hidden sibling may appear through this edit.
    pub last_writer_wins: bool,
    /// True if its client has found the key to have a type that the change fits, as a Redis command does.
    pub is_type_checked: bool,
}

/// The hashes of a write's contents.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WriteDigest {
    /// For the log. Some different writes share it, such as `a1` = 2 and `a` = 12.
    pub logged: u64,
    /// For the writes of the running process.
    pub exact: u64,
}

/// The effect of a write. Paths are dotted, and empty for the whole key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the variants describe their fields")]
pub enum Change {
    /// Replaces the whole value.
    Put(Body),
    /// Replaces the subtree at a path below the root.
    Set {
        path: String,
        json: Bytes,
    },
    /// Applies an RFC 7396 merge patch to the whole document.
    Merge(Bytes),
    /// Makes the value an object, and gives these of its members a JSON string or number each.
    Members(#[serde(deserialize_with = "members_of_root")] Vec<(Path, Bytes)>),
    Delete {
        path: String,
    },
    /// Adds to a counter. Concurrent increments all count.
    Increment {
        path: String,
        amount: i64,
    },
    /// Adds and removes members of a set. A member of both lists is added.
    Elements {
        path: String,
        add: Vec<Bytes>,
        remove: Vec<Bytes>,
    },
    /// Only gives the key, if it exists, the expiry of the write.
    Expire,
}

/// The expiry that a write asks for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum WriteExpiry {
    /// The write mentions none. A whole value then never expires, and a part expires with its key.
    Unset,
    /// After this many milliseconds, by the coordinator's clock.
    After(u64),
    /// At this time, in Unix milliseconds.
    At(u64),
    /// Like `At`, unless the key turns out to live longer.
    Inherited(u64),
    /// The write adds to the key as its client has read it, and keeps its expiry.
    AsRead(KeyRead),
    /// The written values never expire, or the key's current expiry is removed.
    Clear,
}

/// The state in which a command found its key. Its reply depends on that, so its write must apply to the same state, also if a TTL
/// ends in between.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KeyRead {
    /// The key's expiry. `None` if it had no live value.
    pub expires_at: Option<ExpiresAt>,
    /// True if a majority of the owners responded.
    pub is_majority: bool,
}

impl KeyRead {
    /// A key that is certainly missing. A smaller read may have missed an extension.
    pub const MISSING: KeyRead = KeyRead { expires_at: None, is_majority: true };
}

impl PlainWrite {
    /// A write with the default options.
    #[inline]
    pub(crate) fn new(key: Bytes, change: Change, expiry: WriteExpiry) -> PlainWrite {
        PlainWrite {
            key,
            change,
            expiry,
            context: Bytes::new(),
            w: Quorum::Default,
            strict: false,
            deadline_ms: 0,
            retry: None,
            wants_context: false,
            last_writer_wins: false,
            is_type_checked: false,
        }
    }

    /// The whole value that it writes, if any.
    #[inline]
    pub(crate) fn body(&self) -> Option<&Body> {
        if let Change::Put(body) = &self.change { Some(body) } else { None }
    }

    /// Hashes the contents, to tell a retry from another write with the same number.
    pub(crate) fn digest(&self) -> WriteDigest {
        // The logged digest shows neither where a path ends and its JSON begins, nor which of two forms has the same bytes.
        let shape = match &self.change {
            Change::Set { path, .. } => 1 + path.len() as u64,
            Change::Put(Body::Json(_)) => 1,
            _ => 0,
        };

        let logged = self.logged_digest();
        WriteDigest { logged, exact: logged.wrapping_add(shape) }
    }

    /// Other releases read it from the log, so it must not change.
    fn logged_digest(&self) -> u64 {
        let kind = match self.change {
            Change::Put(Body::Typed(_)) => 7,
            Change::Put(_) => 1,
            Change::Delete { .. } => 2,
            Change::Set { .. } | Change::Merge(_) | Change::Members(_) => 3,
            Change::Expire => 4,
            Change::Increment { .. } => 5,
            Change::Elements { .. } => 6,
        };

        let mut hasher = twox_hash::XxHash3_64::with_seed(kind);
        for part in [&self.key, &self.context] {
            hasher.write_u64(part.len() as u64);
            hasher.write(part);
        }
        match self.change {
            Change::Delete { .. } => {}
            Change::Expire => hasher.write_u64(0),
            _ => hasher.write_u64(self.expiry.encode()),
        }

        match &self.change {
            Change::Put(Body::Bytes(bytes) | Body::Json(bytes)) | Change::Merge(bytes) => hasher.write(bytes),
            Change::Put(Body::Typed(typed)) => hasher.write(typed.as_packed()),
            Change::Members(members) => hasher.write(&patch_of(members)),
            Change::Delete { path } => hasher.write(path.as_bytes()),
            Change::Set { path, json } => {
                hasher.write(path.as_bytes());
                hasher.write(json);
            }
            Change::Increment { path, amount } => {
                hasher.write(path.as_bytes());
                hasher.write_i64(*amount);
            }
            Change::Elements { path, add, remove } => {
                hasher.write_u64(path.len() as u64);
                hasher.write(path.as_bytes());
                for members in [add, remove] {
                    hasher.write_u64(members.len() as u64);
                    for member in members {
                        hasher.write_u64(member.len() as u64);
                        hasher.write(member);
                    }
                }
            }
            Change::Expire => hasher.write_u64(self.expiry.time_ms()),
        }
        hasher.finish()
    }
}

impl Change {
    pub(crate) const DELETE_KEY: Change = Change::Delete { path: String::new() };

    /// The expiry of a write that names none: a part of a key expires with the key, and a whole value never does.
    #[inline]
    pub(crate) fn default_expiry(&self) -> Expiry {
        if self.is_partial() { Expiry::Keep } else { Expiry::Never }
    }

    /// The dotted path that it changes; empty for the whole key.
    pub(crate) fn path(&self) -> &str {
        match self {
            Change::Set { path, .. } | Change::Delete { path } | Change::Increment { path, .. } | Change::Elements { path, .. } => {
                path
            }
            Change::Put(_) | Change::Merge(_) | Change::Members(_) | Change::Expire => "",
        }
    }

    /// True if it writes into the key's current value, instead of replacing or removing something.
    #[inline]
    pub(crate) fn is_partial(&self) -> bool {
        !matches!(self, Change::Put(_) | Change::Delete { .. } | Change::Expire)
    }

    /// The size of the contents of [`Change::Members`].
    pub(crate) fn members_bytes(members: &[(Path, Bytes)]) -> usize {
        members.iter().map(|(path, json)| path.as_bytes().len() + json.len()).sum()
    }
}

/// The merge patch with the effect of [`Change::Members`].
pub(crate) fn patch_of(members: &[(Path, Bytes)]) -> Bytes {
    let mut json = vec![b'{'];
    for (index, (path, value)) in members.iter().enumerate() {
        if index > 0 {
            json.push(b',');
        }
        write_string(&path.segments().next().unwrap_or_default(), &mut json);
        json.push(b':');
        json.extend_from_slice(value);
    }
    json.push(b'}');
    json.into()
}

fn members_of_root<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<(Path, Bytes)>, D::Error> {
    let members = Vec::<(Path, Bytes)>::deserialize(deserializer)?;
    if members.iter().any(|(path, _)| path.depth() != 1) {
        return Err(D::Error::custom("the path of a member must have one segment"));
    }
    Ok(members)
}

impl WriteExpiry {
    /// The expiry of a change. A put cannot keep one this way; its caller must read that first.
    #[inline]
    pub fn of(change: &Change, expiry: Expiry) -> WriteExpiry {
        match expiry {
            _ if matches!(change, Change::Delete { .. }) => WriteExpiry::Unset,
            Expiry::Never if !matches!(change, Change::Put(_)) => WriteExpiry::Clear,
            Expiry::Never | Expiry::Keep => WriteExpiry::Unset,
            Expiry::After(ms) => WriteExpiry::After(ms),
            // A time that would reach into the flags of the encoding is still refused as too distant.
            Expiry::At(ms) => WriteExpiry::At(ms.min(TTL_INHERITED - 1)),
        }
    }

    /// The read from which the write keeps its key's expiry.
    #[inline]
    pub fn kept(self) -> Option<KeyRead> {
        match self {
            WriteExpiry::AsRead(read) => Some(read),
            WriteExpiry::Inherited(at_ms) => Some(KeyRead { expires_at: Some(ExpiresAt::at(at_ms)), is_majority: false }),
            _ => None,
        }
    }

    /// The expiry that the new values get. An increment takes that of its counter instead.
    pub fn without_read(self, is_increment: bool) -> WriteExpiry {
        match self {
            WriteExpiry::AsRead(KeyRead { expires_at: Some(expires_at), is_majority }) if !is_increment => {
                match expires_at.unix_ms() {
                    Some(at_ms) if is_majority => WriteExpiry::At(at_ms),
                    Some(at_ms) => WriteExpiry::Inherited(at_ms),
                    None => WriteExpiry::Unset,
                }
            }
            WriteExpiry::AsRead(_) => WriteExpiry::Unset,
            other => other,
        }
    }

    /// True if the write names an expiry.
    pub fn is_set(self) -> bool {
        matches!(self, WriteExpiry::After(_) | WriteExpiry::At(_) | WriteExpiry::Inherited(_))
    }
}
