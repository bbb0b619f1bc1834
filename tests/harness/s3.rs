//! A raw S3 client, which can send what no stock client would. It shares no code with the frontend.

use super::{Cluster, Folder, Peer, TIMEOUT, free_ports, henge};
use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::hmac::{self, HMAC_SHA256};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::SystemTime;

#[derive(Clone, Debug)]
pub struct Credentials {
    pub access_key: String,
    pub secret: String,
}

/// A request. Its target must be escaped as S3 does, with each parameter as `NAME=VALUE`.
#[derive(Clone, Debug)]
pub struct Request {
    pub method: String,
    pub target: String,
    pub headers: BTreeMap<String, String>,
    pub body: Vec<u8>,
    pub time: SystemTime,
}

#[derive(Debug)]
pub struct Response {
    pub status: u16,
    pub headers: BTreeMap<String, String>,
    pub body: Bytes,
}

/// One peer's listener, and credentials for it.
#[derive(Clone)]
pub struct S3 {
    pub address: String,
    pub credentials: Credentials,
}

fn hex(bytes: impl AsRef<[u8]>) -> String {
    format!("{:x}", Bytes::copy_from_slice(bytes.as_ref()))
}

pub fn sha256(data: &[u8]) -> String {
    hex(digest(&SHA256, data))
}

/// Data that differs from chunk to chunk, and still compresses well.
pub fn pattern(length: usize, seed: u8) -> Vec<u8> {
    (0..length).map(|offset| (offset / 50_000) as u8 ^ seed).collect()
}

impl Credentials {
    /// Parses the output of `henge token create --s3`.
    pub fn parse(text: &str) -> Credentials {
        let value = |name: &str| text.lines().find_map(|line| line.strip_prefix(name)).expect(text).to_string();
        Credentials { access_key: value("AWS_ACCESS_KEY_ID="), secret: value("AWS_SECRET_ACCESS_KEY=") }
    }

    /// Signs a text of this kind (empty, `-PAYLOAD` or `-TRAILER`) at a time of the form `YYYYMMDDThhmmssZ`.
    fn sign(&self, kind: &str, time: &str, rest: &str) -> String {
        let text = format!("AWS4-HMAC-SHA256{kind}\n{time}\n{}/local/s3/aws4_request\n{rest}", &time[..8]);
        let mac = |key: Vec<u8>, part: &str| hmac::sign(&hmac::Key::new(HMAC_SHA256, &key), part.as_bytes()).as_ref().to_vec();
        hex([&time[..8], "local", "s3", "aws4_request", &text].into_iter().fold(format!("AWS4{}", self.secret).into_bytes(), mac))
    }
}

impl Request {
    /// `line` is the method and the target.
    pub fn new(line: &str) -> Request {
        let (method, target) = line.split_once(' ').unwrap();
        let headers = [("host", "localhost"), ("x-amz-content-sha256", "UNSIGNED-PAYLOAD")];
        let headers = headers.map(|(name, value)| (name.to_string(), value.to_string())).into();
        Request { method: method.into(), target: target.into(), headers, body: Vec::new(), time: SystemTime::now() }
    }

    pub fn header(mut self, name: &str, value: impl ToString) -> Request {
        self.headers.insert(name.into(), value.to_string());
        self
    }

    pub fn body(self, body: impl Into<Vec<u8>>) -> Request {
        Request { body: body.into(), ..self }
    }

    /// Signs the headers that it has so far.
    pub fn signed(self, credentials: &Credentials) -> Request {
        let time = self.time_text();
        let request = self.header("x-amz-date", &time);
        let (path, query) = request.target.split_once('?').unwrap_or((&request.target, ""));
        let mut pairs: Vec<&str> = query.split('&').collect();
        pairs.sort_by_key(|pair| pair.split('=').next());
        let lines: String = request.headers.iter().map(|(name, value)| format!("{name}:{value}\n")).collect();
        let names = request.headers.keys().cloned().collect::<Vec<_>>().join(";");
        let canonical =
            [&request.method, path, &pairs.join("&"), &lines, &names, &request.headers["x-amz-content-sha256"]].join("\n");
        let signature = credentials.sign("", &time, &sha256(canonical.as_bytes()));
        let credential = format!("{}/{}/local/s3/aws4_request", credentials.access_key, &time[..8]);
        request.header(
            "authorization",
            format!("AWS4-HMAC-SHA256 Credential={credential}, SignedHeaders={names}, Signature={signature}"),
        )
    }

