//! Sends signed requests to the bucket that all rounds of a cluster share, and classifies their errors.

use super::traffic::{Exchange, Traffic};
use crate::chaos::applications::Shared;
use crate::chaos::applications::client::{Client, Protocol};
use crate::chaos::applications::outcome::Failure;
use crate::http_message::{Request, Response};
use crate::s3_signature::Credentials;

const PATH: &str = "/chaos";

pub(in crate::chaos::applications) struct Bucket {
    credentials: Credentials,
    pub traffic: Shared<Traffic>,
}

/// The path of an object in the partition of the key `tag`.
pub(super) fn path(tag: &str, name: impl std::fmt::Display) -> String {
    format!("{PATH}/{{{tag}}}/{name}")
}

impl Bucket {
    pub fn new(credentials: Credentials) -> Bucket {
        Bucket { credentials, traffic: Shared::default() }
    }

    /// Succeeds if it exists already.
    pub(super) async fn create(&self, client: &mut Client) -> Result<(), Failure> {
        self.send(client, Request::for_path("PUT", PATH), &["BucketAlreadyOwnedByYou"]).await.map(drop)
    }

    /// Returns a successful response, or one whose error code is among `answers`.
    pub(super) async fn send(&self, client: &mut Client, request: Request, answers: &[&str]) -> Result<Response, Failure> {
        let request = request.signed(&self.credentials);
        let start = client.start();
        let received = client.send_http(Protocol::S3, &request).await;
        let (is_calm, is_at_member) = (client.is_calm_since(start), client.is_at_member());
        let (result, error) = match received {
            Ok(response) if response.status < 300 => (Ok(response), None),
            Ok(response) => {
                // The peer may not have read the whole body.
                client.disconnect();
                let body = response.lossy_text();
                let code = element(&body, "Code").unwrap_or_default();
                if answers.contains(&code) {
                    (Ok(response), None)
                } else {
                    let error = format!("{} {code}", response.status);
                    (Err(failure(response.status, &body, is_calm && is_at_member)), Some(error))
                }
            }
            Err(failure @ Failure::NotDone(_)) => (Err(failure), Some("no connection".to_string())),
            Err(failure) => (Err(failure), Some("connection lost".to_string())),
        };
        if is_at_member {
            let exchange = Exchange { peer: client.peer, method: request.method, time: start.time..client.now(), is_calm, error };
            self.traffic.lock().exchanges.push(exchange);
        }
        result
    }
}

/// The text of the first element with this name.
pub(super) fn element<'a>(document: &'a str, name: &str) -> Option<&'a str> {
    Some(document.split_once(&format!("<{name}>"))?.1.split_once('<')?.0)
}

/// A peer that is not a member, or has only just become one, need not have the tokens.
fn failure(status: u16, body: &str, must_know_token: bool) -> Failure {
    let [code, reason] = ["Code", "Message"].map(|name| element(body, name).unwrap_or_default());
    let message = format!("{status} {code}: {reason}");
    match status {
        500 => Failure::Unknown(message),
        503 | 507 => Failure::NotDone(message),
        403 if code == "InvalidAccessKeyId" && !must_know_token => Failure::NotDone(message),
        _ => Failure::Unexpected(message),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_status_500_leaves_the_outcome_open() {
        let classify = |status, code: &str, is_member| failure(status, &format!("<Error><Code>{code}</Code></Error>"), is_member);
        assert!(matches!(classify(500, "InternalError", true), Failure::Unknown(_)));
        assert!(matches!(classify(503, "SlowDown", true), Failure::NotDone(_)));
        assert!(matches!(classify(403, "InvalidAccessKeyId", false), Failure::NotDone(_)));
        assert!(matches!(classify(403, "InvalidAccessKeyId", true), Failure::Unexpected(_)));
        assert!(matches!(classify(404, "NoSuchBucket", false), Failure::Unexpected(_)));
    }
}
