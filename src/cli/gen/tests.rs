use super::*;
use crate::cli::load_lines::parse_pair;
use serde_json::Value;

fn config(depth: usize, members: usize, string: usize) -> Config {
    Config { keys: parse_keys(KEYS_DEFAULT).unwrap(), depth, members, string }
}

fn lines(config: &Config, count: u64, seed: u64) -> String {
    let mut output = Vec::new();
    write_lines(config, count, seed, &mut output).unwrap();
    String::from_utf8(output).unwrap()
}

/// Returns the maximum depth, field count and string length, or `None` if a field has the wrong type.
fn shape(value: &Value, config: &Config) -> Option<(usize, usize, usize)> {
    let members = value.as_object()?;
    let mut maxima = (0, members.len(), 0);
    for (name, value) in members {
        let kind = config.keys.iter().find(|key| key.0 == *name)?.1;
        let found = match (value, kind) {
            (Value::Object(_), _) => shape(value, config).map(|(depth, maxima, longest)| (depth + 1, maxima, longest))?,
            (Value::String(text), Type::String) if text.chars().all(|c| c.is_ascii_alphanumeric()) => (0, 0, text.len()),
            (Value::Number(number), Type::Int) => number.as_u64().map(|_| (0, 0, 0))?,
            (Value::Number(number), Type::Float) => number.to_string().contains('.').then_some((0, 0, 0))?,
            _ => return None,
        };
        maxima = (maxima.0.max(found.0), maxima.1.max(found.1), maxima.2.max(found.2));
    }
    Some(maxima)
}

#[test]
fn generated_lines_parse_and_respect_the_limits() {
    for (depth, members, string) in [(0, 5, 4), (1, 3, 1), (3, 6, 10), (2, 0, 3), (5, 12, 7)] {
        let config = config(depth, members, string);
        let mut reached = (0, 0, 0);
        for (number, line) in (1..).zip(lines(&config, 1_000, 7).lines()) {
            let (key, json) = parse_pair(line).unwrap();
            assert_eq!(key, format!("key{number}"));
            let found = shape(&serde_json::from_str(&json).unwrap(), &config).unwrap_or_else(|| panic!("{json}"));
            reached = (reached.0.max(found.0), reached.1.max(found.1), reached.2.max(found.2));
        }
        // With 1,000 records, every limit is reached and none is exceeded.
        let expected = if members == 0 { (0, 0, 0) } else { (depth, members, string) };
        assert_eq!(reached, expected);
    }
}

#[test]
fn lines_use_the_quoted_key_value_format() {
    let only = |name: &str| Config { keys: parse_keys(name).unwrap(), depth: 0, members: 1, string: 3 };
    let first = |name: &str| lines(&only(name), 50, 1).lines().find(|line| line.contains(" : {'")).unwrap().to_string();
    let (int, float) = (first("age int"), first("height float"));
    assert!(int.starts_with("'key") && int.contains("' : {'age' : ") && int.ends_with('}'), "{int}");
    assert!(float.contains(" : {'height' : ") && float.contains('.'), "{float}");
    assert!(lines(&config(0, 5, 4), 50, 1).contains(" , "));
}

#[test]
fn output_is_determined_by_the_seed() {
    let config = config(2, 5, 8);
    assert_eq!(lines(&config, 100, 3), lines(&config, 100, 3));
    assert_ne!(lines(&config, 100, 3), lines(&config, 100, 4));
}

#[test]
fn records_fit_the_document_limit_with_extreme_options() {
    let keys = (0..40).map(|n| (format!("n{n}"), Type::String)).collect();
    let long_strings = Config { keys, depth: DOCUMENT_DEPTH_MAX - 1, members: usize::MAX, string: STRING_CHARS_MAX };
    let short_strings = Config { string: 1, ..long_strings.clone() };
    for config in [long_strings, short_strings] {
        let longest = lines(&config, 12, 5).lines().map(str::len).max().unwrap();
        assert!(longest > RECORD_BYTES_SOFT_MAX / 8 && longest < DOCUMENT_BYTES_MAX, "{longest}");
        lines(&config, 3, 6).lines().for_each(|line| assert!(parse_pair(line).is_ok()));
    }
}

#[test]
fn names_of_a_key_file_may_hold_quotes() {
    let keys = parse_keys("it's\tint\n\n# a comment\n  \"b\\c\"   string\r\n").unwrap();
    assert_eq!(keys, [("it's".to_string(), Type::Int), ("\"b\\c\"".to_string(), Type::String)]);
    let config = Config { keys, depth: 1, members: 2, string: 2 };
    for line in lines(&config, 200, 1).lines() {
        let (_, json) = parse_pair(line).unwrap();
        assert!(shape(&serde_json::from_str(&json).unwrap(), &config).is_some());
    }
}

#[test]
fn a_bad_key_file_is_refused_with_its_line() {
    let parse_error = |text: &str| parse_keys(text).unwrap_err().to_string();
    assert_eq!(parse_error("name string\n\nage"), "line 3: expected a name and a type, such as \"age int\", found \"age\"");
    assert_eq!(
        parse_error("name string int"),
        "line 1: expected a name and a type, such as \"age int\", found \"name string int\""
    );
    assert_eq!(parse_error("name string\nage integer"), "line 2: unknown type \"integer\"; expected string, int or float");
    assert_eq!(parse_error("a int\nb int\na float"), "line 3: duplicate name \"a\"");
    assert_eq!(parse_error("# nothing\n"), "line 1: no fields; expected one name and type per line, such as \"age int\"");
}

#[test]
fn broken_pipe_is_ignored_but_a_full_disk_is_an_error() {
    struct FailingWriter(ErrorKind);
    impl Write for FailingWriter {
        fn write(&mut self, _: &[u8]) -> io::Result<usize> {
            Err(self.0.into())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    for kind in [ErrorKind::BrokenPipe, ErrorKind::StorageFull] {
        let result = ignore_broken_pipe(write_lines(&config(1, 3, 3), 10_000, 1, FailingWriter(kind)), "x".into());
        assert_eq!(result.is_ok(), kind == ErrorKind::BrokenPipe);
    }
}

#[test]
fn short_flags_are_parsed_and_range_checked() {
    use clap::Parser;
    #[derive(clap::Parser)]
    struct Command {
        #[command(flatten)]
        gen_args: Args,
    }
    let args = Command::try_parse_from(["gen", "-n", "10", "-d", "0", "-m", "3", "-l", "4", "-k", "keys.txt", "--seed", "9"])
        .unwrap()
        .gen_args;
    assert_eq!((args.lines, args.depth, args.members, args.string, args.seed), (10, 0, 3, 4, Some(9)));
    assert_eq!(args.keys, Some(PathBuf::from("keys.txt")));
    assert!(Command::try_parse_from(["gen", "-l", "0"]).is_err());
    assert!(Command::try_parse_from(["gen", "-d", "64"]).is_err());
}
