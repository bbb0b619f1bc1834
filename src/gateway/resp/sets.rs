//! Add-wins sets. Each member is a separate version, so concurrent adds on different peers all survive, and an add beats a
//! concurrent remove.

use super::expiry::write_until;
use super::framing::Words;
use super::frontend::Gate;
use super::glob;
use super::queue::Work;
use super::request::{get, work, wrong_type};
use super::response::Answer;
use super::scan::parse_cursor;
use super::session::syntax;
use super::strings::integer;
use crate::message::{Request, Update, Value};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::rc::Rc;

/// Reads a set's members and expiry (Unix milliseconds; 0: never).
async fn members(gate: &Gate, key: &Bytes) -> Result<(BTreeSet<Bytes>, u64), Answer> {
    let Some(found) = get(gate, key).await? else { return Ok((BTreeSet::new(), 0)) };
    match found.value {
        Some(Value::Set(members)) => Ok((members.iter().collect(), found.expiry_ms)),
        _ => Err(wrong_type()),
    }
}

async fn change(gate: &Gate, key: &Bytes, add: Vec<Bytes>, remove: Vec<Bytes>, expiry_ms: u64) -> Result<(), Answer> {
    let update = |ttl_ms| Request::Update(Update { ttl_ms, ..Update::elements(key.clone(), "", add.clone(), remove.clone()) });
    write_until(gate, expiry_ms, update).await
}

/// `SADD key member …`: returns the number of new members. Existing members are rewritten so that they survive a concurrent remove.
pub(super) fn sadd(gate: Rc<Gate>, words: Words) -> Work {
    work(async move {
        let (there, expiry_ms) = members(&gate, &words[1]).await?;
        let added: BTreeSet<Bytes> = words[2..].iter().cloned().collect();
        let new = added.difference(&there).count();
        // Added members inherit the set's expiry.
        change(&gate, &words[1], added.into_iter().collect(), Vec::new(), expiry_ms).await?;
        Ok(Answer::count(new))
    })
}

/// `SREM key member …`: returns the number of members removed.
pub(super) fn srem(gate: Rc<Gate>, words: Words) -> Work {
    work(async move {
        let (there, _) = members(&gate, &words[1]).await?;
        let removed: BTreeSet<Bytes> = words[2..].iter().filter(|member| there.contains(*member)).cloned().collect();
        let count = removed.len();
        if count > 0 {
            change(&gate, &words[1], Vec::new(), removed.into_iter().collect(), 0).await?;
        }
        Ok(Answer::count(count))
    })
}

/// `SMEMBERS key`.
pub(super) fn smembers(gate: Rc<Gate>, words: Words) -> Work {
    work(async move { Ok(Answer::Set(members(&gate, &words[1]).await?.0.into_iter().map(Answer::Bulk).collect())) })
}

/// `SISMEMBER key member`.
pub(super) fn sismember(gate: Rc<Gate>, words: Words) -> Work {
    work(async move { Ok(is_in(&members(&gate, &words[1]).await?.0, &words[2])) })
}

/// `SMISMEMBER key member …`.
pub(super) fn smismember(gate: Rc<Gate>, words: Words) -> Work {
    work(async move {
        let (there, _) = members(&gate, &words[1]).await?;
        Ok(Answer::Array(words[2..].iter().map(|member| is_in(&there, member)).collect()))
    })
}

fn is_in(members: &BTreeSet<Bytes>, member: &Bytes) -> Answer {
    Answer::Integer(members.contains(member).into())
}

/// `SCARD key`.
pub(super) fn scard(gate: Rc<Gate>, words: Words) -> Work {
    work(async move { Ok(Answer::count(members(&gate, &words[1]).await?.0.len())) })
}

/// `SSCAN key cursor [MATCH pattern] [COUNT count]`: all members with the first page, as Redis does with small sets.
pub(super) fn sscan(gate: Rc<Gate>, words: Words) -> Work {
    work(async move {
        if parse_cursor(&words[2])? != 0 {
            return Err(Answer::error("ERR invalid cursor: a set is returned with the first page, at cursor 0"));
        }
        let mut pattern: &[u8] = b"*";
        let (there, _) = members(&gate, &words[1]).await?;
        // Redis ignores the options if the key is missing.
        let mut options = if there.is_empty() { &[] } else { &words[3..] };
        while let [option, value, rest @ ..] = options {
            options = rest;
            match &option.to_ascii_uppercase()[..] {
                b"MATCH" => pattern = value,
                b"COUNT" if integer(value)? > 0 => {}
                _ => return Err(syntax()),
            }
        }
        if !options.is_empty() {
            return Err(syntax());
        }
        let matching = there.into_iter().filter(|member| glob::matches(pattern, member)).map(Answer::Bulk).collect();
        Ok(Answer::Array(vec![Answer::bulk("0"), Answer::Array(matching)]))
    })
}
