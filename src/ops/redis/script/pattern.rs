//! The patterns of Lua 5.1, with a limit on the steps of a search. The interpreter's own matcher cannot be interrupted, takes
//! time exponential in the pattern's length, and overflows the C stack on a long one.

use std::ops::Range;

const CAPTURES_MAX: usize = 32;
/// The deepest recursion of a match. Each repetition and parenthesis of a pattern is one level.
const DEPTH_MAX: usize = 200;

/// The first match.
#[derive(PartialEq, Eq, Debug)]
pub struct Match {
    /// The bytes of the whole match in the subject.
    pub range: Range<usize>,
    /// In the order of their opening parentheses.
    pub captures: Vec<Capture>,
}

/// The part of a match in a pair of parentheses.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Capture {
    /// The captured bytes in the subject.
    Text(Range<usize>),
    /// The offset of `()`.
    Position(usize),
    /// The capture's parenthesis is never closed, which is an error only if the capture is used.
    Unfinished,
}

/// Why a search has no result.
#[derive(PartialEq, Eq, Debug)]
pub enum PatternError {
    /// The match needs more steps than it may take.
    TooSlow,
    /// The pattern is invalid, for this reason.
    Malformed(&'static str),
    /// The match would recurse too deeply.
    TooDeep,
}

/// The end of a match, or `None` if there is none at this position.
type Attempt = Result<Option<usize>, PatternError>;

struct Matcher<'a> {
    subject: &'a [u8],
    captures: Vec<Capture>,
    /// The captures that have not been closed, innermost last.
    open: Vec<usize>,
    steps_left: usize,
}

/// Finds the first match at or after `start`, which must not exceed the subject's length.
pub fn find(subject: &[u8], pattern: &[u8], start: usize, steps_max: usize) -> Result<Option<Match>, PatternError> {
    let (pattern, last) = pattern.strip_prefix(b"^").map_or((pattern, subject.len()), |anchored| (anchored, start));
    let mut matcher = Matcher { subject, captures: Vec::new(), open: Vec::new(), steps_left: steps_max };
    for at in start..=last {
        if let Some(end) = matcher.match_at(at, pattern, 0)? {
            for index in matcher.open {
                matcher.captures[index] = Capture::Unfinished;
            }
            return Ok(Some(Match { range: at..end, captures: matcher.captures }));
        }
    }
    Ok(None)
}

/// True if `string.find` looks for the pattern's own bytes.
pub(super) fn is_literal(pattern: &[u8]) -> bool {
    !until_nul(pattern).iter().any(|byte| b"^$*+?.([%-".contains(byte))
}

/// In Lua 5.1 a pattern ends at a zero byte.
pub(super) fn until_nul(pattern: &[u8]) -> &[u8] {
    &pattern[..memchr::memchr(0, pattern).unwrap_or(pattern.len())]
}

