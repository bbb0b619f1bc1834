//! Refusal frames, which give the reason for closing a connection.

use super::frame::write_frame;
use super::hello::sender_role;
use super::{Frame, Kind, Role, WireError, positional};
use crate::membership::PROTOCOL_MIN;
use bytes::BytesMut;
use serde::{Deserialize, Serialize};

/// The first release that has [`PROTOCOL_MIN`].
const OLDEST_RELEASE: &str = "0.7.0";
const THIS_RELEASE: &str = env!("CARGO_PKG_VERSION");

/// The last frame on a rejected connection.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Refused {
    /// Machine-readable reason.
    pub code: RefusalCode,
    /// Human-readable reason and remedy.
    pub message: String,
}

/// The reason for refusing a connection, sent as a number.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(from = "u8", into = "u8")]
pub enum RefusalCode {
    /// The hello is missing or malformed.
    NoHello,
    /// There is no common protocol version.
    Version,
    /// The recipient belongs to another cluster.
    WrongCluster,
    /// The recipient runs on a stale or cloned data directory. It must stop, or it could give two writes the same dot.
    StaleGeneration,
    /// One side has a secret and the other has none.
    SecretMissing,
    /// The proof is invalid: the secrets differ.
    SecretWrong,
    /// The connection limit is reached; try another peer.
    TooManyConnections,
    /// The recipient advertises an address that conflicts with the known one.
    WrongAddress,
    /// The recipient is not the expected member, or is not a member of this cluster.
    WrongMember,
    /// The peer is stopping; try another one.
    Stopping,
    /// TLS is required, or a peer has no suitable certificate.
    Tls,
    /// The credentials are missing or malformed, or the token is unknown.
    Credentials,
    /// A code from a newer version.
    Other(u8),
}

const CODES: [RefusalCode; 12] = [
    RefusalCode::NoHello,
    RefusalCode::Version,
    RefusalCode::WrongCluster,
    RefusalCode::StaleGeneration,
    RefusalCode::SecretMissing,
    RefusalCode::SecretWrong,
    RefusalCode::TooManyConnections,
    RefusalCode::WrongAddress,
    RefusalCode::WrongMember,
    RefusalCode::Stopping,
    RefusalCode::Tls,
    RefusalCode::Credentials,
];

impl From<u8> for RefusalCode {
    fn from(wire: u8) -> RefusalCode {
        wire.checked_sub(1).and_then(|at| CODES.get(usize::from(at)).copied()).unwrap_or(RefusalCode::Other(wire))
    }
}

impl From<RefusalCode> for u8 {
    fn from(code: RefusalCode) -> u8 {
        match code {
            RefusalCode::NoHello => 1,
            RefusalCode::Version => 2,
            RefusalCode::WrongCluster => 3,
            RefusalCode::StaleGeneration => 4,
            RefusalCode::SecretMissing => 5,
            RefusalCode::SecretWrong => 6,
            RefusalCode::TooManyConnections => 7,
            RefusalCode::WrongAddress => 8,
            RefusalCode::WrongMember => 9,
            RefusalCode::Stopping => 10,
            RefusalCode::Tls => 11,
            RefusalCode::Credentials => 12,
            RefusalCode::Other(wire) => wire,
        }
    }
}

/// Says that a peer is too old to share a cluster with this release, and what to do. The field names the peer.
#[derive(Debug, thiserror::Error)]
#[error(
    "{0} runs a release before {OLDEST_RELEASE}. Upgrade every peer to {OLDEST_RELEASE} first, or stop all peers and start them \
     with this release ({THIS_RELEASE})"
)]
pub(crate) struct PeerTooOld<'a>(pub &'a str);

impl Refused {
    /// Refuses a missing, malformed or version-incompatible hello.
    pub fn hello(error: &WireError) -> Refused {
        let code = if matches!(error, WireError::Version { .. }) { RefusalCode::Version } else { RefusalCode::NoHello };
        Refused { code, message: error.to_string() }
    }

    /// Like [`Refused::hello`] for a frame that failed to decode, but tells a sender that is too old which step to take.
    pub fn hello_in(frame: &Frame, error: &WireError) -> Refused {
        if !matches!(error, WireError::Version { theirs, .. } if theirs.max < PROTOCOL_MIN) {
            return Refused::hello(error);
        }

        let message = match sender_role(frame) {
            Some(Role::Peer(peer)) => PeerTooOld(&peer.name).to_string(),
            Some(Role::Client) | None => format!(
                "the client is from a release before {OLDEST_RELEASE}, and the peer runs {THIS_RELEASE}; upgrade the client"
            ),
        };
        Refused { code: RefusalCode::Version, message }
    }

    /// True if the sender of this refusal has only versions below [`PROTOCOL_MIN`].
    ///
    /// Such a peer refuses before it sends a hello, so its versions are known only from the text of [`WireError::Version`], which
    /// ends in the same way in every release.
    pub(crate) fn is_from_too_old_peer(&self) -> bool {
        let newest = || self.message.strip_suffix("; update the older one")?.rsplit(' ').next()?.parse::<u16>().ok();
        self.code == RefusalCode::Version && newest().is_some_and(|newest| newest < PROTOCOL_MIN)
    }

    /// Refuses because only one side has a secret; `ours` is true if this side does.
    pub fn secret_missing(ours: bool) -> Refused {
        let message = match ours {
            true => "this peer has a secret and you gave none; give its --secret-file, or as a client a --token-file",
            false => "you have a secret and this peer has none; start it with the same --secret-file",
        };
        Refused { code: RefusalCode::SecretMissing, message: message.into() }
    }

    /// Refuses an invalid proof.
    pub fn secret_wrong() -> Refused {
        let message = "your secret does not match this peer's; give the same --secret-file everywhere";
        Refused { code: RefusalCode::SecretWrong, message: message.into() }
    }

    /// Refuses a plaintext connection where TLS is required, or a peer without a suitable certificate.
    pub fn tls(message: impl Into<String>) -> Refused {
        Refused { code: RefusalCode::Tls, message: message.into() }
    }

    /// Refuses missing or malformed credentials, or an unknown token.
    pub fn credentials(message: impl Into<String>) -> Refused {
        Refused { code: RefusalCode::Credentials, message: message.into() }
    }

    /// True if the cause is a missing or wrong secret, certificate or token.
    pub fn is_for_credentials(&self) -> bool {
        matches!(self.code, RefusalCode::SecretMissing | RefusalCode::SecretWrong | RefusalCode::Tls | RefusalCode::Credentials)
    }

    /// Refuses a connection beyond the limit of `max`.
    pub fn too_many_connections(max: usize) -> Refused {
        let message = format!("{max} connections are open here, which is the limit; use another peer, or close some");
        Refused { code: RefusalCode::TooManyConnections, message }
    }
}

/// Appends a refusal to a send buffer.
///
/// # Errors
/// `FrameTooLarge` if the message does not fit a frame; the buffer's contents are unchanged.
pub fn encode_refused(refused: &Refused, out: &mut BytesMut) -> Result<(), WireError> {
    write_frame(out, Kind::Refused, 0, refused.message.len() + 8, |out| positional::write(out, refused), &[])
}

/// Decodes a refusal, which may arrive in place of any frame.
///
/// # Errors
/// `UnknownKind` if the frame is not a refusal, or `Malformed`.
pub fn decode_refused(frame: &Frame) -> Result<Refused, WireError> {
    if frame.kind() != Kind::Refused as u8 {
        return Err(WireError::UnknownKind { number: frame.kind(), expected: "refusal" });
    }
    positional::read(Kind::Refused, frame.body())
}
