//! `henge gen`: generates random nested records, one `key : value` line each, for `henge load`.

use crate::limits::{DOCUMENT_BYTES_MAX, DOCUMENT_DEPTH_MAX};
use rand::rngs::{ChaCha8Rng, SysRng};
use rand::seq::index;
use rand::{Rng, RngExt, SeedableRng, TryRng};
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufWriter, ErrorKind, Write};
use std::path::PathBuf;

/// Field names and types used without a key file.
const KEYS_DEFAULT: &str = "name string\nage int\nheight float\nstreet string\nlevel int\ncity string\nscore float\nyear int\n\
                            phone string\nprice float\ncount int\ncolour string\n";
/// Maximum string length in characters, chosen so that a record of `RECORD_BYTES_SOFT_MAX` plus one more string still fits in a
/// document.
const STRING_CHARS_MAX: usize = DOCUMENT_BYTES_MAX / 8;
/// A record of this size gets no more fields, so it is storable with any options. The margin allows for the packed encoding, which
/// is larger than the text when there are many small fields.
const RECORD_BYTES_SOFT_MAX: usize = DOCUMENT_BYTES_MAX / 4;
/// Percentage of fields that hold a nested map, while the depth allows it.
const NESTED_PERCENT: u32 = 30;

/// Writes random nested records, one `'key1' : {'name' : 'Mary' , 'age' : 22}` line each.
#[derive(clap::Args, Clone, Debug)]
pub struct Args {
    /// Number of lines to write; the keys are key1, key2, …
    #[arg(short = 'n', long, value_name = "LINES", default_value_t = 1_000)]
    pub lines: u64,
    /// Maximum nesting depth below the record; 0 for flat records
    #[arg(short = 'd', long, value_name = "MAX_DEPTH", default_value_t = 2, value_parser = depth_in_range)]
    #[arg(help_heading = "Record shape")]
    pub depth: usize,
    /// Maximum fields in the record and in each nested map
    #[arg(short = 'm', long, value_name = "MAX_KEYS", default_value_t = 5, help_heading = "Record shape")]
    pub members: usize,
    /// Maximum length of the alphanumeric strings; the minimum is 1
    #[arg(short = 'l', long, value_name = "MAX_STRING", default_value_t = 12, value_parser = string_in_range)]
    #[arg(help_heading = "Record shape")]
    pub string: usize,
    /// File of field names and types (string, int, float), one pair per line; replaces the built-in list
    #[arg(short = 'k', long, value_name = "KEYFILE", help_heading = "Record shape")]
    pub keys: Option<PathBuf>,
    /// RNG seed; the same seed and options produce the same output. Random if omitted
    #[arg(long, value_name = "NUMBER")]
    pub seed: Option<u64>,
    /// Write to this file instead of standard output
    #[arg(short = 'o', long, value_name = "FILE")]
    pub output: Option<PathBuf>,
}

fn depth_in_range(text: &str) -> Result<usize, String> {
    in_range(text, 0, DOCUMENT_DEPTH_MAX - 1)
}

fn string_in_range(text: &str) -> Result<usize, String> {
    in_range(text, 1, STRING_CHARS_MAX)
}

fn in_range(text: &str, min: usize, max: usize) -> Result<usize, String> {
    let number = text.parse().ok().filter(|number| (min..=max).contains(number));
    number.ok_or_else(|| format!("expected a number from {min} to {max}"))
}

/// An error from `henge gen`.
#[derive(Debug, thiserror::Error)]
pub enum GenError {
    /// The key file cannot be read; nothing was written.
    #[error("cannot read the key file {path}: {error}")]
    KeyFile {
        /// Path of the key file.
        path: PathBuf,
        /// The I/O error.
        error: io::Error,
    },
    /// The key file is malformed; nothing was written.
    #[error("{path}, {error}")]
    Keys {
        /// Path of the key file.
        path: PathBuf,
        /// The parse error.
        error: KeysError,
    },
    /// A write failed; the output may be partial.
    #[error("cannot write the records to {to}: {error}")]
    Output {
        /// The file, or standard output.
        to: String,
        /// The I/O error.
        error: io::Error,
    },
    /// The system RNG failed; nothing was written.
    #[error("cannot get a random seed ({0}); pass --seed")]
    Seed(rand::rngs::SysError),
}

/// A parse error in a key file.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("line {line}: {reason}")]
pub struct KeysError {
    /// One-based line number.
    pub line: usize,
    /// Human-readable description.
    pub reason: String,
}

/// The type of a field.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Type {
    /// Letters and digits.
    String,
    /// An integer from 0 to 9,999.
    Int,
    /// A number from 0 to 1,000 with two decimal places.
    Float,
}

/// The shape of generated records.
#[derive(Clone, Debug)]
pub struct Config {
    /// Unique field names and their types.
    pub keys: Vec<(String, Type)>,
    /// Maximum nesting depth below the record.
    pub depth: usize,
    /// Maximum fields per map.
    pub members: usize,
    /// Maximum string length in characters; at least 1.
    pub string: usize,
}

