//! Encrypts and authenticates cursors.
//!
//! ```text
//! version: 1 = 1 | AES-256-GCM-SIV of the cursor as MessagePack | tag: 16
//! ```
//! Leaf hashes must stay secret (see `vclock/leaf_hash.rs`), and a forged cursor could name keys that its token may not read. The
//! subject is the associated data. GCM-SIV tolerates a fixed nonce, which reveals only whether two cursors are equal.

use super::Cursor;
use crate::base::msgpack;
use crate::message::changes::Subject;
use aws_lc_rs::aead::{AES_256_GCM_SIV, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::hmac;
use bytes::Bytes;

const VERSION: u8 = 1;
const KEY_LABEL: &[u8] = b"henge change feed cursor 1";

/// A cluster's key for cursors.
#[derive(Debug)]
pub struct CursorKey(LessSafeKey);

/// A cursor was not issued by this cluster for this subject.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "the cursor is damaged, or belongs to another cluster, prefix or key; pass the last page's cursor unchanged, or empty your copy \
     and start without one"
)]
pub struct InvalidCursor;

impl CursorKey {
    /// Derives the key from the cluster's secret.
    pub fn new(secret: &[u8; 16]) -> CursorKey {
        let derived = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), KEY_LABEL);
        CursorKey(LessSafeKey::new(UnboundKey::new(&AES_256_GCM_SIV, derived.as_ref()).expect("both have 32 bytes")))
    }

    /// The bytes that a consumer gets.
    pub fn seal(&self, cursor: &Cursor, subject: &Subject) -> Bytes {
        let mut body = msgpack::encode(cursor);
        self.0.seal_in_place_append_tag(nonce(), aad(subject), &mut body).expect("a cursor is far below the cipher's limit");
        [&[VERSION], &body[..]].concat().into()
    }

    /// The inverse of [`CursorKey::seal`].
    ///
    /// # Errors
    /// If that has not produced these bytes.
    pub fn open(&self, sealed: &[u8], subject: &Subject) -> Result<Cursor, InvalidCursor> {
        let mut body = sealed.strip_prefix(&[VERSION]).ok_or(InvalidCursor)?.to_vec();
        let plain = self.0.open_in_place(nonce(), aad(subject), &mut body).map_err(|_| InvalidCursor)?;
        msgpack::decode(plain).map_err(|_| InvalidCursor)
    }
}

fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

fn aad(subject: &Subject) -> Aad<Vec<u8>> {
    Aad::from(msgpack::encode(subject))
}
