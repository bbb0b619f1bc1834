//! The values that are changed, and the ways to write them.

use super::Store;
use super::model::{Key, MEMBER, Minutes, NEVER, Parts};
use crate::harness::http::Request;
use crate::harness::s3::S3;
use crate::harness::{bytes, put};
use crate::resp_client::Redis;
use henge::Bytes;
use henge::message::{Body, Put, Update};

pub const BUCKET: &str = "bucket";

/// `henge put` and `henge incr` are not here, because each key would cost a process. They are among the changes, which shows that
/// they store the same values.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Source {
    Rust,
    Http,
    Redis,
    S3,
    JsonLines,
    Csv,
    Restore,
}

const DOCUMENT: Parts = &[("n", "json 10"), ("name", r#"json "ada""#)];
const HASH: Parts = &[("n", r#"json "10""#), ("name", r#"json "ada""#)];
/// A document with counters and a set.
pub const PROFILE: Parts =
    &[("n", "counter 10"), ("name", r#"json "ada""#), ("tags.name", MEMBER), ("tags.x", MEMBER), ("visits", "counter 3")];

/// Each value, and the sources that can write it.
pub const VALUES: [(Parts, &[Source]); 15] = [
    (&[], &[Source::Rust]),
    (&[("", "json 10")], &[Source::Rust, Source::Http, Source::JsonLines, Source::Restore]),
    (&[("", "json 10.5")], &[Source::Rust]),
    (&[("", r#"json "v10""#)], &[Source::Http, Source::JsonLines]),
    (&[("", "bytes 10")], &[Source::Rust, Source::Redis, Source::Restore]),
    (&[("", "text/plain 10")], &[Source::Http]),
    (&[("", r#"bytes {"n":10}"#)], &[Source::Http, Source::Redis]),
    (&[("", r#"application/json {"n":10}"#)], &[Source::S3]),
    (&[("", "large 1100000")], &[Source::Http]),
    (&[("", "counter 10")], &[Source::Rust, Source::Redis, Source::Restore]),
    (&[("name", MEMBER), ("x", MEMBER)], &[Source::Rust, Source::Redis, Source::Restore]),
    (&[("n", "json 10E-0"), ("name", "json 1E-0")], &[Source::Redis]),
    (DOCUMENT, &[Source::Rust, Source::Http, Source::JsonLines, Source::Restore]),
    (HASH, &[Source::Redis, Source::Csv]),
    (PROFILE, &[Source::Rust, Source::Restore]),
];

/// The expiry that a key has before its change.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Life {
    Permanent,
    Hour,
    /// An hour, but the field `n` ends after half of that.
    Mixed,
}

const HOUR: Minutes = 60;

impl Life {
    /// Those that a value can have, from the fewest expiries to the most.
    pub fn all_of(value: Parts) -> &'static [Life] {
        match value {
            [] => &[Life::Permanent],
            _ if [DOCUMENT, HASH, PROFILE].contains(&value) => &[Life::Permanent, Life::Hour, Life::Mixed],
            _ => &[Life::Permanent, Life::Hour],
        }
    }

    pub fn given_to(self, value: Parts) -> Key {
        let mut key = Key::of(value, if self == Life::Permanent { NEVER } else { HOUR });
        if self == Life::Mixed {
            key.0.get_mut("n").expect("the field").ttl = HOUR / 2;
        }
        key
    }
}

/// Keys that get the same value.
pub struct Batch<'a> {
    pub store: &'a Store,
    /// No other key begins with this.
    pub prefix: &'a str,
    pub keys: &'a [String],
    pub value: Parts,
    pub life: Life,
}

impl Batch<'_> {
    /// Some sources write the TTL with the value. The others leave it to EXPIRE, which stores it in another form.
    pub async fn write(&self, source: Source, redis: &mut Redis, s3: &S3) {
        let Batch { store, prefix, keys, .. } = *self;
        let value = Key::of(self.value, NEVER);
        let text = value.text();
        let file = prefix.replace('/', "-");
        let for_each_key = |command: &str| Vec::from_iter(keys.iter().map(|key| command.replace('#', key)));

        match source {
            Source::Rust => self.write_from_rust().await,
            Source::Http => {
                let (headers, body) = match value.kind() {
                    "large" => (vec![], "z".repeat(text.parse().expect("a length"))),
                    "bytes" => (vec![], text),
                    "json" | "" => (vec![("Content-Type", "application/json")], text),
                    content_type => (vec![("Content-Type", content_type)], text),
                };
                let query = if self.life == Life::Permanent { "" } else { "?ttl=3600" };
                for key in keys {
                    store.http.request("PUT", &format!("/kv/{key}{query}"), &headers, Some(body.as_bytes())).await.ok();
                }
            }
            Source::Redis => {
                let command = match value.kind() {
                    "bytes" => format!("SET # {text}"),
                    "counter" => format!("INCRBY # {text}"),
                    _ if value.is_set() => "SADD # name x".into(),
                    _ if value.fits_sorted_set() => "ZADD # 10 n 1 name".into(),
                    _ => "HSET # n 10 name ada".into(),
                };
                redis.pipeline(&for_each_key(&command)).await;
            }
            Source::S3 => {
                for key in keys {
                    s3.send(Request::new(&format!("PUT /{key}")).header("Content-Type", value.kind()).body(text.as_str())).ok();
                    // The client blocks.
                    tokio::task::yield_now().await;
                }
            }
            Source::JsonLines => {
                let lines = for_each_key(&format!("{{\"key\":\"#\",\"value\":{text}}}\n")).concat();
                store.run(&["load", &store.file(&file, &lines), "--format", "jsonl"]).await;
            }
            Source::Csv => {
                let rows = format!("id,n,name\n{}", for_each_key("#,10,ada\n").concat());
                store.run(&["load", &store.file(&file, &rows), "--format", "csv", "--key", "id"]).await;
                redis.pipeline(&for_each_key("HDEL # id")).await;
            }
            Source::Restore => {
                let file = store.cluster.folder.path().join(file).display().to_string();
                self.write_from_rust().await;
                store.run(&["backup", &file, "--prefix", prefix]).await;
                redis.pipeline(&for_each_key("DEL #")).await;
                store.run(&["restore", &file]).await;
            }
        }

        if self.life != Life::Permanent && !matches!(source, Source::Rust | Source::Http | Source::Restore) {
            redis.pipeline(&for_each_key("EXPIRE # 3600")).await;
        }
        self.shorten_field().await;
    }

    pub async fn write_from_rust(&self) {
        let client = self.store.db.client();
        let ttl_ms = if self.life == Life::Permanent { 0 } else { HOUR * 60_000 };
        let mut plain = Key::of(self.value, NEVER);
        plain.0.retain(|_, part| part.value != MEMBER && !part.value.starts_with("counter"));
        let body = if plain.is_bytes() { bytes(plain.text().as_bytes()) } else { Body::Json(plain.text().into()) };

        for key in self.keys {
            if plain.exists() {
                client.put(Put { ttl_ms, ..put(key, body.clone()) }).await.expect("a put");
            }
            for &(path, value) in self.value {
                let key = Bytes::from(key.clone());
                let update = match value.strip_prefix("counter ") {
                    Some(count) => Update::increment(key, path, count.parse().expect("an integer")),
                    None if value == MEMBER => {
                        let (set, member) = path.rsplit_once('.').unwrap_or(("", path));
                        Update::elements(key, set, vec![member.into()], Vec::new())
                    }
                    None => continue,
                };
                client.update(Update { ttl_ms, ..update }).await.expect("an update");
            }
        }
    }

    /// Gives the field `n` its own TTL, if the life is mixed.
    pub async fn shorten_field(&self) {
        for key in self.keys.iter().filter(|_| self.life == Life::Mixed) {
            let update = Update { ttl_ms: HOUR / 2 * 60_000, ..Update::increment(key.clone().into(), "n", 0) };
            self.store.db.client().update(update).await.expect("an increment");
        }
    }
}
