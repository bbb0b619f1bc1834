//! The memory of one HTTP or S3 body, which comes from the ledger. A response keeps it until its last byte is written.

use super::connection::Streamed;
use crate::limits::FREE_BUFFER_BYTES_MAX;
use crate::server::{Charge, Class, Ledger, NoRoom};
use axum::body::{Body, HttpBody, to_bytes};
use axum::response::Response;
use bytes::Bytes;
use std::sync::Arc;

/// Marks a response whose body has its charge.
#[derive(Clone, Copy)]
pub(crate) struct Charged;

/// The room for a body whose size is not known yet.
pub(crate) struct Room<'a> {
    ledger: &'a Arc<Ledger>,
    /// The class of a large body.
    class: Class,
    charge: Option<Charge>,
    has_waited: bool,
}

struct ChargedBytes {
    bytes: Bytes,
    _charge: Charge,
}

impl<'a> Room<'a> {
    pub(crate) fn new(ledger: &'a Arc<Ledger>, class: Class) -> Room<'a> {
        Room { ledger, class, charge: None, has_waited: false }
    }

    /// Grows to this size, if the memory is free now.
    pub(crate) fn try_fit(&mut self, bytes: usize) -> bool {
        let class = self.class.for_size(bytes);
        match &mut self.charge {
            _ if bytes <= FREE_BUFFER_BYTES_MAX => true,
            Some(charge) if charge.bytes() >= bytes => true,
            Some(charge) if charge.class() == class => charge.try_set(bytes),
            _ => self.ledger.try_take(class, bytes).map(|charge| self.charge = Some(charge)).is_some(),
        }
    }

    /// Gives up its memory, and waits for this much. Any number of requests may wait, so the caller must hold no values.
    pub(crate) async fn wait_for(&mut self, bytes: usize) -> Result<(), NoRoom> {
        self.charge = None;
        self.charge = Some(self.ledger.take(self.class.for_size(bytes), bytes).await?);
        self.has_waited = true;
        Ok(())
    }

    /// Like [`Room::try_fit`], for a value that has been read. One that has grown during a wait does not wait again.
    pub(crate) fn takes_value(&mut self, bytes: usize) -> bool {
        self.has_waited || self.try_fit(bytes)
    }

    /// Charges the response to a read. Without room it is dropped, and the error is its size: wait for that, and read again.
    pub(crate) async fn admit(&mut self, response: Response) -> Result<Response, usize> {
        let bytes = uncharged_bytes(&response);
        if self.takes_value(bytes) { Ok(self.attach(response).await) } else { Err(bytes) }
    }

    /// Charges a response, whether or not there is room for it.
    pub(crate) async fn attach(&mut self, response: Response) -> Response {
        if uncharged_bytes(&response) <= FREE_BUFFER_BYTES_MAX {
            return response;
        }

        let (mut head, body) = response.into_parts();
        head.extensions.insert(Charged);
        let bytes = to_bytes(body, usize::MAX).await.expect("a body of a known size is in memory");
        Response::from_parts(head, Body::from(self.hold(bytes)))
    }

    /// Ties a charge of their size to these bytes, whether or not there is room for them.
    pub(crate) fn hold(&mut self, bytes: Bytes) -> Bytes {
        let mut charge = self.charge.take().unwrap_or_else(|| self.ledger.charge(self.class.for_size(bytes.len()), 0));
        charge.set(bytes.len());
        Bytes::from_owner(ChargedBytes { bytes, _charge: charge })
    }

    pub(crate) fn charged_class(&self) -> Option<Class> {
        self.charge.as_ref().map(Charge::class)
    }

    pub(crate) fn into_charge(self) -> Option<Charge> {
        self.charge
    }
}

/// The size of a response's body, unless that is streamed or has its charge.
pub(crate) fn uncharged_bytes(response: &Response) -> usize {
    let bytes = response.body().size_hint().exact().unwrap_or(0) as usize;
    let marks = response.extensions();
    if bytes <= FREE_BUFFER_BYTES_MAX || marks.get::<Streamed>().is_some() || marks.get::<Charged>().is_some() { 0 } else { bytes }
}

impl AsRef<[u8]> for ChargedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
