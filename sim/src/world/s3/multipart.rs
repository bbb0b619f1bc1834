//! The steps of multipart uploads. Any client may take any step, also while others do.

use super::backend::{Incoming, digests_of};
use super::client::{etag_of, expected, metadata};
use super::{Client, Data};
use crate::linearizability::register::{Condition, Request, Version};
use bytes::Bytes;
use henge::unstable::s3::{Completion, EntityTag, Error, PartClaim, UploadId};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

/// An upload, as its clients know it.
pub(crate) struct Multipart {
    name: String,
    id: UploadId,
    stamp: u64,
    /// The true time just before its creation (microseconds).
    pub(super) began_at: u64,
    /// The last acknowledged data of each part.
    pub(super) parts: RefCell<BTreeMap<u16, Bytes>>,
    /// The number of each part that was sent, with repetitions.
    pub(super) sent: RefCell<Vec<u16>>,
    /// The completions and aborts that are running or have succeeded.
    pub(super) endings: Cell<u32>,
}

impl Multipart {
    pub(super) fn name(&self) -> &str {
        &self.name
    }

    async fn end<T>(&self, ending: impl Future<Output = Result<T, Error>>) -> Result<(), Error> {
        self.endings.update(|count| count + 1);
        ending.await.map(drop).inspect_err(|_| self.endings.update(|count| count - 1))
    }
}

impl Client {
    pub async fn create_upload(&self, name: &str) -> Result<Rc<Multipart>, Error> {
        let (stamp, began_at) = (self.new_stamp(), self.task.query(|world| world.time).await);
        let id = self.bucket.create_upload(name.as_bytes(), metadata(stamp), None).await?;
        let (parts, sent, endings) = Default::default();
        let upload = Rc::new(Multipart { name: name.to_string(), id, stamp, began_at, parts, sent, endings });
        self.records.borrow_mut().uploads.push(upload.clone());
        Ok(upload)
    }

    pub async fn upload_part(&self, upload: &Multipart, number: u16, data: Data) -> Result<(), Error> {
        let bytes = data.bytes.clone();
        upload.sent.borrow_mut().push(number);
        self.bucket.upload_part(upload.name.as_bytes(), upload.id, number, Incoming(&self.task, data)).await?;
        upload.parts.borrow_mut().insert(number, bytes);
        Ok(())
    }

    /// Joins these parts, each of which must have been acknowledged.
    pub async fn complete(&self, upload: &Multipart, numbers: &[u16], condition: Condition) -> Result<(), Error> {
        let parts: Vec<Bytes> = numbers.iter().map(|number| upload.parts.borrow()[number].clone()).collect();
        let md5s: Vec<u8> = parts.iter().flat_map(|part| digests_of(part).md5.to_be_bytes()).collect();
        let etag = EntityTag { digest: digests_of(&md5s).md5, parts: parts.len() as u16 }.to_string();
        self.records.borrow_mut().contents.insert(etag.clone(), parts.concat().into());
        let claim = |(number, part): (&u16, &Bytes)| PartClaim { number: *number, etag: etag_of(part), checksums: Vec::new() };
        let parts = numbers.iter().zip(&parts).map(claim).collect();
        let completion = Completion { parts, expected: expected(&condition), ..Completion::default() };
        let request = Request::Complete(condition, Version { etag, stamp: upload.stamp });
        let complete = self.bucket.complete_upload(upload.name.as_bytes(), upload.id, &completion);
        upload.end(self.write(&upload.name, request, complete)).await
    }

    pub async fn abort(&self, upload: &Multipart) -> Result<(), Error> {
        let abort = self.bucket.abort_upload(upload.name.as_bytes(), upload.id);
        upload.end(self.write(&upload.name, Request::Abort(upload.stamp), abort)).await
    }
}