/// Parses one whitespace-separated name and type per line. Blank lines and lines starting with `#` are ignored.
///
/// Fails on a malformed line, an unknown type, a duplicate name or an empty list.
pub fn parse_keys(text: &str) -> Result<Vec<(String, Type)>, KeysError> {
    let mut keys = Vec::new();
    let mut names = BTreeSet::new();
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);

    for (line, content) in (1..).zip(text.lines()) {
        let failed = |reason: String| KeysError { line, reason };
        let words: Vec<&str> = content.split_whitespace().collect();
        let (name, kind) = match words[..] {
            [] => continue,
            [first, ..] if first.starts_with('#') => continue,
            [name, kind] => (name, kind),
            _ => return Err(failed(format!("expected a name and a type, such as \"age int\", found {content:?}"))),
        };
        let kind = match kind {
            "string" => Type::String,
            "int" => Type::Int,
            "float" => Type::Float,
            other => return Err(failed(format!("unknown type {other:?}; expected string, int or float"))),
        };

        if !names.insert(name) {
            return Err(failed(format!("duplicate name {name:?}")));
        }
        keys.push((name.to_string(), kind));
    }

    match keys.is_empty() {
        true => Err(KeysError { line: 1, reason: "no fields; expected one name and type per line, such as \"age int\"".into() }),
        false => Ok(keys),
    }
}

/// Generates the line for key `number`, without a newline. The record never exceeds the document size limit.
pub fn generate(config: &Config, number: u64, rng: &mut impl Rng) -> String {
    let mut line = format!("'key{number}' : ");
    push_map(&mut line, config, config.depth, rng);
    line
}

fn push_map(line: &mut String, config: &Config, depth: usize, rng: &mut impl Rng) {
    let max_members = config.members.min(config.keys.len());
    let count = rng.random_range(0..=max_members);

    line.push('{');
    for (nth, at) in index::sample(rng, config.keys.len(), count).into_iter().enumerate() {
        if line.len() >= RECORD_BYTES_SOFT_MAX {
            break;
        }
        if nth > 0 {
            line.push_str(" , ");
        }

        let (name, kind) = &config.keys[at];
        push_quoted(line, name);
        line.push_str(" : ");
        if depth > 0 && rng.random_ratio(NESTED_PERCENT, 100) {
            push_map(line, config, depth - 1, rng);
        } else {
            push_value(line, *kind, config.string, rng);
        }
    }
    line.push('}');
}

fn push_value(line: &mut String, kind: Type, string_chars_max: usize, rng: &mut impl Rng) {
    const LETTERS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
    match kind {
        Type::Int => line.push_str(&rng.random_range(0..10_000).to_string()),
        Type::Float => {
            let hundredths = rng.random_range(0..=100_000);
            line.push_str(&format!("{}.{:02}", hundredths / 100, hundredths % 100));
        }
        Type::String => {
            let chars = rng.random_range(1..=string_chars_max.max(1));
            line.push('\'');
            line.extend((0..chars).map(|_| char::from(LETTERS[rng.random_range(0..LETTERS.len())])));
            line.push('\'');
        }
    }
}

fn push_quoted(line: &mut String, name: &str) {
    line.push('\'');
    for c in name.chars() {
        if matches!(c, '\'' | '\\') {
            line.push('\\');
        }
        line.push(c);
    }
    line.push('\'');
}

/// Runs the command. A pipe closed by a reader such as `head` is not an error.
pub fn run(args: &Args) -> Result<(), GenError> {
    let keys = match &args.keys {
        None => parse_keys(KEYS_DEFAULT).expect("the built-in list is well-formed"),
        Some(path) => {
            let text = super::global::read_text(path).map_err(|error| GenError::KeyFile { path: path.clone(), error })?;
            parse_keys(&text).map_err(|error| GenError::Keys { path: path.clone(), error })?
        }
    };
    let config = Config { keys, depth: args.depth, members: args.members, string: args.string };

    let seed = match args.seed {
        Some(seed) => seed,
        None => SysRng.try_next_u64().map_err(GenError::Seed)?,
    };

    let (to, written) = match &args.output {
        None => ("standard output".to_string(), write_lines(&config, args.lines, seed, io::stdout().lock())),
        Some(path) => {
            (path.display().to_string(), File::create(path).and_then(|file| write_lines(&config, args.lines, seed, file)))
        }
    };
    ignore_broken_pipe(written, to)
}

/// Converts a write error, treating a broken pipe as success.
fn ignore_broken_pipe(written: io::Result<()>, to: String) -> Result<(), GenError> {
    match written {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        written => written.map_err(|error| GenError::Output { to, error }),
    }
}

fn write_lines(config: &Config, lines: u64, seed: u64, output: impl Write) -> io::Result<()> {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut output = BufWriter::with_capacity(64 << 10, output);
    for number in 1..=lines {
        writeln!(output, "{}", generate(config, number, &mut rng))?;
    }
    output.flush()
}

#[cfg(test)]
mod tests;
