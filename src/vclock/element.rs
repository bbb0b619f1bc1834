//! Encodes set members (arbitrary bytes) as path segments (UTF-8).
//!
//! A UTF-8 member is used as is. Any other member, or one that starts with the noncharacter U+10FFFF, becomes U+10FFFF followed by
//! its bytes in hex. The encoding is unique and reversible.

use bytes::Bytes;
use std::borrow::Cow;

const ESCAPE: char = '\u{10FFFF}';

/// Encodes a set member as a path segment below the set's path.
pub fn element_name(member: &[u8]) -> String {
    element_text(member).into_owned()
}

/// Like [`element_name`], but borrows a member that is used as is.
pub(crate) fn element_text(member: &[u8]) -> Cow<'_, str> {
    match std::str::from_utf8(member) {
        Ok(text) if !text.starts_with(ESCAPE) => text.into(),
        _ => format!("{ESCAPE}{:x}", Bytes::copy_from_slice(member)).into(),
    }
}

/// Decodes a path segment to a set member. A segment with an invalid escape decodes to its own bytes.
pub fn element_member(name: &str) -> Bytes {
    let hex = name.strip_prefix(ESCAPE).filter(|hex| hex.len().is_multiple_of(2));
    let byte = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok();
    let bytes = hex.and_then(|hex| hex.as_bytes().chunks(2).map(byte).collect::<Option<Vec<u8>>>());
    bytes.map_or_else(|| Bytes::copy_from_slice(name.as_bytes()), Bytes::from)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vclock::Path;
    use crate::vclock::testing::check;
    use proptest::prelude::*;

    #[test]
    fn member_encoding_is_unique_and_round_trips() {
        let edge_cases =
            [&b""[..], b"a.b", b"\xff\xfe", "\u{10FFFF}".as_bytes(), "\u{10FFFF}ff".as_bytes(), b"\0\x01", b"\xf4\x8f\xbf"];
        for member in edge_cases {
            assert_eq!(element_member(&element_name(member)), member, "{member:?}");
        }
        assert_eq!(element_name("größe".as_bytes()), "größe");
        let bytes = || prop_oneof![any::<Vec<u8>>(), any::<String>().prop_map(String::into_bytes)];
        check("members", 2_000, (bytes(), bytes()), |(a, b)| {
            let path = Path::ROOT.push(&element_name(&a)).expect("within the path limit");
            let name = path.segments().next().expect("the path has one segment").into_owned();
            prop_assert_eq!(element_member(&name), &a[..]);
            prop_assert_eq!(Path::parse(&path.to_text()).expect("a path"), path);
            prop_assert_eq!(a == b, element_name(&a) == element_name(&b));
            Ok(())
        });
    }

    #[test]
    fn decoding_any_name_never_panics() {
        for name in ["\u{10FFFF}", "\u{10FFFF}f", "\u{10FFFF}zz", "\u{10FFFF}+1", "\u{10FFFF}é"] {
            let _ = element_member(name);
        }
        check("names", 1_000, any::<String>(), |name| {
            let _ = element_member(&format!("{ESCAPE}{name}"));
            Ok(())
        });
    }
}
