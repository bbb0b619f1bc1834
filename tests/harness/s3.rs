//! A blocking S3 client, which can send what no stock client would. It shares no code with the frontend.

pub use super::http::{Request, Response, send};
pub use super::s3_signature::{Credentials, sha256};

use super::{Cluster, Folder, Frontend, Peer, henge};

/// A peer's S3 listener, and credentials for it.
#[derive(Clone)]
pub struct S3 {
    pub address: String,
    pub credentials: Credentials,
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
}

impl Response {
    /// The text of each element with this name.
    pub fn fields(&self, name: &str) -> Vec<String> {
        let text = self.lossy_text();
        text.split(&format!("<{name}>")).skip(1).map(|rest| rest.split('<').next().unwrap().replace("&quot;", "\"")).collect()
    }

    /// The status, and the code of an error.
    pub fn outcome(&self) -> String {
        [vec![self.status.to_string()], self.fields("Code")].concat().join(" ")
    }
}

impl S3 {
    /// Creates the token `app` with write rights, and returns a client with it for each peer.
    pub async fn clients(cluster: &Cluster) -> Vec<S3> {
        let created = henge(&["--peer", &cluster.peers[0].address, "token", "create", "app", "--rights", "write", "--s3"]).await;
        cluster.peers.iter().map(|peer| S3::of(peer, Credentials::parse(&created.stdout))).collect()
    }

    /// An unstarted peer that serves S3 and HTTP.
    pub fn peer(folder: &Folder, name: &str, flags: &[&str]) -> Peer {
        let mut peer = Peer::new(folder.path(), name);
        peer.serve(&[Frontend::S3, Frontend::Http]);
        peer.add_flags(flags);
        peer
    }

    pub fn of(peer: &Peer, credentials: Credentials) -> S3 {
        S3 { address: peer.address_of(Frontend::S3).to_string(), credentials }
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
        let request = Request::new(&format!("POST {path}?uploads=")).headers(headers);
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
