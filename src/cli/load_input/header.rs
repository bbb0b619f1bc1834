//! Finds the header and the delimiter of a table, from a sample of its first rows. The header is the first row that names the key
//! column, unless `--columns` takes its place. If another row could be the header too, the user must choose.

use super::super::layout::plural;
use super::columns::{POSITIONAL_PREFIX, bare_name, has_number};
use super::escapes::Backslashes;
use super::rows::{Dialect, Rows};
use super::text::Text;
use super::{Format, InputError, Options, list_names};
use std::cmp::Reverse;

/// The delimiters that are detected.
const DELIMITERS: [u8; 4] = *b",;\t|";
const SAMPLE_ROWS: usize = 100;

/// What the sample says about a table.
pub(super) struct Layout {
    pub(super) dialect: Dialect,
    /// With `--columns`, that of a first row which has those names.
    pub(super) header_line: Option<u64>,
    /// The number of rows above the header.
    pub(super) titles: usize,
    /// The cells of the sampled rows below it.
    pub(super) sample: Vec<Vec<String>>,
}

/// A sampled row under one choice of delimiter.
struct Row {
    dialect: Dialect,
    line: u64,
    follows_gap: bool,
    /// True if the sample ends inside it.
    is_cut: bool,
    cells: Vec<String>,
}

impl Layout {
    /// Takes a first line such as `sep=;`, which declares the delimiter to Excel.
    pub(super) fn find(text: &mut Text<'_>, key: &str, options: &Options) -> Result<Layout, InputError> {
        let mut declared = options.delimiter.or((options.format == Some(Format::Tsv)).then_some(b'\t'));
        if let [b's', b'e', b'p', b'=', delimiter, b'\r' | b'\n', ..] = *text.pending().as_bytes()
            && is_delimiter(delimiter)
        {
            declared.get_or_insert(delimiter);
            text.take(5);
        }

        let escape = options.escape.or((options.backslashes == Some(Backslashes::Cqlsh)).then_some(b'\\'));
        let delimiters = DELIMITERS.into_iter().filter(|_| declared.is_none()).chain(declared).filter(|byte| escape != Some(*byte));
        let dialects = Vec::from_iter(delimiters.map(|delimiter| Dialect { delimiter, is_quoting: !options.no_quoting, escape }));
        if dialects.is_empty() {
            return Err(InputError::whole("--escape is also the delimiter; correct it, or set --delimiter"));
        }

        let mut rows = Vec::from_iter(dialects.iter().flat_map(|dialect| sample(text, *dialect)));
        let (dialect, header_line) = if options.columns.is_empty() {
            find_header(&rows, key, options.header_line).map(|header| (header.dialect, Some(header.line)))?
        } else {
            let dialect = find_by_width(&rows, options.columns.len(), dialects)?;
            let first = rows.iter().find(|row| row.dialect == dialect);
            (dialect, first.filter(|row| row.has_names(&options.columns)).map(|row| row.line))
        };

        rows.retain(|row| row.dialect == dialect);
        let titles = rows.iter().filter(|row| Some(row.line) < header_line).count();
        let sample = rows.into_iter().filter(|row| Some(row.line) > header_line).map(|row| row.cells).collect();
        Ok(Layout { dialect, header_line, titles, sample })
    }
}

impl Row {
    /// The number of its cells, without the empty ones at the end.
    fn filled(&self) -> usize {
        self.cells.iter().rposition(|cell| !cell.trim().is_empty()).map_or(0, |last| last + 1)
    }

    /// The cell that is `name` in any letter case.
    fn spelling(&self, name: &str) -> Option<&str> {
        self.cells.iter().map(|cell| cell.trim()).find(|cell| cell.eq_ignore_ascii_case(name))
    }

    /// True if `name` is the positional name of an empty cell. Those at the end do not count, since a title has them too.
    fn has_unnamed(&self, name: &str) -> bool {
        let position = name.to_ascii_lowercase().strip_prefix(POSITIONAL_PREFIX).and_then(|digits| digits.parse().ok());
        position.is_some_and(|position: usize| (1..self.filled()).contains(&position) && self.cells[position - 1].trim().is_empty())
    }

    fn has_names(&self, names: &[String]) -> bool {
        let is_same = |(cell, name): (&String, &String)| bare_name(cell).eq_ignore_ascii_case(name.trim());
        self.filled() <= names.len() && self.cells.len() >= names.len() && self.cells.iter().zip(names).all(is_same)
    }
}

fn sample(text: &Text<'_>, dialect: Dialect) -> Vec<Row> {
    let mut rows = Rows::new(text.preview(), dialect);
    let mut sample: Vec<Row> = Vec::new();
    let mut next_line = u64::MAX;
    while sample.len() < SAMPLE_ROWS && rows.advance() == Ok(true) {
        let is_cut = !text.is_complete() && rows.text().pending().is_empty();
        let follows_gap = next_line < rows.line;
        next_line = rows.line + rows.text().taken().lines().count() as u64;
        if !is_cut || sample.is_empty() {
            sample.push(Row {
                dialect,
                line: rows.line,
                follows_gap,
                is_cut,
                cells: rows.unchecked.iter().map(String::from).collect(),
            });
        }
    }
    sample
}

