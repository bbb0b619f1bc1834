//! Escapes in tables. `--escape` makes a quote, a delimiter, a line break or itself ordinary text. Before any other character, it
//! is text too. `--backslashes` says what the backslashes that are then left stand for.

use super::super::load_lines;
use super::rows::Dialect;
use std::borrow::Cow;

/// The meaning of a backslash in the text of a cell.
#[derive(clap::ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Backslashes {
    Text,
    Cqlsh,
}

/// Hides escaped characters from the `csv` crate, which knows escapes only inside quotes.
pub(super) struct Mask {
    dialect: Dialect,
    /// The previous byte, if that was an escape or an escaped CR.
    opener: Option<u8>,
}

impl Mask {
    pub(super) fn new(dialect: Dialect) -> Mask {
        Mask { dialect, opener: None }
    }

    /// Overwrites each escaped character with the escape. One escape covers both bytes of a CRLF.
    pub(super) fn apply(&mut self, bytes: &mut [u8]) {
        let Some(escape) = self.dialect.escape else { return };
        for byte in bytes {
            let is_escaped = match self.opener {
                Some(b'\r') => *byte == b'\n',
                opener => opener.is_some() && is_special(char::from(*byte), self.dialect),
            };
            self.opener = Some(*byte).filter(|byte| *byte == if is_escaped { b'\r' } else { escape });
            if is_escaped {
                *byte = escape;
            }
        }
    }
}

/// The text of a cell that is `written` with escapes. `None` if its quotes do not match.
pub(super) fn unescape(written: &str, is_quoted: bool, dialect: Dialect) -> Option<String> {
    let inner = if is_quoted { written.trim_end().strip_prefix('"')?.strip_suffix('"')? } else { written };
    let mut characters = inner.chars().peekable();
    let mut text = String::with_capacity(inner.len());
    while let Some(character) = characters.next() {
        text.push(match character {
            '"' if is_quoted => characters.next_if_eq(&'"')?,
            _ if Some(character) != dialect.escape.map(char::from) => character,
            _ => characters.next_if(|next| is_special(*next, dialect)).unwrap_or(character),
        });
    }
    Some(text)
}

fn is_special(character: char, dialect: Dialect) -> bool {
    u8::try_from(character)
        .is_ok_and(|byte| matches!(byte, b'"' | b'\r' | b'\n') || byte == dialect.delimiter || Some(byte) == dialect.escape)
}

/// Applies `--backslashes` to the text of a cell. Without that flag, fails if the text has what may be an escape.
pub(super) fn interpret(
    text: &str,
    is_parsed: bool,
    meaning: Option<Backslashes>,
    dialect: Dialect,
) -> Result<Cow<'_, str>, String> {
    let find = |sequences: &[&'static str]| sequences.iter().copied().find(|sequence| text.contains(sequence));
    let (sequence, advice) = match (meaning, dialect.escape) {
        // The strings of a collection are in single quotes, and `--parse` decodes them.
        (Some(Backslashes::Cqlsh), _) if !(is_parsed && text.matches(['"', '\'']).next() == Some("'")) => {
            return load_lines::unescape(text).map(Cow::from).map_err(|(_, reason)| reason);
        }
        (None, Some(b'\\')) => (find(&[r"\n", r"\r", r"\t", r"\x", r"\N", r"\\"]), "--backslashes cqlsh if cqlsh wrote the file"),
        (None, None) if dialect.is_quoting && !is_parsed => {
            (find(&[r#"\""#]), r"--escape '\' if it is one, as from cqlsh or Spark")
        }
        _ => (None, ""),
    };
    match sequence {
        Some(sequence) => Err(format!("{sequence} may be an escape; pass {advice}, or --backslashes text to store it as it is")),
        None => Ok(text.into()),
    }
}
