//! What S3 requests take from the ledger. Streams take their own memory.

use super::response::Answer;
use crate::auth::Action;
use crate::gateway::http::room::{Room, uncharged_bytes};
use crate::limits::s3::{FORM_BUFFERED_BYTES_MAX, KEYS_IN_FLIGHT_MAX};
use crate::limits::{FREE_BUFFER_BYTES_MAX, S3_INLINE_BYTES_MAX, VALUE_BYTES_MAX};
use crate::message::Failure;
use crate::ops::s3::{Bucket, Content, Error, Object};
use crate::server::{Charge, Class, Ledger, LocalClient, NoRoom};
use axum::http::Method;
use axum::response::Response;
use std::sync::Arc;

/// A body that is being read is in the connection's buffer, in that of its parser, and in its destination.
const BODY_COPIES: usize = 3;
/// A parsed document takes several times the memory of its text.
const DOCUMENT_COPIES: usize = 4;
/// The names of a full page, and its response (bytes).
const LISTING_BYTES: usize = 2 << 20;
/// The peer looks up one object at a time for this much of `--memory` (bytes).
const MEMORY_PER_LOOKUP: usize = 16 * VALUE_BYTES_MAX;

pub(super) struct Budget(pub Arc<Ledger>);

/// Room for the largest ordinary value.
pub(super) struct SourceReservation(Charge);

impl From<NoRoom> for Error {
    fn from(error: NoRoom) -> Error {
        Failure::from(error).into()
    }
}

/// A client for the listings or the other requests of one thread. They read whole values, which other frontends can make large.
pub(super) fn limited_client(client: &LocalClient) -> LocalClient {
    let lookups = client.ledger().memory_bytes() / MEMORY_PER_LOOKUP / client.workers().len();
    client.clone().limited_to(lookups.max(KEYS_IN_FLIGHT_MAX)).with_unlimited_commits()
}

impl Budget {
    /// Waits for the memory of a body that may be read whole. A longer one reserves its own, as a stream or a document.
    pub async fn admit_body(&self, length: Option<u64>) -> Result<Option<Charge>, Error> {
        let length = length.filter(|length| *length <= S3_INLINE_BYTES_MAX as u64);
        self.admit(Class::SmallRequests, length.unwrap_or(0) as usize).await
    }

    /// Waits for the memory of a form's fields, and of the start of its file.
    pub async fn admit_form(&self, length: Option<u64>) -> Result<Option<Charge>, Error> {
        self.admit(Class::Forms, length.unwrap_or(u64::MAX).min(FORM_BUFFERED_BYTES_MAX as u64) as usize).await
    }

    /// The body stays in its socket meanwhile.
    async fn admit(&self, class: Class, bytes: usize) -> Result<Option<Charge>, Error> {
        if bytes <= FREE_BUFFER_BYTES_MAX {
            return Ok(None);
        }
        Ok(Some(self.0.take(class, BODY_COPIES * bytes).await?))
    }

    /// Waits until another listing may run.
    pub async fn admit_listing(&self) -> Result<Charge, Error> {
        Ok(self.0.take(Class::Pages, LISTING_BYTES).await?)
    }

    /// Waits for the memory in which a copy reads its source.
    pub fn reserve_source(&self) -> impl Future<Output = Result<SourceReservation, Error>> + use<> {
        let ledger = self.0.clone();
        async move { Ok(SourceReservation(ledger.take(Class::Pages, VALUE_BYTES_MAX).await?)) }
    }

    /// Reserves a body that is too long for [`Budget::admit_body`]. It is a write, so only a writer in the bucket gets memory.
    pub async fn reserve_document(&self, client: &LocalClient, bucket: &str, bytes: usize) -> Result<Option<Charge>, Error> {
        if bytes <= S3_INLINE_BYTES_MAX {
            return Ok(None);
        }

        let root = format!("{bucket}/");
        if !client.principal().may_write_under(root.as_bytes()) {
            client.principal().authorize(Action::Write(root.as_bytes()))?;
        }
        Ok(Some(self.0.take(Class::Requests, DOCUMENT_COPIES * bytes).await?))
    }

    /// Reads an object. A value stays charged in full while any range of it is in use.
    pub async fn read(&self, bucket: &Bucket<LocalClient>, name: &[u8]) -> Result<Object, Error> {
        let mut room = Room::new(&self.0, Class::Responses);
        loop {
            let mut object = bucket.get_undated(name).await?;
            if let Content::Inline(bytes) = &mut object.content
                && let length @ FREE_BUFFER_BYTES_MAX.. = bytes.len()
            {
                if !room.takes_value(length) {
                    drop(object);
                    room.wait_for(length).await?;
                    continue;
                }
                *bytes = room.hold(bytes.clone());
            }
            return bucket.dated(&bucket.key(name), object).await;
        }
    }

    /// Charges the body of a response, unless it is streamed or charged already.
    pub async fn charge_response(&self, method: &Method, response: Response) -> Answer {
        // The response to a write cannot be refused. It holds up further requests instead, until its client has read it.
        let is_read = method == Method::GET;
        let mut room = Room::new(&self.0, if is_read { Class::Responses } else { Class::Requests });

        // Those that wait are bounded, since a listing holds its admission.
        let bytes = uncharged_bytes(&response);
        if is_read && !room.try_fit(bytes) {
            room.wait_for(bytes).await?;
        }
        Ok(room.attach(response).await)
    }
}

impl SourceReservation {
    /// Frees the room that the object does not need. A copy of chunks can take minutes, and uses the memory of streams.
    pub fn fit_to(&self, object: &Object) {
        let needed = if let Content::Inline(bytes) = &object.content { bytes.len() } else { 0 };
        self.0.release(self.0.bytes().saturating_sub(needed));
    }
}
