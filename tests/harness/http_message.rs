//! Encodes HTTP/1.1 requests and parses responses, without I/O. `sim` also compiles this file.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::borrow::Cow;
use std::time::SystemTime;
use std::{fmt, io, ops};

const IN_QUERY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
const IN_PATH: &AsciiSet = &IN_QUERY.remove(b'/');
/// Several times as many as any test makes a peer send.
const RESPONSE_HEADERS_MAX: usize = 64;

/// A request. Nothing in it is validated, so it can hold what no stock client would send.
#[derive(Clone, Debug)]
pub struct Request {
    pub method: String,
    /// The escaped path and query.
    pub target: String,
    pub headers: Headers,
    /// Unlike an empty body, `None` gets no `Content-Length`.
    pub body: Option<Vec<u8>>,
    /// The client's clock, which dates an S3 signature.
    pub time: SystemTime,
}

impl Request {
    /// A request for `localhost` with an empty body. `line` is the method and the escaped target.
    pub fn new(line: &str) -> Request {
        let (method, target) = line.split_once(' ').expect("a method and a target");
        Request {
            method: method.into(),
            target: target.into(),
            headers: Headers(vec![("host".into(), "localhost".into())]),
            body: Some(Vec::new()),
            time: SystemTime::now(),
        }
    }

    /// Like `new`, for a path that is not yet escaped.
    pub fn for_path(method: &str, path: &str) -> Request {
        Request::new(&format!("{method} {}", utf8_percent_encode(path, IN_PATH)))
    }

    /// Appends to the query, and escapes `value`.
    pub fn parameter(mut self, name: &str, value: impl ToString) -> Request {
        let separator = if self.target.contains('?') { '&' } else { '?' };
        self.target += &format!("{separator}{name}={}", utf8_percent_encode(&value.to_string(), IN_QUERY));
        self
    }

    /// Sets a header, and replaces any of that name.
    pub fn header(self, name: &str, value: impl ToString) -> Request {
        self.headers(&[(name, &value.to_string())])
    }

    /// Like `header`, for several. A name that occurs twice in `headers` is sent twice.
    pub fn headers(mut self, headers: &[(&str, &str)]) -> Request {
        for (name, _) in headers {
            self.headers.remove(name);
        }
        self.headers.0.extend(headers.iter().map(|(name, value)| (name.to_string(), value.to_string())));
        self
    }

    pub fn body(self, body: impl Into<Vec<u8>>) -> Request {
        Request { body: Some(body.into()), ..self }
    }

    /// Sets a body in the chunked transfer coding. No chunk may be empty.
    pub fn chunked(self, chunks: &[&[u8]], trailers: &[(&str, &str)]) -> Request {
        let mut body = Vec::new();
        for chunk in chunks {
            body.extend(format!("{:x}\r\n", chunk.len()).bytes());
            body.extend(*chunk);
            body.extend(b"\r\n");
        }

        body.extend(b"0\r\n");
        for (name, value) in trailers {
            body.extend(format!("{name}: {value}\r\n").bytes());
        }
        body.extend(b"\r\n");

        self.header("transfer-encoding", "chunked").body(body)
    }

    pub fn is_head(&self) -> bool {
        self.method == "HEAD"
    }

    /// The bytes to send. Adds `Content-Length`, unless the headers already frame the body, even wrongly.
    pub fn encode(&self) -> Vec<u8> {
        let mut head = format!("{} {} HTTP/1.1\r\n", self.method, self.target);
        for (name, value) in self.headers.iter() {
            head += &format!("{name}: {value}\r\n");
        }

        let is_framed = self.headers.get("content-length").is_some() || self.headers.get("transfer-encoding").is_some();
        if !is_framed && let Some(body) = &self.body {
            head += &format!("content-length: {}\r\n", body.len());
        }

        [head.as_bytes(), b"\r\n", self.body.as_deref().unwrap_or_default()].concat()
    }
}

/// A final or interim response.
#[derive(Clone)]
pub struct Response {
    pub status: u16,
    /// With lowercase names.
    pub headers: Headers,
    pub body: Vec<u8>,
}

impl Response {
    /// The first response in `input` and its length in bytes, or `None` if it is incomplete. `is_head` says that it answers a HEAD
    /// request, and so ends with its headers.
    pub fn parse(input: &[u8], is_head: bool) -> io::Result<Option<(Response, usize)>> {
        let mut slots = [httparse::EMPTY_HEADER; RESPONSE_HEADERS_MAX];
        let mut head = httparse::Response::new(&mut slots);
        let httparse::Status::Complete(start) = head.parse(input).map_err(io::Error::other)? else { return Ok(None) };

        let mut headers = Vec::new();
        for header in head.headers.iter() {
            let value = str::from_utf8(header.value).map_err(io::Error::other)?;
            headers.push((header.name.to_ascii_lowercase(), value.to_string()));
        }
        let mut response = Response { status: head.code.unwrap_or_default(), headers: Headers(headers), body: Vec::new() };

        let length = if is_head { 0 } else { response.body_length()? };
        let Some(body) = input[start..].get(..length) else { return Ok(None) };
        response.body = body.to_vec();
        Ok(Some((response, start + length)))
    }

    /// The announced length in bytes. Fails if a body has none, because a peer always announces it.
    pub fn body_length(&self) -> io::Result<usize> {
        if matches!(self.status, 100 | 204 | 304) {
            return Ok(0);
        }
        match self.header("content-length") {
            Some(length) => length.parse().map_err(io::Error::other),
            None => Err(io::Error::other(format!("{} without Content-Length", self.status))),
        }
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(String::as_str)
    }

    /// The body, with replacement characters for invalid UTF-8.
    pub fn lossy_text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.body)
    }
}

impl fmt::Debug for Response {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "status {}, headers {:?}, body {:?}", self.status, self.headers.0, self.lossy_text())
    }
}

/// Names and values in their order on the wire. Lookups ignore case, and find the first of a name.
#[derive(Clone, PartialEq, Debug)]
pub struct Headers(Vec<(String, String)>);

impl Headers {
    pub fn get(&self, name: &str) -> Option<&String> {
        self.0.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    }

    pub fn remove(&mut self, name: &str) {
        self.0.retain(|(known, _)| !known.eq_ignore_ascii_case(name));
    }

    pub fn iter(&self) -> impl Iterator<Item = &(String, String)> {
        self.0.iter()
    }
}

impl ops::Index<&str> for Headers {
    type Output = String;

    fn index(&self, name: &str) -> &String {
        self.get(name).unwrap_or_else(|| panic!("no {name} in {self:?}"))
    }
}
