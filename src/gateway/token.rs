//! The client token: the password for Redis `AUTH` and the bearer token for HTTP.

use siphasher::sip128::{Hasher128, SipHasher24};
use std::hash::Hasher;

/// Minimum token length in bytes, to resist guessing.
const BYTES_MIN: usize = 16;
/// Maximum token length in bytes.
const BYTES_MAX: usize = 512;

/// A client token. Only a randomly keyed hash is stored, so comparison timing reveals nothing about it.
#[derive(Clone)]
pub struct Token {
    key: [u8; 16],
    hash: u128,
}

/// A token file has invalid contents.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "a token must be {BYTES_MIN} to {BYTES_MAX} printable characters without spaces, and this one {reason}; make one with: head -c \
     32 /dev/urandom | base64 > FILE"
)]
pub struct TokenError {
    reason: &'static str,
}

impl Token {
    /// Parses the contents of a token file, ignoring surrounding whitespace.
    ///
    /// # Errors
    /// The token is too short, too long, or has characters unsuitable for an HTTP header.
    pub fn new(contents: &[u8]) -> Result<Token, TokenError> {
        let token = contents.trim_ascii();
        let invalid = match token.len() {
            ..BYTES_MIN => Some("is too short"),
            BYTES_MIN..=BYTES_MAX => None,
            _ => Some("is too long"),
        };
        let invalid = invalid.or((!token.iter().all(u8::is_ascii_graphic)).then_some("contains other characters"));
        if let Some(reason) = invalid {
            return Err(TokenError { reason });
        }
        let key = rand::random();
        Ok(Token { key, hash: hash(&key, token) })
    }

    /// True if `candidate` matches the token.
    pub fn matches(&self, candidate: &[u8]) -> bool {
        hash(&self.key, candidate) == self.hash
    }
}

impl std::fmt::Debug for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Token(not shown)")
    }
}

fn hash(key: &[u8; 16], bytes: &[u8]) -> u128 {
    let mut hasher = SipHasher24::new_with_key(key);
    hasher.write(bytes);
    hasher.finish128().as_u128()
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
}
