//! The paths of the JSON commands: those JSONPath expressions that name one location, and RedisJSON's legacy form of them.

use crate::vclock::{Path, PathError};

/// A parsed path.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JsonPath {
    /// The location. An array index is a segment of digits.
    pub path: Path,
    /// True without the leading `$`. The reply then has the value itself, and not an array of matches.
    pub is_legacy: bool,
}

/// Why a text is not a [`JsonPath`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum JsonPathError {
    /// The path is malformed, or may match several locations.
    #[error("only simple paths such as $.a.b[0] and $[\"a.b\"] are supported: no wildcards, filters, slices or negative indexes")]
    Unsupported,
    /// The path exceeds a limit.
    #[error(transparent)]
    Limit(#[from] PathError),
}

impl JsonPath {
    /// Parses `$.a["b"][0]`, or `.a["b"][0]` with or without its first dot.
    ///
    /// # Errors
    /// Fails for any other text.
    pub fn parse(text: &[u8]) -> Result<JsonPath, JsonPathError> {
        let text = std::str::from_utf8(text).map_err(|_| JsonPathError::Unsupported)?;
        let (mut rest, is_legacy) = text.strip_prefix('$').map_or((text, true), |rest| (rest, false));

        let mut path = Path::ROOT;
        while !rest.is_empty() && text != "." {
            let step = match rest.strip_prefix('.').unwrap_or(rest).strip_prefix('[') {
                Some(inside) => bracketed(inside),
                None => rest.strip_prefix('.').or((rest == text).then_some(rest)).and_then(bare),
            };
            let (name, tail) = step.ok_or(JsonPathError::Unsupported)?;
            path = path.push(&name)?;
            rest = tail;
        }

        Ok(JsonPath { path, is_legacy })
    }

    /// True if the text of a valid path ends with an array index, such as `[0]`.
    pub(super) fn ends_with_index(text: &[u8]) -> bool {
        matches!(text, [.., b'0'..=b'9', b']'])
    }
}

/// Splits off a name that has no quotes.
fn bare(text: &str) -> Option<(String, &str)> {
    let (name, rest) = text.split_at(text.find(['.', '[']).unwrap_or(text.len()));
    (!name.is_empty() && !name.contains(['*', ']', '?', '(', ')', ',', '"', '\''])).then(|| (name.to_string(), rest))
}

/// Splits off an index or a quoted name, and the closing bracket.
fn bracketed(text: &str) -> Option<(String, &str)> {
    let (name, rest) = if text.starts_with('"') {
        let mut strings = serde_json::Deserializer::from_str(text).into_iter::<String>();
        (strings.next()?.ok()?, &text[strings.byte_offset()..])
    } else if let Some(quoted) = text.strip_prefix('\'') {
        let (name, rest) = quoted.split_once('\'').filter(|(name, _)| !name.contains('\\'))?;
        (name.to_string(), rest)
    } else {
        let (digits, rest) = text.split_at(text.find(|c: char| !c.is_ascii_digit())?);
        (digits.parse::<usize>().ok()?.to_string(), rest)
    };
    Some((name, rest.strip_prefix(']')?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn simple_paths_are_parsed_and_others_refused() {
        for (text, expected, is_legacy) in [
            ("$", "", false),
            (".", "", true),
            ("a.b", "a.b", true),
            (".a[0]", "a.0", true),
            (r#"$["a.\"]"]['']"#, r#"a\."].\e"#, false),
            ("$.é.[10].x", "é.10.x", false),
        ] {
            assert_eq!(JsonPath::parse(text.as_bytes()), Ok(JsonPath { path: Path::parse(expected).unwrap(), is_legacy }));
        }
        for text in ["$..a", "$.*", "$[*]", "$[-1]", "$[0:2]", "$[0,1]", "$[?(@.a)]", "$a", "$.", "$[0]a", "$['a", "$[\"a\"", ".."]
        {
            assert_eq!(JsonPath::parse(text.as_bytes()), Err(JsonPathError::Unsupported), "{text}");
        }
    }
}
