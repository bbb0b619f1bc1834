//! Splits JSON into tokens, as leniently as Redis's `cjson` does. A string may hold any byte but NUL, and a number may have any
//! form that C's `strtod` reads, such as `+1`, `0x1f` or `NaN`.

use std::borrow::Cow;

/// A token of JSON text.
#[derive(PartialEq, Debug)]
pub enum Token<'a> {
    /// A character among `{}[]:,`.
    Punctuation(u8),
    /// A string, without its quotes and escapes.
    Text(Cow<'a, [u8]>),
    /// A number, which may be infinite or NaN.
    Number(f64),
    /// `true` or `false`.
    Boolean(bool),
    /// `null`.
    Null,
    /// The end of the input, or a NUL.
    End,
}

/// Removes the first token from the input. `None` if the input begins with no valid token.
pub fn take_token<'a>(input: &mut &'a [u8]) -> Option<Token<'a>> {
    take_while(input, |byte| b" \t\r\n".contains(byte));
    match input.first() {
        None | Some(0) => Some(Token::End),
        Some(b'{' | b'}' | b'[' | b']' | b':' | b',') => input.split_off_first().copied().map(Token::Punctuation),
        _ if skip(input, b"\"") => take_text(input).map(Token::Text),
        _ if skip(input, b"true") => Some(Token::Boolean(true)),
        _ if skip(input, b"false") => Some(Token::Boolean(false)),
        _ if skip(input, b"null") => Some(Token::Null),
        Some(b'.') => None,
        Some(_) => Some(Token::Number(take_sign(input) * take_magnitude(input)?)),
    }
}

/// Requires: the opening quote has been removed.
fn take_text<'a>(input: &mut &'a [u8]) -> Option<Cow<'a, [u8]>> {
    let take_plain = |input: &mut &'a [u8]| input.split_off(..memchr::memchr3(b'"', b'\\', 0, input)?);
    let mut text = Cow::Borrowed(take_plain(input)?);
    while skip(input, b"\\") {
        text.to_mut().extend_from_slice(take_escaped(input)?.encode_utf8(&mut [0; 4]).as_bytes());
        text.to_mut().extend_from_slice(take_plain(input)?);
    }
    skip(input, b"\"").then_some(text)
}

/// Requires: the backslash has been removed.
fn take_escaped(input: &mut &[u8]) -> Option<char> {
    match *input.split_off_first()? {
        byte @ (b'"' | b'\\' | b'/') => Some(byte.into()),
        b'b' => Some('\x08'),
        b'f' => Some('\x0c'),
        b'n' => Some('\n'),
        b'r' => Some('\r'),
        b't' => Some('\t'),
        b'u' => {
            let first = take_code_unit(input)?;
            // The decoder asks for a second unit only after a leading surrogate.
            let second = std::iter::from_fn(|| if skip(input, b"\\u") { take_code_unit(input) } else { None });
            char::decode_utf16(std::iter::once(first).chain(second)).next()?.ok()
        }
        _ => None,
    }
}

fn take_code_unit(input: &mut &[u8]) -> Option<u16> {
    input.split_off(..4)?.iter().try_fold(0, |unit, digit| Some(unit * 16 + char::from(*digit).to_digit(16)? as u16))
}

fn take_sign(input: &mut &[u8]) -> f64 {
    if skip(input, b"-") {
        return -1.0;
    }
    skip(input, b"+");
    1.0
}

/// No valid text has a letter or a sign right after a number, so those can be taken for a part of it.
fn take_magnitude(input: &mut &[u8]) -> Option<f64> {
    let word = take_while(input, |byte| byte.is_ascii_alphanumeric() || b"+-.".contains(byte));
    if word.eq_ignore_ascii_case(b"nan") && skip(input, b"(") {
        take_while(input, |byte| byte.is_ascii_alphanumeric() || *byte == b'_');
        return skip(input, b")").then_some(f64::NAN);
    }

    match word {
        [b'+' | b'-', ..] => None,
        [b'0', b'x' | b'X', digits @ ..] => parse_hexadecimal(str::from_utf8(digits).ok()?),
        _ => str::from_utf8(word).ok()?.parse().ok(),
    }
}

/// Parses the part after `0x`, such as `1f` or `1.8p3`.
fn parse_hexadecimal(text: &str) -> Option<f64> {
    let (mantissa, exponent) = text.split_once(['p', 'P']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    if whole.is_empty() && fraction.is_empty() {
        return None;
    }

    let mut digits = whole.chars().chain(fraction.chars());
    let value = digits.try_fold(0.0, |value, digit| Some(value * 16.0 + f64::from(digit.to_digit(16)?)))?;
    let exponent = exponent.parse::<i64>().ok()? as f64 - 4.0 * fraction.len() as f64;
    Some(if value == 0.0 { 0.0 } else { value * exponent.exp2() })
}

/// Returns true if the input began with the prefix.
fn skip(input: &mut &[u8], prefix: &[u8]) -> bool {
    let Some(rest) = input.strip_prefix(prefix) else { return false };
    *input = rest;
    true
}

fn take_while<'a>(input: &mut &'a [u8], accepts: impl Fn(&u8) -> bool) -> &'a [u8] {
    let (taken, rest) = input.split_at(input.iter().take_while(|byte| accepts(byte)).count());
    *input = rest;
    taken
}
