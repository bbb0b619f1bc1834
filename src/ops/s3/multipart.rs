//! Multipart uploads, on top of [`Assembly`].
//!
//! An assembly is found only by its id. For listings, each upload also has the empty key `.uploads/BUCKET/NAME\0ID`, which expires
//! with it. That key is in another partition and may outlive the upload, so a listing checks each assembly.

use super::backend::{retry_read, retry_write};
use super::completion::etag_of;
use super::list::Names;
use super::tags::Tagging;
use super::write::check_length;
use super::{
    Algorithm, Attributes, Bucket, ChecksumKind, Code, Completion, Digests, Error, Headers, ListQuery, Listing, Metadata, Payload,
    S3Backend, Tags,
};
use crate::auth::{Action, UPLOADS_ROOT};
use crate::base::msgpack;
use crate::broken::unless_mutant;
use crate::limits::OBJECT_PARTS_MAX;
use crate::limits::s3::PAGE_ENTRIES_MAX;
use crate::message::{Body, Expiry, Extent, Failure, KeyStep, Manifest, ObjectId, Typed};
use crate::object::assembly::{Assembly, Table};
use crate::object::{Download, ObjectBackend, Publication};
use crate::ops::{Change, Runtime, Write, WriteOptions};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The hexadecimal digits of an [`UploadId`]: its time, and then its object.
const ID_DIGITS: [usize; 2] = [12, 32];
/// The separator and the id, which end the key of an upload.
const SUFFIX_BYTES: usize = 1 + ID_DIGITS[0] + ID_DIGITS[1];

/// Identifies an upload. The ids of one key sort by age.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct UploadId {
    /// Unix milliseconds.
    pub initiated_ms: u64,
    object: ObjectId,
}

/// The options with which an upload was created.
#[derive(Serialize, Deserialize)]
struct Initiation {
    headers: Headers,
    checksum: Option<(Algorithm, ChecksumKind)>,
    /// Not stored if empty.
    #[serde(default, skip_serializing_if = "Tags::is_empty")]
    tags: Tags,
}

/// A part that has been stored.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Part {
    pub length: u64,
    pub digests: Digests,
    /// Unix milliseconds.
    pub modified_ms: u64,
}

impl UploadId {
    /// # Errors
    /// `NoSuchUpload`.
    pub fn parse(text: &str) -> Result<UploadId, Error> {
        let parse = || {
            let (time, object) = text.split_at_checked(ID_DIGITS[0])?;
            Some(UploadId { initiated_ms: u64::from_str_radix(time, 16).ok()?, object: ObjectId::parse(object)? })
        };
        parse().filter(|id| id.to_string() == text).ok_or_else(no_such_upload)
    }

    /// Separates the name and the id in an entry of [`Bucket::list_uploads`]. `None` for a common prefix.
    pub fn split(entry: &Bytes) -> Option<(Bytes, UploadId)> {
        let name = entry.slice(..entry.len().checked_sub(SUFFIX_BYTES)?);
        let id = str::from_utf8(entry[name.len()..].strip_prefix(b"\0")?).ok()?;
        Some((name, UploadId::parse(id).ok()?))
    }

    /// The `after` of a listing that continues behind this upload or, without an id, behind all uploads of this name.
    pub fn marker(name: &[u8], id: Option<UploadId>) -> Bytes {
        let id = id.map_or_else(|| "~".repeat(SUFFIX_BYTES - 1), |id| id.to_string());
        [name, b"\0", id.as_bytes()].concat().into()
    }

    /// Aborts the upload to `key` if it is in progress, whether or not its bucket exists. Checks no rights.
    pub async fn abort(self, objects: impl ObjectBackend, key: Bytes) -> Result<(), Failure> {
        Assembly::of(objects, key, self.object).abort().await?;
        Ok(())
    }
}

impl fmt::Display for UploadId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:0digits$x}{}", self.initiated_ms, self.object, digits = ID_DIGITS[0])
    }
}

impl Initiation {
    fn decode(encoded: &[u8]) -> Result<Initiation, Error> {
        msgpack::decode(encoded).map_err(|_| no_such_upload())
    }
}

