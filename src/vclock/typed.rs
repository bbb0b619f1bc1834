//! Values that carry the content type supplied by their writer.

use super::Kind;
use super::version::Version;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Bytes with a content type (RFC 9110, section 8.3), which is preserved verbatim. Held in the wire and storage format: the type's
/// length (1 byte), the type, then the data. If the top bit of that byte is set, the *attributes* of an S3 object precede the data,
/// after their length (2 bytes, big-endian).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(try_from = "Bytes", into = "Bytes")]
pub struct Typed(Bytes);

/// Why a content type or typed value was rejected. Nothing was written.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TypedError {
    /// The content type is empty or too long.
    #[error("a content type must be 1 to {CONTENT_TYPE_BYTES_MAX} bytes, got {0}")]
    Length(usize),
    /// The content type is malformed.
    #[error("`{0}` is not a valid content type: use type/subtype, such as image/png, or with parameters text/html; charset=utf-8")]
    Form(String),
    /// The input ends inside the content type.
    #[error("the value's content type is truncated")]
    Truncated,
}

/// Maximum content type length in bytes. Registered types are under 100 bytes.
pub const CONTENT_TYPE_BYTES_MAX: usize = 127;
const HAS_ATTRIBUTES: u8 = 0x80;

const LINE_BREAKS: [char; 3] = ['\r', '\n', '\x0c'];

impl Typed {
    /// Creates a typed value. Fails if the content type is invalid.
    pub fn new(content_type: &str, bytes: &[u8]) -> Result<Typed, TypedError> {
        check(content_type.as_bytes())?;
        check_single_line(content_type)?;

        // With exact capacity, the conversion to `Bytes` does not allocate.
        let mut packed = Vec::with_capacity(1 + content_type.len() + bytes.len());
        packed.push(content_type.len() as u8);
        packed.extend(content_type.bytes());
        packed.extend(bytes);
        Ok(Typed(packed.into()))
    }

    /// Returns this value with these attributes, which the core stores but never interprets. Empty means none.
    ///
    /// # Panics
    /// If the attributes are 64 KiB or more.
    pub(crate) fn with_attributes(&self, attributes: &[u8]) -> Typed {
        let content_type = self.content_type().as_bytes();
        let first = content_type.len() as u8;
        let data = self.bytes();
        if attributes.is_empty() {
            return Typed([&[first], content_type, &data].concat().into());
        }

        let length = u16::try_from(attributes.len()).expect("the size of attributes is limited").to_be_bytes();
        Typed([&[first | HAS_ATTRIBUTES], content_type, &length, attributes, &data].concat().into())
    }

    /// The attributes; empty if the value has none.
    pub(crate) fn attributes(&self) -> Bytes {
        if self.has_attributes() { self.0.slice(self.type_end() + size_of::<u16>()..self.data_offset()) } else { Bytes::new() }
    }

    #[inline]
    pub(crate) fn has_attributes(&self) -> bool {
        self.0[0] & HAS_ATTRIBUTES != 0
    }

    /// Other bytes with the same content type, less any line breaks. The attributes described the old bytes, and are dropped.
    pub(crate) fn with_bytes(&self, bytes: &[u8]) -> Typed {
        Typed::new(&self.content_type().replace(LINE_BREAKS, ""), bytes).expect("line breaks can only precede the semicolon")
    }

    /// Fails for a decoded value that [`Typed::new`] would reject.
    pub(crate) fn check_writable(&self) -> Result<(), TypedError> {
        check_single_line(self.content_type())
    }

    /// Validates untrusted packed bytes. Line breaks before the semicolon are accepted, because earlier releases stored them.
    pub fn from_packed(packed: Bytes) -> Result<Typed, TypedError> {
        let (first, rest) = packed.split_first().ok_or(TypedError::Truncated)?;
        let (content_type, rest) = match usize::from(first & !HAS_ATTRIBUTES) {
            0 => return Err(TypedError::Length(usize::from(*first))),
            length => rest.split_at_checked(length).ok_or(TypedError::Truncated)?,
        };
        check(content_type)?;

        let has_whole_attributes = || {
            rest.split_first_chunk().is_some_and(|(length, rest)| (1..=rest.len()).contains(&u16::from_be_bytes(*length).into()))
        };
        if first & HAS_ATTRIBUTES != 0 && !has_whole_attributes() {
            return Err(TypedError::Truncated);
        }
        Ok(Typed(packed))
    }

