//! Glob patterns for keys and channels: `*`, `?`, `[abc]`, `[^a-c]`, and `\` as the escape character.

use crate::limits::{KEY_BYTES_MAX, RESP_PATTERN_BYTES_MAX};
use smallvec::SmallVec;
use std::ops::RangeInclusive;

const METACHARACTERS: &[u8] = b"*?[\\";

/// A pattern, compiled to a nondeterministic automaton whose states are bits (Baeza-Yates and Gonnet, 1992). State `i` means that
/// the first `i` elements have matched, where an element is anything but a `*`. Matching never backtracks: it takes one step per
/// byte of text and 64 elements.
#[derive(Debug)]
pub struct Pattern {
    prefix: Vec<u8>,
    /// A long run of literal bytes. A search for it rules out most texts, far faster than the automaton.
    needle: Vec<u8>,
    elements: usize,
    /// The states at a `*`, which any byte keeps.
    loops: Vec<u64>,
    /// For each byte, the states that it can leave for the next one.
    steps: Vec<u64>,
}

/// A pattern exceeds the length limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a pattern must be at most {RESP_PATTERN_BYTES_MAX} bytes")]
pub struct PatternTooLong;

impl Pattern {
    /// Compiles a pattern. Any bytes are valid, as in Redis.
    ///
    /// # Errors
    /// Fails if it is too long.
    pub fn new(mut text: &[u8]) -> Result<Pattern, PatternTooLong> {
        if text.len() > RESP_PATTERN_BYTES_MAX {
            return Err(PatternTooLong);
        }

        let prefix = Pattern::prefix_of(text).to_vec();
        let before_escapes = text.split(|byte| b"[\\".contains(byte)).next().unwrap_or_default();
        let needle = before_escapes.split(|byte| b"*?".contains(byte)).max_by_key(|run| run.len()).unwrap_or_default().to_vec();

        let words = text.len() / 64 + 1;
        let mut pattern = Pattern { prefix, needle, elements: 0, loops: vec![0; words], steps: vec![0; 256 * words] };

        while let Some(first) = text.split_off_first() {
            let word = pattern.elements / 64;
            let bit = 1 << (pattern.elements % 64);
            let mut accept = |byte: u8| pattern.steps[usize::from(byte) * words + word] |= bit;

            match first {
                b'*' => {
                    pattern.loops[word] |= bit;
                    continue;
                }
                b'?' => {
                    for byte in 0..=u8::MAX {
                        accept(byte);
                    }
                }
                b'[' => {
                    for byte in take_class(&mut text) {
                        accept(byte);
                    }
                }
                b'\\' => accept(*text.split_off_first().unwrap_or(first)),
                literal => accept(*literal),
            }
            pattern.elements += 1;
        }

        Ok(pattern)
    }

    /// True if the pattern matches the whole text.
    pub fn matches(&self, text: &[u8]) -> bool {
        if text.len() < self.elements || memchr::memmem::find(text, &self.needle).is_none() {
            return false;
        }

        self.states_after(text).is_some_and(|states| states[self.elements / 64] >> (self.elements % 64) & 1 == 1)
    }

    /// False if no text that starts with `prefix` matches.
    pub(crate) fn may_match_under(&self, prefix: &[u8]) -> bool {
        self.states_after(prefix).is_some()
    }

    /// `None` if no state is left.
    #[inline]
    fn states_after(&self, text: &[u8]) -> Option<SmallVec<u64, 2>> {
        let mut states: SmallVec<u64, 2> = smallvec::from_elem(0, self.words());
        let last_word = self.elements / 64;
        states[0] = 1;
        for byte in text {
            let steps = &self.steps[usize::from(*byte) * self.loops.len()..];
            let mut carry = 0;
            for ((state, steps), loops) in states.iter_mut().zip(steps).zip(&self.loops) {
                let advancing = *state & steps;
                *state = advancing << 1 | carry | *state & loops;
                carry = advancing >> 63;
            }
            if states.iter().all(|state| *state == 0) {
                return None;
            }
            // A final `*` accepts any rest.
            if (states[last_word] & self.loops[last_word]) >> (self.elements % 64) == 1 {
                break;
            }
        }
        Some(states)
    }

