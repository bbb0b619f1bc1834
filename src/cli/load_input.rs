//! Reads the input of `load` as a stream of records, in bounded memory. `docs/use/import-export.md` defines the formats.
//!
//! ```text
//! bytes ─ text: decode ─┬─ json: lines or json_stream ─┬─ Record
//!                       └─ table: header, rows ────────┘
//! ```

mod backslashes;
mod columns;
mod dumps;
mod envelope;
mod header;
mod json;
mod json_stream;
mod key;
mod lines;
mod position;
mod rows;
mod table;
mod text;

use crate::limits::DOCUMENT_BYTES_MAX;
use crate::message::Body;
use bytes::Bytes;
use encoding_rs::Encoding;
use header::Header;
use json::{Framing, JsonReader};
use key::KeyFields;
use std::collections::VecDeque;
use std::io::Read;
use table::TableReader;
use text::Text;

/// Maximum size of a record in the input, with room for any document: an escape makes six bytes of one, and punctuation adds more.
pub(super) const RECORD_BYTES_MAX: usize = DOCUMENT_BYTES_MAX * 8;
/// If this many records at the start are all malformed, the reader looks for a common cause.
const LOOKAHEAD_RECORDS: usize = 1_000;

/// How to interpret the input.
#[derive(clap::Args, Clone, Debug, Default)]
#[non_exhaustive]
pub struct Options {
    /// Store each object or row as a document, under the value of this field, path or column. Repeat it for a key of several parts
    #[arg(long, value_name = "FIELD", help_heading = "Input")]
    pub key: Vec<String>,
    /// With --key, put this text before each key, such as user:
    #[arg(long, value_name = "TEXT", requires = "key", help_heading = "Input")]
    pub key_prefix: Option<String>,
    /// Join the parts of a key with this character [default: :]
    #[arg(long, value_name = "CHAR", value_parser = key::parse_separator, requires = "key", help_heading = "Input")]
    key_separator: Option<char>,
    /// Input format; detected by default
    #[arg(long, value_enum, help_heading = "Input")]
    pub format: Option<Format>,
    /// Encoding of an input without a byte order mark, such as windows-1252
    #[arg(long, value_name = "NAME", value_parser = text::parse_encoding, help_heading = "Input")]
    encoding: Option<&'static Encoding>,
    /// Column delimiter: a character, or tab; detected by default
    #[arg(long, value_name = "CHAR", value_parser = header::parse_delimiter, requires = "key", help_heading = "Input")]
    pub delimiter: Option<u8>,
    /// Treat quotes in a table as ordinary text
    #[arg(long, requires = "key", help_heading = "Input")]
    pub no_quoting: bool,
    /// The character that makes a quote or a delimiter in a table ordinary text, such as '\' for cqlsh
    #[arg(long, value_name = "CHAR", value_parser = header::parse_escape, requires = "key", help_heading = "Input")]
    escape: Option<u8>,
    /// The names of all columns, for a table without a header
    #[arg(long, value_name = "COLUMNS", value_delimiter = ',', requires = "key", help_heading = "Input")]
    columns: Vec<String>,
    /// Columns that hold numbers, booleans or other JSON; the rest are strings
    #[arg(long, value_name = "COLUMNS", value_delimiter = ',', requires = "key", help_heading = "Input")]
    pub parse: Vec<String>,
}

/// An input format.
#[derive(clap::ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
#[allow(missing_docs, reason = "clap would print the comments, and the names suffice")]
pub enum Format {
    Jsonl,
    Json,
    Csv,
    Tsv,
}

/// A key and the value to store under it.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Record {
    /// The one-based line on which it starts.
    pub line: u64,
    /// 1 to `limits::KEY_BYTES_MAX` bytes.
    pub key: Bytes,
    /// The value.
    pub content: Content,
    /// Expiry in Unix milliseconds; 0 for never.
    pub expiry_ms: u64,
}

/// The value of a record.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Content {
    /// A document or bytes.
    Body(Body),
    /// A counter.
    Counter(i64),
    /// The members of a set: sorted, distinct, and at least one.
    Set(Vec<Bytes>),
}

/// A record that cannot be loaded. The records after it are unaffected.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Malformed {
    /// The line number, from 1.
    pub line: u64,
    /// The position in the line, from 1: a character in JSON, and a cell in a table.
    pub column: usize,
    /// The cause and the remedy.
    pub reason: String,
}

/// One item of the input.
pub type Entry = Result<Record, Malformed>;

/// An error after which the rest of the input cannot be read.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct InputError {
    /// The line number, from 1; `None` if the error concerns the whole input.
    pub line: Option<u64>,
    /// The cause and the remedy.
    pub reason: String,
}

/// Reads records.
pub struct Reader<'a> {
    parser: Parser<'a>,
    /// Results that were read while looking for the first valid record.
    lookahead: VecDeque<Result<Entry, InputError>>,
}

