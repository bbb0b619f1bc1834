//! The ways to change a value.

use super::Store;
use crate::harness::http::{JSON, Request, Response};
use henge::message::{Expiry, FailureKind, KeyOperation, Mutation};
use henge::{Bytes, Error};
use serde_json::Value as Json;
use std::time::Duration;

const TWO_HOURS: Duration = Duration::from_secs(7_200);

/// In a request or command, `#` stands for the key.
#[derive(Clone, Copy, Debug)]
pub enum Change {
    CliIncrement,
    CliFieldIncrement,
    CliPatch,
    CliExpire,
    CliUpdate,
    RustIncrement,
    RustIncrementWithTtl,
    RustFieldIncrement,
    RustPatch,
    RustAddMember,
    RustUpdate,
    RustSwap,
    RustTransactionAdd,
    RustTransactionMerge,
    RustTransactionAddMember,
    RustTransactionExpire,
    /// A request and its JSON body.
    Http(&'static str, &'static str),
    HttpPutWithContext,
    HttpPutIfMatch,
    Redis(&'static str),
    RedisWatch,
}

pub struct Failure {
    /// True if the request is invalid for the value, so that sending it again would not help.
    pub is_refusal: bool,
    pub message: String,
}

impl Change {
    /// Changes a key that holds `value`.
    pub async fn apply(self, store: &mut Store, key: &str, value: &str) -> Result<(), Failure> {
        let db = &store.db;
        let owned_key = Bytes::from(key.to_string());
        let transact = async |mutation| rust(db.transact([KeyOperation::new(owned_key.clone()).then(mutation)]).await);
        let is_bytes = value.starts_with("bytes") || value.starts_with("text/");

        match self {
            Change::CliIncrement => cli(store, &["incr", key, "5"]).await,
            Change::CliFieldIncrement => cli(store, &["incr", &format!("{key}.n"), "5"]).await,
            Change::CliPatch => cli(store, &["patch", key, "--merge", r#"{"name":"eve"}"#, "--keep-ttl"]).await,
            Change::CliExpire => cli(store, &["expire", key, "2h"]).await,
            Change::CliUpdate => cli(store, &["update", key, "--", "sed", "s/10/20/"]).await,

            Change::RustIncrement => rust(db.increment(key, 5).await),
            Change::RustIncrementWithTtl => rust(db.increment(key, 5).ttl(TWO_HOURS).await),
            Change::RustFieldIncrement => rust(db.client().increment(owned_key.clone(), "n", 5).await),
            Change::RustPatch => rust(db.patch(key, "name", "eve").await),
            Change::RustAddMember => rust(db.client().elements(owned_key.clone(), "", vec!["new".into()], Vec::new()).await),
            Change::RustUpdate if is_bytes => rust(db.update(key, |values| modify(&values[0])).await),
            Change::RustUpdate => rust(db.update_json(key, |values: Vec<Json>| modify_json(&values[0])).await),
            Change::RustSwap if is_bytes => rust(db.compare_and_swap(key, |value| Some(modify(&value?))).await),
            Change::RustSwap => rust(db.compare_and_swap_json(key, |value: Option<Json>| Some(modify_json(&value?))).await),

            Change::RustTransactionAdd => transact(Mutation::Add(5)).await,
            Change::RustTransactionMerge => transact(Mutation::Merge(r#"{"name":"eve"}"#.into(), Expiry::Keep)).await,
            Change::RustTransactionAddMember => {
                transact(Mutation::Elements(String::new(), vec!["new".into()], Vec::new(), Expiry::Keep)).await
            }
            Change::RustTransactionExpire => transact(Mutation::Expire(Expiry::After(TWO_HOURS.as_millis() as u64))).await,

            Change::Http(line, json) => {
                http(store.http.send(Request::new(&line.replace('#', key)).headers(&[JSON]).body(json)).await)
            }
            Change::HttpPutWithContext => get_and_put(store, key, "henge-context", "henge-context").await,
            Change::HttpPutIfMatch => get_and_put(store, key, "etag", "if-match").await,

            Change::Redis(command) => redis(store, &command.replace('#', key)).await.map(drop),
            Change::RedisWatch => watch_and_set(store, key).await,
        }
    }
}

fn modify(value: &[u8]) -> String {
    String::from_utf8_lossy(value).replace("10", "20")
}

fn modify_json(value: &Json) -> Json {
    serde_json::from_str(&modify(value.to_string().as_bytes())).expect("JSON")
}

/// Sends a header of the GET's response with the PUT, under another name.
async fn get_and_put(store: &Store, key: &str, received: &str, sent: &str) -> Result<(), Failure> {
    let read = store.http.get(&format!("/kv/{key}")).await.ok();
    let mut headers = vec![(sent, read.header(received).expect("the header"))];
    // That type is only the default of a response.
    headers
        .extend(read.header("content-type").filter(|name| *name != "application/octet-stream").map(|name| ("content-type", name)));
    http(store.http.request("PUT", &format!("/kv/{key}?ttl=keep"), &headers, Some(modify(&read.body).as_bytes())).await)
}

async fn watch_and_set(store: &mut Store, key: &str) -> Result<(), Failure> {
    redis(store, "UNWATCH").await?;
    redis(store, &format!("WATCH {key}")).await?;
    let value = redis(store, &format!("GET {key}")).await?;

    let block = ["MULTI".to_string(), format!("SET {key} {} KEEPTTL", modify(value.as_bytes())), "EXEC".to_string()];
    assert_eq!(store.redis.pipeline(&block).await, ["+OK", "+QUEUED", "[+OK]"]);
    Ok(())
}

async fn cli(store: &Store, arguments: &[&str]) -> Result<(), Failure> {
    let output = store.cli(arguments).await;
    if output.code == Some(0) { Ok(()) } else { Err(Failure { is_refusal: output.code == Some(4), message: output.stderr }) }
}

fn rust<T>(result: Result<T, impl Into<Error>>) -> Result<(), Failure> {
    let Err(error) = result.map_err(Into::into) else { return Ok(()) };
    let is_refusal = matches!(&error, Error::Request(failure) if failure.kind == FailureKind::BadRequest);
    Err(Failure { is_refusal, message: error.to_string() })
}

fn http(response: Response) -> Result<(), Failure> {
    match response.status {
        201 | 204 => Ok(()),
        status => Err(Failure { is_refusal: matches!(status, 400 | 409), message: response.text() }),
    }
}

async fn redis(store: &mut Store, command: &str) -> Result<String, Failure> {
    let reply = store.redis.call(command).await;
    if !reply.starts_with('-') {
        return Ok(reply);
    }
    Err(Failure { is_refusal: reply.starts_with("-WRONGTYPE") || reply.starts_with("-ERR"), message: reply })
}