/// `line` is that of `--header-line`.
fn find_header<'a>(rows: &'a [Row], key: &str, line: Option<u64>) -> Result<&'a Row, InputError> {
    if let Some(line) = line.filter(|line| rows.iter().all(|row| row.line != *line)) {
        return Err(InputError::at(
            line,
            format!("--header-line must name one of the first {SAMPLE_ROWS} rows that are not blank"),
        ));
    }
    let rows = || rows.iter().filter(|row| line.is_none_or(|line| row.line == line));
    let mut named = Vec::from_iter(rows().filter(|row| row.spelling(key).is_some()));
    if named.is_empty() {
        named.extend(rows().filter(|row| row.has_unnamed(key)));
    }

    // A row with one cell is the header only if there is no other, since a title may equal the column's name.
    let Some(header) = named.iter().copied().min_by_key(|row| (row.cells.len() == 1, row.line)) else {
        return Err(not_found(rows(), key));
    };
    named.retain(|row| row.cells.len() > 1 && !row.has_names(&header.cells));
    if let Some(other) = named.iter().find(|row| row.line == header.line) {
        return Err(ambiguous(header.dialect, other.dialect));
    }

    // The name may be a word of a title above the real header, or a value in the data. A value tends to recur, or stand by numbers.
    let is_rival_below = |row: &&Row| {
        let Some(name) = row.spelling(key) else { return false };
        let starts_with_name = !has_number(&row.cells[..1]);
        let is_likely = header.spelling(key) == Some(name) || (name == key && starts_with_name);
        let is_next = row.line == header.line + 1;
        match (row.follows_gap || row.filled() > header.filled(), has_number(&row.cells)) {
            (true, has_number) => is_likely || !has_number,
            (false, false) => named.len() == 1 && (is_likely || is_next),
            (false, true) => is_likely && is_next && starts_with_name,
        }
    };
    // The real header may lack the name. In a title, a space follows each comma.
    let is_rival_above = |row: &&Row| {
        let is_near = match has_number(&header.cells) {
            true => row.line + 1 == header.line || (row.line < header.line && row.filled() == header.filled()),
            false => row.line + 1 == header.line && !has_number(&row.cells),
        };
        let is_prose = row.cells.iter().any(|cell| cell.starts_with(' '));
        row.dialect == header.dialect && is_near && row.filled() >= header.filled().max(2) && !is_prose
    };
    match named.iter().copied().find(is_rival_below).or_else(|| rows().find(is_rival_above)) {
        Some(rival) => Err(second_header(rival.line, header.line)),
        None => Ok(header),
    }
}

/// For a table without a header: chooses the delimiter with which the most rows have `width` cells.
fn find_by_width(rows: &[Row], width: usize, mut dialects: Vec<Dialect>) -> Result<Dialect, InputError> {
    let fits = |row: &&Row| (row.filled()..=row.cells.len()).contains(&width);
    let count = |dialect: Dialect| rows.iter().filter(|row| row.dialect == dialect).filter(fits).count();
    dialects.sort_by_key(|dialect| Reverse(count(*dialect)));

    match (&dialects[..], rows.iter().max_by_key(|row| (Reverse(row.line), row.cells.len()))) {
        ([best, ..], Some(first)) if count(*best) == 0 && !first.is_cut => {
            let (names, cells) = (plural(width, "name"), plural(first.cells.len(), "cell"));
            let reason = format!("--columns has {names}, but the first row has {cells}; name every column, or set --delimiter");
            Err(InputError::at(first.line, reason))
        }
        // A single column has no delimiter, so any will do.
        ([best, next, ..], Some(_)) if count(*best) == count(*next) && width > 1 => Err(ambiguous(*best, *next)),
        _ => Ok(dialects[0]),
    }
}

/// The error for a row on `line` that resembles a header, beside the one on `header_line`.
pub(super) fn second_header(line: u64, header_line: u64) -> InputError {
    let advice = "pass --header-line with the right one's number, or put each table into a file of its own";
    InputError::at(line, format!("both this line and line {header_line} look like a header; {advice}"))
}

fn ambiguous(first: Dialect, second: Dialect) -> InputError {
    let [first, second] = [first, second].map(|dialect| char::from(dialect.delimiter));
    InputError::whole(format!("the delimiter could be {first:?} or {second:?}; choose one with --delimiter"))
}

/// Shows the likeliest header, which is the first of the fullest rows.
fn not_found<'a>(rows: impl Iterator<Item = &'a Row>, key: &str) -> InputError {
    let Some(row) = rows.max_by_key(|row| (row.filled(), Reverse(row.line))) else {
        return InputError::whole("it is empty where a header should be");
    };
    let names = list_names(row.cells.iter().map(|cell| cell.trim()));
    let advice = match row.cells.len() {
        1 => "set --delimiter",
        _ if key.contains(',') => "repeat --key for each column of a key",
        _ => "name the columns with --columns if there is no header",
    };
    InputError::at(
        row.line,
        format!("there is no column {key:?}; the header seems to be {names}; set --key to one of these, or {advice}"),
    )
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
