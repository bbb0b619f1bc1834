//! Signed causal contexts for clients. Only a peer of the cluster can create one, and it is valid for a single key.
//!
//! ```text
//! version: 1 = 1 | signing key number: 1 | context | live dots | MAC: 16
//! ```
//! Both dot sets use the `dot_set_codec` encoding. The MAC is SipHash-2-4-128 over the version, the signing key number, the data
//! key's length (4 bytes, little-endian), the data key and both sets. With a forged context, a client could supersede versions it
//! never read, or inject dots that were never issued.

use super::dot_set_codec::with_encoded;
use super::{DotSet, PackError, decode_dot_set};
use crate::limits::CONTEXT_BYTES_MAX;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use siphasher::sip128::{Hasher128, SipHasher24};
use smallvec::SmallVec;
use std::fmt;
use std::hash::Hasher;

const VERSION: u8 = 1;
const HEADER_BYTES: usize = 2;
const MAC_BYTES: usize = 16;

/// The causal context of a response.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct SignedContext {
    /// The live dots in the response: the versions that a session has observed and a patch may supersede.
    pub live: DotSet,
    /// The full causal context, filled from the partition clock.
    pub context: DotSet,
}

/// A cluster key for signing contexts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct SigningKey {
    /// The key's number, incremented on rotation.
    pub number: u8,
    /// The secret.
    pub secret: [u8; 16],
}

/// The signing keys that a peer accepts. The previous key stays valid so that rotation does not break clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SigningKeys {
    /// The key used for signing.
    pub newest: SigningKey,
    /// The previous key, used only for verification.
    pub previous: Option<SigningKey>,
}

/// Why a context was rejected. The request had no effect; the client must read the key again.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ContextError {
    /// The context is truncated or malformed.
    #[error("the context is damaged or truncated; read the key again and use the returned context")]
    Damaged,
    /// The signing key has been retired or belongs to another cluster.
    #[error(
        "the context was signed with key {number}, which this cluster does not accept; read the key again and use the returned \
         context"
    )]
    UnknownKey {
        /// The signing key's number.
        number: u8,
    },
    /// MAC mismatch: the context is for another data key, from another cluster, or forged.
    #[error("the context was not signed for this key by this cluster; read the key again and use the returned context")]
    BadSeal,
    /// The context exceeds the size limit.
    #[error("the context is larger than {CONTEXT_BYTES_MAX} bytes; read the key again and use the returned context")]
    TooLarge,
}

impl SignedContext {
    /// Encodes and signs the context for `key`. The result is never empty, since empty bytes mean "no context".
    pub fn sign(&self, keys: &SigningKeys, key: &[u8]) -> Bytes {
        let header = [VERSION, keys.newest.number];
        let mut mac_input = mac_prefix(header, key);
        let body_start = mac_input.len();
        for set in [&self.context, &self.live] {
            with_encoded(set, |encoded| mac_input.extend_from_slice_copy(encoded));
        }

        let mac = mac(&mac_input, &keys.newest.secret);
        let body = &mac_input[body_start..];

        // With exact capacity, the conversion to `Bytes` does not allocate.
        let mut out = Vec::with_capacity(HEADER_BYTES + body.len() + MAC_BYTES);
        out.extend_from_slice(&header);
        out.extend_from_slice(body);
        out.extend_from_slice(&mac);
        out.into()
    }

    /// Verifies and decodes a context that a client supplied for `key`.
    pub fn verify(signed: &[u8], keys: &SigningKeys, key: &[u8]) -> Result<SignedContext, ContextError> {
        if signed.len() > CONTEXT_BYTES_MAX {
            return Err(ContextError::TooLarge);
        }

        let (rest, mac_bytes) = signed.split_last_chunk::<MAC_BYTES>().ok_or(ContextError::Damaged)?;
        let (&[version, number], mut body) = rest.split_first_chunk::<HEADER_BYTES>().ok_or(ContextError::Damaged)?;
        if version != VERSION {
            return Err(ContextError::Damaged);
        }

        let accepted = [Some(keys.newest), keys.previous].into_iter().flatten().find(|key| key.number == number);
        let secret = accepted.ok_or(ContextError::UnknownKey { number })?.secret;
        let mut mac_input = mac_prefix([version, number], key);
        mac_input.extend_from_slice_copy(body);
        let is_authentic = constant_time_eq(&mac(&mac_input, &secret), mac_bytes);

        // Decode even after a MAC mismatch, to distinguish a truncated context from one signed for something else.
        let parts = decode_body(&mut body);
        match (parts, is_authentic) {
            (Ok(signed), true) => Ok(signed),
            (Ok(_), false) => Err(ContextError::BadSeal),
            (Err(_), _) => Err(ContextError::Damaged),
        }
    }

