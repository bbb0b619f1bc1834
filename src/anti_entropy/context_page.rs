//! A page of explicit contexts that waits for its request. It is packed, since a replica that catches up has a context for every key.

use crate::limits::CONTEXT_PAGE_BYTES;
use crate::message::KeyContext;
use crate::storage::shared_prefix_len;
use crate::vclock::{decode_dot_set, encode_dot_set};
use bytes::{Buf, BufMut, Bytes};
use std::iter::Peekable;

/// Per context: the length that its key shares with the previous one, the length of the rest, the rest, the hash and the dots.
#[derive(Default, Debug)]
pub(super) struct ContextPage(Box<[u8]>);

impl ContextPage {
    /// Takes the contexts that fit in one response, and at least one. `None` if there are no more.
    pub fn take(contexts: &mut Peekable<impl Iterator<Item = KeyContext>>) -> Option<ContextPage> {
        let mut packed = Vec::new();
        let mut previous = Bytes::new();
        let mut bytes = 0;
        while let Some(next) = contexts.next_if(|next| bytes == 0 || bytes + next.approx_bytes() <= CONTEXT_PAGE_BYTES) {
            let shared = shared_prefix_len(&previous, &next.key);
            packed.put_u32_le(shared as u32);
            packed.put_u32_le((next.key.len() - shared) as u32);
            packed.put_slice(&next.key[shared..]);
            packed.put_u64_le(next.hash);
            encode_dot_set(&next.context, &mut packed);

            bytes += next.approx_bytes();
            previous = next.key;
        }
        (!packed.is_empty()).then(|| ContextPage(packed.as_slice().into()))
    }

    pub fn unpack(&self) -> Vec<KeyContext> {
        let mut contexts = Vec::new();
        let mut key = Vec::new();
        let mut packed = &*self.0;
        while !packed.is_empty() {
            let shared = packed.get_u32_le() as usize;
            key.resize(shared + packed.get_u32_le() as usize, 0);
            packed.copy_to_slice(&mut key[shared..]);

            let hash = packed.get_u64_le();
            let context = decode_dot_set(&mut packed).expect("this page has encoded it");
            contexts.push(KeyContext { key: Bytes::copy_from_slice(&key), hash, context });
        }
        contexts
    }
}
