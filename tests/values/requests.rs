//! Sends the requests of [`changes`](super::changes).

use super::Store;
use super::changes::TWO_HOURS;
use super::model::{Key, Meaning, edited, target};
use super::tables::{Interface, Variant};
use crate::harness::http::{JSON, Request};
use crate::resp_client::Redis;
use henge::message::{Expiry, FailureKind, KeyOperation, Mutation};
use henge::{Bytes, CausalContext, Error};
use serde_json::value::RawValue;
use std::time::{Duration, SystemTime};

const TTL: Duration = Duration::from_secs(TWO_HOURS * 60);
/// The tag that is sent for a value that does not exist.
const NO_ETAG: &str = "00000000000000000000000000000000";

#[derive(Debug)]
pub enum Outcome {
    Done,
    /// The request is invalid for the value, so sending it again would not help.
    Refused(String),
    Failed(String),
}

impl Outcome {
    fn error(is_refusal: bool, message: String) -> Outcome {
        if is_refusal { Outcome::Refused(message) } else { Outcome::Failed(message) }
    }
}

/// One change of one key.
pub struct Attempt<'a> {
    pub store: &'a Store,
    pub variant: &'a Variant,
    pub key: &'a str,
    pub before: &'a Key,
}

impl Attempt<'_> {
    pub async fn send(&self, redis: &mut Redis) -> Outcome {
        let mut words = Vec::new();
        for word in self.variant.words() {
            words.push(self.fill_in(word).await);
        }

        match Interface::of(self.variant.request) {
            Interface::Http => self.http(&words).await,
            Interface::CommandLine => self.command_line(words).await,
            Interface::Redis => self.redis(words, redis).await,
            Interface::Rust => match self.rust().await {
                Ok(()) => Outcome::Done,
                Err(Error::Request(failure)) => {
                    Outcome::error(matches!(failure.kind, FailureKind::BadRequest | FailureKind::TooLarge), failure.message)
                }
                Err(error) => Outcome::error(matches!(error, Error::ConditionFailed { .. }), error.to_string()),
            },
        }
    }

    async fn fill_in(&self, word: &str) -> String {
        let key = if word.starts_with('/') { escaped(self.key) } else { self.key.into() };
        let word = word.replace('#', &key).replace('@', &format!("{{{key}}}other"));
        let Some((start, rest)) = word.split_once('$') else { return word };
        let name = rest.trim_end_matches('"');
        let in_two_hours = SystemTime::UNIX_EPOCH.elapsed().expect("a valid clock") + TTL;

        let value = match name {
            "CONTEXT" => self.header("", "henge-context").await.expect("even a missing key has a context"),
            "ETAG" => self.etag().await,
            "EDITED" => edited(&self.before.text()),
            "TYPE" if !self.before.is_bytes() => JSON.1.into(),
            "TYPE" => self.before.kind().replace("bytes", ""),
            "LARGE" => "y".repeat(1_200_000),
            "SECONDS" => in_two_hours.as_secs().to_string(),
            "MILLISECONDS" => in_two_hours.as_millis().to_string(),
            "FILE" => self.store.file(&escaped(self.key), "new"),
            // A JSON path.
            _ => return word,
        };
        format!("{start}{value}{}", &rest[name.len()..])
    }

    async fn etag(&self) -> String {
        let is_of_path = self.variant.options.iter().any(|(_, meaning)| matches!(meaning, Meaning::IfPathMatches));
        let etag = self.header(if is_of_path { target(self.variant.steps) } else { "" }, "etag").await;
        etag.as_deref().unwrap_or(NO_ETAG).replace('"', "")
    }

    /// A header of the response to a read of a path.
    async fn header(&self, path: &str, name: &str) -> Option<String> {
        let key = escaped(self.key);
        let line = if path.is_empty() { format!("HEAD /kv/{key}") } else { format!("HEAD /doc/{key}/{path}") };
        self.store.http.send(Request::new(&line)).await.header(name).map(String::from)
    }

    async fn http(&self, words: &[String]) -> Outcome {
        let path = &words[1];
        let mut request = Request::new(&words[..2].join(" ")).headers(if path.starts_with("/kv/") { &[] } else { &[JSON] });
        let mut members = Vec::new();
        for (word, template) in words.iter().zip(self.variant.words()).skip(2) {
            let (name, value) = if template.contains('=') { word.split_once('=').expect("a value") } else { (word.as_str(), "") };
            match template.as_bytes()[0] {
                b'?' => request = request.parameter(&name[1..], value),
                b'.' => members.push(format!("\"{}\":{value}", &name[1..])),
                b'A'..=b'Z' if value.is_empty() => {}
                b'A'..=b'Z' => request = request.header(name, value),
                _ => request = request.body(word.as_str()),
            }
        }

        if !words[1].starts_with("/kv/") && !words[1].starts_with("/doc/") {
            let list = if path == "/transact" { "operations" } else { "entries" };
            members.push(format!("\"key\":\"{}\"", self.key));
            request = request.body(format!("{{\"{list}\":[{{{}}}]}}", members.join(",")));
        } else if !members.is_empty() {
            request = request.body(format!("{{{}}}", members.join(",")));
        }

        let response = self.store.http.send(request).await;
        let of_entry = if path.starts_with("/batch/") { response.json()["results"][0]["status"].as_u64() } else { None };
        match of_entry.unwrap_or(response.status.into()) {
            200 | 201 | 204 => Outcome::Done,
            status => Outcome::error(matches!(status, 400 | 404 | 409 | 412), response.text()),
        }
    }

    async fn command_line(&self, mut words: Vec<String>) -> Outcome {
        // The options must come before any `--`.
        words[2..].rotate_right(self.variant.options.len());
        let output = self.store.cli(&Vec::from_iter(words[1..].iter().map(String::as_str))).await;
        if output.code == Some(0) {
            Outcome::Done
        } else {
            Outcome::error(matches!(output.code, Some(1 | 2 | 4 | 7)), output.stderr)
        }
    }

    async fn redis(&self, mut words: Vec<String>, redis: &mut Redis) -> Outcome {
        let wrapper = if self.variant.options.is_empty() { None } else { words.pop() };
        let mut commands = Vec::from_iter(words.join(" ").split("; ").map(String::from));
        let change = commands.pop().expect("a command");

        let key = self.key;
        match wrapper.as_deref() {
            None => commands.push(change),
            Some("MULTI") => commands.extend(["MULTI".into(), change, "EXEC".into()]),
            Some("WATCH") => commands.extend([format!("WATCH {key}"), "MULTI".into(), change, "EXEC".into()]),
            Some(_) => commands.push(format!("EVAL return(redis.pcall(unpack(ARGV))) 2 {key} {{{key}}}other {change}")),
        }

        let replies = redis.pipeline(&commands).await;
        let is_error = |reply: &&str| reply.strip_prefix('-').is_some_and(|rest| rest.starts_with(char::is_uppercase));
        match replies.iter().map(|reply| reply.trim_start_matches('[')).find(is_error) {
            None => Outcome::Done,
            Some(error) => Outcome::error(error.starts_with("-WRONGTYPE") || error.starts_with("-ERR"), error.into()),
        }
    }

    async fn rust(&self) -> Result<(), Error> {
        let (db, key) = (&self.store.db, self.key);
        let has = |option: &str| self.variant.words().any(|word| word == option);
        let owned_key = || Bytes::from(key.to_string());
        let transact = async |mutation| db.transact([KeyOperation::new(owned_key()).then(mutation)]).await.map(drop);

        let edit = |value: &[u8]| edited(&String::from_utf8_lossy(value));
        let edit_json = |value: &RawValue| RawValue::from_string(edited(value.get())).expect("JSON");
        let is_bytes = self.before.is_bytes();
        let in_two_hours = Expiry::After(TTL.as_millis() as u64);
        let expiry = [("ttl()", in_two_hours), ("persist()", Expiry::Never)].into_iter().find(|(option, _)| has(option));
        let expiry = expiry.map_or(Expiry::Keep, |(_, expiry)| expiry);

        // The builders have these methods, but no common trait.
        macro_rules! with_expiry {
            ($builder:expr) => {
                match expiry {
                    Expiry::Keep => $builder,
                    Expiry::Never => $builder.persist(),
                    _ => $builder.ttl(TTL),
                }
            };
        }
        macro_rules! send_with_condition {
            ($builder:expr) => {{
                let builder = $builder;
                match self.variant.words().last() {
                    Some("context()") => builder.context(&self.context().await).await,
                    Some("if_match()") => builder.if_match(self.etag().await.parse().expect("an ETag")).await.map(drop),
                    Some("if_absent()") => builder.if_absent().await.map(drop),
                    _ => builder.await,
                }
            }};
        }

        match self.variant.request {
            "Db::put" => send_with_condition!(with_expiry!(db.put(key, "new"))),
            "Db::patch" => send_with_condition!(with_expiry!(db.patch(key, "n", &20))),
            "Db::delete" => send_with_condition!(db.delete(key)),
            "Db::increment" => with_expiry!(db.increment(key, 5)).await,
            "Db::update" if is_bytes => with_expiry!(db.update(key, |values| edit(&values[0]))).await.map(drop),
            "Db::update" => with_expiry!(db.update_json(key, |values: Vec<Box<RawValue>>| edit_json(&values[0]))).await.map(drop),
            "Db::compare_and_swap" if is_bytes => {
                with_expiry!(db.compare_and_swap(key, |value| Some(edit(&value?)))).await.map(drop)
            }
            "Db::compare_and_swap" => {
                with_expiry!(db.compare_and_swap_json(key, |value: Option<Box<RawValue>>| Some(edit_json(&value?)))).await.map(drop)
            }
            "Client::increment" => Ok(db.client().increment(owned_key(), "n", 5).await.map(drop)?),
            "Client::elements" => Ok(db.client().elements(owned_key(), "", vec!["new".into()], Vec::new()).await.map(drop)?),
            "Mutation::Add" => transact(Mutation::Add(5)).await,
            "Mutation::AddToField" => transact(Mutation::AddToField("n".into(), 5)).await,
            "Mutation::Append" => transact(Mutation::Append("!".into())).await,
            "Mutation::Merge" => transact(Mutation::Merge(r#"{"n":20,"name":null,"rank":1}"#.into(), expiry)).await,
            "Mutation::Elements" => transact(Mutation::Elements(String::new(), vec!["new".into()], Vec::new(), expiry)).await,
            "Mutation::Expire" => transact(Mutation::Expire(in_two_hours)).await,
            other => panic!("no code for {other}"),
        }
    }

    async fn context(&self) -> CausalContext {
        let text = self.header("", "henge-context").await.expect("a context");
        CausalContext::from_bytes(henge::unstable::vclock::SignedContext::from_text(&text).expect("a valid context"))
    }
}

/// The key of an S3 object has a slash.
pub fn escaped(key: &str) -> String {
    key.replace('/', "%2F")
}
