//! Lets a document hold a number that is spelled like a score, without becoming a sorted set.
//!
//! Such a number is stored with one more leading zero in its exponent: `1E-0` as `1E-00`, and so `1E-00` as `1E-000`. Its value is
//! the same for every reader, and [`unescape_scores`] restores its spelling.

use bytes::Bytes;

/// JSON text in which no number is a score.
pub fn escape_scores(json: Bytes) -> Bytes {
    let mut escaped = Vec::new();
    let mut copied = 0;
    for at in exponents(&json, 1) {
        escaped.extend(&json[copied..at]);
        escaped.push(b'0');
        copied = at;
    }
    if copied == 0 { json } else { [&escaped, &json[copied..]].concat().into() }
}

/// The inverse of [`escape_scores`]. Scores stay as they are.
pub fn unescape_scores(json: Bytes) -> Bytes {
    let mut unescaped = Vec::new();
    let mut copied = 0;
    for at in exponents(&json, 2) {
        unescaped.extend(&json[copied..at]);
        copied = at + 1;
    }
    if copied == 0 { json } else { [&unescaped, &json[copied..]].concat().into() }
}

/// The offsets of the digits of those exponents that are a score's, but with at least this many leading zeros.
fn exponents(json: &[u8], zeros_min: usize) -> Vec<usize> {
    let mut offsets = Vec::new();
    let mut is_in_string = false;
    let mut bytes = json.iter().enumerate();
    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' => _ = bytes.next(),
            b'E' if !is_in_string && let [sign, rest @ ..] = &json[at + 1..] => {
                let zeros = rest.iter().take_while(|digit| **digit == b'0').count();
                let digits = rest.iter().take_while(|digit| digit.is_ascii_digit()).count();
                if zeros >= zeros_min && matches!((sign, &rest[zeros..digits]), (b'-', b"") | (b'+', b"999")) {
                    offsets.push(at + 2);
                }
            }
            _ => {}
        }
    }
    offsets
}