    /// The value of a stored version, if it is a valid typed value.
    pub(crate) fn stored_in(version: &Version) -> Option<Typed> {
        if version.kind != Kind::Typed {
            return None;
        }
        Typed::from_packed(version.value.clone()).ok()
    }

    /// The packed form.
    pub fn as_packed(&self) -> &Bytes {
        &self.0
    }

    /// The content type: `type/subtype` and any parameters, in visible ASCII and whitespace.
    pub fn content_type(&self) -> &str {
        std::str::from_utf8(&self.0[1..self.type_end()]).expect("validated on construction")
    }

    /// The bytes, as a slice of the packed form.
    pub fn bytes(&self) -> Bytes {
        self.0.slice(self.data_offset()..)
    }

    fn type_end(&self) -> usize {
        1 + usize::from(self.0[0] & !HAS_ATTRIBUTES)
    }

    fn data_offset(&self) -> usize {
        let end = self.type_end();
        if !self.has_attributes() {
            return end;
        }
        end + size_of::<u16>() + usize::from(u16::from_be_bytes([self.0[end], self.0[end + 1]]))
    }
}

impl TryFrom<Bytes> for Typed {
    type Error = TypedError;

    fn try_from(packed: Bytes) -> Result<Typed, TypedError> {
        Typed::from_packed(packed)
    }
}

impl From<Typed> for Bytes {
    fn from(typed: Typed) -> Bytes {
        typed.0
    }
}

/// Accepts `type/subtype` (two tokens), optionally followed by a semicolon and parameters, without leading or trailing spaces.
/// Parameters vary widely in practice, so they only have to be visible ASCII and spaces.
fn check(content_type: &[u8]) -> Result<(), TypedError> {
    if content_type.is_empty() || content_type.len() > CONTENT_TYPE_BYTES_MAX {
        return Err(TypedError::Length(content_type.len()));
    }

    let (essence, parameters) = match content_type.iter().position(|byte| *byte == b';') {
        Some(at) => (content_type[..at].trim_ascii_end(), &content_type[at..]),
        None => (content_type, &[][..]),
    };

    let mut names = essence.split(|byte| *byte == b'/');
    let has_valid_essence = names.clone().count() == 2 && names.all(is_token);
    let is_printable = parameters.iter().all(|byte| matches!(byte, b' '..=b'~')) && parameters.last() != Some(&b' ');
    if has_valid_essence && is_printable { Ok(()) } else { Err(TypedError::Form(content_type.escape_ascii().to_string())) }
}

fn check_single_line(content_type: &str) -> Result<(), TypedError> {
    if content_type.contains(LINE_BREAKS) { Err(TypedError::Form(content_type.escape_default().to_string())) } else { Ok(()) }
}

