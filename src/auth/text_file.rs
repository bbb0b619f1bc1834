//! Small text files as editors and shells save them: secrets, tokens, PEM files and configurations.

/// Converts text to UTF-8 with LF line endings and no byte order mark. Other contents, such as a binary secret, keep their bytes.
pub fn normalize(contents: &[u8]) -> Vec<u8> {
    // Windows PowerShell redirects output as UTF-16. Without a mark, that shows in the zeros of the first two ASCII characters.
    let text = match contents {
        [0xff, 0xfe, ..] | [1..=0x7f, 0, 1..=0x7f, 0, ..] => from_utf16(contents, u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..=0x7f, 0, 1..=0x7f, ..] => from_utf16(contents, u16::from_be_bytes),
        _ => String::from_utf8(contents.to_vec()).ok(),
    };

    match text {
        Some(text) => text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n").into_bytes(),
        // A PEM file may have comments in any encoding.
        None => contents.strip_prefix("\u{feff}".as_bytes()).unwrap_or(contents).to_vec(),
    }
}

fn from_utf16(contents: &[u8], unit: fn([u8; 2]) -> u16) -> Option<String> {
    let (pairs, []) = contents.as_chunks() else { return None };
    char::decode_utf16(pairs.iter().copied().map(unit)).collect::<Result<_, _>>().ok()
}
