//! The step after the hellos, in which the dialler presents its credentials and the acceptor proves the secret in turn.
//!
//! A proof is an HMAC-SHA-256 over a direction label, both hellos and the TLS session, so it cannot be replayed, reflected or relayed
//! into another session.

use super::extension::{decode, encode};
use super::{ExtensionError, ExtensionKind, Frame, Refused, Secret, WireError};
use crate::auth::Token;
use aws_lc_rs::hmac;
use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

/// The current secret, and the old one during a rotation.
const PROOFS_MAX: usize = 2;

/// The body of an `Authenticate` frame.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Authenticate {
    /// A proof for each secret that the dialler has.
    pub proofs: Vec<Bytes>,
    /// The dialler's token. The connection then has that token's rights and no others.
    pub token: Option<Token>,
}

/// The end of the connection that sends a proof.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Side {
    /// Opened the connection. Sends its proof first.
    Dialer,
    /// Accepted the connection. Sends its proof only after verifying the dialler's.
    Acceptor,
}

impl Side {
    /// Keeps a proof from being reflected to its sender.
    fn label(self) -> &'static [u8] {
        match self {
            Side::Dialer => b"henge dialer\0",
            Side::Acceptor => b"henge acceptor\0",
        }
    }
}

/// The bodies of both hello frames, exactly as sent (`Hello::body`, `Frame::body`).
#[derive(Clone, Copy, Debug)]
pub struct Hellos<'a> {
    /// The dialler's hello.
    pub dialer: &'a [u8],
    /// The acceptor's hello.
    pub acceptor: &'a [u8],
}

/// One side's state for the step.
#[derive(Clone, Copy, Debug)]
pub struct Authentication<'a> {
    /// This side's secrets, newest first.
    pub secrets: &'a [Secret],
    /// The hellos.
    pub hellos: Hellos<'a>,
    /// The channel binding of the TLS session; empty without TLS.
    pub channel: &'a [u8],
}

/// The dialler's credentials, as the acceptor has found them.
#[derive(Debug)]
pub struct Presented {
    /// Whether it has proved a secret.
    pub has_secret: bool,
    /// The dialler's token, which is not verified yet.
    pub token: Option<Token>,
    /// The frame that completes the handshake.
    pub response: BytesMut,
}

impl Authentication<'_> {
    /// Appends the dialler's frame.
    ///
    /// # Errors
    /// Never fails in practice: the credentials always fit a frame.
    pub fn offer(&self, token: Option<&Token>, out: &mut BytesMut) -> Result<(), WireError> {
        let proofs = self.secrets.iter().map(|secret| self.prove(secret, Side::Dialer)).collect();
        encode_authenticate(&Authenticate { proofs, token: token.cloned() }, out)
    }

    /// The acceptor's check of the dialler's frame.
    ///
    /// # Errors
    /// If it is malformed, or has proofs of which none is valid.
    pub fn verify_offer(&self, frame: &Frame) -> Result<Presented, Refused> {
        let offer = decode_authenticate(frame).ok().filter(|offer| offer.proofs.len() <= PROOFS_MAX);
        let Authenticate { proofs, token } = offer.ok_or_else(|| Refused::credentials("expected an Authenticate frame"))?;

        let secret = self.secrets.iter().find(|secret| proofs.iter().any(|proof| self.check(secret, Side::Dialer, proof)));
        if secret.is_none() && !proofs.is_empty() {
            return Err(if self.secrets.is_empty() { Refused::secret_missing(false) } else { Refused::secret_wrong() });
        }

        let proof = secret.map(|secret| self.prove(secret, Side::Acceptor));
        let mut response = BytesMut::new();
        encode_authenticated(&proof, &mut response).map_err(|error| Refused::hello(&error))?;
        Ok(Presented { has_secret: secret.is_some(), token, response })
    }

    /// The dialler's check of the acceptor's frame: true if it proves one of the secrets, or the dialler has none.
    pub fn verify_response(&self, frame: &Frame) -> bool {
        match decode_authenticated(frame) {
            Ok(Some(proof)) => self.secrets.iter().any(|secret| self.check(secret, Side::Acceptor, &proof)),
            Ok(None) => self.secrets.is_empty(),
            Err(_) => false,
        }
    }

    fn prove(&self, secret: &Secret, side: Side) -> Bytes {
        Bytes::copy_from_slice(hmac::sign(secret.hmac_key(), &self.transcript(side)).as_ref())
    }

    /// Verifies the proof from `side`, in constant time.
    fn check(&self, secret: &Secret, side: Side, proof: &[u8]) -> bool {
        hmac::verify(secret.hmac_key(), &self.transcript(side), proof).is_ok()
    }

    fn transcript(&self, side: Side) -> Vec<u8> {
        let mut transcript = side.label().to_vec();
        for part in [self.hellos.dialer, self.hellos.acceptor, self.channel] {
            transcript.extend_from_slice(&(part.len() as u32).to_be_bytes());
            transcript.extend_from_slice(part);
        }
        transcript
    }
}

