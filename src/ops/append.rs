//! Appends to an array. The key's proposer reads the array and writes the longer one, so concurrent appends all count.

use super::{Backend, WriteOptions, Written};
use crate::message::Failure;
use crate::message::operation::Amend;
use bytes::Bytes;

/// It is always a transaction, and ignores the quorum and the context of its options. A missing array is created.
#[derive(Clone, Debug)]
pub struct Append {
    pub key: Bytes,
    /// A dotted path; empty for the whole key.
    pub path: String,
    /// A JSON array of the new elements.
    pub elements: Bytes,
    pub options: WriteOptions,
}

impl Append {
    pub async fn send(self, backend: &impl Backend) -> Result<Written, Failure> {
        let Append { key, path, elements, options } = self;
        options.amend(backend, key, path, Amend::Append(elements)).await
    }
}
