//! String commands, such as GET and SET.

use super::expiry::{self, Expiry};
use super::framing::Words;
use super::frontend::Gate;
use super::keys::check_key;
use super::queue::Work;
use super::request::{each, get_text, work, written};
use super::response::Answer;
use super::session::{Outcome, syntax};
use super::unsupported;
use crate::limits;
use crate::message::{Body, Put, Quorum, Request};
use bytes::Bytes;
use std::rc::Rc;

/// `GET key`.
pub(super) fn get(gate: Rc<Gate>, words: Words) -> Work {
    work(async move { Ok(get_text(&gate, &words[1]).await?.map_or(Answer::Null, Answer::Bulk)) })
}

/// `GETEX key`, without options.
pub(super) fn getex(gate: Rc<Gate>, words: Words) -> Work {
    match words.len() {
        2 => get(gate, words),
        _ => work(std::future::ready(Err(Answer::error(unsupported::GETEX)))),
    }
}

/// `MGET key …`. Non-string values are returned as null, as in Redis.
pub(super) fn mget(gate: Rc<Gate>, words: Words) -> Work {
    work(async move {
        let keys = &words[1..];
        let mut values = vec![Answer::Null; keys.len()];
        let (mut bytes, mut wrong) = (0, None);
        each(keys.iter().map(|key| super::request::get(&gate, key)), |number, found| {
            match found {
                Ok(found) => {
                    if let Some(Ok(text)) = found.map(super::request::text) {
                        bytes += text.len();
                        values[number] = Answer::Bulk(text);
                    }
                }
                Err(error) => wrong = Some(error),
            }
            wrong.is_none() && bytes <= limits::RESP_ANSWER_BYTES_MAX
        })
        .await;
        match wrong {
            Some(error) => Err(error),
            None if bytes > limits::RESP_ANSWER_BYTES_MAX => Err(too_long("ask for fewer keys at a time")),
            None => Ok(Answer::Array(values)),
        }
    })
}

/// The error for a response that is too large to buffer.
pub(super) fn too_long(instead: &str) -> Answer {
    Answer::error(format!("ERR the response exceeds {} bytes: {instead}", limits::RESP_ANSWER_BYTES_MAX))
}

/// `SET key value [EX s | PX ms | EXAT s | PXAT ms | KEEPTTL]`.
pub(super) fn set(gate: Rc<Gate>, words: Words) -> Work {
    work(async move {
        let expiry = if words.len() == 3 { Expiry::Never } else { set_options(&words[3..])? };
        put(&gate, &words[1], &words[2], expiry).await.map(|()| Answer::OK)
    })
}

fn set_options(mut options: &[Bytes]) -> Result<Expiry, Answer> {
    // As in Redis, an option may be repeated, and only its last time is parsed.
    let mut chosen: Option<(Vec<u8>, Option<&Bytes>)> = None;
    while let [option, rest @ ..] = options {
        options = rest;
        let option = option.to_ascii_uppercase();
        if let Some(reason) = unsupported::set_option(&option) {
            return Err(Answer::error(reason));
        }
        let time = match &option[..] {
            b"KEEPTTL" => None,
            b"EX" | b"PX" | b"EXAT" | b"PXAT" => Some(options.split_off_first().ok_or_else(syntax)?),
            _ => return Err(syntax()),
        };
        if chosen.is_some_and(|(earlier, _)| earlier != option) {
            return Err(syntax());
        }
        chosen = Some((option, time));
    }
    match chosen {
        None => Ok(Expiry::Never),
        Some((_, None)) => Ok(Expiry::Keep),
        Some((unit, Some(time))) => Expiry::parse(&unit, time, "set"),
    }
}

/// `SETEX key seconds value`.
pub(super) fn setex(gate: Rc<Gate>, words: Words) -> Work {
    set_for(gate, words, b"EX", "setex")
}

/// `PSETEX key milliseconds value`.
pub(super) fn psetex(gate: Rc<Gate>, words: Words) -> Work {
    set_for(gate, words, b"PX", "psetex")
}

fn set_for(gate: Rc<Gate>, words: Words, unit: &'static [u8], command: &'static str) -> Work {
    work(async move {
        let expiry = Expiry::parse(unit, &words[2], command)?;
        put(&gate, &words[1], &words[3], expiry).await.map(|()| Answer::OK)
    })
}

/// `MSET key value …`. Not atomic; for a duplicate key, the last value wins.
pub(super) fn mset(gate: Rc<Gate>, words: Words) -> Work {
    work(async move {
        let pairs = &words[1..];
        if !pairs.len().is_multiple_of(2) {
            return Err(Answer::error("ERR wrong number of arguments for 'mset' command"));
        }
        pairs.iter().step_by(2).try_for_each(|key| check_key(key))?;
        let last: std::collections::HashMap<&Bytes, &Bytes> = pairs.chunks_exact(2).map(|pair| (&pair[0], &pair[1])).collect();
        let (keys, mut failed) = (last.len(), Failed::default());
        each(last.into_iter().map(|(key, value)| put(&gate, key, value, Expiry::Never)), |_, done| failed.note(done)).await;
        failed.outcome(keys, Answer::OK)
    })
}

/// The failures of a multi-key command.
#[derive(Default)]
pub(super) struct Failed {
    count: usize,
    first: Option<Answer>,
}

