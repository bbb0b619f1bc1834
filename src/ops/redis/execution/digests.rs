//! The digests of strings, as DIGEST returns them and IFDEQ and IFDNE compare them.

use super::database::Database;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::response::Response;
use crate::serial::Value;
use bytes::Bytes;
use twox_hash::XxHash3_64;

const DIGEST_LEN: usize = 16;

/// The XXH3 of a string, in hexadecimal.
pub(crate) fn digest_of(string: &[u8]) -> String {
    format!("{:0DIGEST_LEN$x}", XxHash3_64::oneshot(string))
}

/// The error for a digest where the comparison would have to travel with the write. Peers can only compare whole values.
pub(crate) fn needs_serial_port() -> Response {
    ErrorCode::Generic.sharded_limit("digests cannot be compared on this port: compare the value itself with IFEQ or IFNE")
}

impl<B: RedisBackend> Database<B> {
    /// A string that equals the key's value exactly if that has the digest. It turns IFDEQ into IFEQ, and IFDNE into IFNE.
    pub(crate) fn string_for_digest(&self, key: &Bytes, digest: &[u8]) -> Result<Bytes, Response> {
        let mut workspace = self.workspace().ok_or_else(needs_serial_port)?;
        workspace.get(key, Value::as_string)?.map_or(Ok(Bytes::new()), |stored| stand_in(stored, digest))
    }
}

fn stand_in(stored: &Bytes, digest: &[u8]) -> Result<Bytes, Response> {
    if digest.len() != DIGEST_LEN {
        return Err(Response::invalid(format!("must be exactly {DIGEST_LEN} hexadecimal characters")));
    }

    if digest_of(stored).as_bytes().eq_ignore_ascii_case(digest) {
        return Ok(stored.clone());
    }
    Ok(if stored.is_empty() { "other".into() } else { Bytes::new() })
}
