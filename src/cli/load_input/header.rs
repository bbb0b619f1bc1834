//! Finds the header and the delimiter of a table. The header is the first row that names the key column, unless `--columns` takes
//! its place.

use super::super::layout::plural;
use super::rows::{Dialect, Rows};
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
    pub(super) dialect: Dialect,
    /// The number of rows above it, not counting empty lines. With `--columns`, the number above the data.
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
        let delimiters = delimiters.iter().filter(|delimiter| options.escape != Some(**delimiter));
        let dialect = |delimiter: &u8| Dialect { delimiter: *delimiter, is_quoting: !options.no_quoting, escape: options.escape };
        let dialects = Vec::from_iter(delimiters.map(dialect));

        if dialects.is_empty() {
            Err(InputError::whole("--escape is also the delimiter; correct it, or set --delimiter"))
        } else if options.columns.is_empty() {
            Header::find_named(head, key, &dialects)
        } else {
            Header::find_by_width(head, options.columns.len(), &dialects)
        }
    }

    fn find_named(head: &[u8], key: &str, dialects: &[Dialect]) -> Result<Header, InputError> {
        let mut rows: Vec<Candidate> = dialects.iter().flat_map(|dialect| candidates(head, *dialect)).collect();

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
        if let [first, second, ..] = named().filter(is_rival).map(|row| row.header.dialect).collect::<Vec<_>>()[..] {
            return Err(ambiguous(first, second));
        }
        Ok(best.header)
    }

    /// For a table without a header: chooses the delimiter with which the most rows have `width` cells.
    fn find_by_width(head: &[u8], width: usize, dialects: &[Dialect]) -> Result<Header, InputError> {
        let rows_above = usize::from(sep_line(head).is_some());
        let data = |dialect: Dialect| candidates(head, dialect).skip(rows_above).filter(|row| row.filled_width() > 0);
        let fits = |row: &Candidate| (row.filled_width()..=row.names.len()).contains(&width);
        let mut ranked = Vec::from_iter(dialects.iter().map(|dialect| (data(*dialect).filter(fits).count(), *dialect)));
        ranked.sort_by_key(|(count, _)| Reverse(*count));

        match ranked[..] {
            [(0, _), ..] => {
                if let Some(widest) = dialects.iter().filter_map(|dialect| data(*dialect).next()).max_by_key(|row| row.names.len())
                {
                    let names = plural(width, "name");
                    let cells = plural(widest.names.len(), "cell");
                    let advice = "name every column, or set --delimiter";
                    return Err(InputError::whole(format!("--columns has {names}, but the first row has {cells}; {advice}")));
                }
            }
            // A single column has no delimiter, so any will do.
            [(most, first), (count, second), ..] if count == most && width > 1 => return Err(ambiguous(first, second)),
            _ => {}
        }
        Ok(Header { dialect: ranked[0].1, rows_above })
    }
}

impl Candidate {
    /// The number of its cells, without the empty ones at the end.
    fn filled_width(&self) -> usize {
        self.names.iter().rposition(|name| !name.is_empty()).map_or(0, |last| last + 1)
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

/// Parses `--delimiter`.
pub(super) fn parse_delimiter(text: &str) -> Result<u8, String> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        [byte] if is_delimiter(*byte) => Ok(*byte),
        _ => Err("expected tab, or one ASCII character other than a quote or a line break".into()),
    }
}

/// Parses `--escape`.
pub(super) fn parse_escape(text: &str) -> Result<u8, String> {
    match text.as_bytes() {
        b"\"" => Err("a doubled quote is understood without --escape".into()),
        [byte] if byte.is_ascii_punctuation() => Ok(*byte),
        _ => Err(r"expected one ASCII punctuation mark, as in --escape '\'".into()),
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

fn candidates(head: &[u8], dialect: Dialect) -> impl Iterator<Item = Candidate> {
    let mut rows = Rows::new(head, dialect);
    (0..ROWS_SEARCHED).map_while(move |rows_above| {
        if rows.advance() != Ok(true) {
            return None;
        }
        let names = rows.unchecked_cells().map(|name| String::from_utf8_lossy(name).trim().to_owned()).collect();
        Some(Candidate { header: Header { dialect, rows_above }, names })
    })
}

fn ambiguous(first: Dialect, second: Dialect) -> InputError {
    let [first, second] = [first, second].map(|dialect| char::from(dialect.delimiter));
    InputError::whole(format!("the delimiter could be {first:?} or {second:?}; choose one with --delimiter"))
}

/// Shows the likeliest header, which is the first of the fullest rows.
fn not_found(rows: &[Candidate], key: &str) -> InputError {
    let likelihood = |row: &&Candidate| (row.names.iter().filter(|name| !name.is_empty()).count(), Reverse(row.header.rows_above));
    InputError::whole(match rows.iter().max_by_key(likelihood) {
        None => "it is empty; a table needs a header".into(),
        Some(row) if row.names.iter().any(|name| name.contains(char::REPLACEMENT_CHARACTER)) => INVALID_TEXT.into(),
        Some(row) => {
            let names = list_names(row.names.iter().map(String::as_str));
            let advice = match row.names.len() {
                1 => "set --delimiter",
                _ if key.contains(',') => "repeat --key for each column of a key",
                _ => "name the columns with --columns if there is no header",
            };
            format!("there is no column {key:?}; the header seems to be {names}; set --key to one of these, or {advice}")
        }
    })
}
