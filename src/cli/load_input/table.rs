//! Records in CSV and TSV. Each row becomes an object with one member per column.

use super::super::layout::plural;
use super::super::load_lines::push_string;
use super::columns::{self, Column, shows_decimal_point};
use super::header::{Layout, second_header};
use super::key::KeyFields;
use super::rows::{Cell, Rows};
use super::text::Text;
use super::{Entry, InputError, Malformed, Options, Record, escapes};
use std::cmp::Reverse;

/// A totals row is valid data, so it is loaded, but with a note.
const TOTALS_LABELS: [&str; 4] = ["total", "totals", "grand total", "sum"];
const MISPLACED_QUOTE: &str = "a space precedes the opening quote; remove the spaces after the delimiters";

pub(super) struct TableReader<'a> {
    pub(super) rows: Rows<'a>,
    options: Options,
    header_line: Option<u64>,
    columns: Vec<Column>,
    /// The number of cells in each row. It differs from that of the columns by stray delimiters at the ends of lines.
    width: usize,
    key: KeyFields,
    /// The index in `columns` of each part of the key.
    key_columns: Vec<usize>,
    /// True if unquoted cells have spaces around their text.
    is_padded: bool,
    /// The line of the latest row, if its key is one of `TOTALS_LABELS`.
    totals_line: Option<u64>,
    pub(super) notes: Vec<String>,
}

/// The index of the cell that makes a row malformed, and the reason.
type CellError = (usize, String);

