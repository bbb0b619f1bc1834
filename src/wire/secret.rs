//! The cluster's shared secret. It is never sent: `authentication.rs` proves it instead.

use aws_lc_rs::{hkdf, hmac};
use std::fmt;
use std::sync::Arc;
use thiserror::Error;

/// Minimum secret length, in bytes. A shorter secret could be brute-forced from a captured proof.
pub const SECRET_BYTES_MIN: usize = 16;
/// Maximum secret length, in bytes. Anything longer is probably the wrong file.
pub const SECRET_BYTES_MAX: usize = 1_024;

/// The secret shared by all members and clients of a cluster.
#[derive(Clone)]
pub struct Secret {
    hmac_key: Arc<hmac::Key>,
}

/// The secret is too short or too long.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error(
    "a secret must be {SECRET_BYTES_MIN} to {SECRET_BYTES_MAX} bytes, and this one has {bytes}; make one with: head -c 32 \
     /dev/urandom | base64 > FILE"
)]
pub struct SecretError {
    /// The secret's length in bytes, excluding leading and trailing whitespace.
    pub bytes: usize,
}

impl Secret {
    /// Creates a secret from the contents of a secret file, ignoring leading and trailing whitespace.
    ///
    /// # Errors
    /// Fails if the length is outside [`SECRET_BYTES_MIN`] to [`SECRET_BYTES_MAX`].
    pub fn new(contents: &[u8]) -> Result<Secret, SecretError> {
        let secret = contents.trim_ascii();
        if !(SECRET_BYTES_MIN..=SECRET_BYTES_MAX).contains(&secret.len()) {
            return Err(SecretError { bytes: secret.len() });
        }

        let extracted = hkdf::Salt::new(hkdf::HKDF_SHA256, b"henge secret").extract(secret);
        let hmac_key = extracted.expand(&[b"henge proof"], hmac::HMAC_SHA256).expect("one block is within HKDF's limit").into();
        Ok(Secret { hmac_key: Arc::new(hmac_key) })
    }

    pub(super) fn hmac_key(&self) -> &hmac::Key {
        &self.hmac_key
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(not shown)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_length_is_checked_and_debug_output_is_redacted() {
        assert_eq!(Secret::new(b" fifteen bytes..\n").unwrap_err(), SecretError { bytes: 15 });
        assert!(Secret::new(&[b'x'; SECRET_BYTES_MAX]).is_ok());
        assert!(Secret::new(&[b'x'; SECRET_BYTES_MAX + 1]).is_err());
        assert_eq!(format!("{:?}", Secret::new(b"sixteen bytes or more").unwrap()), "Secret(not shown)");
    }
}
