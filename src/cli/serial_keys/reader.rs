//! Reads a serial database at the first peer that can serve it.

use crate::client::{Admin, Client, ClientError};
use crate::message::browse::{BrowseQuery, BrowseReply, BrowseRequest, Element, KeySearch, KeySummary, join_pieces};
use crate::message::{DatabaseId, Failure, FailureKind};
use crate::ops::{Retry, is_transient};
use crate::system::SystemRuntime;
use bytes::Bytes;
use std::time::{Duration, Instant};

/// No further peer is tried after this time. Without a majority, each would take its whole deadline.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(20);

pub(in crate::cli) struct SerialReader<'a> {
    client: &'a Client,
    database: DatabaseId,
    /// The peer that is in use comes first.
    addresses: Vec<String>,
    connection: Option<Admin>,
    /// How long a read is retried once all peers have failed.
    pub patience: Duration,
}

impl<'a> SerialReader<'a> {
    pub fn new(client: &'a Client, database: DatabaseId) -> SerialReader<'a> {
        SerialReader { client, database, addresses: client.known_addresses(), connection: None, patience: Duration::ZERO }
    }

    /// A page of keys, and the next cursor.
    pub async fn keys(&mut self, search: KeySearch) -> Result<(Vec<KeySummary>, Option<u64>), Failure> {
        match self.read(BrowseQuery::Keys(search)).await? {
            BrowseReply::Keys(keys, cursor) => Ok((keys, cursor)),
            _ => Err(unexpected_reply()),
        }
    }

    /// A whole value, as of one instant. It is not printed as it arrives, since a slow pipe would make the peer keep its clone.
    pub async fn value(&mut self, name: Bytes) -> Result<Option<(KeySummary, Vec<Element>)>, Failure> {
        match self.read(BrowseQuery::Value { name, from: 0, limit: u64::MAX }).await? {
            BrowseReply::Value(key, whole) => Ok(Some((key, join_pieces(&whole.pieces)))),
            BrowseReply::Missing => Ok(None),
            _ => Err(unexpected_reply()),
        }
    }

    async fn read(&mut self, query: BrowseQuery) -> Result<BrowseReply, Failure> {
        let request = BrowseRequest::Query(self.database.index() as u8, query);
        let mut retry = Retry::for_up_to(self.patience);
        loop {
            match self.ask_any(&request).await {
                Err(failure) => retry.after(&SystemRuntime, failure).await?,
                success => return success,
            }
        }
    }

    async fn ask_any(&mut self, request: &BrowseRequest) -> Result<BrowseReply, Failure> {
        let began = Instant::now();
        let mut failures = Vec::new();
        loop {
            match self.ask_first(request).await {
                Err(failure) if !failure.is_permission_denied() => failures.push(failure),
                result => return result,
            }

            self.addresses.rotate_left(1);
            if failures.len() == self.addresses.len() || began.elapsed() > FAILOVER_TIMEOUT {
                // A peer that is down may be the one with the serial port.
                let reported = failures.iter().position(is_transient).unwrap_or(0);
                return Err(failures.swap_remove(reported));
            }
        }
    }

    /// The reply of the first peer, with all parts of any value.
    async fn ask_first(&mut self, request: &BrowseRequest) -> Result<BrowseReply, Failure> {
        let admin = match self.connection.take() {
            Some(admin) => admin,
            None => Admin::connect_with(&self.addresses[0], self.client.connector()).await.map_err(connection_failure)?,
        };

        let mut reply = admin.browse(request).await.map_err(connection_failure)??;
        while let BrowseReply::Value(_, whole) = &mut reply
            && !whole.is_last
        {
            let next = admin.browse(&BrowseRequest::Continue).await.map_err(connection_failure)??;
            let BrowseReply::Part(part) = next else { return Err(unexpected_reply()) };
            whole.pieces.extend(part.pieces);
            whole.is_last = part.is_last;
        }

        self.connection = Some(admin);
        Ok(reply)
    }
}

fn connection_failure(error: ClientError) -> Failure {
    let is_down = matches!(error, ClientError::Unreachable { .. } | ClientError::Lost { .. });
    Failure::new(if is_down { FailureKind::Unavailable } else { FailureKind::BadRequest }, error.to_string())
}

fn unexpected_reply() -> Failure {
    Failure::new(FailureKind::BadRequest, "the peer's reply does not match the request for serial keys")
}
