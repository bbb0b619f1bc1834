//! Plain requests as those of native clients.

use crate::message::folders::Direction;
use crate::message::{
    Change, Expire, Get, Part, PatchBody, PlainRead, PlainRequest, PlainWrite, Put, Remove, Request, Update, WriteExpiry,
};
use crate::vclock::{ExpiresAt, Path, write_string};
use bytes::Bytes;

impl From<Request> for PlainRequest {
    #[inline]
    fn from(request: Request) -> PlainRequest {
        use PlainRequest::{Read, Write};

        // Only a put can decline the context of its receipt.
        let wants_context = true;
        match request {
            Request::Get(Get { key, path, r, session, last_writer_wins, deadline_ms, wants_context }) => {
                Read(PlainRead { key, part: Part::from_text(path), r, session, last_writer_wins, deadline_ms, wants_context })
            }
            Request::Put(Put { key, body, context, w, deadline_ms, retry, strict, ttl_ms, wants_context }) => {
                let expiry = WriteExpiry::decode(ttl_ms);
                let write = PlainWrite::new(key, Change::Put(body), expiry);
                Write(PlainWrite { context, w, strict, deadline_ms, retry, wants_context, ..write })
            }
            Request::Remove(Remove { key, path, context, w, deadline_ms, retry, strict }) => {
                let change = Change::Delete { path };
                let write = PlainWrite::new(key, change, WriteExpiry::Unset);
                Write(PlainWrite { context, w, strict, deadline_ms, retry, wants_context, ..write })
            }
            Request::Expire(Expire { key, expiry_ms, context, w, deadline_ms, retry, strict }) => {
                let expiry = ExpiresAt::from_stored(expiry_ms).unix_ms().map_or(WriteExpiry::Clear, WriteExpiry::At);
                let write = PlainWrite::new(key, Change::Expire, expiry);
                Write(PlainWrite { context, w, strict, deadline_ms, retry, wants_context, ..write })
            }
            Request::Update(Update { key, patch, context, w, deadline_ms, retry, strict, ttl_ms }) => {
                let expiry = WriteExpiry::decode(ttl_ms);
                let write = PlainWrite::new(key, Change::of(patch), expiry);
                Write(PlainWrite { context, w, strict, deadline_ms, retry, wants_context, ..write })
            }
            Request::List(list) => PlainRequest::Scan { list, delimiter: Bytes::new(), direction: Direction::Forward },
            Request::Why(why) => PlainRequest::Why(why),
            Request::Ring => PlainRequest::Ring,
            Request::Status => PlainRequest::Status,
            Request::Describe => PlainRequest::Describe,
            Request::Form(form) => PlainRequest::Form(form),
        }
    }
}

impl From<PlainRequest> for Request {
    #[inline]
    fn from(request: PlainRequest) -> Request {
        match request {
            PlainRequest::Read(PlainRead { key, part, r, session, last_writer_wins, deadline_ms, wants_context }) => {
                Request::Get(Get { key, path: part.to_text(), r, session, last_writer_wins, deadline_ms, wants_context })
            }
            PlainRequest::Write(write) => request_of(write),
            PlainRequest::Scan { list, direction, .. } => {
                assert_eq!(direction, Direction::Forward, "a reverse scan has a frame of its own");
                Request::List(list)
            }
            PlainRequest::Why(why) => Request::Why(why),
            PlainRequest::Ring => Request::Ring,
            PlainRequest::Status => Request::Status,
            PlainRequest::Describe => Request::Describe,
            PlainRequest::Form(form) => Request::Form(form),
        }
    }
}

#[inline]
fn request_of(write: PlainWrite) -> Request {
    let PlainWrite { key, change, expiry, context, w, strict, deadline_ms, retry, wants_context, .. } = write;
    let ttl_ms = expiry.encode();

    let patch = match change {
        Change::Put(body) => return Request::Put(Put { key, body, context, w, deadline_ms, retry, strict, ttl_ms, wants_context }),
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

impl Change {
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
pub(in crate::message) fn patch_of(members: &[(Path, Bytes)]) -> Bytes {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::{Quorum, TTL_ABSOLUTE, TTL_INHERITED};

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
                    assert_eq!(Request::from(PlainRequest::from(request.clone())), request);
                }
            }
        }
    }
}
