//! HTTP/1.1 requests on a persistent connection.

use super::client::{Client, Parsed, Protocol};
use super::outcome::Failure;
use crate::http_message::{Request, Response};

/// The query of a linearizable read.
pub(super) const LINEARIZABLE: &str = "?linearizable";

impl Response {
    /// The meaning of a status that the caller has no use for.
    pub(super) fn failure(&self) -> Failure {
        Failure::of_http(self.status, &self.lossy_text())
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
            300 if may_be_stale => Err(Failure::NotDone(response.lossy_text().into_owned())),
            _ => Err(response.failure()),
        }))
    }

    pub async fn request(&mut self, method: &str, target: &str, headers: &[(&str, &str)], body: &str) -> Result<Response, Failure> {
        self.send_http(Protocol::Http, &Request::new(&format!("{method} {target}")).headers(headers).body(body)).await
    }

    /// Requires: the method is not HEAD.
    pub async fn send_http(&mut self, protocol: Protocol, request: &Request) -> Result<Response, Failure> {
        Ok(self.exchange(protocol, &request.encode(), 1, parse).await?.remove(0))
    }
}

fn parse(input: &[u8]) -> Parsed<Response> {
    Response::parse(input, false).map_err(Failure::unexpected)
}
