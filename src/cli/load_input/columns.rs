//! The columns of a table, as its header or `--columns` names them, and how each reads its cells.

use super::super::load_lines::{parse_member_value, push_string};
use super::text::MARK;
use super::{list_names, quote};
use std::collections::BTreeSet;

/// A column without a name is called by this prefix and its position from 1, as in `column3`.
pub(super) const POSITIONAL_PREFIX: &str = "column";

#[derive(Default)]
pub(super) struct Column {
    pub(super) name: String,
    /// True if the column's cell in the header is empty, as for the index of pandas or R. Its other empty cells are left out, since
    /// it may only separate its neighbours.
    pub(super) is_unnamed: bool,
    /// True if the column has had a value, and its name has been reported.
    pub(super) is_noted: bool,
    pub(super) is_parsed: bool,
    /// True if the point in a number such as `1.250` is known to be a decimal point.
    pub(super) has_decimal_point: bool,
}

/// Makes a column of each name, which may have spaces around it.
pub(super) fn from_names(names: &[impl AsRef<str>]) -> Result<Vec<Column>, String> {
    let mut taken = BTreeSet::new();
    if let Some(name) = names.iter().map(|name| name.as_ref().trim()).find(|name| !name.is_empty() && !taken.insert(*name)) {
        return Err(format!("there are two columns named {}; rename one", quote(name)));
    }

    let column = |(written, position): (&str, usize)| {
        let is_unnamed = written.trim().is_empty();
        let mut name = if is_unnamed { format!("{POSITIONAL_PREFIX}{position}") } else { written.trim().into() };
        while is_unnamed && taken.contains(&*name) {
            name.push('_');
        }
        Column { name, is_unnamed, ..Column::default() }
    };
    Ok(names.iter().map(AsRef::as_ref).zip(1..).map(column).collect())
}

/// The index of a column. Letter case matters only if it distinguishes two columns.
pub(super) fn find(columns: &[Column], wanted: &str) -> Result<usize, String> {
    let similar = Vec::from_iter((0..columns.len()).filter(|index| columns[*index].name.eq_ignore_ascii_case(wanted)));
    let found = similar.iter().copied().find(|index| similar.len() == 1 || columns[*index].name == wanted);
    found.ok_or_else(|| format!("there is no column {wanted:?}, only {}", list_names(columns.iter().map(|column| &*column.name))))
}

impl Column {
    /// True if the cell repeats the column's cell in the header, in any letter case.
    pub(super) fn is_named_by(&self, cell: &str) -> bool {
        bare_name(cell).eq_ignore_ascii_case(if self.is_unnamed { "" } else { &self.name })
    }

    /// Appends a cell as JSON. Spreadsheets write booleans in capitals.
    pub(super) fn push_value(&self, json: &mut String, cell: &str) -> Result<(), String> {
        let refuse = |problem: &str| format!("{} {problem}, or leave {} out of --parse", quote(cell.trim()), quote(&self.name));
        match self.is_parsed.then(|| cell.trim()) {
            None => push_string(json, cell),
            Some("") => json.push_str("null"),
            Some(boolean @ ("TRUE" | "FALSE")) => json.push_str(&boolean.to_lowercase()),
            Some(number) if !self.has_decimal_point && may_group_thousands(number) => {
                return Err(refuse("may have a point between thousands; remove it, pass --decimal-point if it starts a fraction"));
            }
            Some(text) => {
                let value =
                    parse_member_value(text).map_err(|_| refuse("is not a JSON value such as 1234.5 or true; correct it"))?;
                json.push_str(&value);
            }
        }
        Ok(())
    }
}

/// A cell without what may surround a name in the header of a second file that was appended to the first.
pub(super) fn bare_name(cell: &str) -> &str {
    cell.trim_matches([' ', '\t', '"', MARK])
}

/// True if a cell begins with a digit, as numbers and dates do, but few names of columns.
pub(super) fn has_number(cells: impl IntoIterator<Item = impl AsRef<str>>) -> bool {
    cells.into_iter().any(|cell| cell.as_ref().trim_start().starts_with(|first: char| first.is_ascii_digit()))
}

/// True for a number such as `0.125` or `12.5`, whose point can only start a fraction.
pub(super) fn shows_decimal_point(cell: &str) -> bool {
    cell.contains('.') && cell.trim().parse::<f64>().is_ok() && !may_group_thousands(cell.trim())
}

fn may_group_thousands(number: &str) -> bool {
    let is_group = |digits: &str| digits.len() <= 3 && digits.bytes().all(|byte| byte.is_ascii_digit());
    let Some((high, low)) = number.trim_start_matches('-').split_once('.') else { return false };
    is_group(high) && !high.starts_with('0') && is_group(low) && low.len() == 3
}
