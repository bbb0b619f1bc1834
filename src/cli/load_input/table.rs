//! Records in CSV and TSV. Each row becomes an object with one member per column.

use super::super::layout::plural;
use super::super::load_lines::{parse_member_value, push_string};
use super::header::{Header, name_by_position, sep_line};
use super::rows::{Cell, Rows};
use super::text::Text;
use super::{Entry, InputError, KeyField, Malformed, Options, Record, list_names, quote};
use std::collections::BTreeSet;

pub(super) struct TableReader<'a> {
    rows: Rows<'a>,
    columns: Vec<Column>,
    key: KeyField,
    /// The header has spaces around its names, so the spaces around unquoted cells are padding too.
    is_padded: bool,
    is_quoting: bool,
    /// The line of the latest row, if its key is one of `TOTALS_LABELS`.
    totals_line: Option<u64>,
    pub(super) notes: Vec<String>,
}

/// A totals row is valid data, so it is loaded, but with a note.
const TOTALS_LABELS: [&str; 4] = ["total", "totals", "grand total", "sum"];

struct Column {
    name: String,
    /// True if the column's cell in the header is empty. Its other empty cells are left out, since it may only separate its
    /// neighbours.
    is_unnamed: bool,
    /// True if the column has had a value, and its name has been reported.
    is_noted: bool,
    is_key: bool,
    is_parsed: bool,
}

/// The cell that makes a row malformed.
struct CellError {
    /// Zero-based.
    index: usize,
    reason: String,
}