/// Appends the dialler's credentials to a send buffer.
///
/// # Errors
/// `FrameTooLarge`; the buffer's contents are unchanged.
pub fn encode_authenticate(offer: &Authenticate, out: &mut BytesMut) -> Result<(), WireError> {
    encode(ExtensionKind::Authenticate, 0, offer, out)
}

/// Decodes the dialler's credentials.
///
/// # Errors
/// If the frame has another kind, or is oversized or malformed. The error may quote the token, so it must not be logged.
pub fn decode_authenticate(frame: &Frame) -> Result<Authenticate, ExtensionError> {
    decode(ExtensionKind::Authenticate, frame)
}

/// Appends the acceptor's response to a send buffer. It has a proof if the dialler sent one.
///
/// # Errors
/// `FrameTooLarge`; the buffer's contents are unchanged.
pub fn encode_authenticated(proof: &Option<Bytes>, out: &mut BytesMut) -> Result<(), WireError> {
    encode(ExtensionKind::Authenticated, 0, proof, out)
}

/// Decodes the acceptor's response.
///
/// # Errors
/// If the frame has another kind, or is oversized or malformed.
pub fn decode_authenticated(frame: &Frame) -> Result<Option<Bytes>, ExtensionError> {
    decode(ExtensionKind::Authenticated, frame)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{RefusalCode, take_frame};

    fn secrets(names: &str) -> Vec<Secret> {
        names.bytes().map(|name| Secret::new(&[name; 16]).unwrap()).collect()
    }

    fn side<'a>(secrets: &'a [Secret], channel: &'a [u8]) -> Authentication<'a> {
        Authentication { secrets, hellos: Hellos { dialer: b"one", acceptor: b"two" }, channel }
    }

    fn frame(mut bytes: BytesMut) -> Frame {
        take_frame(&mut bytes, 1 << 10).unwrap().unwrap()
    }

    fn offer(dialer: Authentication<'_>) -> Frame {
        let mut out = BytesMut::new();
        dialer.offer(None, &mut out).unwrap();
        frame(out)
    }

    /// Whether both sides accept each other.
    fn run(dialer: Authentication<'_>, acceptor: Authentication<'_>) -> Result<bool, RefusalCode> {
        let presented = acceptor.verify_offer(&offer(dialer)).map_err(|refused| refused.code)?;
        Ok(presented.has_secret && dialer.verify_response(&frame(presented.response)))
    }

    #[test]
    fn every_step_of_a_rotation_links_with_the_next() {
        for (dialer, acceptor) in [("o", "no"), ("no", "o"), ("no", "no"), ("n", "no"), ("no", "n")] {
            assert_eq!(run(side(&secrets(dialer), b""), side(&secrets(acceptor), b"")), Ok(true));
        }
        assert_eq!(run(side(&secrets("o"), b""), side(&secrets("n"), b"")), Err(RefusalCode::SecretWrong));
        assert_eq!(run(side(&secrets("o"), b""), side(&[], b"")), Err(RefusalCode::SecretMissing));
    }

    #[test]
    fn a_proof_cannot_be_relayed_reflected_or_omitted() {
        let secrets = secrets("s");
        let (dialer, acceptor) = (side(&secrets, b"session 1"), side(&secrets, b"session 2"));
        assert_eq!(run(dialer, dialer), Ok(true));
        assert_eq!(run(dialer, acceptor), Err(RefusalCode::SecretWrong));
        for proof in [decode_authenticate(&offer(dialer)).unwrap().proofs.pop(), None] {
            let mut response = BytesMut::new();
            encode_authenticated(&proof, &mut response).unwrap();
            assert!(!dialer.verify_response(&frame(response)));
        }
    }

    #[test]
    fn a_proof_is_bound_to_both_hellos() {
        let secrets = secrets("s");
        let dialer = side(&secrets, b"");
        for hellos in [Hellos { dialer: b"onet", acceptor: b"wo" }, Hellos { dialer: b"one", acceptor: b"twO" }] {
            assert_eq!(run(dialer, Authentication { hellos, ..dialer }), Err(RefusalCode::SecretWrong));
        }
    }

    #[test]
    fn the_proofs_in_the_protocol_page_are_right() {
        let secrets = [Secret::new(b"sixteen bytes or more").unwrap()];
        for end in [Side::Dialer, Side::Acceptor] {
            let hex = format!("{:x}", side(&secrets, b"").prove(&secrets[0], end));
            assert!(crate::manual::protocol().contains(&hex), "the proof of the {end:?} is {hex}");
        }
    }
}
