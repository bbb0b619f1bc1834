//! Signed causal contexts for clients. Only a peer of the cluster can create one, and it is valid for a single key.
//!
//! ```text
//! version: 1 = 1 | signing key number: 1 | context | live dots | MAC: 16
//! ```
//! Both dot sets use the `dot_set_codec` encoding. The MAC is SipHash-2-4-128 over the version, the signing key number, the data key's
//! length (4 bytes, little-endian), the data key and both sets. With a forged context, a client could supersede versions it never
//! read, or inject dots that were never issued.

use super::dot_set_codec::spell_seen;
use super::{PackError, Seen, decode_seen};
use crate::limits::CONTEXT_BYTES_MAX;
use bytes::Bytes;
use siphasher::sip128::{Hasher128, SipHasher24};
use smallvec::SmallVec;
use std::fmt;
use std::hash::Hasher;

const VERSION: u8 = 1;
const HEAD_BYTES: usize = 2;
const MAC_BYTES: usize = 16;

/// The causal context of a response.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Sealed {
    /// The live dots in the response: the versions that a session has observed and a patch may supersede.
    pub live: Seen,
    /// The full causal context, filled from the partition clock.
    pub context: Seen,
}

/// A cluster key for signing contexts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct SealKey {
    /// The key's number, incremented on rotation.
    pub number: u8,
    /// The secret.
    pub secret: [u8; 16],
}

/// The signing keys that a peer accepts. The previous key stays valid so that rotation does not break clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SealKeys {
    /// The key used for signing.
    pub newest: SealKey,
    /// The previous key, used only for verification.
    pub previous: Option<SealKey>,
}

/// Why a context was rejected. The request had no effect; the client must read the key again.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SealError {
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

impl Sealed {
    /// Encodes and signs the context for `key`. The result is never empty, since empty bytes mean "no context".
    pub fn seal(&self, keys: &SealKeys, key: &[u8]) -> Bytes {
        let head = [VERSION, keys.newest.number];
        let mut signed = begin_signed(head, key);
        let begin = signed.len();
        for set in [&self.context, &self.live] {
            spell_seen(set, |piece| signed.extend_from_slice(piece));
        }
        let mac = mac(&signed, &keys.newest.secret);
        let body = &signed[begin..];
        // With exact capacity, the conversion to `Bytes` does not allocate.
        let mut out = Vec::with_capacity(HEAD_BYTES + body.len() + MAC_BYTES);
        out.extend_from_slice(&head);
        out.extend_from_slice(body);
        out.extend_from_slice(&mac);
        out.into()
    }

    /// Verifies and decodes a context that a client supplied for `key`.
    pub fn open(sealed: &[u8], keys: &SealKeys, key: &[u8]) -> Result<Sealed, SealError> {
        if sealed.len() > CONTEXT_BYTES_MAX {
            return Err(SealError::TooLarge);
        }
        let (rest, mac_bytes) = sealed.split_last_chunk::<MAC_BYTES>().ok_or(SealError::Damaged)?;
        let (&[version, number], mut body) = rest.split_first_chunk::<HEAD_BYTES>().ok_or(SealError::Damaged)?;
        if version != VERSION {
            return Err(SealError::Damaged);
        }
        let accepted = [Some(keys.newest), keys.previous].into_iter().flatten().find(|key| key.number == number);
        let secret = accepted.ok_or(SealError::UnknownKey { number })?.secret;
        let mut signed = begin_signed([version, number], key);
        signed.extend_from_slice(body);
        let fits = is_same(&mac(&signed, &secret), mac_bytes);
        // Decode even after a MAC mismatch, to distinguish a truncated context from one signed for something else.
        let parts = decode_both(&mut body);
        match (parts, fits) {
            (Ok(sealed), true) => Ok(sealed),
            (Ok(_), false) => Err(SealError::BadSeal),
            (Err(_), _) => Err(SealError::Damaged),
        }
    }

