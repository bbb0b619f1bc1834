//! The commands that change members by name.

use super::arguments::parse_score;
use super::read::{Scores, score_reply, scores_of};
use crate::limits::{DOCUMENT_BYTES_MAX, DOCUMENT_LEAVES_MAX};
use crate::message::update::Update;
use crate::ops::Part;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::database::Database;
use crate::ops::redis::hashes::field_path;
use crate::ops::redis::multi;
use crate::ops::redis::response::{CommandResult, Response, syntax_error};
use crate::vclock::sorted::{Score, Scored};
use bytes::Bytes;

#[derive(Clone, Copy, PartialEq, Eq, Default)]
struct AddOptions {
    only_new: bool,
    only_existing: bool,
    only_greater: bool,
    only_less: bool,
    counts_changed: bool,
    increments: bool,
}

struct Addition {
    options: AddOptions,
    members: Vec<Scored>,
}

impl AddOptions {
    /// Takes the options from the start of `args`.
    fn take(args: &mut &[Bytes]) -> AddOptions {
        let mut options = AddOptions::default();
        // Few scores start with a letter, so the usual command has no text to convert.
        while let Some(option) = args.first().filter(|arg| arg.first().is_some_and(u8::is_ascii_alphabetic)) {
            match &option.to_ascii_uppercase()[..] {
                b"NX" => options.only_new = true,
                b"XX" => options.only_existing = true,
                b"GT" => options.only_greater = true,
                b"LT" => options.only_less = true,
                b"CH" => options.counts_changed = true,
                b"INCR" => options.increments = true,
                _ => break,
            }
            *args = &args[1..];
        }
        options
    }

    fn check(self, members: usize) -> Result<(), Response> {
        if self.only_new && self.only_existing {
            return Err(Response::error("ERR XX and NX options at the same time are not compatible"));
        }
        if u8::from(self.only_new) + u8::from(self.only_greater) + u8::from(self.only_less) > 1 {
            return Err(Response::error("ERR GT, LT, and/or NX options at the same time are not compatible"));
        }
        if self.increments && members > 1 {
            return Err(Response::error("ERR INCR option supports a single increment-element pair"));
        }
        Ok(())
    }

    /// The new score of a member; `None` if a condition is false.
    fn decide(self, old: Option<Score>, given: Score) -> Result<Option<Score>, Response> {
        let Some(old) = old else { return Ok((!self.only_existing).then_some(given)) };
        if self.only_new {
            return Ok(None);
        }

        let new = if self.increments { Score::new(old.get() + given.get()) } else { Some(given) };
        let new = new.ok_or_else(|| Response::error("ERR resulting score is not a number (NaN)"))?;
        let is_refused = (self.only_greater && new <= old) || (self.only_less && new >= old);
        Ok((!is_refused).then_some(new))
    }
}

impl Addition {
    /// `args` follow the key.
    fn parse(mut args: &[Bytes]) -> Result<Addition, Response> {
        let options = AddOptions::take(&mut args);
        let (pairs @ [_, ..], []) = args.as_chunks() else { return Err(syntax_error()) };
        options.check(pairs.len())?;

        // The peer would refuse it too, but only after encoding all of it while other requests wait.
        if pairs.iter().map(|[_, name]| name.len()).sum::<usize>() > DOCUMENT_BYTES_MAX {
            return Err(Response::error(format!(
                "ERR a sorted set has at most {DOCUMENT_LEAVES_MAX} members and {DOCUMENT_BYTES_MAX} bytes: split it across several keys"
            )));
        }

        let mut members = Vec::with_capacity(pairs.len());
        for [score, name] in pairs {
            field_path(name)?;
            members.push(Scored { score: parse_score(score)?, name: name.clone() });
        }
        Ok(Addition { options, members })
    }

    fn is_plain(&self) -> bool {
        self.options == AddOptions::default()
    }

    fn into_update(self) -> Update {
        Update::SetScores(self.members.into_iter().map(|member| (member.name, member.score)).collect())
    }

    /// Requires: `copy` is a copy of the key.
    async fn run(self, copy: &Database<impl RedisBackend>, key: &Bytes) -> CommandResult {
        let sample = Part::sample_of(self.members.iter().map(|member| &member.name));
        let mut scores = scores_of(copy.peek(key, sample).await?)?;
        let mut changed = Scores::new();
        let mut count = 0;
        let mut decided = None;

        for Scored { score, name } in self.members {
            let old = scores.get(&name).copied();
            decided = self.options.decide(old, score)?;
            if let Some(new) = decided.filter(|new| Some(*new) != old) {
                count += usize::from(old.is_none() || self.options.counts_changed);
                scores.insert(name.clone(), new);
                changed.insert(name, new);
            }
        }

        if !changed.is_empty() {
            copy.update(key, Update::SetScores(changed)).await?;
        }
        Ok(if self.options.increments { score_reply(decided.as_ref()) } else { Response::count(count) })
    }
}

/// `ZADD key score member …`, without options.
pub fn plain_zadd(args: &[Bytes]) -> Result<Update, Response> {
    Some(Addition::parse(&args[2..])?).filter(Addition::is_plain).map(Addition::into_update).ok_or_else(syntax_error)
}

/// `ZADD key [NX | XX] [GT | LT] [CH] [INCR] score member …`.
pub async fn zadd(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let addition = Addition::parse(&args[2..])?;
    if addition.is_plain() {
        db.update(&args[1], addition.into_update()).await
    } else if db.is_staged() {
        addition.run(db, &args[1]).await
    } else {
        multi::run_as_block(db, args.into()).await
    }
}

/// `ZINCRBY key amount member`, on a copy of the key.
pub async fn zincrby(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let mut addition = Addition::parse(&args[2..])?;
    addition.options.increments = true;
    addition.run(db, &args[1]).await
}

/// `ZREM key member …`: returns the number of members removed.
pub fn zrem(args: &[Bytes]) -> Result<Update, Response> {
    Ok(Update::RemoveScores(args[2..].iter().cloned().collect()))
}
