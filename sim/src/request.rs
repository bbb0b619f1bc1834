//! The requests of native clients, in the form in which the workloads build and change them.

use bytes::Bytes;
use henge::message::{Expire, Get, List, Put, Remove, Request, Update};
use henge::unstable::PlainRequest;

/// A request for keys. A client adds the context, deadline and retry id before it converts the request for its peer.
#[derive(Clone, Debug)]
pub enum NativeRequest {
    /// Reads a key.
    Get(Get),
    /// Replaces a value.
    Put(Put),
    /// Deletes a key or a path.
    Remove(Remove),
    /// Changes a part of a value.
    Update(Update),
    /// Changes the expiry of a key.
    Expire(Expire),
    /// Lists keys.
    List(List),
}

impl NativeRequest {
    /// The native form of a read or a write. `None` for a request without a key.
    pub fn of(request: &PlainRequest) -> Option<NativeRequest> {
        let has_key = matches!(request, PlainRequest::Read(_) | PlainRequest::Write(_));
        match has_key.then(|| Request::from(request.clone()))? {
            Request::Get(get) => Some(NativeRequest::Get(get)),
            Request::Put(put) => Some(NativeRequest::Put(put)),
            Request::Remove(remove) => Some(NativeRequest::Remove(remove)),
            Request::Update(update) => Some(NativeRequest::Update(update)),
            Request::Expire(expire) => Some(NativeRequest::Expire(expire)),
            other => unreachable!("{other:?} has no key"),
        }
    }
}

impl From<NativeRequest> for PlainRequest {
    fn from(request: NativeRequest) -> PlainRequest {
        match request {
            NativeRequest::Get(get) => Request::Get(get).into(),
            NativeRequest::Put(put) => Request::Put(put).into(),
            NativeRequest::Remove(remove) => Request::Remove(remove).into(),
            NativeRequest::Update(update) => Request::Update(update).into(),
            NativeRequest::Expire(expire) => Request::Expire(expire).into(),
            NativeRequest::List(list) => Request::List(list).into(),
        }
    }
}

/// The key of a read.
pub fn read_key(request: &PlainRequest) -> Option<Bytes> {
    if let NativeRequest::Get(get) = NativeRequest::of(request)? { Some(get.key) } else { None }
}

/// The key that a request may create or delete.
pub fn written_key(request: &PlainRequest) -> Option<Bytes> {
    match NativeRequest::of(request)? {
        NativeRequest::Put(put) => Some(put.key),
        NativeRequest::Update(update) => Some(update.key),
        NativeRequest::Remove(remove) => Some(remove.key),
        _ => None,
    }
}
