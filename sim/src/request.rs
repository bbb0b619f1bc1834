//! The requests of native clients, in the form in which the workloads build and change them.

use bytes::Bytes;
use henge::message::{Expire, Get, List, Put, Remove, Update};
use henge::unstable::message::{Change, PlainWrite, Request};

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

impl From<NativeRequest> for Request {
    fn from(request: NativeRequest) -> Request {
        match request {
            NativeRequest::Get(get) => get.into(),
            NativeRequest::Put(put) => put.into(),
            NativeRequest::Remove(remove) => remove.into(),
            NativeRequest::Update(update) => update.into(),
            NativeRequest::Expire(expire) => expire.into(),
            NativeRequest::List(list) => list.into(),
        }
    }
}

/// The key of a read.
pub fn read_key(request: &Request) -> Option<Bytes> {
    if let Request::Read(read) = request { Some(read.key.clone()) } else { None }
}

/// The key that a request may create or delete.
pub fn written_key(request: &Request) -> Option<Bytes> {
    match request {
        Request::Write(PlainWrite { key, change, .. }) if *change != Change::Expire => Some(key.clone()),
        _ => None,
    }
}
