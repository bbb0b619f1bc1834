//! Line and column numbers in text with any line ending.

/// The one-based place of the next character.
#[derive(Clone, Copy, Debug)]
pub(super) struct Position {
    pub(super) line: u64,
    pub(super) column: usize,
    follows_cr: bool,
}

impl Position {
    pub(super) fn line_start(line: u64) -> Position {
        Position { line, column: 1, follows_cr: false }
    }

    /// The position after `text`.
    pub(super) fn after(mut self, text: &[u8]) -> Position {
        for byte in text {
            self.advance(*byte);
        }
        self
    }

    pub(super) fn advance(&mut self, byte: u8) {
        match byte {
            b'\n' if self.follows_cr => {}
            b'\n' | b'\r' => {
                self.line += 1;
                self.column = 1;
            }
            // UTF-8 continuation bytes.
            0x80..0xc0 => {}
            _ => self.column += 1,
        }
        self.follows_cr = byte == b'\r';
    }

    /// The number of lines before this position, including a partial one.
    pub(super) fn lines(self) -> u64 {
        self.line - u64::from(self.column == 1)
    }
}