impl Matcher<'_> {
    fn charge(&mut self, steps: usize) -> Result<(), PatternError> {
        self.steps_left = self.steps_left.checked_sub(steps).ok_or(PatternError::TooSlow)?;
        Ok(())
    }

    /// Leaves the captures as they were unless it finds a match.
    fn match_at(&mut self, mut at: usize, mut pattern: &[u8], depth: usize) -> Attempt {
        if depth > DEPTH_MAX {
            return Err(PatternError::TooDeep);
        }
        loop {
            self.charge(1)?;
            let (next, rest) = match pattern {
                [] => return Ok(Some(at)),
                [b'$'] => (Some(at).filter(|at| *at == self.subject.len()), &[][..]),
                [b'(', rest @ ..] => return self.open_capture(at, rest, depth + 1),
                [b')', rest @ ..] => return self.close_capture(at, rest, depth + 1),
                [b'%', b'b', open, close, rest @ ..] => (self.balanced(at, *open, *close)?, rest),
                [b'%', b'b', ..] => return Err(PatternError::Malformed("unbalanced pattern")),
                [b'%', b'f', b'[', ..] => {
                    let (set, rest) = split_class(&pattern[2..])?;
                    self.charge(set.len())?;
                    let is_in = |at: Option<usize>| is_in_class(set, at.and_then(|at| self.subject.get(at)).copied().unwrap_or(0));
                    (Some(at).filter(|at| !is_in(at.checked_sub(1)) && is_in(Some(*at))), rest)
                }
                [b'%', b'f', ..] => return Err(PatternError::Malformed("missing '[' after '%f' in pattern")),
                [b'%', digit @ b'0'..=b'9', rest @ ..] => (self.repeated_capture(at, usize::from(digit - b'0'))?, rest),
                _ => match split_class(pattern)? {
                    (class, [repeat @ (b'*' | b'+' | b'-' | b'?'), rest @ ..]) => {
                        return self.repetition(at, class, *repeat, rest, depth + 1);
                    }
                    (class, rest) => (self.is_next(at, class)?.then_some(at + 1), rest),
                },
            };

            let Some(next) = next else { return Ok(None) };
            at = next;
            pattern = rest;
        }
    }

    #[inline]
    fn is_next(&mut self, at: usize, class: &[u8]) -> Result<bool, PatternError> {
        self.charge(1 + class.len() / 4)?;
        Ok(self.subject.get(at).is_some_and(|byte| is_in_class(class, *byte)))
    }

    fn repetition(&mut self, at: usize, class: &[u8], repeat: u8, rest: &[u8], depth: usize) -> Attempt {
        let mut count = 0;
        while repeat == b'-' || (count == 0 || repeat != b'?') {
            if repeat == b'-'
                && let Some(end) = self.match_at(at + count, rest, depth)?
            {
                return Ok(Some(end));
            }
            if !self.is_next(at + count, class)? {
                break;
            }
            count += 1;
        }
        for count in (usize::from(repeat == b'+')..=count).rev().take_while(|_| repeat != b'-') {
            if let Some(end) = self.match_at(at + count, rest, depth)? {
                return Ok(Some(end));
            }
        }
        Ok(None)
    }

    fn open_capture(&mut self, at: usize, pattern: &[u8], depth: usize) -> Attempt {
        if self.captures.len() == CAPTURES_MAX {
            return Err(PatternError::Malformed("too many captures"));
        }

        let open = self.open.len();
        let after_position = pattern.strip_prefix(b")");
        self.open.extend(after_position.is_none().then_some(self.captures.len()));
        self.captures.push(if after_position.is_some() { Capture::Position(at) } else { Capture::Text(at..at) });

        let end = self.match_at(at, after_position.unwrap_or(pattern), depth)?;
        if end.is_none() {
            self.captures.pop();
            self.open.truncate(open);
        }
        Ok(end)
    }

    fn close_capture(&mut self, at: usize, rest: &[u8], depth: usize) -> Attempt {
        let index = self.open.pop().ok_or(PatternError::Malformed("invalid pattern capture"))?;
        if let Capture::Text(range) = &mut self.captures[index] {
            range.end = at;
        }
        let end = self.match_at(at, rest, depth)?;
        self.open.extend(end.is_none().then_some(index));
        Ok(end)
    }

    /// `%1` to `%9`.
    fn repeated_capture(&mut self, at: usize, number: usize) -> Attempt {
        let index = number.checked_sub(1).filter(|index| *index < self.captures.len() && !self.open.contains(index));
        let Capture::Text(range) = self.captures[index.ok_or(PatternError::Malformed("invalid capture index"))?].clone() else {
            return Ok(None);
        };
        self.charge(range.len() / 16)?;
        Ok(self.subject[at..].starts_with(&self.subject[range.clone()]).then_some(at + range.len()))
    }

    /// `%bxy`.
    fn balanced(&mut self, at: usize, open: u8, close: u8) -> Attempt {
        let mut depth = usize::from(self.subject.get(at) == Some(&open));
        for end in at + 1..self.subject.len() {
            self.charge(1)?;
            match self.subject[end] {
                _ if depth == 0 => break,
                byte if byte == close && depth == 1 => return Ok(Some(end + 1)),
                byte if byte == close => depth -= 1,
                byte => depth += usize::from(byte == open),
            }
        }
        Ok(None)
    }
}

