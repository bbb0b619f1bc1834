//! The HTTP client of all tests. Each request gets a new connection.

pub use super::http_message::{Request, Response};

use super::TIMEOUT;
use serde_json::Value;
use std::io::{self, Read, Write};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

pub const JSON: (&str, &str) = ("Content-Type", "application/json");

/// The address of an HTTP listener.
#[derive(Clone)]
pub struct Endpoint(pub String);

impl Endpoint {
    pub async fn get(&self, path: &str) -> Response {
        self.request("GET", path, &[], None).await
    }

    pub async fn put(&self, path: &str, body: &str) -> Response {
        self.request("PUT", path, &[], Some(body.as_bytes())).await
    }

    pub async fn send_json(&self, method: &str, path: &str, body: &str) -> Response {
        self.request(method, path, &[JSON], Some(body.as_bytes())).await
    }

    /// Sends `METHOD /path` with a JSON body, asserts the status, and returns the body of the response.
    pub async fn call(&self, line: &str, json: &str, status: u16) -> String {
        let response = self.send(Request::new(line).headers(&[JSON]).body(json)).await;
        assert_eq!(response.status, status, "{line}: {response:?}");
        response.text()
    }

    /// The text of `/metrics`.
    pub async fn metrics(&self) -> String {
        self.get("/metrics").await.ok().text()
    }

    /// The host is this address, unless `headers` names another.
    pub async fn request(&self, method: &str, path: &str, headers: &[(&str, &str)], body: Option<&[u8]>) -> Response {
        let request = Request::new(&format!("{method} {path}")).header("Host", &self.0).headers(headers);
        self.send(Request { body: body.map(Vec::from), ..request }).await
    }

    /// Sends a request with `Connection: close`, and returns the first response, even an interim one.
    pub async fn send(&self, request: Request) -> Response {
        self.send_unchanged(request.header("Connection", "close")).await
    }

    /// Like `send`, without that header. The peer must close the connection for a reason of its own.
    pub async fn send_unchanged(&self, request: Request) -> Response {
        response_to(&request, &self.raw(&request.encode()).await)
    }

    /// Sends raw bytes and reads until the peer closes the connection.
    pub async fn raw(&self, sent: &[u8]) -> Vec<u8> {
        let mut socket = TcpStream::connect(&self.0).await.expect("the listener accepts");
        // The peer may reject the request and close before the write finishes.
        let _ = socket.write_all(sent).await;

        let mut received = Vec::new();
        let _ = timeout(TIMEOUT, socket.read_to_end(&mut received)).await.expect("the peer closes the connection");
        received
    }
}

/// Sends a request unchanged, half-closes the connection, and blocks until the peer closes it.
pub fn send(address: &str, request: Request) -> Response {
    let mut socket = begin(address, &request);

    // A close before the response would give the write up if the machine stalls. But only a close can end a body that is too short.
    if request.headers.get("content-length").is_none() {
        // With a timeout on the socket, the kernel does not restart the call after a child's SIGCHLD.
        while let Err(error) = socket.peek(&mut [0]) {
            assert_eq!(error.kind(), std::io::ErrorKind::Interrupted, "the peer responds");
        }
    }
    socket.shutdown(std::net::Shutdown::Write).expect("an open connection");

    let mut received = Vec::new();
    socket.read_to_end(&mut received).expect("the peer closes the connection");
    response_to(&request, &received)
}

/// Sends a request unchanged on a blocking connection, and leaves the response unread.
pub fn begin(address: &str, request: &Request) -> std::net::TcpStream {
    let mut socket = std::net::TcpStream::connect(address).expect("the listener accepts");
    socket.set_read_timeout(Some(TIMEOUT)).expect("an open connection");
    socket.write_all(&request.encode()).expect("the request is sent");
    socket
}

impl Response {
    /// Consumes the first response in `received`; `None` if it is incomplete.
    pub fn take(received: &mut &[u8]) -> Option<Response> {
        let (response, length) = Response::parse(received, false).expect("a valid response")?;
        *received = &received[length..];
        Some(response)
    }

    /// Reads one response from a connection that stays open.
    pub fn read(stream: &mut impl Read) -> io::Result<Response> {
        let mut response = Response::read_head(stream)?;
        response.body = vec![0; response.body_length().expect("a valid response")];
        stream.read_exact(&mut response.body)?;
        Ok(response)
    }

    /// Reads the status and the headers, and no byte of the body.
    pub fn read_head(stream: &mut impl Read) -> io::Result<Response> {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            let mut byte = [0];
            stream.read_exact(&mut byte)?;
            head.extend(byte);
        }

        let (response, _) = Response::parse(&head, true).expect("a valid response").expect("a complete head");
        Ok(response)
    }

    #[track_caller]
    pub fn text(&self) -> String {
        String::from_utf8(self.body.clone()).expect("a UTF-8 body")
    }

    /// Asserts a status of the class 2xx.
    #[track_caller]
    pub fn ok(self) -> Response {
        assert!((200..300).contains(&self.status), "{self:?}");
        self
    }

    #[track_caller]
    pub fn context(&self) -> &str {
        self.header("henge-context").expect("a Henge-Context header")
    }

    #[track_caller]
    pub fn etag(&self) -> &str {
        self.header("etag").expect("an ETag header")
    }

    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("JSON: {error}: {self:?}"))
    }

    /// Asserts the status and, unless `kind` is empty, the problem type.
    #[track_caller]
    pub fn assert_status(&self, status: u16, kind: &str) -> &Response {
        assert_eq!(self.status, status, "{self:?}");
        if !kind.is_empty() {
            assert_eq!(self.header("content-type"), Some("application/problem+json"));
            let problem = self.json();
            assert_eq!(problem["type"], format!("urn:henge:problem:{kind}"));
            assert_eq!(problem["status"], status);
            for member in ["title", "detail", "next"] {
                assert!(problem[member].as_str().is_some_and(|text| !text.is_empty()), "{member} of {problem}");
            }
        }
        self
    }
}

fn response_to(request: &Request, received: &[u8]) -> Response {
    match Response::parse(received, request.is_head()) {
        Ok(Some((response, _))) => response,
        other => panic!("{} {} got {:?}, parsed as {other:?}", request.method, request.target, String::from_utf8_lossy(received)),
    }
}
