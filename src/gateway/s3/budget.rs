//! The memory of documents, listings and responses, which all threads share. Streams have a budget of their own.

use super::response::Answer;
use crate::auth::Action;
use crate::gateway::http::connection::{Reserved, Streamed};
use crate::gateway::http::pool::{NO_ROOM, Pool, WAIT_SECONDS_MAX};
use crate::limits::s3::{FORM_BUFFERED_BYTES_MAX, KEYS_IN_FLIGHT_MAX, XML_BYTES_MAX};
use crate::limits::{HTTP_BODIES_BYTES_MAX, HTTP_BODY_BYTES_STEP, S3_INLINE_BYTES_MAX, VALUE_BYTES_MAX};
use crate::ops::s3::{Bucket, Code, Content, Error, Object};
use crate::server::LocalClient;
use axum::http::Method;
use axum::response::Response;
use http_body_util::BodyExt;
use hyper::body::Body;
use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tokio::time::timeout;

/// A body up to this size fits the buffer that each connection has anyway, and never waits (bytes).
const FREE_BODY_BYTES_MAX: usize = 8 << 10;
/// A body that is being read is in the connection's buffer, in that of its parser, and in its destination.
const BODY_COPIES: usize = 3;

pub(super) struct Budget {
    /// Has a permit for each byte of the bodies that are too short for a stream or for `documents`.
    short_bodies: Semaphore,
    /// Has a permit for each byte of forms. They are read before their sender is known, and so must not keep other uploads waiting.
    forms: Semaphore,
    documents: Pool,
    /// Apart from the documents, so that slow readers cannot keep an upload from completing.
    responses: Pool,
    /// The mark of the responses in that pool.
    pub reserved: Reserved,
    listings: Semaphore,
    copies: Arc<Semaphore>,
    /// How many of the largest ordinary values fit the frontend's memory.
    values_max: usize,
}

/// Room for the largest ordinary value.
pub(super) struct SourceReservation(Cell<Option<OwnedSemaphorePermit>>);

impl Budget {
    /// `bytes_max` is the memory of one frontend.
    pub fn new(bytes_max: usize) -> Budget {
        let values_max = (bytes_max / VALUE_BYTES_MAX).max(KEYS_IN_FLIGHT_MAX);
        let responses = Pool::new(bytes_max.max(XML_BYTES_MAX));
        Budget {
            short_bodies: Semaphore::new(bytes_max.clamp(XML_BYTES_MAX, HTTP_BODIES_BYTES_MAX)),
            forms: Semaphore::new(bytes_max.clamp(XML_BYTES_MAX, HTTP_BODIES_BYTES_MAX)),
            // A parsed document takes several times the memory of its text.
            documents: Pool::new((HTTP_BODIES_BYTES_MAX.min(bytes_max) / 4).max(XML_BYTES_MAX)),
            reserved: responses.reserved.clone(),
            responses,
            // The names of a full page take about as much as one such value.
            listings: Semaphore::new(values_max),
            copies: Arc::new(Semaphore::new(values_max)),
            values_max,
        }
    }

    /// A client for the listings or the other requests of one thread. They read whole values, which other frontends can make large.
    pub fn limited_client(&self, client: &LocalClient) -> LocalClient {
        client.clone().limited_to((self.values_max / client.workers().len()).max(KEYS_IN_FLIGHT_MAX)).with_unlimited_commits()
    }

