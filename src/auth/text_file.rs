//! Small text files as editors and shells save them: secrets, tokens, PEM files and configurations.

use std::borrow::Cow;

/// Converts text to UTF-8 with LF line endings and no byte order mark. Other contents, such as a binary secret, keep their bytes.
pub fn normalize(contents: &[u8]) -> Vec<u8> {
    match decode(contents) {
        Some(text) => text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n").into_bytes(),
        // A PEM file may have comments in any encoding.
        None => contents.strip_prefix("\u{feff}".as_bytes()).unwrap_or(contents).to_vec(),
    }
}

/// Decodes UTF-8, or UTF-16 that starts with a byte order mark, as Windows PowerShell writes it. `None` for any other bytes.
pub(crate) fn decode(contents: &[u8]) -> Option<Cow<'_, str>> {
    let (text, _, has_errors) = encoding_rs::UTF_8.decode(contents);
    (!has_errors).then_some(text)
}
