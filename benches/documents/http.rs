//! The features over one kept HTTP connection.

use crate::{Feature, Interface, Result, Target};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

pub struct Http(BufReader<TcpStream>);

#[derive(Deserialize)]
struct KeysPage {
    entries: Vec<IgnoredAny>,
    next: Option<String>,
}

#[derive(Deserialize)]
struct FeedPage {
    events: Vec<IgnoredAny>,
    cursor: String,
    as_of: Option<IgnoredAny>,
}

impl Http {
    pub fn connect(address: &str) -> Result<Http> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        Ok(Http(BufReader::with_capacity(64 << 10, stream)))
    }

    /// The body of a successful response.
    fn call(&mut self, method: &str, url: &str, body: &str) -> Result<Vec<u8>> {
        let headers = format!("Host: localhost\r\nContent-Type: application/json\r\nContent-Length: {}", body.len());
        self.0.get_mut().write_all(format!("{method} {url} HTTP/1.1\r\n{headers}\r\n\r\n{body}").as_bytes())?;

        let mut lines = self.0.by_ref().lines();
        let status = lines.next().ok_or("the peer closed the connection")??;
        let mut length = 0;
        for line in lines {
            match line?.split_once(": ") {
                Some(("content-length", value)) => length = value.parse()?,
                Some(_) => {}
                None => break,
            }
        }

        let mut body = vec![0; length];
        self.0.read_exact(&mut body)?;
        if status.starts_with("HTTP/1.1 2") { Ok(body) } else { Err(format!("{status}: {}", body.escape_ascii()).into()) }
    }

    fn scan(&mut self, url: String) -> Result<usize> {
        let mut count = 0;
        let mut next = Some(url);
        while let Some(url) = next {
            let page: KeysPage = serde_json::from_slice(&self.call("GET", &url, "")?)?;
            count += page.entries.len();
            next = page.next;
        }
        Ok(count)
    }

    fn list_feed(&mut self, prefix: &str) -> Result<usize> {
        let mut count = 0;
        let mut cursor = None;
        loop {
            let request = json!({"prefix": prefix, "cursor": cursor}).to_string();
            let page: FeedPage = serde_json::from_slice(&self.call("POST", "/changes", &request)?)?;
            count += page.events.len();
            if page.as_of.is_some() {
                return Ok(count);
            }
            cursor = Some(page.cursor);
        }
    }
}

impl Interface for Http {
    const NAME: &str = "HTTP";

    async fn run(&mut self, feature: Feature, Target { prefix, key, json }: &Target<'_>) -> Result<usize> {
        let url = |rest: &str| format!("/doc/{key}{rest}");
        match feature {
            Feature::Scan => return self.scan(format!("/keys?prefix={prefix}&values")),
            Feature::Query => return self.scan(format!("/keys?prefix={prefix}&values&where=group%3D3")),
            Feature::Feed => return self.list_feed(prefix),
            Feature::Get => self.call("GET", &url(""), ""),
            Feature::GetField => self.call("GET", &url("/status"), ""),
            Feature::Put => self.call("PUT", &url(""), json),
            Feature::Patch => self.call("PATCH", &url(""), r#"{"owner":"ada"}"#),
            Feature::Update => self.call("PATCH", &url("?if=status%3D%22open%22&return"), r#"{"owner":"bob"}"#),
            Feature::Append => self.call("POST", &url("/notes"), r#"{"append":["seen"]}"#),
            Feature::Increment => self.call("POST", &url("/views"), r#"{"increment":1}"#),
            Feature::Transact => {
                let operations = json!([{"key": key, "merge": {"owner": "eve"}}, {"key": key, "merge": {"seen": true}}]);
                self.call("POST", "/transact", &json!({"operations": operations}).to_string())
            }
            Feature::Delete => self.call("DELETE", &url(""), ""),
        }?;
        Ok(0)
    }
}
