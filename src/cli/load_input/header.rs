//! Finds the header and the delimiter of a table. The header is the first row that names the key column.

use super::text::INVALID_TEXT;
use super::{Format, InputError, Options, list_names};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// The delimiters that are detected.
const DELIMITERS: [u8; 4] = *b",;\t|";
/// The header must be among this many rows.
const ROWS_SEARCHED: usize = 100;
/// A column without a name is called by this prefix and its position from 1, as in `column3`.
const POSITIONAL_PREFIX: &str = "column";

/// The place of the header.
#[derive(Clone, Copy, Debug)]
pub(super) struct Header {
    pub(super) delimiter: u8,
    /// The number of rows above it, not counting empty lines.
    pub(super) rows_above: usize,
}

/// A row under one choice of delimiter.
struct Candidate {
    header: Header,
    names: Vec<String>,
}

impl Header {
    pub(super) fn find(head: &[u8], key: &str, options: &Options) -> Result<Header, InputError> {
        let declared = options.delimiter.or((options.format == Some(Format::Tsv)).then_some(b'\t')).or_else(|| sep_line(head));
        let delimiters = declared.as_ref().map_or(&DELIMITERS[..], std::slice::from_ref);
        let mut rows: Vec<Candidate> = delimiters.iter().flat_map(|delimiter| candidates(head, *delimiter, options)).collect();

        // Any row with an empty cell has a positional name, so a name from the file has priority.
        let is_in_file = rows.iter().flat_map(|row| &row.names).any(|name| name.eq_ignore_ascii_case(key));
        if !is_in_file && key.to_ascii_lowercase().starts_with(POSITIONAL_PREFIX) {
            for row in &mut rows {
                // A title is often followed by empty cells.
                while row.names.pop_if(|name| name.is_empty()).is_some() {}
                name_by_position(&mut row.names);
            }
        }

        let is_exact = rows.iter().any(|row| row.names.iter().any(|name| name == key));
        let is_key = |name: &String| if is_exact { name == key } else { name.eq_ignore_ascii_case(key) };
        let named = || rows.iter().filter(|row| row.names.iter().any(is_key));
        // A row with one cell is the header only if there is no other, since a title may equal the column's name.
        let Some(best) = named().min_by_key(|row| (row.names.len() == 1, row.header.rows_above)) else {
            return Err(not_found(&rows, key));
        };

        let is_rival = |row: &&Candidate| row.header.rows_above == best.header.rows_above && row.names.len() > 1;
        if let [first, second, ..] = named().filter(is_rival).map(|row| char::from(row.header.delimiter)).collect::<Vec<_>>()[..] {
            return Err(InputError::whole(format!("the delimiter could be {first:?} or {second:?}; choose one with --delimiter")));
        }
        Ok(best.header)
    }
}

/// Names the columns that have no name, as the index of pandas or R has none.
pub(super) fn name_by_position(names: &mut [String]) {
    let given: BTreeSet<String> = names.iter().filter(|name| name.starts_with(POSITIONAL_PREFIX)).cloned().collect();
    for (name, position) in names.iter_mut().zip(1..).filter(|(name, _)| name.is_empty()) {
        *name = format!("{POSITIONAL_PREFIX}{position}");
        while given.contains(name) {
            name.push('_');
        }
    }
}

/// Configures the parser. Rows of any length are returned, including the header.
pub(super) fn csv_builder(delimiter: u8, options: &Options) -> csv::ReaderBuilder {
    let mut builder = csv::ReaderBuilder::new();
    builder.delimiter(delimiter).quoting(!options.no_quoting).has_headers(false).flexible(true);
    builder
}

/// Parses `--delimiter`.
pub(super) fn parse_delimiter(text: &str) -> Result<u8, String> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        [byte] if is_delimiter(*byte) => Ok(*byte),
        _ => Err("expected tab, or one ASCII character other than a quote or a line break".into()),
    }
}

fn is_delimiter(byte: u8) -> bool {
    byte.is_ascii() && !b"\"\r\n".contains(&byte)
}

/// The delimiter that a first line such as `sep=;` declares to Excel.
pub(super) fn sep_line(head: &[u8]) -> Option<u8> {
    match head.strip_prefix(b"sep=")? {
        [delimiter, b'\r' | b'\n', ..] if is_delimiter(*delimiter) => Some(*delimiter),
        _ => None,
    }
}

fn candidates(head: &[u8], delimiter: u8, options: &Options) -> impl Iterator<Item = Candidate> {
    let rows = csv_builder(delimiter, options).from_reader(head).into_byte_records().map_while(Result::ok);
    rows.take(ROWS_SEARCHED).enumerate().map(move |(rows_above, row)| {
        let names = row.iter().map(|name| String::from_utf8_lossy(name).trim().to_owned()).collect();
        Candidate { header: Header { delimiter, rows_above }, names }
    })
}

/// Shows the likeliest header, which is the first of the fullest rows.
fn not_found(rows: &[Candidate], key: &str) -> InputError {
    let likelihood = |row: &&Candidate| (row.names.iter().filter(|name| !name.is_empty()).count(), Reverse(row.header.rows_above));
    InputError::whole(match rows.iter().max_by_key(likelihood) {
        None => "it is empty; a table needs a header".into(),
        Some(row) if row.names.iter().any(|name| name.contains(char::REPLACEMENT_CHARACTER)) => INVALID_TEXT.into(),
        Some(row) => {
            let names = list_names(row.names.iter().map(String::as_str));
            let advice = if row.names.len() == 1 { "set --delimiter" } else { "add a header row" };
            format!("there is no column {key:?}; the header seems to be {names}; set --key to one of these, or {advice}")
        }
    })
}
