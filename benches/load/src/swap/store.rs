//! Compare-and-swap and linearizable reads, over HTTP at henge and over gRPC at etcd. Each takes one request.

use crate::Result;
use crate::etcd::{self, Compare, PutRequest, RangeRequest, RangeResponse, RequestOp, TxnRequest, TxnResponse};
use crate::grpc::{Channel, Reply};
use crate::http::Connection;

/// An ETag in henge, a modification revision in etcd; `None` for an absent key.
pub type Version = Option<String>;

#[derive(Clone, Copy, clap::ValueEnum)]
pub enum Store {
    Henge,
    Etcd,
}

pub struct Swap<'a> {
    pub key: &'a str,
    pub expected: &'a Version,
    pub value: &'a str,
    /// Whether a conflict must report the current version. That is extra work for etcd.
    pub wants_version: bool,
}

pub enum Outcome {
    Swapped(Version),
    Conflict(Version),
    Unknown,
    Refused,
}

/// One client's connection to a member.
pub enum Link {
    Henge(Connection),
    Etcd(Channel),
}

impl Link {
    pub async fn open(store: Store, address: &str) -> Result<Link> {
        Ok(match store {
            Store::Henge => Link::Henge(Connection::open(address).await?),
            Store::Etcd => Link::Etcd(Channel::open(address).await?),
        })
    }

    /// A link for another client, if the protocol multiplexes. etcd then needs fewer system calls per request.
    pub fn share(&self) -> Option<Link> {
        match self {
            Link::Henge(_) => None,
            Link::Etcd(channel) => Some(Link::Etcd(channel.clone())),
        }
    }

    pub async fn swap(&mut self, swap: Swap<'_>) -> Result<Outcome> {
        match self {
            Link::Henge(connection) => swap_in_henge(connection, swap).await,
            Link::Etcd(channel) => swap_in_etcd(channel, swap).await,
        }
    }

    /// Returns `None` if the store is unavailable.
    pub async fn read(&mut self, key: &str) -> Result<Option<(Version, Vec<u8>)>> {
        match self {
            Link::Henge(connection) => read_in_henge(connection, key).await,
            Link::Etcd(channel) => read_in_etcd(channel, key).await,
        }
    }
}

async fn read_in_henge(connection: &mut Connection, key: &str) -> Result<Option<(Version, Vec<u8>)>> {
    let response = connection.request(&format!("GET /kv/{key}?linearizable"), "", "").await?;
    match response.status {
        200 => Ok(Some((response.etag, response.body))),
        404 => Ok(Some((None, Vec::new()))),
        429 | 503 | 504 => Ok(None),
        _ => response.unexpected(),
    }
}

async fn swap_in_henge(connection: &mut Connection, swap: Swap<'_>) -> Result<Outcome> {
    let condition = swap.expected.as_ref().map_or_else(|| "If-None-Match: *\r\n".to_string(), |tag| format!("If-Match: {tag}\r\n"));
    let response = connection.request(&format!("PUT /kv/{}", swap.key), &condition, swap.value).await?;
    match response.status {
        200..300 => Ok(Outcome::Swapped(response.etag)),
        412 => Ok(Outcome::Conflict(response.etag)),
        503 => Ok(Outcome::Refused),
        504 => Ok(Outcome::Unknown),
        _ => response.unexpected(),
    }
}

async fn read_in_etcd(channel: &mut Channel, key: &str) -> Result<Option<(Version, Vec<u8>)>> {
    match channel.call(etcd::RANGE, RangeRequest { key: key.into(), keys_only: false }).await? {
        Reply::Done(range) => Ok(Some(version_and_value(range))),
        Reply::Refused | Reply::Unknown => Ok(None),
    }
}

async fn swap_in_etcd(channel: &mut Channel, swap: Swap<'_>) -> Result<Outcome> {
    let expected = swap.expected.as_deref().map_or(Ok(0), str::parse)?;
    let mut request = TxnRequest {
        compare: vec![Compare { target: etcd::TARGET_MOD, key: swap.key.into(), mod_revision: Some(expected) }],
        success: vec![RequestOp { range: None, put: Some(PutRequest { key: swap.key.into(), value: swap.value.into() }) }],
        failure: Vec::new(),
    };
    if swap.wants_version {
        request.failure.push(RequestOp { range: Some(RangeRequest { key: swap.key.into(), keys_only: true }), put: None });
    }

    Ok(match channel.call::<TxnResponse>(etcd::TXN, request).await? {
        Reply::Done(response) if response.succeeded => Outcome::Swapped(Some(response.header.revision.to_string())),
        Reply::Done(mut response) => {
            let range = response.responses.pop().and_then(|operation| operation.range);
            Outcome::Conflict(range.and_then(|range| version_and_value(range).0))
        }
        Reply::Refused => Outcome::Refused,
        Reply::Unknown => Outcome::Unknown,
    })
}

fn version_and_value(mut range: RangeResponse) -> (Version, Vec<u8>) {
    range.kvs.pop().map(|entry| (Some(entry.mod_revision.to_string()), entry.value)).unwrap_or_default()
}
