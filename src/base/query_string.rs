//! The query of a URL, in form encoding. The `form_urlencoded` crate decodes only to text, and keys are bytes.

use percent_encoding::percent_decode_str;

/// Splits `NAME=VALUE&...` without decoding it. A name without `=` has no value.
pub(crate) fn pairs(query: &str) -> impl Iterator<Item = (&str, Option<&str>)> {
    let pairs = query.split('&').filter(|pair| !pair.is_empty());
    pairs.map(|pair| pair.split_once('=').map_or((pair, None), |(name, value)| (name, Some(value))))
}

/// Percent-decodes a name or a value, with `+` as a space. A `%` that begins no escape stands for itself.
pub(crate) fn decode(text: &str) -> Vec<u8> {
    percent_decode_str(&text.replace('+', " ")).collect()
}
