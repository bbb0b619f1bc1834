//! Text layout for a terminal: tables, line wrapping, shell words and counts.

pub(super) use crate::gateway::text::plural;
use comfy_table::presets::{NOTHING, UTF8_FULL_CONDENSED};
use comfy_table::{ContentArrangement, Table};

/// Output width in columns. It is fixed, so that a terminal and a pipe get the same text.
pub(super) const WIDTH: usize = 100;

/// An empty table that wraps its cells to fit [`WIDTH`].
pub(super) fn table() -> Table {
    let mut table = Table::new();
    table.load_style(UTF8_FULL_CONDENSED).set_content_arrangement(ContentArrangement::Dynamic).set_width(WIDTH as u16);
    table
}

/// Wraps text to `WIDTH - indent` columns and indents every line but the first. `indent` must be less than [`WIDTH`].
pub(super) fn wrap(text: &str, indent: usize) -> String {
    // A borderless cell handles double-width characters and words longer than a line.
    let mut cell = Table::new();
    cell.load_style(NOTHING).set_content_arrangement(ContentArrangement::Dynamic).set_width((WIDTH - indent) as u16);
    cell.add_row([text]);
    for column in cell.column_iter_mut() {
        column.set_padding((0, 0));
    }
    cell.trim_fmt().replace('\n', &format!("\n{:indent$}", ""))
}

/// Quotes a word, if necessary, for a POSIX shell and for `henge shell`.
pub(super) fn quoted(word: &str) -> String {
    shlex::Quoter::new().allow_nul(true).quote(word).expect("only a NUL byte can be refused").into_owned()
}

/// Lists labelled counts, omitting zeros: `9 acknowledged, 1 rejected`. `None` if all are zero.
pub(super) fn nonzero(counts: &[(u64, &str)]) -> Option<String> {
    let parts: Vec<_> = counts.iter().filter(|(count, _)| *count > 0).map(|(count, label)| format!("{count} {label}")).collect();
    (!parts.is_empty()).then(|| parts.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrapping_fits_the_width_and_loses_nothing() {
        assert_eq!(wrap("short line", 2), "short line");
        for (text, columns_per_char) in [("word ".repeat(60) + "end", 1), ("x".repeat(300), 1), ("石".repeat(200), 2)] {
            let wrapped = wrap(&text, 4);
            assert!(wrapped.lines().all(|line| 4 + line.trim().chars().count() * columns_per_char <= WIDTH), "{wrapped}");
            assert!(wrapped.lines().skip(1).all(|line| line.starts_with("    ")), "{wrapped}");
            assert_eq!(wrapped.replace([' ', '\n'], ""), text.replace(' ', ""));
        }
    }

    #[test]
    fn counts_omit_zeros_and_agree_with_their_nouns() {
        assert_eq!(nonzero(&[(9, "written"), (0, "retried"), (1, "rejected")]).unwrap(), "9 written, 1 rejected");
        assert_eq!(nonzero(&[(0, "retried")]), None);
        assert_eq!([0, 1, 11].map(|count| plural(count, "key")), ["0 keys", "1 key", "11 keys"]);
    }
}
