//! Commands for keys of any type, such as DEL, EXISTS and TYPE.

use crate::base::concurrent::for_each_concurrent;
use crate::limits::RESP_CONCURRENT_KEYS;
use crate::message::operation::Operation;
use crate::ops::redis::arguments::parse_integer;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::execution::failures::Failures;
use crate::ops::redis::response::{CommandResult, Response, syntax_error, wrong_arity};
use bytes::Bytes;
use std::collections::BTreeSet;

/// `DEL key …` and `UNLINK key …`: returns the number of keys that existed.
pub(crate) async fn del(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    for key in &args[1..] {
        db.check_key(key)?;
    }

    let keys: BTreeSet<&Bytes> = args[1..].iter().collect();
    let mut removed = 0;
    let mut failures = Failures::default();
    for_each_concurrent(RESP_CONCURRENT_KEYS, keys.into_iter().map(|key| db.remove(key)), |_, done| {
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

/// `EXISTS key …` and `TOUCH key …`: counts the existing keys, including duplicates.
pub(crate) async fn exists(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let mut existing = 0;
    let mut failure = None;
    for_each_concurrent(RESP_CONCURRENT_KEYS, args[1..].iter().map(|key| db.exists(key)), |_, found| {
        match found {
            Ok(exists) => existing += usize::from(exists),
            Err(error) => failure = Some(error),
        }
        failure.is_none()
    })
    .await;

    failure.map_or(Ok(Response::count(existing)), Err)
}

/// `MEMORY USAGE key [SAMPLES count]`.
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

    Ok(db.memory_bytes(key).await?.map_or(Response::Null, Response::count))
}

/// `TYPE key`.
pub(crate) async fn kind(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    Ok(Response::Simple(db.type_name(&args[1]).await?))
}
