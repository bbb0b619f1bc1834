//! Connection errors.

/// A connection-level error, as opposed to a failure reported in a response.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ClientError {
    /// No address was given.
    #[error("no peer address; give one or more as HOST:PORT")]
    NoAddress,
    /// No peer was reachable. No request was sent.
    #[error("no peer can be reached ({tried}); check the address, and that the peer is running")]
    Unreachable {
        /// Each address that was tried, and why it failed.
        tried: String,
    },
    /// The peer was reached, but the connection was refused or failed authentication.
    #[error("{address} refused the connection: {message}")]
    Refused {
        /// The peer's address.
        address: String,
        /// The reason for the refusal.
        message: String,
    },
    /// The remote side uses another protocol or violated this one.
    #[error("protocol error from {address} ({reason}); check the address and the versions of both sides")]
    Protocol {
        /// The peer's address.
        address: String,
        /// Description of the violation.
        reason: String,
    },
    /// The connection was lost. In-flight requests may or may not have been applied.
    #[error("the connection to {address} was lost; in-flight requests may or may not have been applied")]
    Lost {
        /// The peer's address.
        address: String,
    },
}