impl Failed {
    /// Records one result. Always returns true, so that `each` continues.
    pub(super) fn note(&mut self, done: Result<(), Answer>) -> bool {
        if let Err(error) = done {
            self.count += 1;
            self.first.get_or_insert(error);
        }
        true
    }

    /// Returns `answer` if no key failed, otherwise the first error and the failure count.
    pub(super) fn outcome(self, keys: usize, answer: Answer) -> Outcome {
        match self.first {
            None => Ok(answer),
            Some(Answer::Error(first)) if keys > 1 => {
                Err(Answer::error(format!("{first} ({} of the {keys} keys failed; the others succeeded)", self.count)))
            }
            Some(error) => Err(error),
        }
    }
}

/// Writes a value, superseding the key's current contents.
async fn put(gate: &Gate, key: &Bytes, value: &Bytes, expiry: Expiry) -> Result<(), Answer> {
    let request = |ttl_ms| {
        Request::Put(Put {
            key: key.clone(),
            body: Body::Bytes(value.clone()),
            context: Bytes::new(),
            w: Quorum::Default,
            deadline_ms: 0,
            retry: None,
            strict: false,
            ttl_ms,
            wants_context: false,
        })
    };
    let expiry_ms = match expiry {
        Expiry::In(ms) => return written(gate, request(ms)).await.map(drop),
        Expiry::Never => 0,
        Expiry::At(at) => at,
        Expiry::Keep => super::request::get(gate, key).await?.map_or(0, |found| found.expiry_ms),
    };
    expiry::write_until(gate, expiry_ms, request).await
}

/// `STRLEN key`.
pub(super) fn strlen(gate: Rc<Gate>, words: Words) -> Work {
    work(async move { Ok(Answer::count(get_text(&gate, &words[1]).await?.map_or(0, |text| text.len()))) })
}

/// `GETRANGE key start end`, and `SUBSTR`, its old name.
pub(super) fn getrange(gate: Rc<Gate>, words: Words) -> Work {
    work(async move {
        let (start, end) = (integer(&words[2])?, integer(&words[3])?);
        let text = get_text(&gate, &words[1]).await?.unwrap_or_default();
        Ok(Answer::Bulk(range(&text, start, end)))
    })
}

/// The inclusive range from `start` to `end`. Negative offsets count from the end; -1 is the last byte.
fn range(text: &Bytes, start: i64, end: i64) -> Bytes {
    if start < 0 && start > end {
        return Bytes::new();
    }
    let length = i64::try_from(text.len()).unwrap_or(i64::MAX);
    let from_begin = |at: i64| if at < 0 { at.saturating_add(length).max(0) } else { at };
    let (start, end) = (from_begin(start), from_begin(end).min(length - 1));
    if start > end {
        return Bytes::new();
    }
    // Both offsets are now in bounds.
    text.slice(start as usize..=end as usize)
}

/// An integer in the only spelling that Redis accepts: no plus, no leading zeros, no `-0`.
pub(super) fn integer(word: &[u8]) -> Result<i64, Answer> {
    let is_canonical = matches!(word, b"0" | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..]);
    let number = std::str::from_utf8(word).ok().filter(|_| is_canonical).and_then(|text| text.parse().ok());
    number.ok_or_else(|| Answer::error("ERR value is not an integer or out of range"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn getrange_offsets_match_redis() {
        let text = Bytes::from_static(b"This is a string");
        for (start, end, cut) in [
            (0, 3, "This"),
            (-3, -1, "ing"),
            (0, -1, "This is a string"),
            (10, 100, "string"),
            (5, 3, ""),
            (16, 20, ""),
            (-100, 0, "T"),
            (i64::MIN, i64::MAX, "This is a string"),
        ] {
            assert_eq!(range(&text, start, end), cut, "{start} {end}");
        }
        assert_eq!(range(&Bytes::new(), 0, -1), "");
    }

    #[test]
    fn set_options_ignore_case_and_errors_give_a_reason() {
        let options =
            |text: &str| set_options(&text.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect::<Vec<_>>());
        assert_eq!(options("ex 10"), Ok(Expiry::In(10_000)));
        assert_eq!(options("PX 10"), Ok(Expiry::In(10)));
        assert_eq!(options("KeepTTL"), Ok(Expiry::Keep));
        assert_eq!(options("EX 1 PX 1"), Err(syntax()));
        assert_eq!(options("EX"), Err(syntax()));
        assert_eq!(options("what"), Err(syntax()));
        for (word, says) in [("nx", "NX"), ("XX", "XX"), ("get", "GET"), ("EX 1 NX", "NX")] {
            assert!(matches!(options(word), Err(Answer::Error(text)) if text.contains(says)), "{word}");
        }
        for wrong in ["EX 0", "EX -1", "PX x", "EX 9223372036854775807"] {
            assert!(options(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn integers_reject_fractions_plus_signs_and_overflow() {
        assert_eq!((integer(b"-5"), integer(b"9223372036854775807")), (Ok(-5), Ok(i64::MAX)));
        for wrong in [&b""[..], b"+5", b"1.0", b"9223372036854775808", b" 1", b"x"] {
            assert!(integer(wrong).is_err(), "{}", wrong.escape_ascii());
        }
    }
}
