//! LCS, the longest common subsequence of two strings.

use crate::limits::RESP_LCS_CELLS_MAX;
use crate::ops::redis::arguments::parse_integer;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::response::{CommandResult, Response, syntax_error};
use bytes::Bytes;

const WORD_BITS: usize = u64::BITS as usize;
const BYTE_VALUES: usize = 256;

/// `LCS key key [LEN] [IDX] [MINMATCHLEN length] [WITHMATCHLEN]`. A missing key is an empty string.
pub(crate) async fn lcs(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let mut strings = [Bytes::new(), Bytes::new()];
    for (string, key) in strings.iter_mut().zip(&args[1..]) {
        *string = db.read_string(key).await.map_err(reword_wrong_type)?.unwrap_or_default();
    }
    Options::parse(&args[3..])?.reply(&strings[0], &strings[1])
}

fn reword_wrong_type(error: Response) -> Response {
    if error.error_code() == Some(ErrorCode::WrongType) {
        return Response::invalid("The specified keys must contain string values");
    }
    error
}

#[derive(Default)]
struct Options {
    wants_length: bool,
    wants_indexes: bool,
    match_len_min: usize,
    has_match_lengths: bool,
}

impl Options {
    fn parse(mut args: &[Bytes]) -> Result<Options, Response> {
        let mut options = Options::default();
        while let Some(option) = args.split_off_first() {
            match &option.to_ascii_uppercase()[..] {
                b"LEN" => options.wants_length = true,
                b"IDX" => options.wants_indexes = true,
                b"WITHMATCHLEN" => options.has_match_lengths = true,
                b"MINMATCHLEN" => {
                    options.match_len_min = parse_integer(args.split_off_first().ok_or_else(syntax_error)?)?.try_into().unwrap_or(0)
                }
                _ => return Err(syntax_error()),
            }
        }

        if options.wants_length && options.wants_indexes {
            return Err(Response::invalid("If you want both the length and indexes, please just use IDX."));
        }
        Ok(options)
    }

    fn reply(&self, first: &[u8], second: &[u8]) -> CommandResult {
        let matches = Table::of(first, second)?.matches(first, second);
        let length = Response::count(matches.iter().map(|found| found.len).sum());
        if self.wants_length {
            return Ok(length);
        }
        if !self.wants_indexes {
            return Ok(Response::Bulk(
                matches.iter().rev().flat_map(|found| &first[found.starts[0]..][..found.len]).copied().collect(),
            ));
        }

        let describe = |found: &Match| {
            let range = |start: usize| Response::Array(vec![Response::count(start), Response::count(start + found.len - 1)]);
            let mut parts = Vec::from(found.starts.map(range));
            parts.extend(self.has_match_lengths.then(|| Response::count(found.len)));
            Response::Array(parts)
        };
        let listed = matches.iter().filter(|found| found.len >= self.match_len_min).map(describe).collect();
        Ok(Response::Map(vec![(Response::bulk("matches"), Response::Array(listed)), (Response::bulk("len"), length)]))
    }
}

/// A part of the subsequence that is contiguous in both strings.
struct Match {
    starts: [usize; 2],
    len: usize,
}

/// The table of the usual dynamic program, with one bit for each cell (Crochemore, Iliopoulos, Pinzon and Reid, 2001).
///
/// Row `i` stands for the first `i` bytes of the first string. Its bit `j` is clear if byte `j` of the second string makes their
/// common subsequence longer.
struct Table {
    words: Vec<u64>,
    row_words: usize,
}

impl Table {
    fn of(first: &[u8], second: &[u8]) -> Result<Table, Response> {
        let row_words = second.len().div_ceil(WORD_BITS);

        // Each byte value of the first string has a row, with the places at which the second string has it.
        let mut row_of = [None; BYTE_VALUES];
        let mut values = 0;
        for byte in first {
            if row_of[usize::from(*byte)].is_none() {
                row_of[usize::from(*byte)] = Some(values);
                values += 1;
            }
        }

        if (first.len() + values + 1).saturating_mul(row_words * WORD_BITS) > RESP_LCS_CELLS_MAX {
            return Err(Response::error(format!(
                "strings of {} and {} bytes are too long for LCS, whose table has at most {RESP_LCS_CELLS_MAX} cells: compare them \
                 in the client",
                first.len(),
                second.len()
            )));
        }

        let mut places = vec![0_u64; values * row_words];
        for (index, byte) in second.iter().enumerate() {
            if let Some(row) = row_of[usize::from(*byte)] {
                places[row * row_words + index / WORD_BITS] |= 1 << (index % WORD_BITS);
            }
        }

        let mut words = Vec::with_capacity((first.len() + 1) * row_words);
        words.resize(row_words, u64::MAX);
        for row in first.iter().filter_map(|byte| row_of[usize::from(*byte)]) {
            let mut carry = 0;
            for equal in &places[row * row_words..][..row_words] {
                let above = words[words.len() - row_words];
                let sum = u128::from(above) + u128::from(above & equal) + carry;
                carry = sum >> WORD_BITS;
                words.push(sum as u64 | (above & !equal));
            }
        }
        Ok(Table { words, row_words })
    }

    /// The last match comes first. Of several longest subsequences, this walk finds the one that Redis returns.
    fn matches(&self, first: &[u8], second: &[u8]) -> Vec<Match> {
        let mut matches: Vec<Match> = Vec::new();
        let mut row = first.len();
        let mut columns = second.len();
        while row > 0 && columns > 0 {
            let column = columns - 1;
            if first[row - 1] == second[column] {
                let starts = [row - 1, column];
                match matches.last_mut() {
                    Some(later) if later.starts == [row, columns] => *later = Match { starts, len: later.len + 1 },
                    _ => matches.push(Match { starts, len: 1 }),
                }
                [row, columns] = starts;
            } else if self.words[row * self.row_words + column / WORD_BITS] & (1 << (column % WORD_BITS)) == 0 {
                row -= 1;
            } else {
                columns -= 1;
            }
        }
        matches
    }
}