    /// Like `signed`, with the body in signed chunks, and then a signed trailer such as `x-amz-checksum-crc32:AAAAAA==`.
    pub fn signed_in_chunks(self, credentials: &Credentials, chunk_bytes: usize, trailer: &str) -> Request {
        let (time, data) = (self.time_text(), self.body.clone());
        let request = self.header("x-amz-content-sha256", "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER");
        let request =
            request.header("x-amz-decoded-content-length", data.len()).header("x-amz-trailer", trailer.split(':').next().unwrap());
        let request = request.signed(credentials);
        let (mut previous, mut body) = (request.headers["authorization"].rsplit('=').next().unwrap().to_string(), Vec::new());
        for chunk in data.chunks(chunk_bytes).chain([&[][..]]) {
            previous = credentials.sign("-PAYLOAD", &time, &[previous, sha256(b""), sha256(chunk)].join("\n"));
            body.extend(format!("{:x};chunk-signature={previous}\r\n", chunk.len()).bytes());
            body.extend([chunk, if chunk.is_empty() { b"" } else { b"\r\n" }].concat());
        }
        let signature = credentials.sign("-TRAILER", &time, &[previous, sha256(format!("{trailer}\n").as_bytes())].join("\n"));
        body.extend(format!("{trailer}\r\nx-amz-trailer-signature:{signature}\r\n\r\n").bytes());
        request.body(body)
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut headers = self.headers.clone();
        headers.entry("content-length".into()).or_insert(self.body.len().to_string());
        let lines: String = headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        [format!("{} {} HTTP/1.1\r\n{lines}\r\n", self.method, self.target).as_bytes(), &self.body].concat()
    }

    fn time_text(&self) -> String {
        humantime::format_rfc3339_seconds(self.time).to_string().replace(['-', ':'], "")
    }
}

impl Response {
    /// The text of each element with this name.
    pub fn fields(&self, name: &str) -> Vec<String> {
        let text = String::from_utf8_lossy(&self.body);
        text.split(&format!("<{name}>")).skip(1).map(|rest| rest.split('<').next().unwrap().replace("&quot;", "\"")).collect()
    }

    /// The status, and the code of an error.
    pub fn outcome(&self) -> String {
        [vec![self.status.to_string()], self.fields("Code")].concat().join(" ")
    }

    #[track_caller]
    pub fn ok(self) -> Response {
        assert!((200..300).contains(&self.status), "{self:?}");
        self
    }
}

impl S3 {
    /// Forms a cluster whose peers serve HTTP and S3 with these further flags, and returns a client with write rights for each.
    pub async fn cluster(name: &str, peers: usize, flags: &[&str]) -> (Cluster, Vec<S3>) {
        let folder = Folder::new(name);
        let peers = (1..=peers).map(|number| S3::peer(&folder, &format!("peer-{number}"), flags)).collect();
        let cluster = Cluster::from_peers(peers, folder).await;
        let created = henge(&["--peer", &cluster.peers[0].address, "token", "create", "app", "--rights", "write", "--s3"]).await;
        let clients = cluster.peers.iter().map(|peer| S3::of(peer, Credentials::parse(&created.stdout))).collect();
        (cluster, clients)
    }

    /// An unstarted peer. Its arguments start with `--s3 ADDRESS --http ADDRESS`.
    pub fn peer(folder: &Folder, name: &str, flags: &[&str]) -> Peer {
        let mut peer = Peer::new(folder.path(), name);
        peer.arguments =
            ["--s3", "--http"].iter().flat_map(|flag| [flag.to_string(), format!("127.0.0.1:{}", free_ports(1))]).collect();
        peer.arguments.extend(flags.iter().map(ToString::to_string));
        peer
    }

    pub fn of(peer: &Peer, credentials: Credentials) -> S3 {
        S3 { address: peer.arguments[1].clone(), credentials }
    }

    /// Signs and sends a request.
    pub fn send(&self, request: Request) -> Response {
        send(&self.address, request.signed(&self.credentials))
    }

    /// Like `send`, for a request with neither headers nor a body.
    pub fn call(&self, line: &str) -> Response {
        self.send(Request::new(line))
    }

    /// Starts an upload with these headers, and returns the target of its other requests.
    pub fn begin_upload(&self, path: &str, headers: &[(&str, &str)]) -> String {
        let request = headers
            .iter()
            .fold(Request::new(&format!("POST {path}?uploads=")), |request, (name, value)| request.header(name, value));
        format!("{path}?uploadId={}", self.send(request).ok().fields("UploadId")[0])
    }

    /// Returns the part's element for the completion.
    pub fn upload_part(&self, upload: &str, number: u16, data: &[u8]) -> String {
        let response = self.send(Request::new(&format!("PUT {upload}&partNumber={number}")).body(data)).ok();
        format!("<Part><PartNumber>{number}</PartNumber><ETag>{}</ETag></Part>", response.headers["etag"])
    }
}

/// The request that completes an upload.
pub fn completion(upload: &str, parts: &[String]) -> Request {
    Request::new(&format!("POST {upload}")).body(format!("<CompleteMultipartUpload>{}</CompleteMultipartUpload>", parts.concat()))
}

/// Sends a request as it is, on a new connection.
pub fn send(address: &str, request: Request) -> Response {
    let (mut socket, mut received) = (TcpStream::connect(address).unwrap(), Vec::new());
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    socket.write_all(&request.encode()).unwrap();
    socket.shutdown(std::net::Shutdown::Write).unwrap();
    socket.read_to_end(&mut received).unwrap();
    let end = received.windows(4).position(|window| window == b"\r\n\r\n").expect("a response");
    let head = String::from_utf8_lossy(&received[..end]).into_owned();
    let headers = head.lines().filter_map(|line| line.split_once(": ")).map(|(name, value)| (name.into(), value.into())).collect();
    Response { status: head[9..12].parse().unwrap(), headers, body: Bytes::from(received).slice(end + 4..) }
}
