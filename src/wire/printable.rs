//! Makes text from an unauthenticated sender safe for a log or a terminal.

/// Longer than any refusal message that a peer generates.
const PRINTABLE_BYTES_MAX: usize = 2_048;

/// Escapes control characters and truncates.
pub(crate) fn printable(text: &str) -> String {
    let mut shown = String::new();
    for character in text.chars() {
        if shown.len() >= PRINTABLE_BYTES_MAX {
            return shown + "...";
        }
        if character.is_control() { shown.extend(character.escape_default()) } else { shown.push(character) }
    }
    shown
}