#[allow(clippy::large_enum_variant, reason = "there is one per load")]
enum Parser<'a> {
    Json(JsonReader<'a>),
    Table(TableReader<'a>),
}

impl<'a> Reader<'a> {
    /// Detects the encoding and the format. Fails if the input is not text, or if it does not fit the options.
    pub fn new(input: impl Read + 'a, options: &Options) -> Result<Reader<'a>, InputError> {
        let mut parser = Parser::new(Text::open(input, options.encoding)?, options)?;
        let mut lookahead = VecDeque::new();
        while lookahead.len() < LOOKAHEAD_RECORDS
            && let Some(result) = parser.read().transpose()
        {
            let is_malformed = matches!(result, Ok(Err(_)));
            lookahead.push_back(result);
            if !is_malformed {
                return Ok(Reader { parser, lookahead });
            }
        }

        if let Parser::Json(json) = &parser
            && let Some(reason) = json.common_cause(lookahead.len())
        {
            return Err(InputError::whole(reason));
        }
        Ok(Reader { parser, lookahead })
    }

    /// The next entry, or `None` at the end of the input. Do not call it again after an error.
    pub fn read(&mut self) -> Result<Option<Entry>, InputError> {
        match self.lookahead.pop_front() {
            Some(result) => result.map(Some),
            None => self.parser.read(),
        }
    }

    /// The number of lines read so far, including those without a record.
    pub fn lines(&self) -> u64 {
        match &self.parser {
            Parser::Json(json) => json.lines(),
            Parser::Table(table) => table.lines(),
        }
    }

    /// True if the format has one record per line.
    pub fn is_line_based(&self) -> bool {
        matches!(&self.parser, Parser::Json(json) if json.is_line_based())
    }

    /// Warnings about the interpretation of the input, since the last call.
    pub fn take_notes(&mut self) -> Vec<String> {
        match &mut self.parser {
            Parser::Json(json) => std::mem::take(&mut json.notes),
            Parser::Table(table) => std::mem::take(&mut table.notes),
        }
    }
}

impl<'a> Parser<'a> {
    fn new(text: Text<'a>, options: &Options) -> Result<Parser<'a>, InputError> {
        let key = KeyFields::of(options);
        let framing = match options.format {
            Some(Format::Jsonl) => Some(Framing::Lines),
            Some(Format::Json) => Some(Framing::Stream),
            Some(Format::Csv | Format::Tsv) => None,
            None if key.is_none() => Some(Framing::without_key(text.head())),
            None if text.is_blank() => return Ok(Parser::Json(JsonReader::new(text, Framing::Lines, key))),
            None => Framing::detect(text.head(), 1),
        };

        match (framing, key) {
            (Some(_), _) if options.has_table_flags() => Err(InputError::whole(
                "it is JSON, but --delimiter, --no-quoting, --escape, --columns and --parse apply only to CSV and TSV; \
                 leave them out, or pass --format csv if it is a table",
            )),
            (Some(framing), key) => Ok(Parser::Json(JsonReader::new(text, framing, key))),
            (None, None) => Err(InputError::whole("a table needs --key COLUMN, to name the column that holds the keys")),
            (None, Some(key)) => match (Header::find(text.head(), &key.names[0], options), Framing::detect(text.head(), 10)) {
                (Ok(header), _) => Ok(Parser::Table(TableReader::new(text, header, key, options)?)),
                // JSON below a title or a code fence. The JSON reader names the line that is in the way.
                (Err(_), Some(framing)) if options.format.is_none() => Ok(Parser::Json(JsonReader::new(text, framing, Some(key)))),
                (Err(error), _) => Err(error),
            },
        }
    }

    fn read(&mut self) -> Result<Option<Entry>, InputError> {
        match self {
            Parser::Json(json) => json.read(),
            Parser::Table(table) => table.read(),
        }
    }
}

impl Options {
    /// True if any is given. The others require `--key`.
    pub(super) fn is_set(&self) -> bool {
        !self.key.is_empty() || self.format.is_some() || self.encoding.is_some()
    }

    fn has_table_flags(&self) -> bool {
        self.delimiter.is_some() || self.no_quoting || self.escape.is_some() || !self.columns.is_empty() || !self.parse.is_empty()
    }
}

impl Record {
    fn document(line: u64, key: Bytes, json: String) -> Record {
        Record { line, key, content: Content::Body(Body::Json(json.into())), expiry_ms: 0 }
    }

    /// Approximate memory use in bytes.
    pub(super) fn bytes(&self) -> usize {
        let content = match &self.content {
            Content::Body(Body::Bytes(bytes) | Body::Json(bytes)) => bytes.len(),
            Content::Body(Body::Typed(typed)) => typed.as_packed().len(),
            Content::Counter(_) => 0,
            Content::Set(members) => members.iter().map(|member| size_of::<Bytes>() + member.len()).sum(),
        };
        size_of::<Record>() + self.key.len() + content
    }
}

impl InputError {
    fn whole(reason: impl Into<String>) -> InputError {
        InputError { line: None, reason: reason.into() }
    }

    fn at(line: u64, reason: impl ToString) -> InputError {
        InputError { line: Some(line), reason: reason.to_string() }
    }
}

/// Quotes names from the input for a message, abbreviating long names and long lists.
fn list_names<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    let mut names = names.into_iter();
    let mut listed: Vec<String> = names.by_ref().take(12).map(quote).collect();
    if names.next().is_some() {
        listed.push("…".into());
    }
    listed.join(", ")
}

/// Quotes text from the input for a message, escaping control characters and abbreviating it.
fn quote(text: &str) -> String {
    let end = text.floor_char_boundary(60);
    format!("{:?}{}", &text[..end], if end < text.len() { "…" } else { "" })
}