impl<B: S3Backend> Bucket<B> {
    /// With a checksum, every part gets one of that algorithm, and the object gets one of that kind.
    pub async fn create_upload(
        &self,
        name: &[u8],
        Metadata { headers, tags }: Metadata,
        checksum: Option<(Algorithm, ChecksumKind)>,
    ) -> Result<UploadId, Error> {
        let key = self.writable_key(name)?;
        let objects = self.backend.object_layer();
        let expiry = Expiry::After(objects.settings().upload_lifetime_ms);

        let initiation = msgpack::encode(&Initiation { headers, checksum, tags });
        let object = Assembly::begin(objects, key, &initiation).await?.id();

        let id = UploadId { initiated_ms: self.backend.runtime().wall_ms(), object };
        self.write_listed(name, id, Change::Put(Body::Bytes(Bytes::new())), expiry).await?;
        Ok(id)
    }

    /// Stores a part, in place of any earlier one of its number.
    pub async fn upload_part(&self, name: &[u8], id: UploadId, number: u16, mut data: impl Payload<B>) -> Result<Part, Error> {
        let assembly = self.assembly(name, id)?;
        let length = data.length();
        if !(1..=OBJECT_PARTS_MAX).contains(&number) {
            return Err(Code::InvalidArgument.because(format!("a part's number is from 1 to {OBJECT_PARTS_MAX}")));
        }
        check_length(length)?;

        let (mut writer, initiation) = assembly.begin_part(length).await?.ok_or_else(no_such_upload)?;
        if let Some((algorithm, _)) = Initiation::decode(&initiation)?.checksum {
            data.require(algorithm)?;
        }

        let digests = data.write_to(&mut writer).await?;
        let part = Part { length, digests, modified_ms: self.backend.runtime().wall_ms() };
        if assembly.end_part(number, writer, &part).await? { Ok(part) } else { Err(no_such_upload()) }
    }

    /// The parts in the order of their numbers.
    pub async fn list_parts(&self, name: &[u8], id: UploadId) -> Result<Vec<(u16, Part)>, Error> {
        let table: Table<Part> = self.assembly(name, id)?.read().await?.ok_or_else(no_such_upload)?;
        Ok(table.parts.into_iter().map(|(number, (_, part))| (number, part)).collect())
    }

    /// Joins parts into the object. It can be repeated while that object exists. After a false condition, the upload remains.
    pub async fn complete_upload(&self, name: &[u8], id: UploadId, completion: &Completion) -> Result<Attributes, Error> {
        let key = self.key(name);
        let write_id = id.object.bits();
        let completed = match self.assemble(&key, &self.assembly(name, id)?, completion).await {
            // An earlier request may have completed the upload, even while this one ran.
            Err(error) if error.code != Code::InternalError => {
                let object = self.written_by(&key, write_id).await?;
                object.map(|object| object.attributes).ok_or(error)
            }
            completed => completed,
        };

        let attributes = self.settle(&key, write_id, completed).await?;
        self.unlist(name, id).await;

        // If an earlier request completed the upload, it may have listed other parts.
        if completion.etag() == Some(attributes.etag) { Ok(attributes) } else { Err(no_such_upload()) }
    }

    pub async fn abort_upload(&self, name: &[u8], id: UploadId) -> Result<(), Error> {
        let assembly = self.assembly(name, id)?;
        if !retry_write(&self.backend, || assembly.abort()).await? {
            return Err(no_such_upload());
        }

        self.unlist(name, id).await;
        Ok(())
    }

    /// Lists the uploads in progress. Names and markers are those of [`UploadId::split`] and [`UploadId::marker`].
    pub async fn list_uploads(&self, query: &ListQuery) -> Result<Listing<()>, Error> {
        self.backend.authorize(Action::Scan(&self.key(&query.prefix)))?;

        let describe = async |entry: &Bytes| {
            let Some((name, id)) = UploadId::split(entry).filter(|(name, _)| name.starts_with(&query.prefix)) else {
                return Ok(None);
            };
            Ok(Assembly::of(self.backend.object_layer(), self.key(&name), id.object).exists().await?.then_some(()))
        };

        self.walk_uploads(query, describe).await
    }

    /// Lists the keys of uploads, including those that have ended. Checks no rights.
    pub(super) async fn walk_uploads(
        &self,
        query: &ListQuery,
        describe: impl AsyncFn(&Bytes) -> Result<Option<()>, Error>,
    ) -> Result<Listing<()>, Error> {
        Names { root: &self.listed_key(b""), suffix_bytes: SUFFIX_BYTES, query }.run(&self.backend.unrestricted(), describe).await
    }

