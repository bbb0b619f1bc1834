//! The memory of documents, listings and responses, which all threads share. Streams have a budget of their own.

use super::response::Answer;
use crate::auth::Action;
use crate::gateway::http::connection::Streamed;
use crate::limits::s3::{KEYS_IN_FLIGHT_MAX, XML_BYTES_MAX};
use crate::limits::{HTTP_BODIES_BYTES_MAX, HTTP_BODY_BYTES_STEP, VALUE_BYTES_MAX};
use crate::ops::s3::{Code, Error};
use crate::server::LocalClient;
use axum::http::Method;
use axum::response::Response;
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Body;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

pub(super) struct Budget {
    documents: Pool,
    /// Apart from the documents, so that slow readers cannot keep an upload from completing.
    responses: Pool,
    listings: Semaphore,
    /// How many of the largest ordinary values fit the frontend's memory.
    values_max: usize,
}

/// A number of bytes. The first step of each body is free, so small requests are never starved.
struct Pool {
    free: Arc<Semaphore>,
    bytes: usize,
}

/// The body of a response, which stays reserved until its last byte is written or its connection closes.
struct ReservedBody {
    bytes: Bytes,
    _permit: OwnedSemaphorePermit,
}

impl Budget {
    /// `bytes_max` is the memory of one frontend.
    pub fn new(bytes_max: usize) -> Budget {
        let values_max = (bytes_max / VALUE_BYTES_MAX).max(KEYS_IN_FLIGHT_MAX);
        Budget {
            // A parsed document takes several times the memory of its text.
            documents: Pool::new(HTTP_BODIES_BYTES_MAX.min(bytes_max) / 4),
            responses: Pool::new(bytes_max),
            // The names of a full page take about as much as one such value.
            listings: Semaphore::new(values_max),
            values_max,
        }
    }

    /// The client that the listings of one thread share. They read whole values, which other frontends can make large.
    pub fn listing_client(&self, client: &LocalClient) -> LocalClient {
        client.clone().limited_to((self.values_max / client.workers().len()).max(KEYS_IN_FLIGHT_MAX))
    }

    /// Waits until another listing may run. None of them waits for its client.
    pub async fn admit_listing(&self) -> SemaphorePermit<'_> {
        self.listings.acquire().await.expect("the semaphore is never closed")
    }

    /// Reserves the body of a request. Every large one is a write, so only a caller who may write in the bucket gets memory.
    pub fn reserve_document(&self, client: &LocalClient, bucket: &str, bytes: usize) -> Result<OwnedSemaphorePermit, Error> {
        let root = format!("{bucket}/");
        if bytes > HTTP_BODY_BYTES_STEP && !client.principal().may_write_under(root.as_bytes()) {
            client.principal().authorize(Action::Write(root.as_bytes()))?;
        }

        self.documents.reserve(bytes).ok_or_else(|| Code::SlowDown.because("too many large documents are in flight at this peer"))
    }

    /// Reserves the body of a response, unless it is streamed.
    pub async fn reserve_response(&self, method: &Method, response: Response) -> Answer {
        let length = response.body().size_hint().exact().unwrap_or(0) as usize;
        if length <= HTTP_BODY_BYTES_STEP || response.extensions().get::<Streamed>().is_some() {
            return Ok(response);
        }

        // A batch delete has had its effect by now, which only this code allows for.
        let code = if method == Method::GET { Code::SlowDown } else { Code::InternalError };
        let refusal = || code.because("too many large responses are waiting for their clients at this peer; repeat the request");
        let permit = self.responses.reserve(length).ok_or_else(refusal)?;

        let (head, body) = response.into_parts();
        let bytes = body.collect().await.map_err(|error| Code::InternalError.because(error.to_string()))?.to_bytes();
        Ok(Response::from_parts(head, Bytes::from_owner(ReservedBody { bytes, _permit: permit }).into()))
    }
}

impl Pool {
    fn new(bytes: usize) -> Pool {
        let bytes = bytes.clamp(XML_BYTES_MAX, u32::MAX as usize);
        Pool { free: Arc::new(Semaphore::new(bytes)), bytes }
    }

    /// A body that is larger than the pool takes all of it.
    fn reserve(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let charged = bytes.saturating_sub(HTTP_BODY_BYTES_STEP).min(self.bytes);
        self.free.clone().try_acquire_many_owned(charged as u32).ok()
    }
}

impl AsRef<[u8]> for ReservedBody {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
