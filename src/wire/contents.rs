//! The kind, body and payload of a frame, or of a record in a batch.

use super::body_reader::BodyReader;
use super::{ExtensionKind, Frame, Kind, WireError, positional};
use bytes::Bytes;
use serde::de::DeserializeOwned;

/// A borrowed view of an encoded request, response or peer message.
#[derive(Clone, Copy)]
pub(super) struct Contents<'a, K = Kind> {
    pub(super) kind: K,
    frame: &'a Bytes,
    body: &'a [u8],
    payload: &'a [u8],
}

impl<'a> Contents<'a> {
    /// The contents of a whole frame. `expected` describes the acceptable kinds, for error messages.
    #[inline]
    pub(super) fn from_frame(frame: &'a Frame, expected: &'static str) -> Result<Contents<'a>, WireError> {
        let (body, payload) = frame.parts();
        Contents::within(frame, frame.kind(), body, payload, expected)
    }

    /// Contents whose body and payload are slices of a frame.
    #[inline]
    pub(super) fn within(
        frame: &'a Frame,
        number: u8,
        body: &'a [u8],
        payload: &'a [u8],
        expected: &'static str,
    ) -> Result<Contents<'a>, WireError> {
        Ok(Contents { kind: kind(number, expected)?, frame: frame.bytes(), body, payload })
    }

    /// Decodes the body with serde. These kinds have no payload.
    pub(super) fn read_positional<T: DeserializeOwned>(&self) -> Result<T, WireError> {
        self.no_payload()?;
        positional::read(self.kind, self.body)
    }
}

impl<'a> Contents<'a, ExtensionKind> {
    /// Like [`Contents::within`], for a kind that the caller has checked.
    #[inline]
    pub(super) fn of_extension(kind: ExtensionKind, frame: &'a Frame, body: &'a [u8], payload: &'a [u8]) -> Self {
        Contents { kind, frame: frame.bytes(), body, payload }
    }
}

impl<'a, K: Copy + Into<u8>> Contents<'a, K> {
    /// Decodes the body's first `known` fields with `read` and skips any that a newer version appended.
    #[inline]
    pub(super) fn read<T>(
        &self,
        known: u32,
        read: impl FnOnce(&mut BodyReader<'a>) -> Result<T, WireError>,
    ) -> Result<T, WireError> {
        let mut reader = BodyReader::new(self.kind, self.frame, self.body);
        let extra = reader.fields("body", known)?;
        let value = read(&mut reader)?;
        reader.skip(extra)?;
        reader.finish()?;
        Ok(value)
    }

    /// Like `read`, for kinds that must have no payload.
    #[inline]
    pub(super) fn read_without_payload<T>(
        &self,
        known: u32,
        read: impl FnOnce(&mut BodyReader<'a>) -> Result<T, WireError>,
    ) -> Result<T, WireError> {
        self.no_payload()?;
        self.read(known, read)
    }

    /// The payload, without copying it.
    #[inline]
    pub(super) fn payload(&self) -> Bytes {
        self.frame.slice_ref(self.payload)
    }

    /// Fails if there is a payload.
    #[inline]
    pub(super) fn no_payload(&self) -> Result<(), WireError> {
        match self.payload.len() {
            0 => Ok(()),
            bytes => Err(WireError::Malformed { kind: self.kind.into(), what: format!("{bytes} bytes of unexpected payload") }),
        }
    }

    /// The error for a kind that is not allowed here.
    #[cold]
    pub(super) fn unexpected(&self, expected: &'static str) -> WireError {
        WireError::UnknownKind { number: self.kind.into(), expected }
    }
}

#[inline]
fn kind(number: u8, expected: &'static str) -> Result<Kind, WireError> {
    Kind::from_number(number).ok_or(WireError::UnknownKind { number, expected })
}