    /// Encodes a signed context as unpadded base64url (RFC 4648, section 5).
    pub fn to_text(signed: &[u8]) -> String {
        URL_SAFE_NO_PAD.encode(signed)
    }

    /// Decodes the text form without verifying the MAC.
    pub fn from_text(text: &str) -> Result<Bytes, ContextError> {
        let signed = URL_SAFE_NO_PAD.decode(text.trim()).map_err(|_| ContextError::Damaged)?;
        Ok(signed.into())
    }
}

impl fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SigningKey {{ number: {}, secret: … }}", self.number)
    }
}

fn decode_body(body: &mut &[u8]) -> Result<SignedContext, PackError> {
    let context = decode_dot_set(body)?;
    let live = decode_dot_set(body)?;
    if body.is_empty() { Ok(SignedContext { live, context }) } else { Err(PackError::Trailing) }
}

/// Starts the MAC input; the caller appends both dot sets. One buffer avoids the hasher's per-call overhead.
fn mac_prefix(header: [u8; HEADER_BYTES], key: &[u8]) -> SmallVec<u8, 256> {
    let mut mac_input = SmallVec::new();
    mac_input.extend_from_slice_copy(&header);
    mac_input.extend_from_slice_copy(&(key.len() as u32).to_le_bytes());
    mac_input.extend_from_slice_copy(key);
    mac_input
}

fn mac(mac_input: &[u8], secret: &[u8; 16]) -> [u8; MAC_BYTES] {
    let mut hasher = SipHasher24::new_with_key(secret);
    hasher.write(mac_input);
    hasher.finish128().as_bytes()
}

