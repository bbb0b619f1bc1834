//! Reads the input of `load` as a stream of records, in bounded memory. `docs/use/import-export.md` defines the formats.
//!
//! ```text
//! bytes ─ text: decode ─┬─ json: framing ──────────────┬─ Record
//!                       └─ table: header, rows ────────┘
//! ```

mod columns;
mod envelope;
mod escapes;
mod framing;
mod header;
mod json;
mod key;
mod rows;
mod table;
mod text;

pub use envelope::parse_record;

use crate::limits::DOCUMENT_BYTES_MAX;
use crate::message::Body;
use bytes::Bytes;
use encoding_rs::Encoding;
use escapes::Backslashes;
use framing::Framing;
use header::Layout;
use json::JsonReader;
use key::KeyFields;
use std::collections::VecDeque;
use std::io::Read;
use table::TableReader;
use text::Text;

/// Maximum size of a record in the input, with room for any document: an escape makes six bytes of one, and punctuation adds more.
pub(super) const RECORD_BYTES_MAX: usize = DOCUMENT_BYTES_MAX * 8;
/// If this many records at the start are all malformed, the reader looks for a common cause.
const LOOKAHEAD_RECORDS: usize = 1_000;
/// Has the recipes for files that `load` does not read.
const MANUAL: &str = "docs/use/import-export.md";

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
    /// The line of a table's header; detected by default
    #[arg(long, value_name = "LINE", requires = "key", conflicts_with = "columns", help_heading = "Input")]
    header_line: Option<u64>,
    /// Let quotes in a table enclose lines that look like whole rows
    #[arg(long, requires = "key", conflicts_with = "no_quoting", help_heading = "Input")]
    quoting: bool,
    /// Treat quotes in a table as ordinary text
    #[arg(long, requires = "key", help_heading = "Input")]
    pub no_quoting: bool,
    /// The character that makes a quote or a delimiter in a table ordinary text, such as '\' for Spark
    #[arg(long, value_name = "CHAR", value_parser = header::parse_escape, requires = "key", help_heading = "Input")]
    escape: Option<u8>,
    /// Whether \n and the like in a table are text, or escapes of cqlsh
    #[arg(long, value_enum, value_name = "MEANING", requires = "key", help_heading = "Input")]
    backslashes: Option<Backslashes>,
    /// The names of all columns, for a table without a header
    #[arg(long, value_name = "COLUMNS", value_delimiter = ',', requires = "key", help_heading = "Input")]
    columns: Vec<String>,
    /// Columns that hold numbers, booleans or other JSON; the rest are strings
    #[arg(long, value_name = "COLUMNS", value_delimiter = ',', requires = "key", help_heading = "Input")]
    pub parse: Vec<String>,
    /// With --parse, read the point in a number such as 1.250 as a decimal point
    #[arg(long, requires = "parse", help_heading = "Input")]
    decimal_point: bool,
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
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{reason}")]
#[non_exhaustive]
pub struct InputError {
    /// The line number, from 1; `None` if the error concerns the whole input.
    pub line: Option<u64>,
    /// The cause and the remedy.
    pub reason: String,
    /// True if it came from the system rather than from the contents.
    pub is_io: bool,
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
        let mut misfit = None;
        while lookahead.len() < LOOKAHEAD_RECORDS
            && let Some(result) = parser.read().transpose()
        {
            let is_malformed = matches!(result, Ok(Err(_)));
            lookahead.push_back(result);
            if !is_malformed {
                return Ok(Reader { parser, lookahead });
            }
            if let (1, Parser::Json(json)) = (lookahead.len(), &parser) {
                misfit = json.misfit();
            }
        }
        misfit.map_or(Ok(Reader { parser, lookahead }), |reason| Err(InputError::whole(reason)))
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
        let position = match &self.parser {
            Parser::Json(json) => json.text.position,
            Parser::Table(table) => table.rows.text().position,
        };
        position.line - u64::from(position.column == 1)
    }

    /// True if the format has one record per line.
    pub fn is_line_based(&self) -> bool {
        matches!(&self.parser, Parser::Json(JsonReader { framing: Framing::Lines, .. }))
    }

    /// Warnings about the interpretation of the input, since the last call.
    pub fn take_notes(&mut self) -> Vec<String> {
        match &mut self.parser {
            Parser::Json(_) => Vec::new(),
            Parser::Table(table) => std::mem::take(&mut table.notes),
        }
    }
}

impl<'a> Parser<'a> {
    fn new(mut text: Text<'a>, options: &Options) -> Result<Parser<'a>, InputError> {
        let key = KeyFields::of(options);
        let head = text.pending();
        let framing = match (options.format, &key) {
            (Some(Format::Csv | Format::Tsv), _) => None,
            (Some(Format::Json), _) => Some(Framing::STREAM),
            (Some(Format::Jsonl), _) => Some(Framing::Lines),
            (None, None) => Some(Framing::without_key(head)),
            (None, Some(_)) if head.trim().is_empty() => {
                return Ok(Parser::Json(JsonReader { text, framing: Framing::Lines, key }));
            }
            (None, Some(_)) => Framing::detect(head, 1),
        };

        match (framing, key) {
            (Some(_), _) if options.has_table_flags() => Err(InputError::whole(
                "it is JSON, but flags such as --delimiter, --columns and --parse apply only to CSV and TSV; \
                 leave them out, or pass --format csv if it is a table",
            )),
            (Some(framing), key) => Ok(Parser::Json(JsonReader { text, framing, key })),
            (None, None) => Err(InputError::whole("a table needs --key COLUMN, to name the column that holds the keys")),
            (None, Some(key)) => match (Layout::find(&mut text, &key.names[0], options), Framing::detect(text.pending(), 10)) {
                (Ok(layout), _) => Ok(Parser::Table(TableReader::new(text, layout, key, options)?)),
                // JSON below a title or a code fence. The JSON reader names the line that is in the way.
                (Err(_), Some(framing)) if options.format.is_none() => {
                    Ok(Parser::Json(JsonReader { text, framing, key: Some(key) }))
                }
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
        let has_dialect = self.delimiter.is_some() || self.quoting || self.no_quoting || self.escape.is_some();
        has_dialect
            || self.backslashes.is_some()
            || self.header_line.is_some()
            || !self.columns.is_empty()
            || !self.parse.is_empty()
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
        InputError { line: None, reason: reason.into(), is_io: false }
    }

    fn at(line: u64, reason: impl ToString) -> InputError {
        InputError { line: Some(line), reason: reason.to_string(), is_io: false }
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
