//! HTTP/1.1 requests on a persistent connection.

use super::client::{Client, Parsed, Protocol};
use super::outcome::Failure;

/// The query of a linearizable read.
pub(super) const LINEARIZABLE: &str = "?linearizable";
const HEADERS_MAX: usize = 32;

#[derive(Debug)]
pub(super) struct Response {
    pub status: u16,
    pub etag: Option<String>,
    pub body: String,
}

impl Response {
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

fn parse(input: &[u8]) -> Parsed<Response> {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut head = httparse::Response::new(&mut headers);
    let httparse::Status::Complete(start) = head.parse(input).map_err(Failure::unexpected)? else { return Ok(None) };
    let header = |name: &str| {
        let found = head.headers.iter().find(|header| header.name.eq_ignore_ascii_case(name));
        found.map(|header| String::from_utf8_lossy(header.value).into_owned())
    };
    let status = head.code.unwrap_or_default();
    let length: usize = match header("content-length") {
        Some(length) => length.parse().map_err(Failure::unexpected)?,
        None if status == 204 => 0,
        None => return Err(Failure::Unexpected(format!("{status} without Content-Length"))),
    };
    let Some(body) = input[start..].get(..length) else { return Ok(None) };
    Ok(Some((Response { status, etag: header("etag"), body: String::from_utf8_lossy(body).into_owned() }, start + length)))
}