impl<'a> TableReader<'a> {
    pub(super) fn new(text: Text<'a>, layout: Layout, key: KeyFields, options: &Options) -> Result<TableReader<'a>, InputError> {
        let Layout { dialect, header_line, titles, sample } = layout;
        let mut rows = Rows::new(text, dialect);
        while header_line.is_some_and(|line| rows.unchecked.is_empty() || rows.line < line) && rows.advance()? {}

        let invalid = |reason| InputError { line: header_line, reason, is_io: false };
        let (mut columns, is_padded) = match &options.columns[..] {
            [] => header_columns(&rows),
            names => given_columns(names, &sample),
        }
        .map_err(invalid)?;

        let key_columns = key.names.iter().map(|name| columns::find(&columns, name)).collect::<Result<_, _>>().map_err(invalid)?;
        for name in &options.parse {
            let index = columns::find(&columns, name).map_err(invalid)?;
            let is_shown = sample.iter().filter_map(|cells| cells.get(index)).any(|cell| shows_decimal_point(cell));
            columns[index].is_parsed = true;
            // Where a point groups thousands, the comma starts fractions, and so does not delimit cells.
            columns[index].has_decimal_point = options.decimal_point || dialect.delimiter == b',' || is_shown;
        }

        let line = rows.line;
        let notes = [
            (titles > 0).then(|| format!("ignoring {} above the header on line {line}", plural(titles, "row"))),
            header_line
                .filter(|_| !options.columns.is_empty())
                .map(|line| format!("ignoring line {line}, which has the names of --columns")),
            is_padded.then(|| "the table is padded with spaces, so unquoted cells are trimmed".into()),
        ];
        let notes = notes.into_iter().flatten().collect();
        let width = row_width(&columns, &sample, is_padded);
        let options = options.clone();
        Ok(TableReader { rows, options, header_line, columns, width, key, key_columns, is_padded, totals_line: None, notes })
    }

    pub(super) fn read(&mut self) -> Result<Option<Entry>, InputError> {
        if !self.rows.advance()? {
            let note = |line| format!("line {line} looks like a totals row, but counts as a record; remove it if it is not one");
            self.notes.extend(self.totals_line.take().map(note));
            return Ok(None);
        }

        let line = self.rows.line;
        let record = match self.rows.cells() {
            Ok(cells) => {
                self.check_not_several_rows()?;
                self.check_not_header()?.and_then(|()| self.record(&cells))
            }
            // It is in doubt where the next row starts.
            Err(index) if self.rows.outer_lines().is_some() => {
                return Err(InputError::at(line, format!("column {}: {}", index + 1, self.rows.quoting_error())));
            }
            Err(index) => Err((index, self.rows.quoting_error())),
        };
        if record.is_ok() {
            self.note_row();
        }
        Ok(Some(record.map_err(|(index, reason)| Malformed { line, column: index + 1, reason })))
    }

    /// Fails if the quotes around a line break may be text in two rows. In prose, a space follows each comma.
    fn check_not_several_rows(&self) -> Result<(), InputError> {
        let dialect = self.rows.dialect;
        let is_row = |line: &&str| {
            let cells = || line.split(char::from(dialect.delimiter));
            cells().count() == self.width && (dialect.delimiter == b'\t' || !cells().skip(1).all(|cell| cell.starts_with(' ')))
        };
        let is_in_doubt = !self.options.quoting && self.width > 1 && self.rows.text().taken().contains('"');
        if is_in_doubt && self.rows.outer_lines().is_some_and(|lines| lines.iter().all(is_row)) {
            let advice = "pass --no-quoting if quotes are ordinary text, or --quoting if they enclose one cell";
            return Err(InputError::at(self.rows.line, format!("a quote joins lines that each look like a whole row; {advice}")));
        }
        Ok(())
    }

    /// A repeated header is malformed. Any other header is fatal, because the rows below it have other columns.
    fn check_not_header(&self) -> Result<Result<(), CellError>, InputError> {
        let cells = &self.rows.unchecked;
        let is_in_row = |column: &&Column| !column.is_unnamed && cells.iter().any(|cell| column.is_named_by(cell));
        let key_column = &self.columns[self.key_columns[0]];
        if !key_column.is_unnamed && !is_in_row(&key_column) {
            return Ok(Ok(()));
        }
        if self.columns.iter().zip(cells).all(|(column, cell)| column.is_named_by(cell)) {
            return Ok(Err((0, "the row repeats the header; remove it".into())));
        }

        let names_allowed = if self.options.header_line.is_some() { cells.len() - 1 } else { cells.len() / 2 };
        let has_most_names = !key_column.is_unnamed && self.columns.iter().filter(is_in_row).count() > names_allowed.max(1);
        let is_detected = self.options.header_line.is_none() && self.options.columns.is_empty();
        let has_name_as_key =
            !key_column.is_unnamed && cells.get(self.key_columns[0]).is_some_and(|cell| key_column.is_named_by(cell));
        match self.header_line {
            Some(header_line) if has_most_names || (is_detected && has_name_as_key) => {
                Err(second_header(self.rows.line, header_line))
            }
            None if has_most_names => Err(InputError::at(self.rows.line, "it looks like a header that differs from --columns")),
            _ => Ok(Ok(())),
        }
    }

    /// Converts a row to a document.
    fn record(&self, cells: &[Cell<'_>]) -> Result<Record, CellError> {
        if let Some(index) = self.is_padded.then(|| misplaced_quote(&self.rows, cells)).flatten() {
            return Err((index, MISPLACED_QUOTE.into()));
        }

        // A surplus cell is an error even if it is empty: a delimiter in the text may have pushed it there.
        let has_stray_value = cells.iter().skip(self.columns.len()).any(|cell| !cell.text.trim().is_empty());
        if cells.len() != self.width || has_stray_value {
            let width = if has_stray_value { self.width.min(self.columns.len()) } else { self.width };
            let advice =
                if cells.len() > width { "quote cells that contain the delimiter" } else { "add the missing cells, or remove it" };
            let reason = format!("the row has {}, but the table has {width}; {advice}", plural(cells.len(), "cell"));
            return Err((cells.len().min(width), reason));
        }

        let source = self.rows.text().taken();
        let dialect = self.rows.dialect;
        let has_backslash = source.contains('\\');
        let mut texts = Vec::with_capacity(cells.len());
        let mut json = String::with_capacity(source.len() + self.columns.iter().map(|column| column.name.len() + 6).sum::<usize>());
        for (index, (column, cell)) in self.columns.iter().zip(cells).enumerate() {
            let written = match &*cell.text {
                text if !self.is_padded || cell.is_quoted => text,
                text if self.options.columns.is_empty() => text.trim(),
                // Without a header, further spaces may be indentation.
                text => text.strip_prefix(' ').unwrap_or(text).trim_end(),
            };
            // Quotes that match without an escape show that a backslash before them is text.
            let text = if has_backslash && (!cell.is_quoted || dialect.escape.is_some()) {
                escapes::interpret(written, column.is_parsed, self.options.backslashes, dialect)
                    .map_err(|reason| (index, reason))?
            } else {
                written.into()
            };

            if !column.is_unnamed || !text.trim().is_empty() {
                json.push(if json.is_empty() { '{' } else { ',' });
                push_string(&mut json, &column.name);
                json.push(':');
                column.push_value(&mut json, &text).map_err(|reason| (index, reason))?;
            }
            texts.push(text);
        }
        json.push('}');

        let parts = self.key_columns.iter().map(|index| texts.get(*index).map_or("", |text| &**text));
        let key = self.key.key(parts).map_err(|(part, reason)| (self.key_columns[part], reason))?;
        Ok(Record::document(self.rows.line, key, json))
    }

    fn note_row(&mut self) {
        let cells = &self.rows.unchecked;
        for ((column, cell), position) in self.columns.iter_mut().zip(cells).zip(1..) {
            if column.is_unnamed && !column.is_noted && !cell.trim().is_empty() {
                column.is_noted = true;
                self.notes.push(format!("column {position} has no name, so it is stored as {:?}", column.name));
            }
        }

        let is_label = |cell: &str| TOTALS_LABELS.iter().any(|label| label.eq_ignore_ascii_case(cell.trim()));
        self.totals_line = self.key_columns.iter().any(|index| cells.get(*index).is_some_and(is_label)).then_some(self.rows.line);
    }
}

/// The columns that the current row names, and whether it is padded.
fn header_columns(rows: &Rows<'_>) -> Result<(Vec<Column>, bool), String> {
    let cells = rows.cells().map_err(|index| format!("column {}: {}", index + 1, rows.quoting_error()))?;
    if let Some(index) = misplaced_quote(rows, &cells) {
        return Err(format!("column {}: {MISPLACED_QUOTE}", index + 1));
    }
    let is_padded = cells.iter().any(|cell| !cell.is_quoted && cell.text != cell.text.trim());
    Ok((columns::from_names(&Vec::from_iter(cells.iter().map(|cell| &cell.text)))?, is_padded))
}

/// The columns of `--columns`, which are padded if exactly one space follows every delimiter in the sample.
fn given_columns(names: &[String], sample: &[Vec<String>]) -> Result<(Vec<Column>, bool), String> {
    let mut cells = sample.iter().flat_map(|cells| &cells[1..]).filter(|cell| !cell.is_empty()).peekable();
    let is_padded = cells.peek().is_some() && cells.all(|cell| cell.starts_with(' ') && !cell.starts_with("  "));
    Ok((columns::from_names(names)?, is_padded))
}

/// The number of cells that most sampled rows have, if it differs from that of the columns only by stray delimiters.
fn row_width(columns: &[Column], sample: &[Vec<String>], is_padded: bool) -> usize {
    let named = columns.iter().rposition(|column| !column.is_unnamed).map_or(0, |last| last + 1);
    let count = |width: usize| sample.iter().filter(|cells| cells.len() == width).count();
    let widths = sample.iter().map(Vec::len).filter(|width| *width >= named);
    let usual = widths.max_by_key(|width| (count(*width), Reverse(*width))).unwrap_or(columns.len());

    // A cell that starts with a space may be the second half of one such as `Lee, Bo`.
    let has_split_cell = !is_padded && sample.iter().flatten().any(|cell| cell.starts_with(' '));
    let is_in_every_row = sample.len() > 1 && count(usual) == sample.len() && !has_split_cell;
    if is_in_every_row { usual } else { usual.min(columns.len()) }
}

/// The index of a cell that would be quoted without the spaces at its start.
fn misplaced_quote(rows: &Rows<'_>, cells: &[Cell<'_>]) -> Option<usize> {
    let is_misplaced = |(cell, unchecked): (&Cell<'_>, &str)| !cell.is_quoted && unchecked.trim_start().starts_with('"');
    cells.iter().zip(&rows.unchecked).position(is_misplaced).filter(|_| rows.dialect.is_quoting)
}
