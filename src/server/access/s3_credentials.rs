//! S3 credentials from a peer's options. Unlike those of a token, they can be known before the cluster exists.

use std::fmt;

/// The lower bounds are those of MinIO and its client.
const ACCESS_KEY_BYTES_MIN: usize = 3;
const SECRET_KEY_BYTES_MIN: usize = 8;
const BYTES_MAX: usize = 128;

/// `Debug` does not show the secret key.
#[derive(Clone)]
pub(crate) struct S3Credentials {
    pub(super) access_key: String,
    pub(super) secret_key: String,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum S3CredentialsError {
    #[error("an S3 access key has {ACCESS_KEY_BYTES_MIN} to {BYTES_MAX} ASCII letters, digits or characters of -_.@")]
    AccessKey,
    #[error("an S3 secret key has {SECRET_KEY_BYTES_MIN} to {BYTES_MAX} printable ASCII characters, without spaces")]
    SecretKey,
}

impl S3Credentials {
    pub(crate) fn new(access_key: &str, secret_key: &str) -> Result<S3Credentials, S3CredentialsError> {
        // Other characters separate the fields of a signature.
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.@".contains(&byte);
        if !(ACCESS_KEY_BYTES_MIN..=BYTES_MAX).contains(&access_key.len()) || !access_key.bytes().all(is_allowed) {
            return Err(S3CredentialsError::AccessKey);
        }
        if !(SECRET_KEY_BYTES_MIN..=BYTES_MAX).contains(&secret_key.len())
            || !secret_key.bytes().all(|byte| byte.is_ascii_graphic())
        {
            return Err(S3CredentialsError::SecretKey);
        }

        Ok(S3Credentials { access_key: access_key.to_string(), secret_key: secret_key.to_string() })
    }
}

impl fmt::Debug for S3Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("S3Credentials").field("access_key", &self.access_key).finish_non_exhaustive()
    }
}
