//! Reads and writes whole objects. An object's metadata holds its version and the ETag that its writer computed.

use super::INITIAL;
use super::bucket::{Bucket, element};
use super::content::Content;
use crate::chaos::applications::client::Client;
use crate::chaos::applications::outcome::{Call, Failure};
use crate::chaos::applications::updates::Version;
use crate::http_message::{Request, Response};

const VERSION_HEADER: &str = "x-amz-meta-version";
const ETAG_HEADER: &str = "x-amz-meta-etag";

#[derive(Clone, Copy)]
pub(super) enum Condition<'a> {
    None,
    Absent,
    /// With an ETag.
    Matches(&'a str),
}

/// An object whose bytes and ETag are those of its version.
pub(super) struct Object {
    pub version: Version,
    pub etag: String,
}

pub(super) struct Write {
    pub call: Call,
    /// False if its condition was false.
    pub result: Result<bool, Failure>,
}

/// The request that makes an object visible.
struct Commit {
    request: Request,
    upload_id: Option<String>,
}

impl Bucket {
    /// Creates an object's initial version, and the bucket unless another application has.
    pub(super) async fn initialize(&self, client: &mut Client, path: &str) -> Result<(), Failure> {
        self.create(client).await?;
        self.put(client, path, INITIAL, Condition::Absent).await.result.map(drop)
    }

    pub(super) async fn get(&self, client: &mut Client, path: &str) -> Result<Option<Object>, Failure> {
        let response = self.send(client, Request::for_path("GET", path), &["NoSuchKey"]).await;
        client.end_read(response.and_then(|response| (response.status != 404).then(|| verify(path, &response)).transpose()))
    }

    /// For an object that has been initialized.
    pub(super) async fn get_existing(&self, client: &mut Client, path: &str) -> Result<Object, Failure> {
        self.get(client, path).await?.ok_or_else(|| Failure::Unexpected("LOST: the object does not exist".to_string()))
    }

    pub(super) async fn put(&self, client: &mut Client, path: &str, version: Version, condition: Condition<'_>) -> Write {
        let content = Content::of(path, version);
        // The proxies between the peers run on this thread.
        let hashing = tokio::task::spawn_blocking(move || (content.etag(), content));
        let (etag, content) = hashing.await.expect("hashing does not panic");
        let (form, start) = (content.form, client.start());
        let Commit { request, upload_id } = match self.stage(client, path, version, content, &etag).await {
            Ok(commit) => commit,
            Err(failure) => {
                // Whatever became of the parts, nothing will complete the upload.
                let call = client.end_write(start, &Ok(false));
                return Write { call, result: Err(failure) };
            }
        };
        let (request, refusals): (Request, &[&str]) = match condition {
            Condition::None => (request, &[]),
            Condition::Absent => (request.header("if-none-match", "*"), &["PreconditionFailed"]),
            Condition::Matches(etag) => (request.header("if-match", etag), &["PreconditionFailed", "ConditionalRequestConflict"]),
        };
        let start = client.start();
        let result = self.send(client, request, refusals).await.and_then(|response| is_written(&response, &etag));
        let call = client.end_write(start, &result);
        if call.is_acknowledged() {
            *self.traffic.lock().written.entry(form).or_default() += 1;
        } else if let Some(upload_id) = upload_id {
            // As stock clients do. If the upload was completed after all, this must not harm the object.
            let abort = Request::for_path("DELETE", path).parameter("uploadId", upload_id);
            if let Err(failure) = self.send(client, abort, &["NoSuchUpload"]).await {
                client.recover(failure);
            }
        }
        Write { call, result }
    }

    /// Uploads the parts, if there are any.
    async fn stage(
        &self,
        client: &mut Client,
        path: &str,
        version: Version,
        content: Content,
        etag: &str,
    ) -> Result<Commit, Failure> {
        let described =
            |method| Request::for_path(method, path).header(VERSION_HEADER, format!("{version:?}")).header(ETAG_HEADER, etag);
        if !content.is_multipart() {
            return Ok(Commit { request: described("PUT").body(content.data), upload_id: None });
        }
        let created = self.send(client, described("POST").parameter("uploads", ""), &[]).await?;
        let document = created.lossy_text();
        let upload_id = element(&document, "UploadId").ok_or_else(|| Failure::unexpected(&created))?;
        let mut parts = String::new();
        for (number, part) in (1..).zip(content.parts()) {
            let request = Request::for_path("PUT", path).parameter("uploadId", upload_id).parameter("partNumber", number);
            let stored = self.send(client, request.body(part), &[]).await?;
            let etag = stored.header("etag").ok_or_else(|| Failure::unexpected(&stored))?;
            parts += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>");
        }
        let body = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
        Ok(Commit {
            request: Request::for_path("POST", path).parameter("uploadId", upload_id).body(body),
            upload_id: Some(upload_id.to_string()),
        })
    }
}

/// False if the response is a refusal. Otherwise it must have this ETag.
fn is_written(response: &Response, etag: &str) -> Result<bool, Failure> {
    if response.status != 200 {
        return Ok(false);
    }
    let document = response.lossy_text();
    let found = response.header("etag").or_else(|| element(&document, "ETag")).unwrap_or_default();
    if found.replace("&quot;", "\"") == format!("\"{etag}\"") {
        Ok(true)
    } else {
        Err(Failure::Unexpected(format!("the ETag is not {etag} in {response:?}")))
    }
}

fn verify(path: &str, response: &Response) -> Result<Object, Failure> {
    let header = |name| response.header(name).ok_or_else(|| Failure::Unexpected(format!("an object without {name}")));
    let (version, etag, computed) = (Version::parse(header(VERSION_HEADER)?)?, header("etag")?, header(ETAG_HEADER)?);
    if let Some(difference) = Content::of(path, version).compare(&response.lossy_text()) {
        return Err(Failure::Unexpected(format!("version {version:?} is {difference}")));
    }
    if etag != format!("\"{computed}\"") {
        return Err(Failure::Unexpected(format!("version {version:?} has the ETag {etag} instead of {computed}")));
    }
    Ok(Object { version, etag: etag.to_string() })
}