/// Constant-time comparison.
fn constant_time_eq(a: &[u8; MAC_BYTES], b: &[u8; MAC_BYTES]) -> bool {
    std::hint::black_box(a.iter().zip(b).fold(0, |differences, (a, b)| differences | (a ^ b))) == 0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::long::sized;
    use crate::vclock::testing::{check, dot_set, mangled};
    use crate::vclock::{Actor, Dot};
    use proptest::prelude::*;

    const KEYS: SigningKeys = SigningKeys {
        newest: SigningKey { number: 7, secret: [7; 16] },
        previous: Some(SigningKey { number: 6, secret: [6; 16] }),
    };

    fn signed_context() -> impl Strategy<Value = SignedContext> {
        (dot_set(), dot_set()).prop_map(|(live, context)| SignedContext { live, context })
    }

    #[test]
    fn context_verifies_only_for_its_data_key_and_the_last_two_signing_keys() {
        check("contexts", 2_000, (signed_context(), any::<Vec<u8>>()), |(signed, key)| {
            let bytes = signed.sign(&KEYS, &key);
            prop_assert_eq!(SignedContext::verify(&bytes, &KEYS, &key), Ok(signed.clone()));
            let next = SigningKeys { newest: SigningKey { number: 8, secret: [8; 16] }, previous: Some(KEYS.newest) };
            prop_assert_eq!(SignedContext::verify(&bytes, &next, &key), Ok(signed.clone()));
            let after = SigningKeys { newest: SigningKey { number: 9, secret: [9; 16] }, previous: Some(next.newest) };
            prop_assert_eq!(SignedContext::verify(&bytes, &after, &key), Err(ContextError::UnknownKey { number: 7 }));
            let other_cluster = SigningKeys { newest: SigningKey { number: 7, secret: [1; 16] }, previous: None };
            prop_assert_eq!(SignedContext::verify(&bytes, &other_cluster, &key), Err(ContextError::BadSeal));
            prop_assert_eq!(SignedContext::verify(&bytes, &KEYS, &[&key[..], b"x"].concat()), Err(ContextError::BadSeal));
            if let Some((last, rest)) = key.split_last() {
                prop_assert_eq!(SignedContext::verify(&bytes, &KEYS, &[rest, &[last ^ 1]].concat()), Err(ContextError::BadSeal));
            }
            prop_assert_eq!(SignedContext::from_text(&SignedContext::to_text(&bytes)), Ok(bytes));
            Ok(())
        });
    }

    #[test]
    fn tampered_context_is_rejected() {
        let valid = signed_context().prop_map(|signed| signed.sign(&KEYS, b"key"));
        check("mangled contexts", sized(2_000, 10_000), (mangled(valid), signed_context()), |(bytes, other)| {
            if let Ok(verified) = SignedContext::verify(&bytes, &KEYS, b"key") {
                // Two mutations may have cancelled out.
                prop_assert_eq!(verified.sign(&KEYS, b"key"), bytes);
            }
            let intact = other.sign(&KEYS, b"key");
            // Attach one context's MAC to another.
            let crafted =
                SignedContext { live: DotSet::new(), context: [Dot { actor: Actor(1), counter: 1 }].into_iter().collect() };
            let foreign = crafted.sign(&KEYS, b"key");
            let swapped = [&foreign[..foreign.len() - MAC_BYTES], &intact[intact.len() - MAC_BYTES..]].concat();
            prop_assert_eq!(
                SignedContext::verify(&swapped, &KEYS, b"key"),
                if other == crafted { Ok(crafted) } else { Err(ContextError::BadSeal) }
            );
            for end in 0..intact.len() {
                prop_assert!(SignedContext::verify(&intact[..end], &KEYS, b"key").is_err());
            }
            Ok(())
        });
        let intact = SignedContext::default().sign(&KEYS, b"key");
        for bit in 0..intact.len() * 8 {
            let mut bytes = intact.to_vec();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(SignedContext::verify(&bytes, &KEYS, b"key").is_err(), "bit {bit}");
        }
    }

    #[test]
    fn errors_distinguish_truncation_unknown_key_and_bad_mac() {
        let intact = SignedContext::default().sign(&KEYS, b"key");
        assert_eq!(intact.len(), 20);
        assert_eq!(SignedContext::verify(b"", &KEYS, b"key"), Err(ContextError::Damaged));
        assert_eq!(SignedContext::verify(&intact[..19], &KEYS, b"key"), Err(ContextError::Damaged));
        let mut forged = intact.to_vec();
        forged[19] ^= 1;
        assert_eq!(SignedContext::verify(&forged, &KEYS, b"key"), Err(ContextError::BadSeal));
        forged[1] = 5;
        assert_eq!(SignedContext::verify(&forged, &KEYS, b"key"), Err(ContextError::UnknownKey { number: 5 }));
        assert_eq!(SignedContext::verify(&vec![0; CONTEXT_BYTES_MAX + 1], &KEYS, b"key"), Err(ContextError::TooLarge));
        assert!(ContextError::BadSeal.to_string().contains("read the key again"));
        assert!(!format!("{KEYS:?}").contains("7, 7"));
    }

    #[test]
    fn text_form_is_unpadded_base64url() {
        for (bytes, text) in
            [(&b""[..], ""), (b"f", "Zg"), (b"fo", "Zm8"), (b"foo", "Zm9v"), (b"foob", "Zm9vYg"), (b"\xfb\xff", "-_8")]
        {
            assert_eq!(SignedContext::to_text(bytes), text);
            assert_eq!(SignedContext::from_text(text).unwrap(), bytes);
        }
        for bad in ["Z", "Zh", "Zm9", "Zg==", "Z g", "Zm9vY"] {
            assert_eq!(SignedContext::from_text(bad), Err(ContextError::Damaged), "{bad}");
        }
    }
}
