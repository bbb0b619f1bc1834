//! The columns of a table, as its header or `--columns` names them.

use super::header::name_by_position;
use super::rows::{MISPLACED_QUOTE, Rows};
use super::{InputError, list_names, quote};
use std::collections::BTreeSet;

pub(super) struct Column {
    pub(super) name: String,
    /// True if the column's cell in the header is empty. Its other empty cells are left out, since it may only separate its
    /// neighbours.
    pub(super) is_unnamed: bool,
    /// True if the column has had a value, and its name has been reported.
    pub(super) is_noted: bool,
    pub(super) is_parsed: bool,
}

pub(super) struct Names {
    /// Where they are from, for messages.
    pub(super) origin: &'static str,
    /// True if the header has spaces around its names.
    pub(super) is_padded: bool,
    /// Trimmed, and empty for an unnamed column.
    given: Vec<String>,
    /// The same, with the unnamed columns named by their position.
    all: Vec<String>,
}

impl Names {
    /// Reads the next row as the header.
    pub(super) fn read(rows: &mut Rows<'_>) -> Result<Names, InputError> {
        rows.advance()?;
        let invalid = |column: usize, reason: &str| InputError::at(rows.line, format!("column {column}: {reason}"));
        let cells = rows.cells()?.map_err(|error| invalid(error.column, &error.reason))?;
        if let Some(index) = cells.iter().position(|cell| cell.has_misplaced_quote) {
            return Err(invalid(index + 1, MISPLACED_QUOTE));
        }

        let is_padded = cells.iter().any(|cell| !cell.is_quoted && cell.text != cell.text.trim());
        Ok(Names::new("the header", is_padded, cells.iter().map(|cell| cell.text)))
    }

    /// The names of `--columns`.
    pub(super) fn given(names: &[String]) -> Names {
        Names::new("--columns", false, names.iter().map(String::as_str))
    }

    fn new<'a>(origin: &'static str, is_padded: bool, names: impl Iterator<Item = &'a str>) -> Names {
        let given = Vec::from_iter(names.map(|name| name.trim().to_owned()));
        let mut all = given.clone();
        name_by_position(&mut all);
        Names { origin, is_padded, given, all }
    }

    /// `parsed` has the names of `--parse`.
    pub(super) fn columns(&self, parsed: &[String]) -> Result<Vec<Column>, String> {
        let mut distinct = BTreeSet::new();
        if let Some(name) = self.all.iter().find(|name| !distinct.insert(*name)) {
            return Err(format!("{} has two columns named {}; rename one", self.origin, quote(name)));
        }

        let parsed = self.find_all(parsed)?;
        let column = |(index, name): (usize, &String)| Column {
            name: name.clone(),
            is_unnamed: self.given[index].is_empty(),
            is_noted: false,
            is_parsed: parsed.contains(&index),
        };
        Ok(self.all.iter().enumerate().map(column).collect())
    }

    /// The index of each of these columns.
    pub(super) fn find_all(&self, wanted: &[String]) -> Result<Vec<usize>, String> {
        wanted.iter().map(|name| self.find(name)).collect()
    }

    /// Letter case matters only if it distinguishes two columns.
    fn find(&self, wanted: &str) -> Result<usize, String> {
        let similar = Vec::from_iter((0..self.all.len()).filter(|index| self.all[*index].eq_ignore_ascii_case(wanted)));
        let found = similar.iter().copied().find(|index| similar.len() == 1 || self.all[*index] == wanted);
        found.ok_or_else(|| {
            let advice = if wanted.contains(',') { "; repeat --key for each column of a key" } else { "" };
            format!(
                "there is no column {wanted:?}; {} has {}{advice}",
                self.origin,
                list_names(self.all.iter().map(String::as_str))
            )
        })
    }
}
