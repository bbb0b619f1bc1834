//! Serde encoding of the infrequent frame kinds, as MessagePack arrays of positional fields.
//!
//! On its own, rmp-serde rejects an array longer than its struct and trusts declared lengths up to a megabyte. So all lengths are
//! first validated against the input, and the outermost array is then decoded element by element, ignoring fields that a newer
//! version appended.

use super::body_reader::BodyReader;
use super::body_writer::BodyWriter;
use super::{Kind, WireError, printable};
use crate::base::msgpack::skip_values;
use bytes::BytesMut;
use rmp_serde::decode::{Error, ReadRefReader};
use serde::de::value::SeqAccessDeserializer;
use serde::de::{DeserializeOwned, DeserializeSeed, SeqAccess};
use serde::{Deserialize, Serialize};

/// Nesting limit: far above any real body, and far too low to overflow the stack.
const BODY_DEPTH_MAX: usize = 16;

/// Why a body cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub(super) enum BodyError {
    #[error("invalid or truncated")]
    Invalid,
    #[error("trailing bytes after the body's array")]
    TrailingBytes,
    #[error("expected an array")]
    NotAnArray,
    #[error(transparent)]
    Field(Error),
}

/// Writes a struct as an array, straight into the send buffer.
pub(super) fn write(out: &mut BytesMut, body: &impl Serialize) {
    BodyWriter::write(out, |out| write_field(out, body));
}

/// Writes one field of a body that is otherwise encoded by hand.
pub(super) fn write_field(out: &mut BodyWriter<'_>, value: impl Serialize) {
    value.serialize(&mut rmp_serde::Serializer::new(out)).expect("serializing to memory cannot fail");
}

/// The inverse of [`write_field`].
pub(super) fn read_field<T: DeserializeOwned>(body: &mut BodyReader<'_>, field: &str) -> Result<T, WireError> {
    let mut value = rmp_serde::Deserializer::from_read_ref(body.value(field)?);
    value.set_max_depth(BODY_DEPTH_MAX);
    // Serde quotes unknown variant names in full.
    T::deserialize(&mut value).map_err(|error| body.malformed(field, &printable(&error.to_string())))
}

/// Decodes a struct from an array, ignoring extra trailing elements.
pub(super) fn read<T: DeserializeOwned>(kind: Kind, body: &[u8]) -> Result<T, WireError> {
    parse(body).map_err(|error| WireError::Malformed { kind: kind.into(), what: error.to_string() })
}

/// Like `read`, for a frame that has no [`Kind`].
pub(super) fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, BodyError> {
    match skip_values(body, 1) {
        Some([]) => {}
        Some(_) => return Err(BodyError::TrailingBytes),
        None => return Err(BodyError::Invalid),
    }

    let mut rest = body;
    let length = rmp::decode::read_array_len(&mut rest).map_err(|_| BodyError::NotAnArray)?;
    let mut values = rmp_serde::Deserializer::from_read_ref(rest);
    values.set_max_depth(BODY_DEPTH_MAX);
    let elements = Elements { values: &mut values, left: length };
    T::deserialize(SeqAccessDeserializer::new(elements)).map_err(BodyError::Field)
}

/// The elements of the outermost array.
struct Elements<'a, 'de> {
    values: &'a mut rmp_serde::Deserializer<ReadRefReader<'de, [u8]>>,
    left: u32,
}

impl<'de> SeqAccess<'de> for Elements<'_, 'de> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        let Some(left) = self.left.checked_sub(1) else { return Ok(None) };
        self.left = left;
        seed.deserialize(&mut *self.values).map(Some)
    }
}

/// Encodes 16 bytes as a byte string rather than serde's default array of numbers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(from = "u128", into = "u128")]
pub(super) struct Bytes16(pub(super) [u8; 16]);

impl From<u128> for Bytes16 {
    fn from(number: u128) -> Bytes16 {
        Bytes16(number.to_be_bytes())
    }
}

impl From<Bytes16> for u128 {
    fn from(bytes: Bytes16) -> u128 {
        u128::from_be_bytes(bytes.0)
    }
}
