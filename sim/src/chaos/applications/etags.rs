//! Optimistic updates over HTTP: a plain GET, and then a PUT or PATCH with `If-Match`.

use super::client::Client;
use super::http::LINEARIZABLE;
use super::outcome::Failure;
use super::updates::{Change, History, Read, Update, Version};
use super::{Application, Shared, Task};
use crate::http_message::Response;
use serde_json::{Value, json};

const INITIAL: Version = Version { amount: 0, update: 0 };
/// The share of steps that only read.
const READ_SHARE: f64 = 0.2;

/// Counters at several URLs of one key. Each is the object `{"version": VERSION}`.
pub(super) struct ETags {
    root: String,
    /// Paths below the root.
    cells: &'static [&'static str],
    content_type: &'static str,
    initial: Value,
    history: Shared<History>,
}

impl ETags {
    pub fn value(key: &str) -> ETags {
        let root = format!("/kv/{key}");
        ETags { root, cells: &[""], content_type: "text/plain", initial: body(INITIAL), history: Shared::default() }
    }

    /// Members have their own ETags, while the elements of an array share one.
    pub fn document(key: &str) -> ETags {
        let initial = json!({ "a": body(INITIAL), "b": { "c": body(INITIAL) }, "items": [body(INITIAL), body(INITIAL)] });
        let cells = &["/a", "/b/c", "/items/0", "/items/1"];
        ETags { root: format!("/doc/{key}"), cells, content_type: "application/json", initial, history: Shared::default() }
    }

    async fn update(&self, client: &mut Client, cell: usize) -> Result<(), Failure> {
        let target = format!("{}{}", self.root, self.cells[cell]);
        let found = client.get(&target).await?;
        let change = Change::new(cell, version(&found)?, 1, client.unique());
        let etag = found.header("etag").ok_or_else(|| Failure::unexpected(&found))?;
        let method = if self.root.starts_with("/doc/") && client.rng.chance(0.5) { "PATCH" } else { "PUT" };
        let headers = [("If-Match", etag), ("Content-Type", self.content_type)];
        let start = client.start();
        let response = client.request(method, &target, &headers, &body(change.written).to_string()).await;
        let result = response.and_then(|response| match response.status {
            204 => Ok(true),
            412 => Ok(false),
            409 if method == "PATCH" => Ok(false),
            _ => Err(response.failure()),
        });
        self.history.lock().updates.push(Update { changes: vec![change], call: client.end_write(start, &result) });
        result.map(drop)
    }

    async fn read(&self, client: &mut Client, cell: usize) -> Result<Version, Failure> {
        let sent = client.start().time;
        let found = version(&client.get(&format!("{}{}{LINEARIZABLE}", self.root, self.cells[cell])).await?)?;
        self.history.lock().reads.push(Read { peer: client.peer, sent, versions: [(cell, found)].into() });
        Ok(found)
    }
}

fn body(version: Version) -> Value {
    json!({ "version": format!("{version:?}") })
}

fn version(response: &Response) -> Result<Version, Failure> {
    let body: Value = serde_json::from_slice(&response.body).map_err(|_| Failure::unexpected(response))?;
    Version::parse(body["version"].as_str().ok_or_else(|| Failure::unexpected(response))?)
}

impl Application for ETags {
    fn prepare<'a>(&'a self, client: &'a mut Client) -> Task<'a, ()> {
        Box::pin(async move {
            let headers = [("If-None-Match", "*"), ("Content-Type", self.content_type)];
            let response = client.request("PUT", &self.root, &headers, &self.initial.to_string()).await?;
            if response.status == 201 { Ok(()) } else { Err(response.failure()) }
        })
    }

    fn step<'a>(&'a self, client: &'a mut Client) -> Task<'a, ()> {
        Box::pin(async move {
            let cell = client.rng.below(self.cells.len() as u64) as usize;
            if client.rng.chance(READ_SHARE) { self.read(client, cell).await.map(drop) } else { self.update(client, cell).await }
        })
    }

    fn check<'a>(&'a self, client: &'a mut Client) -> Task<'a, Vec<String>> {
        Box::pin(async move {
            let mut last = Vec::new();
            for cell in 0..self.cells.len() {
                last.push(self.read(client, cell).await?);
            }
            Ok(self.history.lock().check(INITIAL, &last))
        })
    }

    fn history(&self) -> String {
        self.history.lock().to_text()
    }
}
