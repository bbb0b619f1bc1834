//! Makes outside text safe for a log or a terminal.

/// Longer than any refusal message that a peer generates.
const PRINTABLE_BYTES_MAX: usize = 2_048;

/// True for a character that can end a line, control a terminal, or reorder the text around it.
pub(crate) fn needs_escape(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// One line, with such characters and invalid UTF-8 escaped. Backslashes stay, so text that is escaped twice does not change.
pub(crate) fn escaped(text: impl AsRef<[u8]>) -> String {
    escaped_except(text.as_ref(), &[])
}

/// Like [`escaped`], but leaves the characters in `kept` as they are.
pub(crate) fn escaped_except(text: &[u8], kept: &[char]) -> String {
    let mut out = String::with_capacity(text.len());
    for chunk in text.utf8_chunks() {
        for character in chunk.valid().chars() {
            if needs_escape(character) && !kept.contains(&character) {
                out.extend(character.escape_debug());
            } else {
                out.push(character);
            }
        }
        out.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    out
}

/// JSON text with the same meaning, in which such characters are escaped. JSON itself requires that only of those below U+0020.
pub(crate) fn escaped_json(text: &[u8]) -> String {
    let mut out = String::with_capacity(text.len());
    for character in String::from_utf8_lossy(text).chars() {
        if character >= ' ' && needs_escape(character) {
            out += &format!("\\u{:04x}", u32::from(character));
        } else {
            out.push(character);
        }
    }
    out
}

/// Escapes and truncates the text of an unauthenticated sender.
pub(crate) fn printable(text: &str) -> String {
    let mut out = escaped(&text[..text.ceil_char_boundary(PRINTABLE_BYTES_MAX + 1)]);
    if out.len() > PRINTABLE_BYTES_MAX {
        out.truncate(out.floor_char_boundary(PRINTABLE_BYTES_MAX));
        out.push_str("...");
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_character_needs_a_second_escape() {
        let once = escaped(String::from_iter('\0'..=char::MAX));
        assert!(!once.contains(needs_escape));
        assert!(escaped(&once) == once);
    }

    #[test]
    fn ordinary_text_stays_and_invalid_bytes_are_shown() {
        let ordinary = "Zoe\u{308} \"石\" שלום a\\.b 👩\u{200d}🔬";
        assert_eq!(escaped(ordinary), ordinary);
        assert_eq!(escaped(b"a\xff\n\x1b"), r"a\xff\n\u{1b}");
    }

    #[test]
    fn only_text_past_the_limit_is_truncated() {
        let longest = "é".repeat(PRINTABLE_BYTES_MAX / 2);
        assert_eq!(printable(&longest), longest);
        assert_eq!(printable(&format!("{longest}é")), format!("{longest}..."));
    }
}
