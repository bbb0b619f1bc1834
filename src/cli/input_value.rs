//! Interpretation of values given on the command line.
//!
//! * Valid JSON is a document or scalar: `{"a": 1}`, `[1, 2]`, `42`, `true`, `"two words"`.
//! * Invalid JSON that starts with a bracket or double quote is an error. So is JSON with comments, or in another encoding.
//! * Any other text is a string: `hello` is equivalent to `"hello"`.

use super::Exit;
use crate::auth::text_file;
use crate::message::Body;
use crate::vclock::{DocumentError, Path, leaves_from_json, strip_bom};
use bytes::Bytes;
use std::borrow::Cow;

/// Converts an argument to JSON. `path` is the target path, which counts towards the depth limit. Exit code 2 for malformed JSON, 4
/// if a limit is exceeded.
pub(super) fn argument_json(text: &str, path: &Path) -> Result<Bytes, Exit> {
    match leaves_from_json(text.as_bytes(), path) {
        Ok(_) => Ok(Bytes::copy_from_slice(strip_bom(text.as_bytes()))),
        Err(DocumentError::Syntax { .. }) if !looks_like_json(text.as_bytes()) => {
            refuse_almost_json(text.as_bytes())?;
            Ok(serde_json::Value::from(text).to_string().into())
        }
        Err(error) => Err(invalid_value(&error)),
    }
}

/// Interprets piped input: JSON becomes a document and other input stays raw bytes. Exit codes match [`argument_json`].
pub(super) fn piped_body(bytes: Bytes) -> Result<Body, Exit> {
    // Only text that had to be converted, from UTF-16, is owned.
    if let Some(Cow::Owned(text)) = text_file::decode(&bytes)
        && leaves_from_json(text.as_bytes(), &Path::ROOT).is_ok()
    {
        return Ok(Body::Json(text.into()));
    }

    match leaves_from_json(&bytes, &Path::ROOT) {
        Ok(_) => Ok(Body::Json(bytes.slice_ref(strip_bom(&bytes)))),
        Err(DocumentError::Syntax { .. }) if !looks_like_json(&bytes) => {
            refuse_almost_json(&bytes)?;
            Ok(Body::Bytes(bytes))
        }
        Err(error) => Err(invalid_value(&error)),
    }
}

/// Fails on input that would be a document but for its encoding, comment lines or a Markdown fence.
fn refuse_almost_json(bytes: &[u8]) -> Result<(), Exit> {
    let text = String::from_utf8_lossy(strip_bom(bytes)).replace('\0', "");
    let is_content = |line: &&str| !["//", "#", "```"].iter().any(|mark| line.trim_start().starts_with(mark));
    let content: String = text.split_inclusive('\n').filter(is_content).collect();
    if looks_like_json(content.as_bytes()) && leaves_from_json(content.as_bytes(), &Path::ROOT).is_ok() {
        let cause = if content.len() < text.len() { "has comments or a code fence" } else { "is not UTF-8" };
        let remedy = "to store it as text, quote it as a JSON string, or for a whole key use put --raw";
        return Err(Exit::new(Exit::USAGE, format!("the value resembles JSON but {cause}; nothing was written; {remedy}")));
    }
    Ok(())
}

/// Accepts only valid JSON, for a merge patch. Exit codes match [`argument_json`].
pub(super) fn strict_json(text: &str) -> Result<Bytes, Exit> {
    match leaves_from_json(text.as_bytes(), &Path::ROOT) {
        Ok(_) => Ok(Bytes::copy_from_slice(strip_bom(text.as_bytes()))),
        Err(error) => Err(invalid_value(&error)),
    }
}

pub(super) fn looks_like_json(bytes: &[u8]) -> bool {
    let first = strip_bom(bytes).iter().find(|byte| !byte.is_ascii_whitespace());
    matches!(first, Some(b'{' | b'[' | b'"')) && std::str::from_utf8(bytes).is_ok()
}

fn invalid_value(error: &DocumentError) -> Exit {
    match error {
        DocumentError::Syntax { .. } => {
            Exit::new(Exit::USAGE, format!("the value is {error}; nothing was written; to store non-JSON text, use put --raw"))
        }
        error => Exit::new(Exit::REFUSED, format!("{error}; nothing was written")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_is_preserved_and_bare_text_becomes_a_string() {
        for (text, json) in [
            (r#"{"a": 1}"#, r#"{"a": 1}"#),
            ("42", "42"),
            ("1e400", "1e400"),
            ("true", "true"),
            (r#""two words""#, r#""two words""#),
            ("hello", r#""hello""#),
            ("two words", r#""two words""#),
            ("007", r#""007""#),
            ("-", r#""-""#),
            (r#"say "hi""#, r#""say \"hi\"""#),
            ("", r#""""#),
        ] {
            assert_eq!(argument_json(text, &Path::ROOT).unwrap(), json, "{text}");
        }
    }

    #[test]
    fn malformed_json_is_rejected_with_its_column() {
        for text in [r#"{"a": }"#, "[1, 2", r#""open"#, "  {a: 1}"] {
            let exit = argument_json(text, &Path::ROOT).unwrap_err();
            assert_eq!(exit.code, Exit::USAGE);
            assert!(exit.message.unwrap().contains("column"), "{text}");
        }
        assert!(strict_json("hello").is_err());
    }

    #[test]
    fn piped_json_becomes_a_document_and_other_input_bytes() {
        let body = |bytes: &'static [u8]| piped_body(Bytes::from_static(bytes));
        assert!(matches!(body(b"{\"a\":1}\n"), Ok(Body::Json(_))));
        assert!(matches!(body(b"hello\n"), Ok(Body::Bytes(bytes)) if &bytes[..] == b"hello\n"));
        assert!(matches!(body(b"{\xff"), Ok(Body::Bytes(_))));
        assert_eq!(body(b"{\"a\":").unwrap_err().code, Exit::USAGE);
    }
}
