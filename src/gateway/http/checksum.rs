//! The `Henge-Checksum` header or trailer: the XXH3-64 hash of a whole value.

use super::problem::{Kind, Problem};
use super::read::header_value;
use crate::gateway::json::checksum_text;
use axum::http::{HeaderMap, HeaderName};

const CHECKSUM: HeaderName = HeaderName::from_static("henge-checksum");

/// The checksum that the client declared, if any.
pub(super) fn request_checksum(headers: &HeaderMap) -> Result<Option<u64>, Problem> {
    let mut lines = headers.get_all(CHECKSUM).iter();
    let Some(line) = lines.next() else { return Ok(None) };
    let is_repeated = lines.next().is_some();

    match line.to_str().ok().and_then(parse) {
        Some(checksum) if !is_repeated => Ok(Some(checksum)),
        _ => Err(Problem::new(Kind::BadHeader, "Henge-Checksum is malformed or repeated; nothing was written")
            .next("send xxh3= followed by the 16 hexadecimal digits that xxhsum -H3 prints")),
    }
}

/// The checksum that the client declared before or after the body, if any.
pub(super) fn trailer_checksum(declared: Option<u64>, trailers: &HeaderMap) -> Result<Option<u64>, Problem> {
    match (declared, request_checksum(trailers)?) {
        (Some(header), Some(trailer)) if header != trailer => {
            Err(Problem::new(Kind::BadHeader, "the Henge-Checksum header and trailer differ; nothing was written"))
        }
        (header, trailer) => Ok(header.or(trailer)),
    }
}

fn parse(text: &str) -> Option<u64> {
    let digits = text.strip_prefix("xxh3=").filter(|digits| digits.len() == 16 && !digits.starts_with('+'))?;
    u64::from_str_radix(digits, 16).ok()
}

pub(super) fn set_checksum_header(headers: &mut HeaderMap, checksum: u64) {
    headers.insert(CHECKSUM, header_value(&checksum_text(checksum)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checksum_has_its_algorithm_and_sixteen_digits() {
        for checksum in [0, 0xabc, u64::MAX] {
            assert_eq!(parse(&checksum_text(checksum)), Some(checksum));
        }
        for invalid in
            ["", "xxh3=abc", "0123456789abcdef", "md5=0123456789abcdef", "xxh3=+123456789abcdef", "xxh3=0123456789abcdeg"]
        {
            assert_eq!(parse(invalid), None, "{invalid}");
        }
    }
}