/// Splits off the class that matches one byte. Requires: the pattern is not empty.
fn split_class(pattern: &[u8]) -> Result<(&[u8], &[u8]), PatternError> {
    let length = match pattern {
        [b'%'] => return Err(PatternError::Malformed("malformed pattern (ends with '%')")),
        [b'%', ..] => 2,
        [b'[', rest @ ..] => {
            // A `]` at the start is a member.
            let mut at = 1 + usize::from(rest.starts_with(b"^"));
            loop {
                at += if pattern.get(at) == Some(&b'%') { 2 } else { 1 };
                if *pattern.get(at).ok_or(PatternError::Malformed("malformed pattern (missing ']')"))? == b']' {
                    break at + 1;
                }
            }
        }
        _ => 1,
    };
    Ok(pattern.split_at(length))
}

fn is_in_class(class: &[u8], byte: u8) -> bool {
    match class {
        [b'.'] => true,
        [b'%', letter] => is_in_named_class(*letter, byte),
        [b'[', b'^', members @ .., b']'] => !is_in_set(members, byte),
        [b'[', members @ .., b']'] => is_in_set(members, byte),
        literal => literal == [byte],
    }
}

fn is_in_set(mut members: &[u8], byte: u8) -> bool {
    loop {
        let (is_member, rest) = match members {
            [] => return false,
            [b'%', letter, rest @ ..] => (is_in_named_class(*letter, byte), rest),
            [low, b'-', high, rest @ ..] => ((*low..=*high).contains(&byte), rest),
            [member, rest @ ..] => (*member == byte, rest),
        };
        if is_member {
            return true;
        }
        members = rest;
    }
}

/// An upper-case letter names the complement. Any other byte stands for itself.
fn is_in_named_class(letter: u8, byte: u8) -> bool {
    let is_member = match letter.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return letter == byte,
    };
    is_member != letter.is_ascii_uppercase()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::ChaCha8Rng;
    use rand::seq::IndexedRandom;
    use rand::{RngExt, SeedableRng};

    #[test]
    fn random_patterns_match_as_in_the_interpreter() {
        let (lua, rng) = (mlua::Lua::new(), &mut ChaCha8Rng::seed_from_u64(1));
        let source = "local s, p = ... local ok, all = pcall(function() return {s:find('()' .. p)} end) \
             return ok and table.concat(all, ' ') or 'error'";
        let reference = lua.load(source).into_function().unwrap();
        let items = Vec::from_iter("a b . %d %A %( [ab] [^a-b1] []%d] [ % * + - ? ( ) () $ %2 %b() %f[a]".split(' '));
        for _ in 0..20_000 {
            let pattern = String::from_iter((0..rng.random_range(0..7)).map(|_| *items.choose(rng).unwrap()));
            let subject =
                String::from_iter((0..rng.random_range(0..7)).map(|_| *['a', 'a', 'b', '1', '(', ')'].choose(rng).unwrap()));
            let show = |capture| match capture {
                Capture::Text(range) => subject[range].to_string(),
                Capture::Position(at) => (at + 1).to_string(),
                Capture::Unfinished => unreachable!("it is an error"),
            };
            let actual = match find(subject.as_bytes(), format!("(){pattern}").as_bytes(), 0, usize::MAX) {
                Ok(Some(found)) if found.captures.contains(&Capture::Unfinished) => "error".into(),
                Ok(Some(Match { range, captures })) => {
                    format!("{} {} {}", range.start + 1, range.end, Vec::from_iter(captures.into_iter().map(show)).join(" "))
                }
                Ok(None) => String::new(),
                Err(_) => "error".into(),
            };
            assert_eq!(actual, reference.call::<String>((&*subject, &*pattern)).unwrap(), "{pattern:?} in {subject:?}");
        }
    }

    #[test]
    fn exponential_and_deep_searches_end() {
        assert_eq!(find(&[b'a'; 50], ("a*".repeat(30) + "b").as_bytes(), 0, 10_000), Err(PatternError::TooSlow));
        assert_eq!(find(b"", "a?".repeat(10_000).as_bytes(), 0, usize::MAX), Err(PatternError::TooDeep));
    }
}
