//! Commands for keys of any type, such as DEL, EXISTS and TYPE.

use super::framing::Words;
use super::frontend::Gate;
use super::queue::Work;
use super::request::{each, get, read_request, work, written};
use super::response::Answer;
use super::strings::Failed;
use crate::limits::KEY_BYTES_MAX;
use crate::message::{Quorum, Remove, Reply, Request, Value};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::rc::Rc;

/// Refuses an invalid key, so that a write of several keys can fail before it has changed any.
pub(super) fn check_key(key: &[u8]) -> Result<(), Answer> {
    match key.len() {
        1..=KEY_BYTES_MAX => Ok(()),
        length => Err(Answer::error(format!("ERR a key must be 1 to {KEY_BYTES_MAX} bytes, got {length}"))),
    }
}

/// `DEL key …` and `UNLINK key …`: returns the number of keys that existed.
pub(super) fn del(gate: Rc<Gate>, words: Words) -> Work {
    work(async move {
        words[1..].iter().try_for_each(|key| check_key(key))?;
        let keys: BTreeSet<&Bytes> = words[1..].iter().collect();
        let (count, mut removed, mut failed) = (keys.len(), 0, Failed::default());
        each(keys.into_iter().map(|key| remove(&gate, key)), |_, done| failed.note(done.map(|held| removed += usize::from(held))))
            .await;
        failed.outcome(count, Answer::count(removed))
    })
}

/// Deletes a key. Returns true if it existed.
pub(super) async fn remove(gate: &Gate, key: &Bytes) -> Result<bool, Answer> {
    // Read first, because the receipt also lists expired versions that are not yet reclaimed. A failed read must not prevent the
    // delete.
    let was_missing = matches!(gate.ask(read_request(key)).await, Reply::Missing(_));
    let remove = Remove {
        key: key.clone(),
        path: String::new(),
        context: Bytes::new(),
        w: Quorum::Default,
        deadline_ms: 0,
        retry: None,
        strict: false,
    };
    Ok(!written(gate, Request::Remove(remove)).await?.covered.is_empty() && !was_missing)
}

/// `EXISTS key …` and `TOUCH key …`: counts the existing keys, including duplicates.
pub(super) fn exists(gate: Rc<Gate>, words: Words) -> Work {
    work(async move {
        let (mut there, mut failed) = (0, Failed::default());
        each(words[1..].iter().map(|key| get(&gate, key)), |_, found| {
            failed.note(found.map(|found| there += usize::from(found.is_some())))
        })
        .await;
        failed.outcome(1, Answer::count(there))
    })
}

/// `TYPE key`.
pub(super) fn kind(gate: Rc<Gate>, words: Words) -> Work {
    work(async move { Ok(Answer::Simple(kind_of(&gate, &words[1]).await?)) })
}

/// The Redis type name of a key's value.
pub(super) async fn kind_of(gate: &Gate, key: &Bytes) -> Result<&'static str, Answer> {
    Ok(match get(gate, key).await?.map(|found| found.value) {
        None => "none",
        Some(Some(Value::Set(_))) => "set",
        Some(_) => "string",
    })
}