    /// The pattern that matches exactly the texts with this prefix.
    pub(crate) fn text_for_prefix(prefix: &[u8]) -> Vec<u8> {
        let mut text = Vec::with_capacity(prefix.len() + 1);
        for byte in prefix {
            if METACHARACTERS.contains(byte) {
                text.push(b'\\');
            }
            text.push(*byte);
        }
        text.push(b'*');
        text
    }

    /// A prefix that all matches share.
    pub fn literal_prefix(&self) -> &[u8] {
        &self.prefix
    }

    /// The [literal prefix](Pattern::literal_prefix) of a pattern that has not been compiled.
    pub(crate) fn prefix_of(text: &[u8]) -> &[u8] {
        &text[..text.iter().take(KEY_BYTES_MAX).take_while(|byte| !METACHARACTERS.contains(byte)).count()]
    }

    /// The steps for each byte of a text.
    pub(crate) fn words(&self) -> usize {
        self.elements / 64 + 1
    }
}

/// Splits off the character class after a `[`, and returns its bytes. An unclosed class extends to the end of the pattern.
fn take_class(text: &mut &[u8]) -> impl Iterator<Item = u8> + use<> {
    let is_negated = text.first() == Some(&b'^');
    *text = &text[usize::from(is_negated)..];

    let mut is_listed = [false; 256];
    loop {
        let (range, rest): (RangeInclusive<u8>, _) = match *text {
            [] => break,
            [b']', rest @ ..] => {
                *text = rest;
                break;
            }
            [b'\\', escaped, rest @ ..] => (*escaped..=*escaped, rest),
            [from, b'-', to, rest @ ..] => (*from.min(to)..=*from.max(to), rest),
            [byte, rest @ ..] => (*byte..=*byte, rest),
        };
        is_listed[usize::from(*range.start())..=usize::from(*range.end())].fill(true);
        *text = rest;
    }

    (0..=u8::MAX).filter(move |byte| is_listed[usize::from(*byte)] != is_negated)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::ChaCha8Rng;
    use rand::{RngExt, SeedableRng};

    fn matches(pattern: &[u8], text: &[u8]) -> bool {
        Pattern::new(pattern).unwrap().matches(text)
    }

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

    /// For patterns without classes or escapes.
    fn matches_by_definition(pattern: &[u8], text: &[u8]) -> bool {
        match (pattern.split_first(), text.split_first()) {
            (None, rest) => rest.is_none(),
            (Some((b'*', rest)), _) => (0..=text.len()).any(|skipped| matches_by_definition(rest, &text[skipped..])),
            (Some((element, pattern)), Some((byte, text))) => {
                [b'?', *byte].contains(element) && matches_by_definition(pattern, text)
            }
            (Some(_), None) => false,
        }
    }

    #[test]
    fn patterns_of_several_words_match_by_definition() {
        let (mut rng, mut matched) = (ChaCha8Rng::seed_from_u64(1), 0);
        for _ in 0..2_000 {
            let text: Vec<u8> = (0..rng.random_range(1..200)).map(|_| b"ab"[rng.random_range(0..2)]).collect();
            let mut pattern = text.clone();
            for _ in 0..3 {
                let at = rng.random_range(0..=pattern.len());
                let end = pattern.len().min(at + rng.random_range(0..3));
                pattern.splice(at..end, [b"**?a"[rng.random_range(0..4)]]);
            }
            let expected = matches_by_definition(&pattern, &text);
            assert_eq!(matches(&pattern, &text), expected, "{} {}", pattern.escape_ascii(), text.escape_ascii());
            matched += usize::from(expected);
        }
        assert!((200..1_800).contains(&matched), "{matched}");
    }

    #[test]
    fn a_long_class_is_one_element_and_a_longer_pattern_is_refused() {
        let pattern = |length: usize| Pattern::new(format!("*[{}]", "#".repeat(length - 3)).as_bytes());
        assert_eq!(pattern(RESP_PATTERN_BYTES_MAX).unwrap().words(), 1);
        assert_eq!(pattern(RESP_PATTERN_BYTES_MAX + 1).unwrap_err(), PatternTooLong);
    }

    #[test]
    fn literal_prefix_ends_at_the_first_metacharacter() {
        for (pattern, prefix) in [("user:*", "user:"), ("*", ""), ("abc", "abc"), ("a?", "a"), ("a[b]", "a"), (r"a\*", "a")] {
            assert_eq!(Pattern::new(pattern.as_bytes()).unwrap().literal_prefix(), prefix.as_bytes());
        }
    }
}
