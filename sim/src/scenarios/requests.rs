//! Native requests with default quorums, for keys outside the workload.

use crate::request::NativeRequest;
use crate::world::World;
use bytes::Bytes;
use henge::message::{Body, Expire, Get, Put, Quorum, Remove};
use henge::unstable::message::Reply;

/// `None` if it failed.
pub(super) fn send(world: &mut World, peer: usize, request: NativeRequest) -> Option<Reply> {
    world.run_task(peer, async |task| task.request(request).await)?.ok()
}

pub(super) fn is_written(world: &mut World, peer: usize, request: NativeRequest) -> bool {
    matches!(send(world, peer, request), Some(Reply::Written(_)))
}

pub(super) fn is_found(world: &mut World, peer: usize, key: &str) -> bool {
    let get = Get {
        key: bytes(key),
        path: String::new(),
        r: Quorum::Default,
        session: Bytes::new(),
        last_writer_wins: true,
        deadline_ms: 0,
        wants_context: false,
    };
    matches!(send(world, peer, NativeRequest::Get(get)), Some(Reply::Found(_)))
}

pub(super) fn put(key: &str, ttl_ms: u64) -> Put {
    Put {
        key: bytes(key),
        body: Body::Bytes("1".into()),
        context: Bytes::new(),
        w: Quorum::Default,
        deadline_ms: 0,
        retry: None,
        strict: false,
        ttl_ms,
        wants_context: false,
    }
}

pub(super) fn remove(key: &str) -> NativeRequest {
    NativeRequest::Remove(Remove {
        key: bytes(key),
        path: String::new(),
        context: Bytes::new(),
        w: Quorum::Default,
        deadline_ms: 0,
        retry: None,
        strict: false,
    })
}

pub(super) fn persist(key: &str) -> NativeRequest {
    NativeRequest::Expire(Expire {
        key: bytes(key),
        expiry_ms: 0,
        context: Bytes::new(),
        w: Quorum::Default,
        deadline_ms: 0,
        retry: None,
        strict: false,
    })
}

fn bytes(key: &str) -> Bytes {
    Bytes::copy_from_slice(key.as_bytes())
}
