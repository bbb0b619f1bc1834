//! The error type of the high-level client.

use crate::client::{ClientError, TlsError, TokenError};
use crate::message::{ETag, Failure, FailureKind};
use crate::wire::SecretError;
use bytes::Bytes;

/// Why an operation failed.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() {
/// let error = henge::connect("").await.unwrap_err();
/// assert!(matches!(error, henge::Error::Connect(_)));
/// assert!(!error.is_outcome_unknown());
/// # }
/// ```
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// No peer accepted the connection.
    #[error(transparent)]
    Connect(#[from] ClientError),
    /// The secret is too short or too long.
    #[error(transparent)]
    Secret(#[from] SecretError),
    /// The token is malformed.
    #[error(transparent)]
    Token(#[from] TokenError),
    /// The CA certificates are unusable. A failed handshake is an [`Error::Connect`].
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// A request was rejected, found too few replicas or timed out; see [`Failure::kind`].
    #[error(transparent)]
    Request(#[from] Failure),
    /// A read of one value found siblings.
    #[error(
        "key \"{}\" has siblings from concurrent writes; read them with `siblings`, or resolve them with `update` or `update_json`",
        .key.escape_ascii()
    )]
    #[non_exhaustive]
    Conflict {
        /// The key that was read.
        key: Bytes,
    },
    /// A value could not be serialized, or does not match the requested type.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    /// A response violated the protocol.
    #[error("invalid response ({0}); check that the client and the peers run compatible versions")]
    Protocol(String),
    /// The condition of a write or transaction was false. Nothing was written.
    #[error("the condition on key \"{}\" failed; nothing was written", .key.escape_ascii())]
    #[non_exhaustive]
    ConditionFailed {
        /// The key that was tested.
        key: Bytes,
        /// The key's tag at that time; `None` if it did not exist.
        current: Option<ETag>,
    },
    /// The source of [`put_stream`](crate::Db::put_stream) failed, or did not have the declared length. Nothing was written.
    #[error("cannot read the value: {0}; nothing was written")]
    Source(std::io::Error),
}

#[doc(hidden)]
impl Error {
    /// Whether this is [`Error::ConditionFailed`].
    pub fn is_condition_failed(&self) -> bool {
        matches!(self, Error::ConditionFailed { .. })
    }

    /// Whether the token does not allow the request, or has been revoked. Nothing was done.
    pub fn is_permission_denied(&self) -> bool {
        matches!(self, Error::Request(failure) if failure.is_permission_denied())
    }

    /// Whether a failed write may still take effect. Reissuing it can create a sibling, or count an increment twice.
    pub fn is_outcome_unknown(&self) -> bool {
        matches!(self, Error::Request(failure) if failure.kind == FailureKind::Unknown)
    }
}
