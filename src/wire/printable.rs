//! Makes text from an unauthenticated sender safe for a log or a terminal.

/// Longer than any refusal message that a peer generates.
const PRINTABLE_BYTES_MAX: usize = 2_048;

/// Escapes control characters and truncates.
pub(crate) fn printable(text: &str) -> String {
    let mut escaped = String::new();
    for character in text.chars() {
        if escaped.len() >= PRINTABLE_BYTES_MAX {
            return escaped + "...";
        }
        if character.is_control() { escaped.extend(character.escape_default()) } else { escaped.push(character) }
    }
    escaped
}