    /// The key of an entry of [`Bucket::list_uploads`].
    pub(super) fn listed_key(&self, entry: &[u8]) -> Bytes {
        [UPLOADS_ROOT.as_bytes(), &self.key(entry)].concat().into()
    }

    /// Aborts the bucket's uploads, ignoring failures: an upload that is missed still expires.
    pub(super) async fn abort_uploads(&self) {
        let mut query = ListQuery { limit: PAGE_ENTRIES_MAX, ..ListQuery::default() };
        while let Ok(Listing { entries, next, .. }) = self.list_uploads(&query).await {
            for (name, id) in entries.iter().filter_map(|(entry, ())| UploadId::split(entry)) {
                _ = self.abort_upload(&name, id).await;
            }
            let Some(next) = next else { return };
            query.after = next;
        }
    }

    fn assembly(&self, name: &[u8], id: UploadId) -> Result<Assembly<B::Objects>, Error> {
        Ok(Assembly::of(self.backend.object_layer(), self.writable_key(name)?, id.object))
    }

    async fn assemble(&self, key: &Bytes, assembly: &Assembly<B::Objects>, completion: &Completion) -> Result<Attributes, Error> {
        let Table { layout, parts } = assembly.read().await?.ok_or_else(no_such_upload)?;
        let Initiation { headers, checksum, tags } = Initiation::decode(&layout.attributes)?;
        let parts = completion.select(&parts, self.sizes().part_bytes_min)?;

        let mut manifest = Manifest { content_type: headers.content_type().to_string(), ..layout };
        let extents = parts.iter().filter(|(_, part)| part.length > 0).scan(0, |end, (extent, part)| {
            *end += part.length;
            Some(Extent { end: *end, ..*extent })
        });
        manifest.set_extents(extents.collect());
        Publication::check_length(manifest.length)?;
        if completion.length.is_some_and(|length| length != manifest.length) {
            return Err(Code::InvalidRequest.because(format!("the parts have {} bytes in all", manifest.length)));
        }

        let checksum = completion.verified_checksum(self.backend.runtime(), checksum, &parts).await?;
        let attributes = Attributes {
            write_id: manifest.id.bits(),
            etag: etag_of(parts.iter().map(|(_, part)| part.digests.md5)),
            modified_ms: self.backend.runtime().wall_ms(),
            headers,
            checksum,
            tagging: Tagging::of(tags),
        };

        let value = match self.value_of(manifest, &attributes).await {
            // Another request has completed or aborted the upload, and its parts have been collected.
            Err(_) if unless_mutant!(RepeatedCompletionNeedsParts, !assembly.exists().await?, false) => {
                return Err(no_such_upload());
            }
            value => value?,
        };
        let complete = async |guard: KeyStep| {
            retry_write(&self.backend, || assembly.complete(guard.clone(), value.clone())).await?.ok_or_else(no_such_upload)
        };
        self.commit(key, &completion.expected, complete).await.map(|()| attributes)
    }

    /// Some clients upload every file in parts. A small one is stored inline all the same, where all frontends expect it.
    async fn value_of(&self, manifest: Manifest, attributes: &Attributes) -> Result<Typed, Error> {
        if manifest.length > self.sizes().inline_bytes_max {
            return Ok(Manifest { attributes: attributes.encode(), ..manifest }.to_typed());
        }

        let mut download = Download::new(self.backend.object_layer(), manifest, 0..u64::MAX);
        let mut data = Vec::new();
        while let Some(piece) = download.next(0).await? {
            data.extend_from_slice(&piece);
        }
        Ok(attributes.with_data(&data))
    }

    /// A failure only leaves a key that listings ignore.
    async fn unlist(&self, name: &[u8], id: UploadId) {
        _ = self.write_listed(name, id, Change::DELETE_KEY, Expiry::Never).await;
    }

    async fn write_listed(&self, name: &[u8], id: UploadId, change: Change, expiry: Expiry) -> Result<(), Error> {
        let key = self.listed_key(&UploadId::marker(name, Some(id)));
        let write = Write { key, change, options: WriteOptions { expiry: Some(expiry), strict: true, ..WriteOptions::default() } };
        let backend = self.backend.unrestricted();
        // The write is idempotent, so it can be retried like a read.
        retry_read(&backend, || write.clone().send(&backend)).await.map(drop)
    }
}

fn no_such_upload() -> Error {
    Code::NoSuchUpload.because("this key has no such upload; it may have been completed or aborted, or have expired")
}