    /// Encodes a signed context as unpadded base64url (RFC 4648, section 5).
    pub fn to_text(sealed: &[u8]) -> String {
        let mut text = String::with_capacity(sealed.len().div_ceil(3) * 4);
        for group in sealed.chunks(3) {
            let bits = group.iter().fold(0u32, |bits, byte| bits << 8 | u32::from(*byte)) << (8 * (3 - group.len()));
            (0..=group.len()).for_each(|digit| text.push(char::from(DIGITS[(bits >> (18 - 6 * digit)) as usize & 63])));
        }
        text
    }

    /// Decodes the text form without verifying the MAC.
    pub fn from_text(text: &str) -> Result<Bytes, SealError> {
        let mut sealed = Vec::with_capacity(text.len() / 4 * 3 + 2);
        for group in text.trim().as_bytes().chunks(4) {
            let mut bits = 0u32;
            for digit in group {
                let value = DIGITS.iter().position(|known| known == digit).ok_or(SealError::Damaged)?;
                bits = bits << 6 | value as u32;
            }
            bits <<= 6 * (4 - group.len());
            let (bytes, unused) = bits.to_be_bytes()[1..]
                .split_at_checked(group.len() - 1)
                .map(|(a, b)| (a.to_vec(), b.to_vec()))
                .ok_or(SealError::Damaged)?;
            if bytes.is_empty() || unused.iter().any(|byte| *byte != 0) {
                return Err(SealError::Damaged);
            }
            sealed.extend(bytes);
        }
        Ok(sealed.into())
    }
}

impl fmt::Debug for SealKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SealKey {{ number: {}, secret: … }}", self.number)
    }
}

const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

fn decode_both(body: &mut &[u8]) -> Result<Sealed, PackError> {
    let (context, live) = (decode_seen(body)?, decode_seen(body)?);
    if body.is_empty() { Ok(Sealed { live, context }) } else { Err(PackError::Trailing) }
}

/// Starts the MAC input; the caller appends both dot sets. One buffer avoids the hasher's per-call overhead.
fn begin_signed(head: [u8; HEAD_BYTES], key: &[u8]) -> SmallVec<[u8; 256]> {
    let mut signed = SmallVec::new();
    signed.extend_from_slice(&head);
    signed.extend_from_slice(&(key.len() as u32).to_le_bytes());
    signed.extend_from_slice(key);
    signed
}

fn mac(signed: &[u8], secret: &[u8; 16]) -> [u8; MAC_BYTES] {
    let mut hasher = SipHasher24::new_with_key(secret);
    hasher.write(signed);
    hasher.finish128().as_bytes()
}

