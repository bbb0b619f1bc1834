//! Serializes responses that embed stored documents.
//!
//! serde_json parses any text that it is to embed, which takes as long as rendering the document did. Stored text has been checked
//! when it was written. So here, serde's *bytes* stand for JSON that is copied as it is.

use serde::Serialize;
use serde_json::ser::Formatter;
use std::io::{self, Write};

struct Verbatim;

impl Formatter for Verbatim {
    fn write_byte_array<W: ?Sized + Write>(&mut self, writer: &mut W, json: &[u8]) -> io::Result<()> {
        writer.write_all(json)
    }
}

/// The compact JSON of a value. Panics if it has a map whose keys are neither strings nor numbers.
pub fn to_json(value: &impl Serialize) -> Vec<u8> {
    to_long_json(value, 128)
}

/// Like [`to_json`], for a text of about this size.
pub(crate) fn to_long_json(value: &impl Serialize, bytes: usize) -> Vec<u8> {
    let mut text = Vec::with_capacity(bytes);
    value.serialize(&mut serde_json::Serializer::with_formatter(&mut text, Verbatim)).expect("maps have string keys");
    text
}
