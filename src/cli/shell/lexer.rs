//! Splits a shell line into arguments.
//!
//! Whitespace separates arguments. Single quotes are literal; in double quotes, `\"` is a quote and `\\` a backslash. An argument
//! starting with `{` or `[` extends through the matching bracket, so JSON needs no quoting. Elsewhere backslashes are literal, as
//! in `query a\.b.c`.

/// Splits a line. Returns an error message if a quote or bracket is unclosed.
pub(super) fn split(line: &str) -> Result<Vec<String>, String> {
    let mut args = Vec::new();
    let mut rest = line.trim_start();
    while let Some(first) = rest.chars().next() {
        let (head, after) = if matches!(first, '{' | '[') { bracketed(rest)? } else { (String::new(), rest) };
        // Only white space ends a word: `{user}:1` is one key.
        let (tail, after) = plain(after)?;
        args.push(head + &tail);
        rest = after.trim_start();
    }
    Ok(args)
}

/// Parses one possibly quoted argument and returns it with the remaining text.
fn plain(text: &str) -> Result<(String, &str), String> {
    let mut arg = String::new();
    let mut rest = text.char_indices();
    while let Some((at, c)) = rest.next() {
        match c {
            c if c.is_whitespace() => return Ok((arg, &text[at..])),
            quote @ ('\'' | '"') => loop {
                match rest.next() {
                    None => return Err(format!("unclosed quote {quote}")),
                    Some((_, c)) if c == quote => break,
                    Some((_, '\\')) if quote == '"' => match rest.next() {
                        Some((_, c @ ('"' | '\\'))) => arg.push(c),
                        Some((_, c)) => arg.extend(['\\', c]),
                        None => return Err(format!("unclosed quote {quote}")),
                    },
                    Some((_, c)) => arg.push(c),
                }
            },
            c => arg.push(c),
        }
    }
    Ok((arg, ""))
}

/// Splits after the closing bracket. Checking that bracket types match is left to the JSON parser.
fn bracketed(text: &str) -> Result<(String, &str), String> {
    let mut depth = 0_usize;
    let mut in_string = false;
    let mut escaped = false;
    for (at, c) in text.char_indices() {
        match c {
            _ if escaped => escaped = false,
            '\\' if in_string => escaped = true,
            '"' => in_string = !in_string,
            '{' | '[' if !in_string => depth += 1,
            '}' | ']' if !in_string => {
                depth -= 1;
                if depth == 0 {
                    return Ok((text[..=at].to_string(), &text[at + 1..]));
                }
            }
            _ => {}
        }
    }
    Err("unclosed bracket or quote in JSON".to_string())
}

#[cfg(test)]
mod tests {
    use super::split;

    #[test]
    fn splits_on_whitespace_outside_quotes_and_brackets() {
        for (line, expected) in [
            ("", &[][..]),
            ("   ", &[]),
            ("del {user}:1", &["del", "{user}:1"]),
            ("GET ada", &["GET", "ada"]),
            ("put  greeting\t'hello  world'", &["put", "greeting", "hello  world"]),
            (r#"put k "say \"hi\" \n""#, &["put", "k", r#"say "hi" \n"#]),
            (r#"put ada {"name": "A } da", "x": [1, 2]} -v"#, &["put", "ada", r#"{"name": "A } da", "x": [1, 2]}"#, "-v"]),
            (r#"patch a.b [1, "\"]"]"#, &["patch", "a.b", r#"[1, "\"]"]"#]),
            (r"query a\.b.c", &["query", r"a\.b.c"]),
            ("put it'\"'s ''", &["put", "it\"s", ""]),
            ("put k '{\"a\": 1}'", &["put", "k", "{\"a\": 1}"]),
        ] {
            assert_eq!(split(line).unwrap(), expected, "{line}");
        }
    }

    #[test]
    fn a_word_that_a_message_has_quoted_is_read_back() {
        for word in ["a/b-1.log", "", "a b", "it's $x", r"a\.b", "{user}:1", "[0", r#"say "hi"\"#, "石"] {
            assert_eq!(split(&crate::cli::layout::quoted(word)).unwrap(), [word]);
        }
    }

    #[test]
    fn unclosed_quotes_and_brackets_are_rejected() {
        for line in ["put k 'a", "put k \"a", "put k {\"a\": 1", "put k [\"a]", "put k \"a\\"] {
            assert!(split(line).is_err(), "{line}");
        }
    }
}
