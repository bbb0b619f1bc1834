//! The cluster's shared secret, which is never sent, and its proof in protocol versions 1 to 3.
//!
//! That proof is a SipHash-2-4-128 MAC over a direction label and both hellos. It is sent only to peers that lack version 4, whose
//! proof is in `authentication.rs`.

use super::body_reader::BodyReader;
use super::body_writer::BodyWriter;
use super::frame::write_frame;
use super::{Frame, Kind, WireError};

use aws_lc_rs::{hkdf, hmac};
use bytes::BytesMut;
use siphasher::sip128::{Hasher128, SipHasher24};
use std::fmt;
use std::hash::Hasher;
use std::sync::Arc;
use thiserror::Error;

/// Size of a proof, in bytes.
pub const PROOF_BYTES: usize = 16;
/// Minimum secret length, in bytes. A shorter secret could be brute-forced from a captured proof.
pub const SECRET_BYTES_MIN: usize = 16;
/// Maximum secret length, in bytes. Anything longer is probably the wrong file.
pub const SECRET_BYTES_MAX: usize = 1_024;

/// The secret shared by all members and clients of a cluster.
#[derive(Clone)]
pub struct Secret {
    /// The key of the SipHash proof.
    key: [u8; 16],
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
        Ok(Secret { key: mac(&[0; 16], &[b"henge secret\0", secret]), hmac_key: Arc::new(hmac_key) })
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
    pub(super) fn label(self) -> &'static [u8] {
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

/// Computes the proof for `side`.
pub fn prove(secret: &Secret, side: Side, hellos: Hellos<'_>) -> [u8; PROOF_BYTES] {
    let length = |hello: &[u8]| u32::try_from(hello.len()).expect("a hello fits a frame").to_be_bytes();
    let dialer_length = length(hellos.dialer);
    let acceptor_length = length(hellos.acceptor);
    mac(&secret.key, &[side.label(), &dialer_length, hellos.dialer, &acceptor_length, hellos.acceptor])
}

/// Verifies the proof from `side`, in constant time.
pub fn check(secret: &Secret, side: Side, hellos: Hellos<'_>, proof: &[u8; PROOF_BYTES]) -> bool {
    let expected = prove(secret, side, hellos);
    let different = expected.iter().zip(proof).fold(0, |different, (a, b)| different | (a ^ b));
    std::hint::black_box(different) == 0
}

fn mac(key: &[u8; 16], parts: &[&[u8]]) -> [u8; 16] {
    let mut hasher = SipHasher24::new_with_key(key);
    for part in parts {
        hasher.write(part);
    }
    hasher.finish128().as_bytes()
}

/// Appends a proof to a send buffer.
///
/// # Errors
/// Never fails in practice: a proof always fits a frame.
pub fn encode_proof(proof: &[u8; PROOF_BYTES], out: &mut BytesMut) -> Result<(), WireError> {
    let body = |out: &mut BytesMut| {
        BodyWriter::write(out, |out| {
            out.array(1);
            out.bytes(proof);
        });
    };
    write_frame(out, Kind::Proof, 0, 3 + PROOF_BYTES, body, &[])
}

/// Decodes a proof.
///
/// # Errors
/// `UnknownKind` if the frame is not a proof, or `Malformed`.
pub fn decode_proof(frame: &Frame) -> Result<[u8; PROOF_BYTES], WireError> {
    if frame.kind() != Kind::Proof as u8 {
        return Err(WireError::UnknownKind { number: frame.kind(), expected: "proof, which is required" });
    }
    let malformed =
        || WireError::Malformed { kind: Kind::Proof.into(), what: format!("a proof has {PROOF_BYTES} bytes and no payload") };
    if !frame.payload().is_empty() {
        return Err(malformed());
    }

    let mut body = BodyReader::new(Kind::Proof, frame.bytes(), frame.body());
    let extra = body.fields("body", 1)?;
    let proof = body.bytes("proof")?;
    body.skip(extra)?;
    body.finish()?;
    proof[..].try_into().map_err(|_| malformed())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mac_is_siphash_2_4_128() {
        // The first and the last vector of the reference implementation: key 00…0f, inputs of 0 and 63 bytes 00, 01, ….
        let key: [u8; 16] = std::array::from_fn(|i| i as u8);
        let input: [u8; 63] = std::array::from_fn(|i| i as u8);
        let hex = |bytes: [u8; 16]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        assert_eq!(hex(mac(&key, &[])), "a3817f04ba25a8e66df67214c7550293");
        assert_eq!(hex(mac(&key, &[&input])), "5150d1772f50834a503e069a973fbd7c");
        assert_eq!(mac(&key, &[&input[..7], &input[7..]]), mac(&key, &[&input]), "parts are concatenated");
    }

    #[test]
    fn the_proofs_in_the_protocol_page_are_right() {
        let page = crate::manual::page("protocol");
        let secret = Secret::new(b"sixteen bytes or more").unwrap();
        for side in [Side::Dialer, Side::Acceptor] {
            let proof = prove(&secret, side, Hellos { dialer: b"one", acceptor: b"two" });
            let hex: String = proof.iter().map(|byte| format!("{byte:02x}")).collect();
            assert!(page.contains(&format!("`{hex}`")), "the proof of the {side:?} is {hex}");
        }
    }

    #[test]
    fn a_proof_is_bound_to_its_secret_side_and_hellos() {
        let secret = Secret::new(b"sixteen bytes or more\n").unwrap();
        let other = Secret::new(b"sixteen bytes or mode\n").unwrap();
        let hellos = Hellos { dialer: b"one", acceptor: b"two" };
        let proof = prove(&secret, Side::Dialer, hellos);
        assert!(check(&secret, Side::Dialer, hellos, &proof));
        assert!(!check(&other, Side::Dialer, hellos, &proof), "another secret");
        assert!(!check(&secret, Side::Acceptor, hellos, &proof), "reflected");
        assert!(
            !check(&secret, Side::Dialer, Hellos { dialer: b"onet", acceptor: b"wo" }, &proof),
            "different boundary between the hellos"
        );
        assert!(!check(&secret, Side::Dialer, Hellos { dialer: b"one", acceptor: b"twO" }, &proof), "another hello");
        for bit in 0..128 {
            let mut flipped = proof;
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(!check(&secret, Side::Dialer, hellos, &flipped), "bit {bit}");
        }
    }

    #[test]
    fn secret_length_is_checked_and_debug_output_is_redacted() {
        assert_eq!(Secret::new(b" fifteen bytes..\n").unwrap_err(), SecretError { bytes: 15 });
        assert!(Secret::new(&[b'x'; SECRET_BYTES_MAX]).is_ok());
        assert!(Secret::new(&[b'x'; SECRET_BYTES_MAX + 1]).is_err());
        assert_eq!(format!("{:?}", Secret::new(b"sixteen bytes or more").unwrap()), "Secret(not shown)");
    }
}