    /// Waits for the memory of a body that may be read whole. A longer one reserves its own, as a stream or a document.
    pub async fn admit_body(&self, length: Option<u64>) -> Result<Option<SemaphorePermit<'_>>, Error> {
        match length {
            Some(length) if length <= S3_INLINE_BYTES_MAX as u64 => admit(&self.short_bodies, length as usize).await,
            _ => Ok(None),
        }
    }

    /// Waits for the memory of a form's fields, and of the start of its file.
    pub async fn admit_form(&self, length: Option<u64>) -> Result<Option<SemaphorePermit<'_>>, Error> {
        admit(&self.forms, length.unwrap_or(u64::MAX).min(FORM_BUFFERED_BYTES_MAX as u64) as usize).await
    }

    /// Waits until another listing may run.
    pub async fn admit_listing(&self) -> SemaphorePermit<'_> {
        self.listings.acquire().await.expect("the semaphore is never closed")
    }

    /// Waits for the memory in which a copy reads its source.
    pub fn reserve_source(&self) -> impl Future<Output = SourceReservation> + use<> {
        let permit = self.copies.clone().acquire_owned();
        async { SourceReservation(Cell::new(permit.await.ok())) }
    }

    /// Reserves the body of a request. Every large one is a write, so only a caller who may write in the bucket gets memory.
    pub fn reserve_document(&self, client: &LocalClient, bucket: &str, bytes: usize) -> Result<OwnedSemaphorePermit, Error> {
        let root = format!("{bucket}/");
        if bytes > HTTP_BODY_BYTES_STEP && !client.principal().may_write_under(root.as_bytes()) {
            client.principal().authorize(Action::Write(root.as_bytes()))?;
        }

        self.documents.reserve(bytes).ok_or_else(|| Code::SlowDown.because("too many large documents are in flight at this peer"))
    }

    /// Reads an object. A value stays reserved in full while any range of it is in use.
    pub async fn read(&self, bucket: &Bucket<LocalClient>, name: &[u8]) -> Result<Object, Error> {
        let mut awaited = None;
        loop {
            let mut object = bucket.get_undated(name).await?;
            if let Content::Inline(bytes) = &mut object.content
                && bytes.len() > HTTP_BODY_BYTES_STEP
            {
                let length = bytes.len();
                let Some(permit) = awaited.take().or_else(|| self.responses.reserve(length)) else {
                    // Any number of requests may wait, so they must not hold their values.
                    drop(object);
                    awaited = Some(self.wait_for_room(length).await?);
                    continue;
                };
                *bytes = self.responses.hold(bytes.clone(), permit);
            }
            return bucket.dated(&bucket.key(name), object).await;
        }
    }

    /// Reserves the body of a response, unless it is streamed or reserved already.
    pub async fn reserve_response(&self, method: &Method, response: Response) -> Answer {
        let length = response.body().size_hint().exact().unwrap_or(0) as usize;
        let marks = response.extensions();
        if length <= HTTP_BODY_BYTES_STEP || marks.get::<Streamed>().is_some() || marks.get::<Reserved>().is_some() {
            return Ok(response);
        }

        // Those that wait are bounded: a listing holds its admission, and a batch delete the reservation of its document.
        let permit = match self.wait_for_room(length).await {
            // A batch delete has had its effect by now, which only this code allows for.
            Err(_) if method != Method::GET => return Err(Code::InternalError.because(NO_ROOM)),
            result => result?,
        };

        let (mut head, body) = response.into_parts();
        head.extensions.insert(self.reserved.clone());
        let bytes = body.collect().await.map_err(|error| Code::InternalError.because(error.to_string()))?.to_bytes();
        Ok(Response::from_parts(head, self.responses.hold(bytes, permit).into()))
    }

    async fn wait_for_room(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Error> {
        self.responses.wait_for_room(bytes).await.ok_or_else(|| Code::SlowDown.because(NO_ROOM))
    }
}

/// Waits for the memory of a body, which stays in its socket meanwhile.
async fn admit(pool: &Semaphore, bytes: usize) -> Result<Option<SemaphorePermit<'_>>, Error> {
    if bytes <= FREE_BODY_BYTES_MAX {
        return Ok(None);
    }

    let permit = timeout(Duration::from_secs(WAIT_SECONDS_MAX), pool.acquire_many((BODY_COPIES * bytes) as u32)).await;
    Ok(permit.map_err(|_| Code::SlowDown.because("too many uploads are unfinished at this peer; nothing was written"))?.ok())
}

impl SourceReservation {
    /// Frees the room unless the object needs it. A copy of chunks can take minutes, and uses the budget of streams.
    pub fn fit_to(&self, object: &Object) {
        if !matches!(&object.content, Content::Inline(bytes) if bytes.len() > HTTP_BODY_BYTES_STEP) {
            self.0.set(None);
        }
    }
}
