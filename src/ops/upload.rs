//! Writes of values of any size. Whoever holds the data streams it: `crate::object` in a peer, or a client to a peer.

use super::{Backend, Change, Write, WriteOptions, unexpected};
use crate::message::{Body, Expiry, Failure, Quorum, Reply, Request};
use crate::object::Publication;
use bytes::Bytes;

/// A put whose data has yet to be read. A value above the [`Body::data_bytes_max`] of its type becomes a large object.
#[derive(Clone, Debug, Default)]
pub(crate) struct Upload {
    pub(crate) key: Bytes,
    /// Empty for none.
    pub(crate) content_type: String,
    /// The declared size in bytes.
    pub(crate) length: Option<u64>,
    pub(crate) options: WriteOptions,
}

impl Upload {
    /// The write for a value that fits an ordinary one. It needs no stream, and works with fallback nodes.
    pub(crate) fn into_write(self, body: Body) -> Write {
        Write { key: self.key, change: Change::Put(body), options: self.options }
    }

    /// The publication of a larger value.
    pub(crate) fn publication(&self) -> Publication {
        let WriteOptions { guard, expiry, context, .. } = self.options.clone();
        let expiry = expiry.unwrap_or(Expiry::Never);
        Publication { step: guard.into_step(self.key.clone()), content_type: self.content_type.clone(), expiry, context }
    }
}

/// True if a large object, which waits for a majority of its owners, meets this write quorum.
pub(crate) async fn object_meets_quorum(backend: &impl Backend, w: Quorum) -> Result<bool, Failure> {
    if matches!(w, Quorum::Default | Quorum::Exactly(1)) {
        return Ok(true);
    }

    let replicas = match backend.call(Request::Ring).await {
        Reply::Ring(ring) => ring.replicas,
        other => return Err(unexpected(other)),
    };
    let required = if let Quorum::Exactly(count) = w { count } else { replicas };
    let majority = replicas / 2 + 1;
    Ok(required <= majority)
}
