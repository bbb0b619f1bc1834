//! Requests for objects and listings. Each is recorded in the history of its key.

use super::backend::{Incoming, digests_of};
use super::{BUCKET, Data, Records, key_of};
use crate::linearizability::CallId;
use crate::linearizability::register::{Condition, Outcome, Request, Version};
use crate::world::redis::Frontend;
use crate::world::tasks::Task;
use bytes::Bytes;
use henge::unstable::object::Download;
use henge::unstable::s3::{Attributes, Bucket, Code, Content, EntityTag, Error, Expected, Headers, ListQuery, Metadata, Object};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

const STAMP_HEADER: &str = "x-amz-meta-stamp";
/// The chunks that a download fetches ahead.
const PREFETCH: usize = 2;

/// A client of the bucket at one peer.
pub(crate) struct Client {
    pub task: Task,
    pub bucket: Bucket<Frontend>,
    pub(super) records: Rc<RefCell<Records>>,
}

pub(super) fn metadata(stamp: u64) -> Metadata {
    let headers = Headers::new([(STAMP_HEADER.to_string(), stamp.to_string().into())].into()).expect("a stamp is short");
    Metadata { headers, ..Metadata::default() }
}

pub(super) fn etag_of(bytes: &[u8]) -> String {
    EntityTag::of_md5(digests_of(bytes).md5).to_string()
}

pub(super) fn expected(condition: &Condition) -> Expected {
    match condition {
        Condition::Always | Condition::Stamp(_) => Expected::Anything,
        Condition::Absent => Expected::Absent,
        Condition::Present => Expected::Matching("*".into()),
        Condition::ETag(etag) => Expected::Matching(etag.clone()),
    }
}

/// No write has stamp 0, so an object that has lost its header fails the check of its history.
fn version_of(attributes: &Attributes) -> Version {
    let header = attributes.headers.iter().find(|(name, _)| *name == STAMP_HEADER);
    let stamp = header.and_then(|(_, value)| str::from_utf8(value).ok()?.parse().ok());
    Version { etag: attributes.etag.to_string(), stamp: stamp.unwrap_or(0) }
}

impl Client {
    /// Opens the bucket, and creates it first if it is missing.
    pub async fn connect(task: Task) -> Result<Client, Error> {
        let buckets = task.listener.buckets.clone();
        let frontend = Frontend::new(task.clone());
        match buckets.create(&frontend, BUCKET, Default::default()).await {
            Ok(()) => {}
            Err(error) if error.code == Code::BucketAlreadyOwnedByYou => {}
            Err(error) => return Err(error),
        }
        let records = task.query(|world| world.s3.records.clone()).await;
        Ok(Client { bucket: buckets.open(frontend, BUCKET).await?, task, records })
    }

    /// Reads an object without its chunks.
    pub async fn head(&self, name: &str) -> Result<Option<Object>, Error> {
        let call = self.invoke(name, Request::Get);
        let object = match self.bucket.get(name.as_bytes()).await {
            Err(error) if error.code == Code::NoSuchKey => None,
            result => Some(result?),
        };
        self.reply(name, call, Outcome::Read(object.as_ref().map(|object| version_of(&object.attributes))));
        Ok(object)
    }

    /// Reads a range of an object, and compares it with what was written. Returns whether there is one.
    pub async fn get(&self, name: &str, range: Range<u64>) -> Result<bool, Error> {
        let Some(object) = self.head(name).await? else { return Ok(false) };
        let cut = |bytes: &[u8]| Vec::from_iter(bytes.iter().take(range.end as usize).skip(range.start as usize).copied());
        let (mut received, mut result) = (Vec::new(), Ok(true));
        match &object.content {
            Content::Inline(bytes) => received = cut(bytes),
            Content::Chunked(manifest) => {
                let mut download = Download::new(self.task.clone(), manifest.clone(), range.clone());
                while let Some(piece) = download.next(PREFETCH).await.transpose() {
                    match piece {
                        Ok(piece) => received.extend_from_slice(&piece),
                        Err(failure) => {
                            self.task.check_failed_download(&key_of(name), manifest, &failure).await;
                            result = Err(failure.into());
                            break;
                        }
                    }
                }
            }
        }
        let written = self.records.borrow().contents.get(&object.attributes.etag.to_string()).cloned();
        let is_right = |written: &Bytes| {
            let wanted = cut(written);
            written.len() as u64 == object.length()
                && if result.is_ok() { wanted == received } else { wanted.starts_with(&received) }
        };
        if !written.as_ref().is_some_and(is_right) {
            self.task.violate(format!("{name} is {written:?}, but bytes {range:?} read as {:?}", Bytes::from(received)));
        }
        let is_complete = result.is_ok();
        self.task.effect(move |world| world.stats.s3_reads += u64::from(is_complete));
        result
    }

