//! String commands that read and write atomically, such as SET NX and APPEND. Each takes effect in one transaction.

use super::command::wrong_arity;
use super::expiry::clamp;
use super::framing::Args;
use super::frontend::Frontend;
use super::objects::{self, execute};
use super::queue::CommandFuture;
use super::request::{get, transact};
use super::response::Response;
use super::session::CommandResult;
use super::string_options::{GetexOptions, SetOptions};
use super::strings::distinct_pairs;
use super::text::{TEXT_BYTES_MAX, get_text, text_reply};
use super::unsupported;
use crate::limits::VALUE_BYTES_MAX;
use crate::message::{Body, Condition, Expiry, FailureKind, KeyOperation, Mutation, Transaction};
use crate::ring::routing_key;
use bytes::Bytes;
use std::rc::Rc;

const DELETE: Mutation = Mutation::Delete(String::new());

fn put(value: &Bytes, expiry: Expiry) -> Mutation {
    Mutation::Put(Body::Bytes(value.clone()), clamp(expiry))
}

fn create(key: &Bytes, value: &Bytes) -> KeyOperation {
    KeyOperation::new(key.clone()).when(Condition::Absent).then(put(value, Expiry::Never))
}

/// An operation on a key that must be missing or hold a string.
fn on_string(key: &Bytes) -> KeyOperation {
    KeyOperation::new(key.clone()).when(Condition::NotASet)
}

/// Replies with the previous string, whether or not the operation's other conditions held.
async fn exchange(frontend: &Frontend, mut operation: KeyOperation) -> CommandResult {
    // A value that is too large to return must not be changed.
    operation.conditions.insert(0, Condition::NoObjectAbove(TEXT_BYTES_MAX));
    text_reply(execute(frontend, operation.returning_value()).await?.check_type()?.previous)
}

/// SET with a condition, `GET` or a large value.
pub(super) async fn set(frontend: &Frontend, key: &Bytes, value: &Bytes, options: SetOptions) -> CommandResult {
    let SetOptions { condition, returns_previous, expiry } = options;
    let reads_value = returns_previous || matches!(condition, Some(Condition::Equals(_) | Condition::Differs(_)));
    let mut operation = if reads_value { on_string(key) } else { KeyOperation::new(key.clone()) }.then(put(value, expiry));
    operation.conditions.extend(condition);
    if returns_previous {
        return exchange(frontend, operation).await;
    }
    let outcome = execute(frontend, operation).await?.check_type()?;
    Ok(if outcome.failed.is_none() { Response::OK } else { Response::Null })
}

/// `SETNX key value`.
pub(super) fn setnx(frontend: Rc<Frontend>, args: Args) -> CommandFuture {
    Box::pin(async move { Ok(execute(&frontend, create(&args[1], &args[2])).await?.flag()) })
}

/// `MSETNX key value …`. Keys that share a partition only by chance are refused too, so that the result is the same on any cluster.
pub(super) fn msetnx(frontend: Rc<Frontend>, args: Args) -> CommandFuture {
    Box::pin(async move {
        let pairs = distinct_pairs(&args[1..], "msetnx")?;
        let tag = routing_key(&args[1]);
        if pairs.keys().any(|key| routing_key(key) != tag) {
            return Err(Response::error("CROSSSLOT Keys in request don't hash to the same slot"));
        }
        if let Some((key, value)) = pairs.iter().find(|(_, value)| value.len() > VALUE_BYTES_MAX) {
            if pairs.len() > 1 {
                return Err(Response::error(format!(
                    "ERR a value above {VALUE_BYTES_MAX} bytes cannot be written atomically with other keys: use SETNX or MSET"
                )));
            }
            return Ok(execute(&frontend, create(key, value)).await?.flag());
        }
        let transaction = Transaction::new(pairs.into_iter().map(|(key, value)| create(key, value)));
        let outcome = frontend.transact(transaction).await?;
        Ok(Response::Integer(outcome.succeeded().into()))
    })
}

/// `GETSET key value`.
pub(super) fn getset(frontend: Rc<Frontend>, args: Args) -> CommandFuture {
    Box::pin(async move { exchange(&frontend, on_string(&args[1]).then(put(&args[2], Expiry::Never))).await })
}

/// `GETDEL key`.
pub(super) fn getdel(frontend: Rc<Frontend>, args: Args) -> CommandFuture {
    Box::pin(async move { exchange(&frontend, on_string(&args[1]).then(DELETE)).await })
}

/// `GETEX key [EX s | PX ms | EXAT s | PXAT ms | PERSIST]`. Without options it is a plain read.
pub(super) fn getex(frontend: Rc<Frontend>, args: Args) -> CommandFuture {
    Box::pin(async move {
        match GetexOptions::parse(&args[2..])?.expiry {
            None => text_reply(get(&frontend, &args[1]).await?),
            Some(Ok(expiry)) => exchange(&frontend, on_string(&args[1]).then(Mutation::Expire(clamp(expiry)))).await,
            Some(Err(invalid)) => get_text(&frontend, &args[1]).await?.map_or(Ok(Response::Null), |_| Err(invalid)),
        }
    })
}

/// `APPEND key value`.
pub(super) fn append(frontend: Rc<Frontend>, args: Args) -> CommandFuture {
    Box::pin(async move {
        let operation = on_string(&args[1]).then(Mutation::Append(args[2].clone()));
        match transact(&frontend, operation).await {
            Err(failure) if failure.kind == FailureKind::TooLarge => Box::pin(objects::append(&frontend, &args[1], &args[2])).await,
            outcome => outcome?.check_type()?.number(),
        }
    })
}

/// Valkey's `DELIFEQ key value`.
pub(super) fn delifeq(frontend: Rc<Frontend>, args: Args) -> CommandFuture {
    Box::pin(async move {
        let operation = on_string(&args[1]).when(Condition::Equals(args[2].clone())).then(DELETE);
        Ok(execute(&frontend, operation).await?.check_type()?.flag())
    })
}

/// `DELEX key [IFEQ value | IFNE value]`.
pub(super) fn delex(frontend: Rc<Frontend>, args: Args) -> CommandFuture {
    Box::pin(async move {
        match &args[1..] {
            [key] => Ok(execute(&frontend, KeyOperation::new(key.clone()).when(Condition::Present).then(DELETE)).await?.flag()),
            [key, option, value] => compare_and_delete(&frontend, key, option, value).await,
            _ => Err(wrong_arity("delex")),
        }
    })
}

async fn compare_and_delete(frontend: &Frontend, key: &Bytes, option: &[u8], value: &Bytes) -> CommandResult {
    let lookup = on_string(key).when(Condition::Present);
    let operation = match &option.to_ascii_uppercase()[..] {
        b"IFEQ" => lookup.when(Condition::Equals(value.clone())).then(DELETE),
        b"IFNE" => lookup.when(Condition::Differs(value.clone())).then(DELETE),
        b"IFDEQ" | b"IFDNE" => return Err(Response::error(unsupported::DIGEST)),
        // Redis reports an unknown option only if the key holds a string.
        _ => lookup,
    };
    let is_unknown = operation.mutation.is_none();
    let outcome = execute(frontend, operation).await?;
    match outcome.failed {
        Some(Condition::NotASet) => Err(Response::error("ERR Key should be of string type if conditions are specified")),
        None if is_unknown => Err(Response::error("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE")),
        _ => Ok(outcome.flag()),
    }
}
