//! Notes the backslashes in a table that may not mean what they are read as. A file does not say whether it has escapes.

use super::rows::Rows;
use memchr::memchr_iter;

/// A note on the current row, if it has such a backslash. `escape` is that of `--escape`.
pub(super) fn note(rows: &Rows<'_>, escape: Option<u8>) -> Option<String> {
    let line = rows.line;
    match escape {
        None => {
            let next = character_after_backslash(rows.source(), br#""\"#)?;
            let advice = r"if it is an escape, as in the files of cqlsh and Spark, load again with --escape '\'";
            Some(format!("line {line} is the first with \\{next}, where the backslash is read as ordinary text; {advice}"))
        }
        Some(b'\\') => {
            let next = rows.unchecked_cells().find_map(|text| character_after_backslash(text, br"nrtN\"))?;
            let advice = "if that stands for something else, such as a line break, convert the file first";
            Some(format!("line {line} is the first with a cell that is stored with the two characters \\{next}; {advice}"))
        }
        Some(_) => None,
    }
}

/// The first of `characters` that follows a backslash in the text.
fn character_after_backslash(text: &[u8], characters: &[u8]) -> Option<char> {
    let mut following = memchr_iter(b'\\', text).filter_map(|at| text.get(at + 1));
    following.find(|next| characters.contains(next)).map(|next| char::from(*next))
}
