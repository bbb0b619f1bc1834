//! Values that one frontend writes and another changes.

mod changes;
mod cross;
mod increments;
mod minority;
mod model;
mod observe;
mod parts;
mod races;
mod requests;
mod sessions;
mod sources;
mod tables;
mod wholes;

use crate::harness::http::Endpoint;
use crate::harness::process::CommandOutput;
use crate::harness::values::found;
use crate::harness::{Cluster, Frontend, get, henge};
use crate::resp_client::Redis;
use henge::Db;
use henge::message::{Found, Get, Quorum, Value};

/// A cluster with a client of each frontend. They use different peers.
struct Store {
    cluster: Cluster,
    db: Db,
    http: Endpoint,
    redis: Redis,
}

impl Store {
    async fn start(name: &str) -> Store {
        let frontends = [Frontend::Resp, Frontend::Http, Frontend::S3];
        let cluster = Cluster::new(name, 3).serving(&frontends).flags(&["--sync", "never"]).form().await;
        let db = Db::from(cluster.client().await);
        let http = cluster.peers[1].http();
        let redis = Redis::connect(cluster.peers[2].resp()).await;
        Store { cluster, db, http, redis }
    }

    async fn cli(&self, arguments: &[&str]) -> CommandOutput {
        henge(&[&["--peer", &self.cluster.peers[0].address], arguments].concat()).await
    }

    /// Runs a command that must succeed, and returns its output.
    async fn run(&self, arguments: &[&str]) -> String {
        let output = self.cli(arguments).await;
        assert_eq!(output.code, Some(0), "{arguments:?}: {output:?}");
        output.stdout
    }

    /// Writes a file, and returns its path.
    fn file(&self, name: &str, contents: &str) -> String {
        let path = self.cluster.folder.path().join(name);
        std::fs::write(&path, contents).expect("a file can be written");
        path.display().to_string()
    }

    /// Reads all replicas of a key that must exist.
    async fn read(&self, key: &str) -> Found {
        found(self.db.client().get(Get { r: Quorum::All, ..get(key) }).await)
    }

    /// The type and contents of a key, such as `json 10`.
    async fn value(&self, key: &str) -> String {
        describe(&self.read(key).await)
    }

    /// The key's TTL in seconds; -1 if it has none.
    async fn ttl(&mut self, key: &str) -> i64 {
        self.redis.call(&format!("TTL {key}")).await[1..].parse().expect("an integer")
    }
}

fn describe(found: &Found) -> String {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    match &found.value {
        Some(Value::Json(json)) if found.conflicts.is_empty() => format!("json {}", text(json)),
        Some(Value::Bytes(bytes)) => format!("bytes {}", text(bytes)),
        Some(Value::Typed(typed)) => format!("{} {}", typed.content_type(), text(&typed.bytes())),
        Some(Value::Counter(digits)) => format!("counter {}", text(digits)),
        Some(Value::Set(members)) => format!("set {}", Vec::from_iter(members.iter().map(|member| text(&member))).join(",")),
        _ => format!("siblings {:?}", found.conflicts),
    }
}
