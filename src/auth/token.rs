//! A token: the password for Redis `AUTH`, the bearer token for HTTP, and a native client's credential.

use super::text_file;
use aws_lc_rs::digest::{SHA256, digest};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Minimum token length in bytes, to resist guessing.
const BYTES_MIN: usize = 16;
/// Maximum token length in bytes.
const BYTES_MAX: usize = 512;
/// Starts every generated token, so that secret scanners and peers can recognize one.
const PREFIX: &str = "henge_";
/// A generated token has this many random bytes, in hex.
const RANDOM_BYTES: usize = 32;

/// A token's text. `Debug` does not show it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token(Bytes);

/// The SHA-256 hash of a token. Generated tokens are random, so a slow password hash would add nothing.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct TokenHash(u128, u128);

/// The key with which S3 clients sign requests. Peers must store it as it is. `Debug` does not show it.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct S3Secret(pub(super) TokenHash);

/// A token file has invalid contents.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "a token must be {BYTES_MIN} to {BYTES_MAX} printable characters without spaces, and this one {reason}; make one with `henge token \
     create`, or for --client-token-file with: head -c 32 /dev/urandom | base64 > FILE"
)]
pub struct TokenError {
    reason: &'static str,
}

impl Token {
    /// Parses the contents of a token file, in UTF-8 or UTF-16, ignoring a byte order mark and surrounding whitespace.
    ///
    /// # Errors
    /// The token is too short, too long, or has characters unsuitable for an HTTP header.
    pub fn new(contents: &[u8]) -> Result<Token, TokenError> {
        let text = text_file::normalize(contents);
        let token = text.trim_ascii();
        let reason = match token.len() {
            ..BYTES_MIN => "is too short",
            BYTES_MIN..=BYTES_MAX if token.iter().all(u8::is_ascii_graphic) => return Ok(Token(Bytes::copy_from_slice(token))),
            BYTES_MIN..=BYTES_MAX => "contains other characters",
            _ => "is too long",
        };
        Err(TokenError { reason })
    }

    /// Makes a token from the output of a cryptographic generator. It needs no escaping in a URL or a shell.
    pub fn generate(random: [u8; RANDOM_BYTES]) -> Token {
        Token(format!("{PREFIX}{:x}", Bytes::copy_from_slice(&random)).into())
    }

    /// True if `text` has the form of a generated token.
    pub fn is_generated(text: &[u8]) -> bool {
        text.strip_prefix(PREFIX.as_bytes()).is_some_and(|digits| digits.len() == 2 * RANDOM_BYTES)
    }

    /// True if `candidate` is the token. Hashes are compared, so the time taken reveals nothing about it.
    pub fn matches(&self, candidate: &[u8]) -> bool {
        TokenHash::of(candidate) == self.hash()
    }

    /// The form in which peers store it.
    pub(crate) fn hash(&self) -> TokenHash {
        TokenHash::of(&self.0)
    }

    /// The text itself.
    pub fn expose(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(not shown)")
    }
}

impl S3Secret {
    /// Makes a secret from the output of a cryptographic generator.
    pub fn generate(random: [u128; 2]) -> S3Secret {
        S3Secret(TokenHash(random[0], random[1]))
    }

    /// The text that clients use.
    pub fn expose(&self) -> String {
        let S3Secret(TokenHash(high, low)) = self;
        format!("{high:032x}{low:032x}")
    }
}

impl fmt::Debug for S3Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("S3Secret(not shown)")
    }
}

impl TokenHash {
    /// Hashes any text that a client presents.
    pub fn of(text: &[u8]) -> TokenHash {
        let hash = digest(&SHA256, text);
        let (halves, _) = hash.as_ref().as_chunks();
        TokenHash(u128::from_be_bytes(halves[0]), u128::from_be_bytes(halves[1]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_matches_exactly_and_is_redacted_in_debug_output() {
        let token = Token::new(b"  correct-horse-battery\n").unwrap();
        assert!(token.matches(b"correct-horse-battery"));
        for other in [&b""[..], b"correct-horse-batter", b"correct-horse-battery\n", b"Correct-horse-battery"] {
            assert!(!token.matches(other));
        }
        assert_eq!(format!("{token:?}"), "Token(not shown)");
    }

    #[test]
    fn invalid_tokens_are_rejected() {
        for invalid in [&b""[..], b"short", b"fifteen-letters", b"with a space inside", b"not\x00printable-at-all", &[b'x'; 513]] {
            assert!(Token::new(invalid).is_err(), "{invalid:?}");
        }
        assert!(Token::new(&[b'x'; 16]).is_ok() && Token::new(&[b'x'; 512]).is_ok());
    }

    #[test]
    fn the_hash_is_sha_256() {
        assert_eq!(TokenHash::of(b"abc"), TokenHash(0xba7816bf8f01cfea414140de5dae2223, 0xb00361a396177a9cb410ff61f20015ad));
    }
}