/// Constant-time comparison.
fn is_same(a: &[u8; MAC_BYTES], b: &[u8; MAC_BYTES]) -> bool {
    std::hint::black_box(a.iter().zip(b).fold(0, |differences, (a, b)| differences | (a ^ b))) == 0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vclock::testing::{check, mangled, seen};
    use crate::vclock::{Actor, Dot};
    use proptest::prelude::*;

    const KEYS: SealKeys =
        SealKeys { newest: SealKey { number: 7, secret: [7; 16] }, previous: Some(SealKey { number: 6, secret: [6; 16] }) };

    fn sealed() -> impl Strategy<Value = Sealed> {
        (seen(), seen()).prop_map(|(live, context)| Sealed { live, context })
    }

    #[test]
    fn context_verifies_only_for_its_data_key_and_the_last_two_signing_keys() {
        check("contexts", 2_000, (sealed(), any::<Vec<u8>>()), |(sealed, key)| {
            let bytes = sealed.seal(&KEYS, &key);
            prop_assert_eq!(Sealed::open(&bytes, &KEYS, &key), Ok(sealed.clone()));
            let next = SealKeys { newest: SealKey { number: 8, secret: [8; 16] }, previous: Some(KEYS.newest) };
            prop_assert_eq!(Sealed::open(&bytes, &next, &key), Ok(sealed.clone()));
            let after = SealKeys { newest: SealKey { number: 9, secret: [9; 16] }, previous: Some(next.newest) };
            prop_assert_eq!(Sealed::open(&bytes, &after, &key), Err(SealError::UnknownKey { number: 7 }));
            let stranger = SealKeys { newest: SealKey { number: 7, secret: [1; 16] }, previous: None };
            prop_assert_eq!(Sealed::open(&bytes, &stranger, &key), Err(SealError::BadSeal));
            prop_assert_eq!(Sealed::open(&bytes, &KEYS, &[&key[..], b"x"].concat()), Err(SealError::BadSeal));
            if let Some((last, rest)) = key.split_last() {
                prop_assert_eq!(Sealed::open(&bytes, &KEYS, &[rest, &[last ^ 1]].concat()), Err(SealError::BadSeal));
            }
            prop_assert_eq!(Sealed::from_text(&Sealed::to_text(&bytes)), Ok(bytes));
            Ok(())
        });
    }

    #[test]
    fn tampered_context_is_rejected() {
        let valid = sealed().prop_map(|sealed| sealed.seal(&KEYS, b"key"));
        check("mangled contexts", 10_000, (mangled(valid), sealed()), |(bytes, other)| {
            if let Ok(opened) = Sealed::open(&bytes, &KEYS, b"key") {
                // Two mutations may have cancelled out.
                prop_assert_eq!(opened.seal(&KEYS, b"key"), bytes);
            }
            let whole = other.seal(&KEYS, b"key");
            // Attach one context's MAC to another.
            let more = Sealed { live: Seen::new(), context: [Dot { actor: Actor(1), counter: 1 }].into_iter().collect() };
            let foreign = more.seal(&KEYS, b"key");
            let swapped = [&foreign[..foreign.len() - MAC_BYTES], &whole[whole.len() - MAC_BYTES..]].concat();
            prop_assert_eq!(Sealed::open(&swapped, &KEYS, b"key"), if other == more { Ok(more) } else { Err(SealError::BadSeal) });
            for end in 0..whole.len() {
                prop_assert!(Sealed::open(&whole[..end], &KEYS, b"key").is_err());
            }
            Ok(())
        });
        let whole = Sealed::default().seal(&KEYS, b"key");
        for bit in 0..whole.len() * 8 {
            let mut bytes = whole.to_vec();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(Sealed::open(&bytes, &KEYS, b"key").is_err(), "bit {bit}");
        }
    }

    #[test]
    fn errors_distinguish_truncation_unknown_key_and_bad_mac() {
        let whole = Sealed::default().seal(&KEYS, b"key");
        assert_eq!(whole.len(), 20);
        assert_eq!(Sealed::open(b"", &KEYS, b"key"), Err(SealError::Damaged));
        assert_eq!(Sealed::open(&whole[..19], &KEYS, b"key"), Err(SealError::Damaged));
        let mut forged = whole.to_vec();
        forged[19] ^= 1;
        assert_eq!(Sealed::open(&forged, &KEYS, b"key"), Err(SealError::BadSeal));
        forged[1] = 5;
        assert_eq!(Sealed::open(&forged, &KEYS, b"key"), Err(SealError::UnknownKey { number: 5 }));
        assert_eq!(Sealed::open(&vec![0; CONTEXT_BYTES_MAX + 1], &KEYS, b"key"), Err(SealError::TooLarge));
        assert!(SealError::BadSeal.to_string().contains("read the key again"));
        assert!(!format!("{KEYS:?}").contains("7, 7"));
    }

    #[test]
    fn text_form_is_unpadded_base64url() {
        for (bytes, text) in
            [(&b""[..], ""), (b"f", "Zg"), (b"fo", "Zm8"), (b"foo", "Zm9v"), (b"foob", "Zm9vYg"), (b"\xfb\xff", "-_8")]
        {
            assert_eq!(Sealed::to_text(bytes), text);
            assert_eq!(Sealed::from_text(text).unwrap(), bytes);
        }
        for bad in ["Z", "Zh", "Zm9", "Zg==", "Z g", "Zm9vY"] {
            assert_eq!(Sealed::from_text(bad), Err(SealError::Damaged), "{bad}");
        }
    }
}
