//! The format strings of the `struct` library, such as `>I2s`.

/// The largest integer, in bytes.
const INTEGER_BYTES_MAX: usize = 32;
/// The alignment after a `!` without a number.
const NATIVE_ALIGNMENT: usize = 8;

/// The fields of a format, in order.
pub struct Layout<'a> {
    rest: &'a [u8],
    is_big_endian: bool,
    alignment_max: usize,
}

/// A field of a [`Layout`].
#[derive(Clone, Copy, Debug)]
pub struct Field {
    pub(super) kind: Kind,
    /// In bytes; 0 for a string whose length varies.
    pub size: usize,
    /// A power of two.
    pub alignment: usize,
    pub(super) is_big_endian: bool,
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum Kind {
    Signed,
    Unsigned,
    Float,
    Padding,
    /// A string of the field's size.
    Chars,
    /// A string that ends with a zero.
    Terminated,
}

/// Why a format is invalid.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum LayoutError {
    #[error("invalid format option '{}'", .0.escape_ascii())]
    Option(u8),
    #[error("integral size is out of range")]
    Size,
    #[error("alignment {0} is not a power of 2")]
    Alignment(usize),
}

impl Layout<'_> {
    /// A layout starts little-endian and unaligned.
    pub fn new(format: &[u8]) -> Layout<'_> {
        Layout { rest: format, is_big_endian: false, alignment_max: 1 }
    }

    /// `None` at the end.
    pub fn next_field(&mut self) -> Result<Option<Field>, LayoutError> {
        while let Some(&option) = self.rest.split_off_first() {
            match option {
                b' ' => {}
                b'<' | b'>' => self.is_big_endian = option == b'>',
                b'!' => match self.number_or(NATIVE_ALIGNMENT)? {
                    alignment if alignment.is_power_of_two() => self.alignment_max = alignment,
                    other => return Err(LayoutError::Alignment(other)),
                },
                _ => return self.field(option).map(Some),
            }
        }
        Ok(None)
    }

    fn field(&mut self, option: u8) -> Result<Field, LayoutError> {
        let integer = if option.is_ascii_lowercase() { Kind::Signed } else { Kind::Unsigned };
        let (kind, size) = match option {
            b'b' | b'B' => (integer, 1),
            b'h' | b'H' => (integer, 2),
            b'l' | b'L' | b'T' => (integer, 8),
            b'i' | b'I' => match self.number_or(4)? {
                size @ 1..=INTEGER_BYTES_MAX => (integer, size),
                _ => return Err(LayoutError::Size),
            },
            b'f' => (Kind::Float, 4),
            b'd' => (Kind::Float, 8),
            b'x' => (Kind::Padding, 1),
            b'c' => (Kind::Chars, self.number_or(1)?),
            b's' => (Kind::Terminated, 0),
            _ => return Err(LayoutError::Option(option)),
        };

        let alignment = if kind == Kind::Chars { 1 } else { size.next_power_of_two().min(self.alignment_max) };
        Ok(Field { kind, size, alignment, is_big_endian: self.is_big_endian })
    }

    fn number_or(&mut self, default: usize) -> Result<usize, LayoutError> {
        let (digits, rest) = self.rest.split_at(self.rest.iter().take_while(|byte| byte.is_ascii_digit()).count());
        self.rest = rest;
        if digits.is_empty() {
            return Ok(default);
        }
        String::from_utf8_lossy(digits).parse::<u32>().map(|number| number as usize).map_err(|_| LayoutError::Size)
    }
}