/// True for a token of RFC 9110, section 5.6.2.
fn is_token(name: &[u8]) -> bool {
    !name.is_empty() && name.iter().all(|byte| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(byte))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vclock::testing::{check, mangled};
    use proptest::prelude::*;

    fn content_type() -> impl Strategy<Value = String> {
        "[a-zA-Z0-9.+-]{1,30}/[a-zA-Z0-9.+-]{1,30}( ?; ?[!-~]{1,20})?"
    }

    #[test]
    fn typed_value_round_trips() {
        check("typed bytes", 1_000, (content_type(), any::<Vec<u8>>()), |(content_type, bytes)| {
            let typed = Typed::new(&content_type, &bytes).expect("a content type");
            let decoded = Typed::from_packed(typed.as_packed().clone()).expect("a valid encoding");
            prop_assert_eq!((decoded.content_type(), &decoded.bytes()[..]), (content_type.as_str(), &bytes[..]));
            prop_assert_eq!(decoded.as_packed().len(), 1 + content_type.len() + bytes.len());
            prop_assert_eq!(decoded, typed.clone());
            for end in 0..=content_type.len() {
                prop_assert_eq!(Typed::from_packed(typed.as_packed().slice(..end)), Err(TypedError::Truncated));
            }
            Ok(())
        });
    }

    #[test]
    fn attributes_leave_the_type_and_data_alone() {
        check("attributes", 1_000, (content_type(), any::<Vec<u8>>(), any::<Vec<u8>>()), |(content_type, attributes, bytes)| {
            let plain = Typed::new(&content_type, &bytes).expect("a content type");
            let typed = Typed::from_packed(plain.with_attributes(&attributes).into()).expect("a valid encoding");
            prop_assert_eq!((typed.content_type(), typed.bytes()), (plain.content_type(), plain.bytes()));
            prop_assert_eq!(typed.attributes(), attributes);
            prop_assert_eq!([typed.with_attributes(&[]), typed.with_bytes(&bytes)], [plain.clone(), plain]);
            for end in 0..typed.as_packed().len() - bytes.len() {
                prop_assert_eq!(Typed::from_packed(typed.as_packed().slice(..end)), Err(TypedError::Truncated));
            }
            Ok(())
        });
    }

    #[test]
    fn mutated_input_is_rejected_or_has_a_printable_content_type() {
        let valid = (content_type(), any::<Vec<u8>>()).prop_map(|(media_type, bytes)| Typed::new(&media_type, &bytes).unwrap().0);
        let rejected = std::cell::Cell::new(0);
        check("mangled typed bytes", 10_000, mangled(valid), |bytes| {
            match Typed::from_packed(bytes.into()) {
                Ok(typed) => {
                    let typed = typed.with_bytes(&typed.bytes());
                    let parsed = typed.content_type();
                    prop_assert!(
                        parsed.len() <= CONTENT_TYPE_BYTES_MAX && parsed.bytes().all(|byte| matches!(byte, b'\t' | b' '..=b'~'))
                    );
                    prop_assert_eq!(Typed::new(parsed, &typed.bytes()), Ok(typed.clone()));
                }
                Err(_) => rejected.set(rejected.get() + 1),
            }
            Ok(())
        });
        assert!(rejected.get() > 1_000, "only {} were refused", rejected.get());
    }

    #[test]
    fn a_line_break_before_the_semicolon_can_be_read_but_not_written() {
        for content_type in ["a/b\r;c", "a/b\n;c", "a/b\r\n\r\n;c", "a/b\x0c;c"] {
            assert!(matches!(Typed::new(content_type, b""), Err(TypedError::Form(_))), "{content_type:?}");
            let packed = [&[content_type.len() as u8], content_type.as_bytes(), b"old"].concat();
            let stored = Typed::from_packed(packed.into()).unwrap();
            assert_eq!(stored.bytes(), "old");
            assert!(stored.check_writable().is_err());
            assert_eq!(Ok(stored.with_bytes(b"new")), Typed::new("a/b;c", b"new"));
        }
        assert!(Typed::new("a/b\t;c", b"").is_ok());
    }

    #[test]
    fn malformed_content_types_are_rejected_and_unusual_ones_accepted() {
        for valid in [
            "image/png",
            "Text/HTML;Charset=\"utf-8\"",
            "text/html ; charset=utf-8",
            "text/plain;",
            "text/plain; charset",
            "application/vnd.openxmlformats-officedocument.wordprocessingml.document",
            "multipart/form-data; boundary=----a/b?c",
            "x/y",
        ] {
            assert_eq!(Typed::new(valid, b"").expect(valid).content_type(), valid);
        }
        for invalid in [
            "image",
            "/",
            "image/",
            "/png",
            "a/b/c",
            "a b/c",
            "a/b c",
            " a/b",
            "a/b ",
            "a/b; c ",
            "a/b;\tc",
            "a/b; é",
            "a/b\r\nX: y",
            "ä/b",
        ] {
            assert!(matches!(Typed::new(invalid, b""), Err(TypedError::Form(_))), "{invalid}");
        }
        for length in [127, 128, 300] {
            let long = format!("a/{}", "b".repeat(length - 2));
            assert_eq!(Typed::new(&long, b"").is_ok(), length <= CONTENT_TYPE_BYTES_MAX, "{length}");
        }
        assert_eq!(Typed::new("", b""), Err(TypedError::Length(0)));
        let packed = |bytes: &'static [u8]| Typed::from_packed(Bytes::from_static(bytes));
        assert_eq!(packed(b""), Err(TypedError::Truncated));
        assert_eq!(packed(b"\x00image"), Err(TypedError::Length(0)));
        assert_eq!(packed(&[0x80; 200]), Err(TypedError::Length(128)));
        assert_eq!(packed(b"\x05a/bcd").map(|typed| typed.bytes()), Ok(Bytes::new()));
    }
}
