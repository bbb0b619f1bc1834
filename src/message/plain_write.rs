//! A plain write as typed data, and its encoding as one of four requests.

use super::{Body, Expire, Expiry, KeyRead, PatchBody, Put, Quorum, Remove, Request, Retry, TTL_ABSOLUTE, TTL_INHERITED, Update};
use crate::vclock::{ExpiresAt, Path, write_string};
use bytes::Bytes;
use std::hash::Hasher;

/// An unconditional write of one key. The options are those of a [`Put`].
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct PlainWrite {
    pub key: Bytes,
    pub change: Change,
    pub expiry: WriteExpiry,
    pub context: Bytes,
    pub w: Quorum,
    pub strict: bool,
    pub deadline_ms: u32,
    pub retry: Option<Retry>,
    /// Only a put can encode `false`.
    pub wants_context: bool,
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
#[derive(Clone, PartialEq, Eq, Debug)]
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
    Members(Vec<(Path, Bytes)>),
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
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum WriteExpiry {
    /// The write mentions none.
    Unset,
    /// After this many milliseconds, by the coordinator's clock.
    After(u64),
    /// At this time, in Unix milliseconds.
    At(u64),
    /// Like `At`, unless the key turns out to live longer.
    Inherited(u64),
    /// The write adds to the key as its client has read it, and keeps its expiry.
    AsRead(KeyRead),
    /// The key's current expiry is removed.
    Clear,
}

impl PlainWrite {
    /// `None` if the request is not a write.
    #[inline]
    pub fn decode(request: Request) -> Option<PlainWrite> {
        Some(match request {
            Request::Put(Put { key, body, context, w, deadline_ms, retry, strict, ttl_ms, wants_context }) => {
                let expiry = WriteExpiry::decode(ttl_ms);
                PlainWrite { key, change: Change::Put(body), expiry, context, w, strict, deadline_ms, retry, wants_context }
            }
            Request::Remove(Remove { key, path, context, w, deadline_ms, retry, strict }) => {
                let change = Change::Delete { path };
                PlainWrite { key, change, expiry: WriteExpiry::Unset, context, w, strict, deadline_ms, retry, wants_context: true }
            }
            Request::Expire(Expire { key, expiry_ms, context, w, deadline_ms, retry, strict }) => {
                let expiry = ExpiresAt::from_stored(expiry_ms).unix_ms().map_or(WriteExpiry::Clear, WriteExpiry::At);
                PlainWrite { key, change: Change::Expire, expiry, context, w, strict, deadline_ms, retry, wants_context: true }
            }
            Request::Update(Update { key, patch, context, w, deadline_ms, retry, strict, ttl_ms }) => {
                let expiry = match patch {
                    // An increment takes no absolute time: a counter's TTL hides only earlier amounts, so the increment would
                    // outlive a time in the past.
                    PatchBody::Increment { .. } if ttl_ms != 0 => {
                        KeyRead::decode(ttl_ms).map_or(WriteExpiry::After(ttl_ms), WriteExpiry::AsRead)
                    }
                    _ => WriteExpiry::decode(ttl_ms),
                };
                PlainWrite { key, change: Change::of(patch), expiry, context, w, strict, deadline_ms, retry, wants_context: true }
            }
            _ => return None,
        })
    }

    #[inline]
    pub fn encode(self) -> Request {
        let PlainWrite { key, change, expiry, context, w, strict, deadline_ms, retry, wants_context } = self;
        let ttl_ms = expiry.encode();

        let patch = match change {
            Change::Put(body) => {
                return Request::Put(Put { key, body, context, w, deadline_ms, retry, strict, ttl_ms, wants_context });
            }
            Change::Delete { path } => return Request::Remove(Remove { key, path, context, w, deadline_ms, retry, strict }),
            Change::Expire => {
                return Request::Expire(Expire { key, expiry_ms: expiry.time_ms(), context, w, deadline_ms, retry, strict });
            }
            Change::Set { path, json } => PatchBody::Set { path, json },
            Change::Merge(json) => PatchBody::Merge { json },
            Change::Members(members) => PatchBody::Merge { json: patch_of(&members) },
            Change::Increment { path, amount } => PatchBody::Increment { path, amount },
            Change::Elements { path, add, remove } => PatchBody::Elements { path, add, remove },
        };
        Request::Update(Update { key, patch, context, w, deadline_ms, retry, strict, ttl_ms })
    }

    /// Hashes the contents, to tell a retry from another write with the same number.
    pub fn digest(&self) -> WriteDigest {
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

    pub(crate) fn of(patch: PatchBody) -> Change {
        match patch {
            PatchBody::Set { path, json } => Change::Set { path, json },
            PatchBody::Merge { json } => Change::Merge(json),
            PatchBody::Increment { path, amount } => Change::Increment { path, amount },
            PatchBody::Elements { path, add, remove } => Change::Elements { path, add, remove },
        }
    }
}

/// The merge patch with the effect of [`Change::Members`].
pub(super) fn patch_of(members: &[(Path, Bytes)]) -> Bytes {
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

impl WriteExpiry {
    /// A plain write cannot keep an expiry; its caller must read that first.
    pub fn of(expiry: Expiry) -> WriteExpiry {
        match expiry {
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

    /// The top bit of a TTL marks an absolute time, the next an inherited one, and 0 stands for none.
    fn decode(ttl_ms: u64) -> WriteExpiry {
        match ttl_ms {
            0 => WriteExpiry::Unset,
            1..=TTL_ABSOLUTE => WriteExpiry::After(ttl_ms),
            _ if let Some(read) = KeyRead::decode(ttl_ms) => WriteExpiry::AsRead(read),
            _ if ttl_ms > TTL_ABSOLUTE + TTL_INHERITED => WriteExpiry::Inherited(ttl_ms - TTL_ABSOLUTE - TTL_INHERITED),
            _ => WriteExpiry::At(ttl_ms - TTL_ABSOLUTE),
        }
    }

    fn encode(self) -> u64 {
        match self {
            WriteExpiry::Unset | WriteExpiry::Clear => 0,
            WriteExpiry::After(ttl_ms) => ttl_ms,
            WriteExpiry::At(time_ms) => time_ms | TTL_ABSOLUTE,
            WriteExpiry::Inherited(time_ms) => time_ms | TTL_ABSOLUTE | TTL_INHERITED,
            WriteExpiry::AsRead(read) => read.encode(),
        }
    }

    /// The encoding in an [`Expire`], which has no flags.
    fn time_ms(self) -> u64 {
        if let WriteExpiry::At(time_ms) = self { time_ms } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A forwarded write must mean the same at its coordinator, also if it is invalid.
    #[test]
    fn every_ttl_survives_decoding_and_encoding() {
        let key = || Bytes::from("k");
        let context = || Bytes::from("context");
        let w = Quorum::All;

        for flags in [0, TTL_INHERITED, TTL_ABSOLUTE, TTL_ABSOLUTE | TTL_INHERITED] {
            for ttl_ms in [0, 1, (1 << 48) - 1, 1 << 48, 1 << 61, 1 << 61 | 3 << 48 | 9, TTL_INHERITED - 1].map(|ms| ms | flags) {
                let update =
                    |patch| Update { key: key(), patch, context: context(), w, deadline_ms: 7, retry: None, strict: true, ttl_ms };
                let expire =
                    Expire { key: key(), expiry_ms: ttl_ms, context: context(), w, deadline_ms: 7, retry: None, strict: true };
                for request in [
                    Request::Update(update(PatchBody::Merge { json: "{}".into() })),
                    Request::Update(update(PatchBody::Increment { path: "a".into(), amount: -1 })),
                    Request::Expire(expire),
                ] {
                    assert_eq!(PlainWrite::decode(request.clone()).unwrap().encode(), request);
                }
            }
        }
    }
}
