//! HTTP/1.1 requests on a persistent connection.

use super::client::{Client, Parsed, Protocol};
use super::outcome::Failure;
use std::collections::BTreeMap;

/// The query of a linearizable read.
pub(super) const LINEARIZABLE: &str = "?linearizable";
const HEADERS_MAX: usize = 32;

#[derive(Debug)]
pub(super) struct Response {
    pub status: u16,
    /// By lowercase name.
    headers: BTreeMap<String, String>,
    pub body: String,
}

impl Response {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(String::as_str)
    }

    /// The meaning of a status that the caller has no use for.
    pub fn failure(&self) -> Failure {
        Failure::of_http(self.status, &self.body)
    }
}

impl Client {
    /// Requires status 200.
    pub async fn get(&mut self, target: &str) -> Result<Response, Failure> {
        let start = self.start();
        let response = self.request("GET", target, &[], "").await;
        let may_be_stale = !target.ends_with(LINEARIZABLE) && !self.is_calm_since(start);
        self.end_read(response.and_then(|response| match response.status {
            200 => Ok(response),
            // An owner that has missed a write can hold the versions before and after it as siblings.
            300 if may_be_stale => Err(Failure::NotDone(response.body)),
            _ => Err(response.failure()),
        }))
    }

    pub async fn request(&mut self, method: &str, target: &str, headers: &[(&str, &str)], body: &str) -> Result<Response, Failure> {
        let headers: String = headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        let request =
            format!("{method} {target} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n{headers}\r\n{body}", body.len());
        Ok(self.exchange(Protocol::Http, request.as_bytes(), 1, parse).await?.remove(0))
    }
}

pub(super) fn parse(input: &[u8]) -> Parsed<Response> {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut head = httparse::Response::new(&mut headers);
    let httparse::Status::Complete(start) = head.parse(input).map_err(Failure::unexpected)? else { return Ok(None) };
    let entry =
        |header: &httparse::Header<'_>| (header.name.to_ascii_lowercase(), String::from_utf8_lossy(header.value).into_owned());
    let headers: BTreeMap<String, String> = head.headers.iter().map(entry).collect();
    let status = head.code.unwrap_or_default();
    let length: usize = match headers.get("content-length") {
        Some(length) => length.parse().map_err(Failure::unexpected)?,
        None if status == 204 => 0,
        None => return Err(Failure::Unexpected(format!("{status} without Content-Length"))),
    };
    let Some(body) = input[start..].get(..length) else { return Ok(None) };
    Ok(Some((Response { status, headers, body: String::from_utf8_lossy(body).into_owned() }, start + length)))
}