impl<'a> TableReader<'a> {
    pub(super) fn new(text: Text<'a>, header: Header, key: KeyField, options: &Options) -> Result<TableReader<'a>, InputError> {
        let sep_lines = usize::from(sep_line(text.head()).is_some());
        let mut rows = Rows::new(text.into_reader(), header.delimiter, options);
        let mut titles = 0;
        for index in 0..=header.rows_above {
            rows.advance()?;
            titles += usize::from((sep_lines..header.rows_above).contains(&index) && !rows.is_blank());
        }

        let in_header = |reason: String| InputError::at(rows.line, reason);
        let cells = rows.cells()?.map_err(|error| in_header(format!("column {}: {}", error.column, error.reason)))?;
        let is_quoting = !options.no_quoting;
        if is_quoting && let Some(index) = cells.iter().position(has_misplaced_quote) {
            return Err(in_header(format!("column {}: {MISPLACED_QUOTE}", index + 1)));
        }

        let is_padded = cells.iter().any(|cell| !cell.is_quoted && cell.text != cell.text.trim());
        let columns = columns(&cells, &key.name, &options.parse).map_err(in_header)?;

        let mut notes = Vec::new();
        if titles > 0 {
            notes.push(format!("ignoring {} above the header on line {}", plural(titles, "row"), rows.line));
        }
        if is_padded {
            notes.push("the header has spaces around its names, so unquoted cells are trimmed too".to_string());
        }

        Ok(TableReader { rows, columns, key, is_padded, is_quoting, totals_line: None, notes })
    }

    pub(super) fn read(&mut self) -> Result<Option<Entry>, InputError> {
        while self.rows.advance()? {
            let cells = match self.rows.cells()? {
                Ok(_) if self.rows.is_blank() => continue,
                Ok(cells) => cells,
                Err(malformed) => return Ok(Some(Err(malformed))),
            };

            let line = self.rows.line;
            let malformed = |CellError { index, reason }| Malformed { line, column: index + 1, reason };
            if let Err(problem) = self.check_shape(&cells) {
                return Ok(Some(Err(malformed(problem))));
            }

            for ((column, cell), position) in self.columns.iter_mut().zip(&cells).zip(1..) {
                if column.is_unnamed && !column.is_noted && !cell.text.trim().is_empty() {
                    column.is_noted = true;
                    self.notes.push(format!("column {position} has no name in the header, so it is stored as {:?}", column.name));
                }
            }

            let is_label = |text: &str| TOTALS_LABELS.iter().any(|label| label.eq_ignore_ascii_case(text.trim()));
            let is_totals = self.columns.iter().zip(&cells).any(|(column, cell)| column.is_key && is_label(cell.text));
            self.totals_line = is_totals.then_some(line);
            return Ok(Some(self.record(&cells).map_err(malformed)));
        }

        if let Some(line) = self.totals_line.take() {
            self.notes.push(format!("line {line} looks like a totals row, but counts as a record; remove it if it is not one"));
        }
        Ok(None)
    }

    pub(super) fn lines(&self) -> u64 {
        self.rows.position.lines()
    }

    /// Checks that a row fits the header and does not repeat it.
    fn check_shape(&self, cells: &[Cell<'_>]) -> Result<(), CellError> {
        if self.is_padded
            && self.is_quoting
            && let Some(index) = cells.iter().position(has_misplaced_quote)
        {
            return Err(CellError { index, reason: MISPLACED_QUOTE.into() });
        }

        // Empty cells at the end of the header may be stray delimiters. They are columns only in a row of exactly its length.
        let named = self.columns.iter().rposition(|column| !column.is_unnamed).map_or(0, |last| last + 1);
        let width = if cells.len() == self.columns.len() { cells.len() } else { named };
        let has_surplus = cells.iter().skip(width).any(|cell| !cell.text.trim().is_empty());
        if has_surplus || cells.len() < width {
            let advice = if has_surplus { "quote cells that contain the delimiter" } else { "add the missing cells, or remove it" };
            let reason = format!("the row has {}, but the header has {width}; {advice}", plural(cells.len(), "cell"));
            return Err(CellError { index: cells.len().min(width), reason });
        }

        let is_name = |(column, cell): (&Column, &Cell<'_>)| {
            cell.text.trim_start_matches('\u{feff}').trim() == if column.is_unnamed { "" } else { &column.name }
        };
        if self.columns.iter().zip(cells).all(is_name) {
            return Err(CellError { index: 0, reason: "the row repeats the header; remove it".into() });
        }
        Ok(())
    }

    /// Converts a row to a document.
    fn record(&self, cells: &[Cell<'_>]) -> Result<Record, CellError> {
        let mut json = String::new();
        let mut key = Default::default();
        for (index, (column, cell)) in self.columns.iter().zip(cells).enumerate() {
            let text = if self.is_padded && !cell.is_quoted { cell.text.trim() } else { cell.text };
            if column.is_key {
                key = self.key.key(text).map_err(|reason| CellError { index, reason })?;
            }
            if column.is_unnamed && text.trim().is_empty() {
                continue;
            }

            json.push(if json.is_empty() { '{' } else { ',' });
            push_string(&mut json, &column.name);
            json.push(':');
            match column.is_parsed {
                true => json.push_str(&parse_cell(text, &column.name).map_err(|reason| CellError { index, reason })?),
                false => push_string(&mut json, text),
            }
        }

        json.push('}');
        Ok(Record::document(self.rows.line, key, json))
    }
}

const MISPLACED_QUOTE: &str = "a space precedes the opening quote; remove the spaces after the delimiters";

fn has_misplaced_quote(cell: &Cell<'_>) -> bool {
    !cell.is_quoted && cell.text.trim_start().starts_with('"')
}

fn columns(header: &[Cell<'_>], key: &str, parsed: &[String]) -> Result<Vec<Column>, String> {
    let mut names: Vec<String> = header.iter().map(|cell| cell.text.trim().to_owned()).collect();
    name_by_position(&mut names);
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut distinct = BTreeSet::new();
    if let Some(name) = names.iter().find(|name| !distinct.insert(**name)) {
        return Err(format!("the header has two columns named {}; rename one", quote(name)));
    }

    let key = find_column(&names, key)?;
    let parsed = parsed.iter().map(|name| find_column(&names, name)).collect::<Result<Vec<_>, _>>()?;
    let column = |(name, cell): (&str, &Cell<'_>)| Column {
        name: name.into(),
        is_unnamed: cell.text.trim().is_empty(),
        is_noted: false,
        is_key: name == key,
        is_parsed: parsed.contains(&name),
    };
    Ok(names.into_iter().zip(header).map(column).collect())
}

/// Finds a column by name. Letter case matters only if it distinguishes two columns.
fn find_column<'a>(names: &[&'a str], wanted: &str) -> Result<&'a str, String> {
    let similar: Vec<&str> = names.iter().copied().filter(|name| name.eq_ignore_ascii_case(wanted)).collect();
    let found = similar.iter().find(|name| similar.len() == 1 || **name == wanted);
    found.copied().ok_or_else(|| format!("there is no column {wanted:?}; the header has {}", list_names(names.iter().copied())))
}

/// Converts a cell in a column of `--parse`. Spreadsheets write booleans in capitals.
fn parse_cell(text: &str, column: &str) -> Result<String, String> {
    match text.trim() {
        "" => Ok("null".into()),
        boolean @ ("TRUE" | "FALSE") => Ok(boolean.to_lowercase()),
        text => parse_member_value(text).map_err(|_| {
            format!(
                "{} is not a JSON value such as 1234.5 or true; correct it, or leave {} out of --parse",
                quote(text),
                quote(column)
            )
        }),
    }
}
