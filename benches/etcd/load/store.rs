//! Compare-and-swap and linearizable reads in each store's HTTP API. Each takes one request.

use crate::Result;
use crate::http::Connection;
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;

/// An ETag in henge, a modification revision in etcd; `None` for an absent key.
pub type Version = Option<String>;

#[derive(Clone, Copy, clap::ValueEnum)]
pub enum Store {
    Henge,
    Etcd,
}

pub struct Swap<'a> {
    pub key: &'a str,
    pub expected: &'a Version,
    pub value: &'a str,
    /// Whether a conflict must report the current version. That is extra work for etcd.
    pub wants_version: bool,
}

pub enum Outcome {
    Swapped(Version),
    Conflict(Version),
    Unknown,
    Refused,
}

impl Store {
    pub async fn swap(self, connection: &mut Connection, swap: Swap<'_>) -> Result<Outcome> {
        match self {
            Store::Henge => swap_in_henge(connection, swap).await,
            Store::Etcd => swap_in_etcd(connection, swap).await,
        }
    }

    /// Returns `None` if the store is unavailable.
    pub async fn read(self, connection: &mut Connection, key: &str) -> Result<Option<(Version, Vec<u8>)>> {
        let response = match self {
            Store::Henge => connection.request(&format!("GET /kv/{key}?linearizable"), "", "").await?,
            Store::Etcd => connection.request("POST /v3/kv/range", "", &format!(r#"{{"key":"{}"}}"#, BASE64.encode(key))).await?,
        };
        match (self, response.status) {
            (Store::Henge, 200) => Ok(Some((response.etag, response.body))),
            (Store::Henge, 404) => Ok(Some((None, Vec::new()))),
            (Store::Etcd, 200) => {
                let json: serde_json::Value = serde_json::from_slice(&response.body)?;
                let entry = &json["kvs"][0];
                Ok(Some((revision(&entry["mod_revision"]), BASE64.decode(entry["value"].as_str().unwrap_or_default())?)))
            }
            (_, 429 | 503 | 504) => Ok(None),
            _ => response.unexpected(),
        }
    }
}

async fn swap_in_henge(connection: &mut Connection, swap: Swap<'_>) -> Result<Outcome> {
    let condition = swap.expected.as_ref().map_or_else(|| "If-None-Match: *\r\n".to_string(), |tag| format!("If-Match: {tag}\r\n"));
    let response = connection.request(&format!("PUT /kv/{}", swap.key), &condition, swap.value).await?;
    match response.status {
        200..300 => Ok(Outcome::Swapped(response.etag)),
        412 => Ok(Outcome::Conflict(response.etag)),
        503 => Ok(Outcome::Refused),
        504 => Ok(Outcome::Unknown),
        _ => response.unexpected(),
    }
}

async fn swap_in_etcd(connection: &mut Connection, swap: Swap<'_>) -> Result<Outcome> {
    let (key, value, expected) = (BASE64.encode(swap.key), BASE64.encode(swap.value), swap.expected.as_deref().unwrap_or("0"));
    let compare = format!(r#"{{"key":"{key}","target":"MOD","mod_revision":"{expected}"}}"#);
    let put = format!(r#"{{"request_put":{{"key":"{key}","value":"{value}"}}}}"#);
    let read =
        if swap.wants_version { format!(r#"{{"request_range":{{"key":"{key}","keys_only":true}}}}"#) } else { String::new() };
    let body = format!(r#"{{"compare":[{compare}],"success":[{put}],"failure":[{read}]}}"#);
    let response = connection.request("POST /v3/kv/txn", "", &body).await?;
    match response.status {
        200 => {
            let json: serde_json::Value = serde_json::from_slice(&response.body)?;
            Ok(match json["succeeded"].as_bool() {
                Some(true) => Outcome::Swapped(revision(&json["header"]["revision"])),
                _ => Outcome::Conflict(revision(&json["responses"][0]["response_range"]["kvs"][0]["mod_revision"])),
            })
        }
        429 => Ok(Outcome::Refused),
        500.. => Ok(Outcome::Unknown),
        _ => response.unexpected(),
    }
}

fn revision(field: &serde_json::Value) -> Version {
    field.as_str().map(String::from)
}
