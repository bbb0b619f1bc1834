//! Converts the input to UTF-8, and refuses binary formats by name.

use super::InputError;
use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE};
use std::io::{self, BufRead, BufReader, Cursor, Read};

/// Formats and headers are detected within this many bytes.
pub(super) const HEAD_BYTES: usize = 64 << 10;
const BUFFER_BYTES: usize = 32 << 10;
const UTF_8_BOM: [u8; 3] = *b"\xef\xbb\xbf";

/// The reason to give for a record that is not UTF-8 after decoding.
pub(super) const INVALID_TEXT: &str =
    "invalid UTF-8; if the file has another encoding, name it, as in --encoding windows-1252 (Excel on Western Windows)";

/// Signatures of formats that are given by mistake.
const SIGNATURES: [(&[u8], &str); 12] = [
    (b"HENGEBAK", "a henge backup; use `henge restore`"),
    (b"*2\r\n$6\r\nSELECT", "a file of Redis commands; load the snapshot that BGSAVE writes, or use `redis-cli --pipe`"),
    (b"PK\x03\x04", "a ZIP archive or a spreadsheet such as .xlsx; unzip it, or save the sheet as CSV"),
    (b"\xd0\xcf\x11\xe0", "an Excel .xls workbook; save the sheet as CSV"),
    (b"\x1f\x8b", "compressed with gzip; use `gzip -dc FILE | henge load -`"),
    (b"\x28\xb5\x2f\xfd", "compressed with zstd; use `zstd -dc FILE | henge load -`"),
    (b"\xfd7zXZ\0", "compressed with xz; use `xz -dc FILE | henge load -`"),
    (b"BZh91AY&SY", "compressed with bzip2; use `bzip2 -dc FILE | henge load -`"),
    (b"PAR1\x15", "a Parquet file; convert it to JSON Lines or CSV"),
    (b"SQLite format 3\0", "an SQLite database; export a table with `sqlite3 -json` or `sqlite3 -csv -header`"),
    (b"\xff\xfe\0\0", "UTF-32; convert it with `iconv -f UTF-32 -t UTF-8`"),
    (b"\0\0\xfe\xff", "UTF-32; convert it with `iconv -f UTF-32 -t UTF-8`"),
];

/// The decoded input, without a byte order mark. Invalid sequences in the source are invalid UTF-8 here.
pub(super) struct Text<'a> {
    head: Vec<u8>,
    rest: Box<dyn Read + 'a>,
}

impl<'a> Text<'a> {
    /// A byte order mark takes precedence over the `declared` encoding.
    pub(super) fn open(input: impl Read + 'a, declared: Option<&'static Encoding>) -> Result<Text<'a>, InputError> {
        let mut text = Text::buffer_head(Box::new(input))?;
        if let Some((_, format)) = SIGNATURES.iter().find(|(signature, _)| text.head.starts_with(signature)) {
            return Err(InputError::whole(format!("it is {format}")));
        }

        let (encoding, bom_bytes) =
            Encoding::for_bom(&text.head).unwrap_or_else(|| (declared.unwrap_or_else(|| unmarked_encoding(&text.head)), 0));
        text.head.drain(..bom_bytes);
        if encoding != UTF_8 {
            let decoder = Some(encoding.new_decoder_without_bom_handling());
            text = Text::buffer_head(Box::new(Transcoder { input: text.into_reader(), decoder, output: Cursor::default() }))?;
        }

        // A program that took the mark for text has saved the file with a second one.
        let marks = text.head.as_chunks().0.iter().take_while(|bytes| **bytes == UTF_8_BOM).count();
        text.head.drain(..marks * UTF_8_BOM.len());
        Ok(text)
    }

    fn buffer_head(mut rest: Box<dyn Read + 'a>) -> Result<Text<'a>, InputError> {
        let mut head = Vec::new();
        rest.by_ref().take(HEAD_BYTES as u64).read_to_end(&mut head).map_err(|error| InputError::at(1, error))?;
        // A terminal would wait for a second end of file.
        Ok(Text { rest: if head.len() < HEAD_BYTES { Box::new(io::empty()) } else { rest }, head })
    }

    /// The start of the text, which may end inside a character.
    pub(super) fn head(&self) -> &[u8] {
        &self.head
    }

    pub(super) fn is_blank(&self) -> bool {
        self.head.trim_ascii().is_empty()
    }

    /// Reads the whole text, including its head.
    pub(super) fn into_reader(self) -> TextReader<'a> {
        BufReader::with_capacity(BUFFER_BYTES, Cursor::new(self.head).chain(self.rest))
    }
}

pub(super) type TextReader<'a> = BufReader<io::Chain<Cursor<Vec<u8>>, Box<dyn Read + 'a>>>;

/// Parses `--encoding`.
pub(super) fn parse_encoding(label: &str) -> Result<&'static Encoding, String> {
    let encoding = Encoding::for_label_no_replacement(label.as_bytes());
    encoding.ok_or_else(|| "expected an encoding such as utf-8, utf-16le, windows-1252, iso-8859-2, macintosh or shift_jis".into())
}

/// Recognizes UTF-16 without a byte order mark: its punctuation and digits have a zero byte, always on the same side.
fn unmarked_encoding(head: &[u8]) -> &'static Encoding {
    let (units, _) = head[..head.len().min(1_024)].as_chunks::<2>();
    let [first, second] = [0, 1].map(|side| units.iter().filter(|unit| unit[side] == 0).count());
    let dominates = |zeros: usize, others: usize| zeros >= (units.len() / 8).max(3) && zeros > 4 * others;
    match (dominates(first, second), dominates(second, first)) {
        (true, _) => UTF_16BE,
        (_, true) => UTF_16LE,
        _ => UTF_8,
    }
}

/// Decodes to UTF-8. A malformed sequence becomes the byte 0xFF, because U+FFFD would be stored as if it were data.
struct Transcoder<'a> {
    input: TextReader<'a>,
    /// `None` after the end of the input.
    decoder: Option<Decoder>,
    output: Cursor<Vec<u8>>,
}

impl Read for Transcoder<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.output.fill_buf()?.is_empty()
            && let Some(decoder) = &mut self.decoder
        {
            let source = self.input.fill_buf()?;
            let output = self.output.get_mut();
            let is_last = source.is_empty();
            output.resize(1_024, 0);
            let (result, read, written) = decoder.decode_to_utf8_without_replacement(source, output, is_last);
            output.truncate(written);

            match result {
                DecoderResult::Malformed(..) => output.push(0xff),
                DecoderResult::InputEmpty if is_last => self.decoder = None,
                DecoderResult::InputEmpty | DecoderResult::OutputFull => {}
            }
            self.input.consume(read);
            self.output.set_position(0);
        }
        self.output.read(out)
    }
}
