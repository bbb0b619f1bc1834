//! Records in CSV and TSV. Each row becomes an object with one member per column.

use super::super::layout::plural;
use super::super::load_lines::{parse_member_value, push_string};
use super::columns::{Column, Names};
use super::header::{Header, sep_line};
use super::key::KeyFields;
use super::rows::{Cell, MISPLACED_QUOTE, Rows};
use super::text::Text;
use super::{Entry, InputError, Malformed, Options, Record, backslashes, quote};

pub(super) struct TableReader<'a> {
    rows: Rows<'a>,
    columns: Vec<Column>,
    /// The source of the column names, as error messages call it.
    names_origin: &'static str,
    key: KeyFields,
    /// The index in `columns` of each part of the key.
    key_columns: Vec<usize>,
    /// The header or the first row is padded, so the spaces around all unquoted cells are padding.
    is_padded: bool,
    /// True until the first row of a table with `--columns`, which shows what a header would.
    awaits_first_row: bool,
    escape: Option<u8>,
    has_noted_backslash: bool,
    /// The line of the latest row, if its key is one of `TOTALS_LABELS`.
    totals_line: Option<u64>,
    pub(super) notes: Vec<String>,
}

/// A totals row is valid data, so it is loaded, but with a note.
const TOTALS_LABELS: [&str; 4] = ["total", "totals", "grand total", "sum"];

/// The cell that makes a row malformed.
struct CellError {
    /// Zero-based.
    index: usize,
    reason: String,
}

impl<'a> TableReader<'a> {
    pub(super) fn new(text: Text<'a>, header: Header, key: KeyFields, options: &Options) -> Result<TableReader<'a>, InputError> {
        let sep_lines = usize::from(sep_line(text.head()).is_some());
        let mut rows = Rows::new(text.into_reader(), header.dialect);
        let mut titles = 0;
        for index in 0..header.rows_above {
            rows.advance()?;
            titles += usize::from(index >= sep_lines && !rows.is_blank());
        }

        let has_header = options.columns.is_empty();
        let names = if has_header { Names::read(&mut rows)? } else { Names::given(&options.columns) };
        let invalid = |reason| InputError { line: has_header.then_some(rows.line), reason };
        let columns = names.columns(&options.parse).map_err(invalid)?;
        let key_columns = names.find_all(&key.names).map_err(invalid)?;

        let mut notes = Vec::new();
        if titles > 0 {
            notes.push(format!("ignoring {} above the header on line {}", plural(titles, "row"), rows.line));
        }
        if names.is_padded {
            notes.push("the header has spaces around its names, so unquoted cells are trimmed too".to_string());
        }

        Ok(TableReader {
            rows,
            columns,
            names_origin: names.origin,
            key,
            key_columns,
            is_padded: names.is_padded,
            awaits_first_row: !has_header,
            escape: options.escape,
            has_noted_backslash: false,
            totals_line: None,
            notes,
        })
    }

    pub(super) fn read(&mut self) -> Result<Option<Entry>, InputError> {
        while self.rows.advance()? {
            self.note_backslash();
            let cells = match self.rows.cells()? {
                Ok(_) if self.rows.is_blank() => continue,
                Ok(cells) => cells,
                Err(malformed) => return Ok(Some(Err(malformed))),
            };

            let line = self.rows.line;
            if std::mem::take(&mut self.awaits_first_row) {
                if has_space_after_each_delimiter(&cells) {
                    self.is_padded = true;
                    self.notes.push(format!("line {line} has a space after each delimiter, so unquoted cells are trimmed"));
                }
                if has_names(&cells, &self.columns) {
                    self.notes.push(format!("ignoring line {line}, which has the names of --columns"));
                    continue;
                }
            }

            let malformed = |CellError { index, reason }| Malformed { line, column: index + 1, reason };
            if let Err(problem) = self.check_shape(&cells) {
                return Ok(Some(Err(malformed(problem))));
            }

            for ((column, cell), position) in self.columns.iter_mut().zip(&cells).zip(1..) {
                if column.is_unnamed && !column.is_noted && !cell.text.trim().is_empty() {
                    column.is_noted = true;
                    self.notes.push(format!(
                        "column {position} has no name in {}, so it is stored as {:?}",
                        self.names_origin, column.name
                    ));
                }
            }

            let is_label = |text: &str| TOTALS_LABELS.iter().any(|label| label.eq_ignore_ascii_case(text.trim()));
            let is_totals = self.key_columns.iter().any(|index| cells.get(*index).is_some_and(|cell| is_label(cell.text)));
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

    fn note_backslash(&mut self) {
        if !self.has_noted_backslash
            && let Some(note) = backslashes::note(&self.rows, self.escape)
        {
            self.has_noted_backslash = true;
            self.notes.push(note);
        }
    }

    /// Checks that a row fits the header and does not repeat it.
    fn check_shape(&self, cells: &[Cell<'_>]) -> Result<(), CellError> {
        if self.is_padded
            && let Some(index) = cells.iter().position(|cell| cell.has_misplaced_quote)
        {
            return Err(CellError { index, reason: MISPLACED_QUOTE.into() });
        }

        // Empty cells at the end of the header may be stray delimiters. They are columns only in a row of exactly its length.
        let named = self.columns.iter().rposition(|column| !column.is_unnamed).map_or(0, |last| last + 1);
        let width = if cells.len() == self.columns.len() { cells.len() } else { named };
        let has_surplus = cells.iter().skip(width).any(|cell| !cell.text.trim().is_empty());
        if has_surplus || cells.len() < width {
            let advice = if has_surplus { "quote cells that contain the delimiter" } else { "add the missing cells, or remove it" };
            let reason = format!("the row has {}, but {} has {width}; {advice}", plural(cells.len(), "cell"), self.names_origin);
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
        // A row may lack the unnamed columns at the end.
        let text_at = |index: usize| match cells.get(index) {
            Some(cell) if self.is_padded && !cell.is_quoted => cell.text.trim(),
            Some(cell) => cell.text,
            None => "",
        };

        let parts = Vec::from_iter(self.key_columns.iter().map(|index| text_at(*index)));
        let key = self.key.key(&parts).map_err(|(part, reason)| CellError { index: self.key_columns[part], reason })?;

        let mut json = String::new();
        for (index, column) in self.columns.iter().enumerate() {
            let text = text_at(index);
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

fn has_space_after_each_delimiter(cells: &[Cell<'_>]) -> bool {
    cells.len() > 1 && cells[1..].iter().all(|cell| !cell.is_quoted && cell.text.starts_with(' '))
}

fn has_names(cells: &[Cell<'_>], columns: &[Column]) -> bool {
    cells.len() >= columns.len()
        && columns.iter().zip(cells).all(|(column, cell)| column.name.eq_ignore_ascii_case(cell.text.trim()))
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
