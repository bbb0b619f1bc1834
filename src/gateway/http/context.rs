//! The `Henge-Context` header, which carries the causal context in requests and responses.

use super::problem::{Kind, Problem};
use crate::limits::HTTP_CONTEXT_CHARS_MAX;
use crate::vclock::SignedContext;
use axum::http::header::HeaderName;
use axum::http::{HeaderMap, HeaderValue};
use bytes::Bytes;

pub(super) const CONTEXT: HeaderName = HeaderName::from_static("henge-context");
/// Sent instead of a context that is too long for a header; gives its length in characters.
const CONTEXT_LENGTH: HeaderName = HeaderName::from_static("henge-context-length");

/// The request's causal context, or empty if absent. The coordinator verifies the signature.
pub(super) fn request_context(headers: &HeaderMap) -> Result<Bytes, Problem> {
    let mut values = headers.get_all(CONTEXT).iter();
    let Some(value) = values.next() else { return Ok(Bytes::new()) };
    if values.next().is_some() {
        return Err(Problem::new(Kind::BadContext, "the Henge-Context header is given more than once"));
    }

    // An empty or non-ASCII header must not be treated as an absent context.
    let text = value.to_str().ok().filter(|text| !text.is_empty());
    let text = text.ok_or_else(|| Problem::new(Kind::BadContext, "the Henge-Context header is empty or not ASCII"))?;
    parse_context(text)
}

/// Decodes a non-empty context from its text form.
pub(super) fn parse_context(text: &str) -> Result<Bytes, Problem> {
    match SignedContext::from_text(text) {
        Ok(context) if !context.is_empty() => Ok(context),
        Ok(_) => Err(Problem::new(Kind::BadContext, "the context is empty")),
        Err(error) => Err(Problem::new(Kind::BadContext, error.to_string())),
    }
}

/// Adds a context, unless it is empty, to the response headers.
pub(super) fn set_context_header(headers: &mut HeaderMap, context: &[u8]) {
    if context.is_empty() {
        return;
    }
    let text = SignedContext::to_text(context);
    if text.len() > HTTP_CONTEXT_CHARS_MAX {
        headers.insert(CONTEXT_LENGTH, text.len().into());
    } else if let Ok(value) = HeaderValue::try_from(text) {
        headers.insert(CONTEXT, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn context_round_trips_unless_too_long_for_a_header() {
        let mut headers = HeaderMap::new();
        assert_eq!(request_context(&headers).unwrap(), Bytes::new());
        set_context_header(&mut headers, b"\0\xffsome context");
        assert_eq!(request_context(&headers).unwrap(), &b"\0\xffsome context"[..]);
        let mut headers = HeaderMap::new();
        set_context_header(&mut headers, &vec![7; HTTP_CONTEXT_CHARS_MAX]);
        assert!(headers.get(CONTEXT).is_none());
        assert_eq!(headers[CONTEXT_LENGTH], (HTTP_CONTEXT_CHARS_MAX * 4).div_ceil(3).to_string());
    }

    #[test]
    fn malformed_context_is_rejected_not_ignored() {
        for invalid in ["", "no context", "AAEC=", "A", "é"] {
            let mut headers = HeaderMap::new();
            headers.insert(CONTEXT, HeaderValue::from_bytes(invalid.as_bytes()).unwrap());
            assert!(request_context(&headers).is_err(), "{invalid:?}");
        }
        let mut headers = HeaderMap::new();
        headers.append(CONTEXT, HeaderValue::from_static("AAEC"));
        headers.append(CONTEXT, HeaderValue::from_static("AAEC"));
        assert!(request_context(&headers).is_err());
    }
}
