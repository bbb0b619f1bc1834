//! Commands for keys of any type, such as DEL, EXISTS and TYPE.

use super::failures::Failures;
use crate::concurrent::for_each_concurrent;
use crate::limits::RESP_CONCURRENT_KEYS;
use crate::message::operation::Operation;
use crate::message::{Value, key_name};
use crate::ops::redis::arguments::parse_integer;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::response::{CommandResult, Response, syntax_error, wrong_arity};
use crate::ops::redis::text::Text;
use crate::vclock::{Contents, PageRequest};
use bytes::Bytes;
use std::collections::BTreeSet;

/// The index of the first port takes about this much for a key, besides its name.
pub(crate) const INDEX_BYTES_PER_KEY: usize = 48;

/// `DEL key …` and `UNLINK key …`: returns the number of keys that existed.
pub(crate) async fn del(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    for key in &args[1..] {
        db.check_key(key)?;
    }

    let keys: BTreeSet<&Bytes> = args[1..].iter().collect();
    let mut removed = 0;
    let mut failures = Failures::default();
    for_each_concurrent(RESP_CONCURRENT_KEYS, keys.into_iter().map(|key| remove(db, key)), |_, done| {
        removed += usize::from(matches!(done, Ok(true)));
        failures.record(done.map(drop))
    })
    .await;

    failures.outcome(Response::count(removed))
}

/// The operation of a DEL with one key.
pub(crate) fn del_one(args: &[Bytes]) -> Result<Operation, Response> {
    if args.len() == 2 { Ok(Operation::Delete) } else { Err(wrong_arity("del")) }
}

/// Deletes a key. Returns true if it existed.
pub(super) async fn remove(db: &Database<impl RedisBackend>, key: &Bytes) -> Result<bool, Response> {
    Ok(db.run(key, Operation::Delete).await? == Response::Integer(1))
}

/// `EXISTS key …` and `TOUCH key …`: counts the existing keys, including duplicates.
pub(crate) async fn exists(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let mut existing = 0;
    let mut failure = None;
    for_each_concurrent(RESP_CONCURRENT_KEYS, args[1..].iter().map(|key| db.sample(key, &[])), |_, found| {
        match found {
            Ok(found) => existing += usize::from(found.is_some()),
            Err(error) => failure = Some(error),
        }
        failure.is_none()
    })
    .await;

    failure.map_or(Ok(Response::count(existing)), Err)
}

/// `MEMORY USAGE key [SAMPLES count]`. A serial database reports the key's share of its limit, and the first port its data.
pub(crate) async fn memory(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let key = match &args[1..] {
        [subcommand, ..] if !subcommand.eq_ignore_ascii_case(b"USAGE") => {
            return Err(Response::error("only MEMORY USAGE is supported: see INFO memory and `henge status`"));
        }
        [_] => return Err(wrong_arity("memory|usage")),
        [_, key] => key,
        [_, key, option, count] if option.eq_ignore_ascii_case(b"SAMPLES") && parse_integer(count)? >= 0 => key,
        _ => return Err(syntax_error()),
    };

    let name = key.slice_ref(key_name(key));
    if let Some(mut workspace) = db.workspace() {
        return Ok(workspace.item(key).map_or(Response::Null, |item| Response::count(item.memory_bytes(&name))));
    }

    let Some(found) = db.get(key).await? else { return Ok(Response::Null) };
    let value_bytes =
        if let Some(Value::Set(members)) = &found.value { members.as_packed().len() } else { Text::of(found)?.len() as usize };
    Ok(Response::count(INDEX_BYTES_PER_KEY + name.len() + value_bytes))
}

/// `TYPE key`.
pub(crate) async fn kind(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    Ok(Response::Simple(type_name(db, &args[1]).await?))
}

/// The Redis type name of a key's value.
pub(super) async fn type_name(db: &Database<impl RedisBackend>, key: &Bytes) -> Result<&'static str, Response> {
    if let Some(mut workspace) = db.workspace() {
        return Ok(workspace.item(key).map_or("none", |item| item.value.type_name()));
    }

    let (found, cardinality) = db.cardinality(key, PageRequest::default()).await?;
    let Some(found) = found else { return Ok("none") };

    let mut contents = found.value.as_ref().and_then(Contents::parse).unwrap_or(Contents::Leaf);
    if let (Contents::Map { has_only_strings, .. }, Some(all)) = (&mut contents, cardinality) {
        // The value is only a sample.
        *has_only_strings &= all.has_only_strings;
    }
    Ok(contents.key_type().name())
}
