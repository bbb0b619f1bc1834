//! The ways to write a value.

use super::Store;
use henge::message::Update;
use serde_json::Value as Json;

#[derive(Clone, Copy, Debug)]
pub enum Source {
    Cli,
    Rust,
    Http,
    JsonLines,
    Csv,
    Restore,
    Redis,
}

impl Source {
    /// Gives keys with this prefix a value, in the notation of [`Store::value`].
    pub async fn write(self, store: &mut Store, prefix: &str, keys: &[String], value: &str) {
        let (kind, text) = value.split_once(' ').expect("a type and contents");
        let file = store.cluster.folder.path().join(prefix).display().to_string();

        match self {
            Source::Cli => {
                for key in keys {
                    match kind {
                        "json" => store.run(&["put", key, text]).await,
                        "bytes" => store.run(&["put", key, text, "--raw"]).await,
                        _ => store.run(&["incr", key, text]).await,
                    };
                }
            }
            Source::Rust => write_from_rust(store, keys, kind, text).await,
            Source::Http => {
                let headers: &[_] = match kind {
                    "json" => &[("Content-Type", "application/json")],
                    "bytes" => &[],
                    _ => &[("Content-Type", kind)],
                };
                for key in keys {
                    store.http.request("PUT", &format!("/kv/{key}"), headers, Some(text.as_bytes())).await.ok();
                }
            }
            Source::JsonLines => {
                let lines = String::from_iter(keys.iter().map(|key| format!("{{\"key\":\"{key}\",\"value\":{text}}}\n")));
                std::fs::write(&file, lines).expect("a file can be written");
                store.run(&["load", &file, "--format", "jsonl"]).await;
            }
            Source::Csv => {
                let rows = String::from_iter(keys.iter().map(|key| format!("{key},10,ada\n")));
                std::fs::write(&file, format!("id,n,name\n{rows}")).expect("a file can be written");
                store.run(&["load", &file, "--format", "csv", "--key", "id"]).await;
                for key in keys {
                    store.db.delete(key).path("id").await.expect("a delete");
                }
            }
            Source::Restore => {
                write_from_rust(store, keys, kind, text).await;
                store.run(&["backup", &file, "--prefix", prefix]).await;
                for key in keys {
                    store.db.delete(key).await.expect("a delete");
                }
                store.run(&["restore", &file]).await;
            }
            Source::Redis => {
                for key in keys {
                    let command = match kind {
                        "bytes" => format!("SET {key} {text}"),
                        "counter" => format!("INCRBY {key} {text}"),
                        "set" => format!("SADD {key} {text}"),
                        _ => format!("HSET {key} n 10 name ada"),
                    };
                    store.redis.call(&command).await;
                }
            }
        }
    }
}

async fn write_from_rust(store: &Store, keys: &[String], kind: &str, text: &str) {
    let db = &store.db;
    for key in keys {
        match kind {
            "json" => db.put_json(key, &serde_json::from_str::<Json>(text).expect("JSON")).await.expect("a put"),
            "bytes" => db.put(key, text).await.expect("a put"),
            "counter" => db.increment(key, text.parse().expect("an integer")).await.expect("an increment"),
            _ => {
                let add = Update::elements(key.clone().into(), "", vec![text.to_string().into()], Vec::new());
                db.client().update(add).await.expect("an addition");
            }
        }
    }
}
