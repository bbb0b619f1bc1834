//! Refusal frames, which give the reason for closing a connection.

use super::frame::write_frame;
use super::{Frame, Kind, WireError, positional};
use crate::ring::{ClusterId, MemberId};
use crate::vclock::Generation;
use bytes::BytesMut;
use serde::{Deserialize, Serialize};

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
    OldStart,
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
    /// A code from a newer version.
    Other(u8),
}

const CODES: [RefusalCode; 10] = [
    RefusalCode::NoHello,
    RefusalCode::Version,
    RefusalCode::WrongCluster,
    RefusalCode::OldStart,
    RefusalCode::SecretMissing,
    RefusalCode::SecretWrong,
    RefusalCode::TooManyConnections,
    RefusalCode::WrongAddress,
    RefusalCode::WrongMember,
    RefusalCode::Stopping,
];

// `RefusalCode` is released and exhaustive, so later codes have no variant.
const TLS_CODE: u8 = 11;
const CREDENTIALS_CODE: u8 = 12;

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
            RefusalCode::OldStart => 4,
            RefusalCode::SecretMissing => 5,
            RefusalCode::SecretWrong => 6,
            RefusalCode::TooManyConnections => 7,
            RefusalCode::WrongAddress => 8,
            RefusalCode::WrongMember => 9,
            RefusalCode::Stopping => 10,
            RefusalCode::Other(wire) => wire,
        }
    }
}

impl Refused {
    /// Refuses a missing, malformed or version-incompatible hello.
    pub fn hello(error: &WireError) -> Refused {
        let code = if matches!(error, WireError::Version { .. }) { RefusalCode::Version } else { RefusalCode::NoHello };
        Refused { code, message: error.to_string() }
    }

    /// Refuses a peer from another cluster.
    pub fn wrong_cluster(ours: Option<ClusterId>, theirs: Option<ClusterId>) -> Refused {
        let name = |cluster: Option<ClusterId>| cluster.map_or("no cluster yet".into(), |cluster| format!("cluster {cluster}"));
        let message = format!(
            "this peer belongs to {} and you belong to {}; check the addresses, or start with a different data directory",
            name(ours),
            name(theirs)
        );
        Refused { code: RefusalCode::WrongCluster, message }
    }

    /// Refuses a member for which a newer generation, or another process with the same generation, is known.
    pub fn old_start(member: MemberId, known: Generation, theirs: Generation) -> Refused {
        let message = format!(
            "member {member} has generation {}, but generation {} has already been seen: this is an old or second copy of its \
             data directory; stop it and start the peer from its newest data directory",
            theirs.0, known.0
        );
        Refused { code: RefusalCode::OldStart, message }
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
        Refused { code: RefusalCode::Other(TLS_CODE), message: message.into() }
    }

    /// Refuses missing or malformed credentials, or an unknown token.
    pub fn credentials(message: impl Into<String>) -> Refused {
        Refused { code: RefusalCode::Other(CREDENTIALS_CODE), message: message.into() }
    }

    /// True if the cause is a missing or wrong secret, certificate or token.
    pub fn is_for_credentials(&self) -> bool {
        matches!(self.code, RefusalCode::SecretMissing | RefusalCode::SecretWrong | RefusalCode::Other(TLS_CODE | CREDENTIALS_CODE))
    }

    /// Refuses a connection beyond the limit of `max`.
    pub fn too_many_connections(max: usize) -> Refused {
        let message = format!("{max} connections are open here, which is the limit; use another peer, or close some");
        Refused { code: RefusalCode::TooManyConnections, message }
    }

    /// Refuses a member that advertises an unexpected address.
    pub fn wrong_address(member: MemberId, expected: &str, theirs: &str) -> Refused {
        let message =
            format!("member {member} is known at {expected} but advertises {theirs}; start it with `--advertise {expected}`");
        Refused { code: RefusalCode::WrongAddress, message }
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
