//! INCR and related commands. Each increment is a separate version, so none is lost across peers or network partitions.
//!
//! The response is a preceding majority read plus this increment, so it may omit concurrent increments.

use super::framing::Words;
use super::frontend::Gate;
use super::queue::Work;
use super::request::{get, work, written, wrong_type};
use super::response::Answer;
use super::session::Outcome;
use super::strings::integer;
use crate::message::{Request, Update, Value};
use crate::vclock::counter_add;
use bytes::Bytes;
use std::rc::Rc;

/// `INCR key`.
pub(super) fn incr(gate: Rc<Gate>, words: Words) -> Work {
    work(async move { add(&gate, &words[1], 1).await })
}

/// `DECR key`.
pub(super) fn decr(gate: Rc<Gate>, words: Words) -> Work {
    work(async move { add(&gate, &words[1], -1).await })
}

/// `INCRBY key amount`.
pub(super) fn incrby(gate: Rc<Gate>, words: Words) -> Work {
    work(async move { add(&gate, &words[1], integer(&words[2])?).await })
}

/// `DECRBY key amount`.
pub(super) fn decrby(gate: Rc<Gate>, words: Words) -> Work {
    work(async move {
        let amount = integer(&words[2])?.checked_neg().ok_or_else(|| Answer::error("ERR decrement would overflow"))?;
        add(&gate, &words[1], amount).await
    })
}

async fn add(gate: &Gate, key: &Bytes, amount: i64) -> Outcome {
    let before = match get(gate, key).await?.map(|found| found.value) {
        None => 0,
        Some(Some(Value::Counter(sum))) => std::str::from_utf8(&sum).ok().and_then(|sum| sum.parse().ok()).ok_or_else(overflow)?,
        Some(Some(Value::Bytes(_) | Value::Typed(_) | Value::Json(_))) => return Err(Answer::error(NO_COUNTER)),
        Some(_) => return Err(wrong_type()),
    };
    let after = counter_add(before, amount).ok_or_else(overflow)?;
    written(gate, Request::Update(Update::increment(key.clone(), "", amount))).await?;
    // A counter on its way back into range does not fit a RESP integer yet.
    Ok(i64::try_from(after).map_or_else(|_| Answer::Bulk(after.to_string().into()), Answer::Integer))
}

const NO_COUNTER: &str = "WRONGTYPE the key holds a string, not a counter: concurrent increments of a string would be lost. To \
     convert it, DEL the key and INCRBY it by its previous value";

fn overflow() -> Answer {
    Answer::error("ERR increment or decrement would overflow")
}