    pub async fn put(&self, name: &str, condition: Condition, data: Data) -> Result<(), Error> {
        let version = Version { etag: etag_of(&data.bytes), stamp: self.new_stamp() };
        self.records.borrow_mut().contents.insert(version.etag.clone(), data.bytes.clone());
        let expected = expected(&condition);
        let put = self.bucket.put(name.as_bytes(), metadata(version.stamp), &expected, Incoming(&self.task, data));
        self.write(name, Request::Put(condition, version), put).await.map(drop)
    }

    pub async fn delete(&self, name: &str, condition: Condition) -> Result<(), Error> {
        let expected = expected(&condition);
        self.write(name, Request::Delete(condition), self.bucket.delete_object(name.as_bytes(), &expected)).await
    }

    /// Records that a lifecycle pass may delete the current version of an object at any time. It may delete no other.
    pub async fn allow_expiry(&self, name: &str) -> Result<(), Error> {
        if let Some(object) = self.head(name).await? {
            self.invoke(name, Request::Delete(Condition::Stamp(version_of(&object.attributes).stamp)));
        }
        Ok(())
    }

    /// Gives an object new headers, `stall` microseconds after reading it.
    pub async fn copy_onto_itself(&self, name: &str, stall: u64) -> Result<(), Error> {
        let Some(object) = self.head(name).await? else { return Ok(()) };
        self.task.wait(stall).await;
        let (Version { etag, stamp: source }, stamp) = (version_of(&object.attributes), self.new_stamp());
        let copy = self.bucket.replace_metadata(name.as_bytes(), &object, metadata(stamp));
        self.write(name, Request::Put(Condition::Stamp(source), Version { etag, stamp }), copy).await.map(drop)
    }

    /// Lists a prefix in pages of `limit` entries. `names` are all that may have it.
    pub async fn list(&self, prefix: &str, names: &[String], limit: usize) -> Result<(), Error> {
        let calls: Vec<CallId> = names.iter().map(|name| self.invoke(name, Request::List)).collect();
        let (mut query, mut entries) = (ListQuery { prefix: prefix.to_string().into(), limit, ..ListQuery::default() }, Vec::new());
        loop {
            let page = self.bucket.list(&query).await?;
            entries.extend(page.entries.iter().map(|(name, it)| (String::from_utf8_lossy(name).into_owned(), it.etag.to_string())));
            let Some(next) = page.next else { break };
            query.after = next;
        }
        if !entries.is_sorted_by(|a, b| a.0 < b.0) || entries.iter().any(|(name, _)| !names.contains(name)) {
            self.task.violate(format!("the listing of {prefix:?} is {entries:?}"));
        }
        // A peer on a rolled-back disk counts towards quorums until it contacts another peer.
        if self.task.query(|world| !world.disk_rolled_back || world.is_recovered).await {
            let mut etags = BTreeMap::from_iter(entries);
            names.iter().zip(calls).for_each(|(name, call)| self.reply(name, call, Outcome::Listed(etags.remove(name))));
            self.task.effect(|world| world.stats.s3_listings += 1);
        }
        Ok(())
    }

    /// Runs and records a write, which must not have started.
    pub(super) async fn write<T>(
        &self,
        name: &str,
        request: Request,
        write: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let (call, is_completion) = (self.invoke(name, request.clone()), matches!(request, Request::Complete(..)));
        self.task.note(format!("{name}: {request:?} begins"));
        let result = write.await;
        self.task.note(format!("{name}: {request:?} ends: {:?}", result.as_ref().map(drop)));
        match result.as_ref().map_err(|error| error.code) {
            Ok(_) => {
                self.reply(name, call, Outcome::Applied);
                self.task.effect(move |world| {
                    world.stats.s3_writes += 1;
                    world.stats.s3_completions += u64::from(is_completion);
                });
            }
            Err(Code::PreconditionFailed | Code::NoSuchKey) => self.reply(name, call, Outcome::ConditionFailed),
            Err(Code::InternalError) => {}
            Err(_) => self.reply(name, call, Outcome::Refused),
        }
        result
    }

    pub(super) fn new_stamp(&self) -> u64 {
        let mut records = self.records.borrow_mut();
        records.last_stamp += 1;
        records.last_stamp
    }

    pub(super) fn invoke(&self, name: &str, request: Request) -> CallId {
        self.records.borrow_mut().histories.entry(name.to_string()).or_default().invoke(request)
    }

    pub(super) fn reply(&self, name: &str, call: CallId, outcome: Outcome) {
        self.records.borrow_mut().histories.get_mut(name).expect("the call was invoked").reply(call, outcome);
    }
}
