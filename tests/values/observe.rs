//! Reads what a key holds, in the terms of the [`model`](super::model).

use super::model::{Key, MEMBER, Minutes, NEVER, Part, child};
use super::requests::escaped;
use super::{Store, describe};
use crate::harness::http::Request;
use crate::harness::{get, until};
use henge::client::Read;
use henge::message::{FailureKind, Found, Get, Quorum, Value};
use serde::de::IgnoredAny;
use std::collections::BTreeMap;
use std::time::SystemTime;

/// What a read of all replicas finds at a path.
enum Seen {
    Nothing,
    Small(Box<Found>),
    /// The native protocol does not return these whole.
    Large,
}

impl Store {
    /// Reads each part of a key, since a read of the whole shows neither their types nor their expiries.
    pub async fn parts(&self, key: &str) -> Key {
        let mut parts = BTreeMap::new();
        let mut unread = vec![(String::new(), false)];
        while let Some((path, is_member)) = unread.pop() {
            let found = match self.look_at(key, &path).await {
                Seen::Nothing => continue,
                Seen::Small(found) => found,
                Seen::Large => return Key([(path, self.large_object(key).await)].into()),
            };

            let names: Vec<String> = match &found.value {
                Some(Value::Set(members)) => members.iter().map(|member| String::from_utf8_lossy(&member).into_owned()).collect(),
                Some(Value::Json(json)) if found.conflicts.is_empty() => {
                    serde_json::from_slice::<BTreeMap<String, IgnoredAny>>(json).unwrap_or_default().into_keys().collect()
                }
                _ => Vec::new(),
            };
            unread.extend(names.iter().map(|name| (child(&path, name), matches!(found.value, Some(Value::Set(_))))));

            if names.is_empty() {
                let now = SystemTime::UNIX_EPOCH.elapsed().expect("a valid clock").as_secs();
                let ttl = if found.expiry_ms == 0 { NEVER } else { rounded((found.expiry_ms / 1_000).saturating_sub(now)) };
                parts.insert(path, Part { value: if is_member { MEMBER.into() } else { describe(&found) }, ttl });
            }
        }
        Key(parts)
    }

    /// Identifies the versions of a key, once all replicas have them. A write with W = 1 may rely on any replica.
    pub async fn settled_versions(&self, key: &str) -> String {
        until(&format!("equal replicas of {key}"), async || match self.look_at(key, "").await {
            Seen::Nothing => Some(String::new()),
            Seen::Small(found) => (found.agreed == found.answered).then(|| format!("{:?}", found.dots)),
            Seen::Large => Some(self.http.send(head(key)).await.etag().to_string()),
        })
        .await
    }

    async fn look_at(&self, key: &str, path: &str) -> Seen {
        match self.db.client().get(Get { r: Quorum::All, path: path.into(), wants_context: false, ..get(key) }).await {
            Ok(Read::Found(found)) => Seen::Small(Box::new(found)),
            Ok(_) => Seen::Nothing,
            Err(failure) if failure.kind == FailureKind::TooLarge => Seen::Large,
            Err(failure) => panic!("`{path}` of {key}: {failure:?}"),
        }
    }

    async fn large_object(&self, key: &str) -> Part {
        let response = self.http.send(head(key)).await;
        let ttl = response.header("henge-ttl").map_or(NEVER, |seconds| rounded(seconds.parse().expect("a number")));
        let length = response.header("content-length").filter(|_| response.status == 200);
        Part { value: format!("large {}", length.unwrap_or("with siblings")), ttl }
    }
}

fn head(key: &str) -> Request {
    Request::new(&format!("HEAD /kv/{}?r=all", escaped(key)))
}

fn rounded(seconds: u64) -> Minutes {
    (seconds + 900) / 1_800 * 30
}
