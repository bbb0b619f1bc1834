//! Glob patterns for KEYS and SCAN MATCH: `*`, `?`, `[abc]`, `[^a-c]`, and `\` as the escape character.

/// True if the pattern matches the whole text. Patterns are untrusted, so this takes at most pattern × text steps.
pub(super) fn matches(pattern: &[u8], text: &[u8]) -> bool {
    let (mut p, mut t) = (0, 0);
    // Backtracking point: the last `*` and the end of the text it has consumed.
    let mut star: Option<(usize, usize)> = None;
    loop {
        if p < pattern.len() && pattern[p] == b'*' {
            star = Some((p, t));
            p += 1;
            continue;
        }
        if t == text.len() && p == pattern.len() {
            return true;
        }
        if t < text.len()
            && p < pattern.len()
            && let Some(next) = match_element(&pattern[p..], text[t])
        {
            p += next;
            t += 1;
            continue;
        }
        match star {
            Some((at, end)) if end < text.len() => {
                star = Some((at, end + 1));
                (p, t) = (at + 1, end + 1);
            }
            _ => return false,
        }
    }
}

/// A literal prefix shared by all matches.
pub(super) fn literal_prefix(pattern: &[u8]) -> &[u8] {
    let end = pattern.iter().position(|byte| b"*?[\\".contains(byte));
    &pattern[..end.unwrap_or(pattern.len())]
}

/// The length of the pattern's first element, if it matches `byte`.
fn match_element(pattern: &[u8], byte: u8) -> Option<usize> {
    match pattern {
        [b'?', ..] => Some(1),
        [b'\\', escaped, ..] => (*escaped == byte).then_some(2),
        [b'[', class @ ..] => match_class(class, byte).map(|length| length + 1),
        [literal, ..] => (*literal == byte).then_some(1),
        [] => None,
    }
}

/// Like `match_element`, for the character class after a `[`. An unclosed class extends to the end of the pattern.
fn match_class(class: &[u8], byte: u8) -> Option<usize> {
    let negated = class.first() == Some(&b'^');
    let mut at = usize::from(negated);
    let mut matched = false;
    while at < class.len() && class[at] != b']' {
        match &class[at..] {
            [b'\\', escaped, ..] => {
                matched |= *escaped == byte;
                at += 2;
            }
            [from, b'-', to, ..] => {
                matched |= (*from.min(to)..=*from.max(to)).contains(&byte);
                at += 3;
            }
            _ => {
                matched |= class[at] == byte;
                at += 1;
            }
        }
    }
    (matched != negated).then_some(class.len().min(at + 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_whole_texts() {
        for (pattern, yes, no) in [
            ("*", &["", "a", "abc"][..], &[][..]),
            ("", &[""], &["a"]),
            ("user:*", &["user:", "user:1"], &["user", "xuser:1"]),
            ("*:1", &["user:1", ":1", "a:1:1"], &["user:12", "1"]),
            ("a*b*c", &["abc", "aXbYc", "abbcc"], &["acb", "ab"]),
            ("h?llo", &["hello", "hallo"], &["hllo", "heello"]),
            ("h[ae]llo", &["hello", "hallo"], &["hillo"]),
            ("h[^e]llo", &["hallo"], &["hello", "hllo"]),
            ("h[a-b]llo", &["hallo", "hbllo"], &["hcllo", "h-llo"]),
            ("[b-a]", &["a", "b"], &["c"]),
            (r"\*[\]x]", &["*]", "*x"], &["a]", r"*\"]),
            ("[a", &["a"], &["b", ""]),
            (r"a\", &[r"a\"], &["a"]),
            ("**a", &["a", "ba"], &["b"]),
        ] {
            for text in yes {
                assert!(matches(pattern.as_bytes(), text.as_bytes()), "{pattern} {text}");
            }
            for text in no {
                assert!(!matches(pattern.as_bytes(), text.as_bytes()), "{pattern} {text}");
            }
        }
    }

    #[test]
    fn pathological_pattern_does_not_backtrack_exponentially() {
        let pattern = "*a".repeat(200);
        assert!(!matches(format!("{pattern}b").as_bytes(), "a".repeat(4_096).as_bytes()));
    }

    #[test]
    fn literal_prefix_ends_at_the_first_metacharacter() {
        for (pattern, prefix) in [("user:*", "user:"), ("*", ""), ("abc", "abc"), ("a?", "a"), ("a[b]", "a"), (r"a\*", "a")] {
            assert_eq!(literal_prefix(pattern.as_bytes()), prefix.as_bytes());
        }
    }
}
