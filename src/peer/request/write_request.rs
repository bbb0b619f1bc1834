//! A uniform view of puts, deletes, updates and expiry changes.

use crate::broken::mutant;
use crate::message::{
    Body, CounterRead, Expire, PatchBody, Put, Quorum, Remove, Request, Retry, TTL_ABSOLUTE, TTL_INHERITED, Update,
};
use bytes::Bytes;
use std::hash::Hasher;

/// The routing and quorum fields common to all write requests.
pub(in crate::peer) struct WriteRequest<'a> {
    pub key: &'a Bytes,
    pub context: &'a Bytes,
    pub w: Quorum,
    pub deadline_ms: u32,
    pub retry: Option<Retry>,
    pub strict: bool,
    pub expiry: WriteExpiry,
    /// True for a delete.
    pub is_delete: bool,
    pub wants_context: bool,
}

/// The expiry that a write asks for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::peer) enum WriteExpiry {
    /// The write mentions none.
    Unset,
    /// After this many milliseconds, by the coordinator's clock.
    After(u64),
    /// At this time, in Unix milliseconds.
    At(u64),
    /// Like `At`, unless the key turns out to live longer.
    Inherited(u64),
    /// For an increment, the expiry of the counter that its client has read.
    AsRead(CounterRead),
    /// The key's current expiry is removed.
    Clear,
}

impl WriteExpiry {
    /// On the wire, the top bit of a TTL marks an absolute time, the next an inherited one, and 0 stands for none.
    #[inline]
    fn decode(request: &Request) -> WriteExpiry {
        match request {
            Request::Expire(Expire { expiry_ms: 0, .. }) => WriteExpiry::Clear,
            Request::Expire(expire) => WriteExpiry::At(expire.expiry_ms),
            // A counter's TTL hides only earlier amounts, so an increment would outlive a time in the past.
            Request::Update(Update { patch: PatchBody::Increment { .. }, ttl_ms: ttl_ms @ 1.., .. }) => {
                CounterRead::decode(*ttl_ms).map_or(WriteExpiry::After(*ttl_ms), WriteExpiry::AsRead)
            }
            Request::Put(Put { ttl_ms, .. }) | Request::Update(Update { ttl_ms, .. }) => match *ttl_ms {
                0 => WriteExpiry::Unset,
                1..=TTL_ABSOLUTE => WriteExpiry::After(*ttl_ms),
                ms if ms > TTL_ABSOLUTE + TTL_INHERITED => WriteExpiry::Inherited(ms - TTL_ABSOLUTE - TTL_INHERITED),
                _ => WriteExpiry::At(absolute_expiry(*ttl_ms)),
            },
            _ => WriteExpiry::Unset,
        }
    }

    pub fn counter_read(self) -> Option<CounterRead> {
        if let WriteExpiry::AsRead(read) = self { Some(read) } else { None }
    }

    /// True if the written values will expire.
    pub fn is_set(self) -> bool {
        matches!(self, WriteExpiry::After(_) | WriteExpiry::At(_) | WriteExpiry::Inherited(_))
    }
}

impl WriteRequest<'_> {
    /// Returns `None` if the request is not a write.
    #[inline]
    pub fn from_request(request: &Request) -> Option<WriteRequest<'_>> {
        match request {
            Request::Put(Put { key, context, w, deadline_ms, retry, strict, .. })
            | Request::Remove(Remove { key, context, w, deadline_ms, retry, strict, .. })
            | Request::Update(Update { key, context, w, deadline_ms, retry, strict, .. })
            | Request::Expire(Expire { key, context, w, deadline_ms, retry, strict, .. }) => {
                let expiry = WriteExpiry::decode(request);
                let is_delete = matches!(request, Request::Remove(_));
                let wants_context = if let Request::Put(put) = request { put.wants_context } else { true };
                Some(WriteRequest {
                    key,
                    context,
                    w: *w,
                    deadline_ms: *deadline_ms,
                    retry: *retry,
                    strict: *strict,
                    expiry,
                    is_delete,
                    wants_context,
                })
            }
            _ => None,
        }
    }

    /// Hashes the request's contents. Requests with the same session, sequence number and digest are treated as the same write.
    pub fn digest(&self, request: &Request) -> u64 {
        let kind = match request {
            Request::Put(Put { body: Body::Typed(_), .. }) => 7,
            Request::Put(_) => 1,
            Request::Remove(_) => 2,
            Request::Expire(_) => 4,
            Request::Update(Update { patch: PatchBody::Increment { .. }, .. }) => 5,
            Request::Update(Update { patch: PatchBody::Elements { .. }, .. }) => 6,
            _ => 3,
        };

        let mut hasher = twox_hash::XxHash3_64::with_seed(kind);
        for part in [self.key, self.context] {
            hasher.write_u64(part.len() as u64);
            hasher.write(part);
        }
        match request {
            Request::Remove(remove) => hasher.write(remove.path.as_bytes()),
            Request::Put(Put { ttl_ms, .. }) | Request::Update(Update { ttl_ms, .. }) => hasher.write_u64(*ttl_ms),
            _ => hasher.write_u64(0),
        }

        match request {
            Request::Put(Put { body: Body::Bytes(bytes) | Body::Json(bytes), .. }) => hasher.write(bytes),
            Request::Put(Put { body: Body::Typed(typed), .. }) => hasher.write(typed.as_packed()),
            Request::Update(Update { patch: PatchBody::Set { path, json }, .. }) => {
                hasher.write(path.as_bytes());
                hasher.write(json);
            }
            Request::Update(Update { patch: PatchBody::Merge { json }, .. }) => hasher.write(json),
            Request::Update(Update { patch: PatchBody::Increment { path, amount }, .. }) => {
                hasher.write(path.as_bytes());
                hasher.write_i64(*amount);
            }
            Request::Update(Update { patch: PatchBody::Elements { path, add, remove }, .. }) => {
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
            Request::Expire(expire) => hasher.write_u64(expire.expiry_ms),
            _ => {}
        }
        hasher.finish()
    }
}

/// The expiry time (Unix milliseconds) encoded in a TTL above `TTL_ABSOLUTE`.
fn absolute_expiry(ttl_ms: u64) -> u64 {
    mutant!(AbsoluteExpiryLate, return ttl_ms - TTL_ABSOLUTE + 1);
    ttl_ms - TTL_ABSOLUTE
}
