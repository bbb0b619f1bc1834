//! The commands that change members by name.

use super::arguments::parse_score;
use crate::message::operation::{Operation, ScoreOptions};
use crate::ops::redis::response::{Response, syntax_error};
use crate::vclock::sorted::Score;
use bytes::Bytes;

impl ScoreOptions {
    /// Takes the options from the start of `args`.
    fn take(args: &mut &[Bytes]) -> ScoreOptions {
        let mut options = ScoreOptions::default();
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
            return Err(Response::invalid("XX and NX options at the same time are not compatible"));
        }
        if u8::from(self.only_new) + u8::from(self.only_greater) + u8::from(self.only_less) > 1 {
            return Err(Response::invalid("GT, LT, and/or NX options at the same time are not compatible"));
        }
        if self.increments && members > 1 {
            return Err(Response::invalid("INCR option supports a single increment-element pair"));
        }
        Ok(())
    }
}

/// `args` follow the key.
fn parse_members(mut args: &[Bytes]) -> Result<(ScoreOptions, Vec<(Bytes, Score)>), Response> {
    let options = ScoreOptions::take(&mut args);
    let (pairs @ [_, ..], []) = args.as_chunks() else { return Err(syntax_error()) };
    options.check(pairs.len())?;

    let mut members = Vec::with_capacity(pairs.len());
    for [score, name] in pairs {
        members.push((name.clone(), parse_score(score)?));
    }
    Ok((options, members))
}

/// `ZADD key [NX | XX] [GT | LT] [CH] [INCR] score member …`.
pub fn zadd(args: &[Bytes]) -> Result<Operation, Response> {
    let (options, members) = parse_members(&args[2..])?;
    if options == ScoreOptions::default() {
        return Ok(Operation::SetScores(members.into_iter().collect()));
    }
    Ok(Operation::SetScoresIf(options, members))
}

/// `ZINCRBY key amount member`.
pub fn zincrby(args: &[Bytes]) -> Result<Operation, Response> {
    let (options, members) = parse_members(&args[2..])?;
    Ok(Operation::SetScoresIf(ScoreOptions { increments: true, ..options }, members))
}

/// `ZREM key member …`: returns the number of members removed.
pub fn zrem(args: &[Bytes]) -> Result<Operation, Response> {
    Ok(Operation::RemoveScores(args[2..].iter().cloned().collect()))
}
