//! Copies an object, or a range of one into a part. Chunks belong to one key, so the bytes pass through this peer.

use super::data::Data;
use super::headers::{checksum_field, take_algorithm, take_expected, take_preconditions, take_stored};
use super::lifecycle::set_expiration_of_written;
use super::multipart::take_part_number;
use super::request::{check_version, invalid, parse_path};
use super::response::{Answer, empty, iso_time, slow_document};
use super::routes::Call;
use super::tags::take_tags;
use super::xml::Xml;
use crate::auth::Action;
use crate::ops::s3::{
    Algorithm, Bucket, Checksum, Code, Content, CopyOptions, CopySource, EntityTag, Error, Object, Tags, UploadId,
};
use crate::server::{LocalClient, Source};
use axum::http::HeaderMap;
use bytes::Bytes;
use std::io;
use std::ops::Range;

/// The data of an object of either kind.
enum ObjectData<S> {
    Inline(Bytes),
    Chunked(S),
}

pub(super) async fn object(call: &mut Call<'_>) -> Answer {
    let bucket = writable_bucket(call).await?;
    let source = take_source(call).await?;
    let name = call.request.name.clone();
    let expected = take_expected(&mut call.request)?;
    let algorithm = take_algorithm(&mut call.request)?;

    let given = take_stored(&mut call.request, bucket.configuration())?;
    let headers = match call.request.take_header("x-amz-metadata-directive").as_deref() {
        None | Some("COPY") => None,
        Some("REPLACE") => Some(given),
        Some(other) => return Err(invalid("x-amz-metadata-directive", other)),
    };

    let may_read_tags = call.client.principal().may(Action::Read(&source.bucket.key(&source.name)));
    let tags = match call.request.take_header("x-amz-tagging-directive").map(|text| text.to_ascii_uppercase()).as_deref() {
        None | Some("COPY" | "ACCESS") if may_read_tags => None,
        // To this caller, a source that is merely public has no tags. A refusal would reveal that it has some.
        None | Some("COPY" | "ACCESS") => Some(Tags::default()),
        Some("REPLACE") => Some(take_tags(&mut call.request)?),
        Some(other) => return Err(invalid("x-amz-tagging-directive", other)),
    };
    call.request.finish()?;

    let reservation = call.app.budget.reserve_source();
    slow_document(async move {
        let reservation = reservation.await?;
        let whole = |object: Object, algorithm| {
            reservation.fit_to(&object);
            data(bucket.backend(), 0..object.length(), object, algorithm)
        };
        let attributes = bucket.copy(&name, &source, &CopyOptions { headers, tags, algorithm, expected }, whole).await?;

        let mut head = empty();
        set_expiration_of_written(&mut head, &bucket, &name, &attributes).await;
        Ok((head.headers().clone(), result("CopyObjectResult", attributes.etag, attributes.modified_ms, attributes.checksum)))
    })
    .await
}

pub(super) async fn part(call: &mut Call<'_>, upload_id: &str) -> Answer {
    let bucket = writable_bucket(call).await?;
    let source = take_source(call).await?;
    let name = call.request.name.clone();
    let number = take_part_number(&mut call.request)?;
    let range = call.request.take_header("x-amz-copy-source-range");
    call.request.finish()?;

    let reservation = call.app.budget.reserve_source().await?;
    let object = source.read().await?;
    let id = UploadId::parse(upload_id)?;
    let range = range.map_or(Ok(0..object.length()), |text| parse_source_range(&text, object.length()))?;

    slow_document(async move {
        reservation.fit_to(&object);
        let part = bucket.upload_part(&name, id, number, data(bucket.backend(), range, object, None)).await?;
        Ok((
            HeaderMap::new(),
            result("CopyPartResult", EntityTag::of_md5(part.digests.md5), part.modified_ms, part.digests.checksum),
        ))
    })
    .await
}

/// The bucket of the copy. The caller's rights are checked first, so that one without them takes no memory and causes no reads.
async fn writable_bucket(call: &Call<'_>) -> Result<Bucket<LocalClient>, Error> {
    let bucket = call.bucket().await?;
    call.client.principal().authorize(Action::Write(&bucket.key(&call.request.name)))?;
    Ok(bucket)
}

async fn take_source(call: &mut Call<'_>) -> Result<CopySource<LocalClient>, Error> {
    let text = call.request.take_header("x-amz-copy-source").unwrap_or_default();
    let (path, version) = text.rsplit_once("?versionId=").map_or((&text[..], None), |(path, version)| (path, Some(version)));
    check_version(version)?;
    let (bucket, name) = parse_path(path);
    if name.is_empty() {
        return Err(invalid("x-amz-copy-source", &text));
    }

    let preconditions = take_preconditions(&mut call.request, "x-amz-copy-source-")?;
    let bucket = call.app.buckets.open(call.client.clone(), &bucket).await?;
    let source_named = |name: Bytes| {
        let is_public = bucket.configuration().is_publicly_readable(&name);
        CopySource { bucket: call.with_public_rights(bucket.clone(), &name, is_public), name, preconditions: preconditions.clone() }
    };

    // Some clients write a space as `+`, and others leave a real `+` unescaped. The literal name has priority.
    let literal = source_named(name);
    if path.contains('+') && !is_visible(&literal).await? {
        let (_, name) = parse_path(&path.replace('+', " "));
        let spaced = source_named(name);
        if is_visible(&spaced).await? {
            return Ok(spaced);
        }
    }
    Ok(literal)
}

/// True if the object exists and the caller may read it.
async fn is_visible(source: &CopySource<LocalClient>) -> Result<bool, Error> {
    match source.bucket.get_undated(&source.name).await {
        Ok(_) => Ok(true),
        Err(error) if matches!(error.code, Code::NoSuchKey | Code::AccessDenied) => Ok(false),
        Err(error) => Err(error),
    }
}

fn data(client: &LocalClient, range: Range<u64>, object: Object, algorithm: Option<Algorithm>) -> Data<impl Source + use<>> {
    let objects = client.objects();
    let length = range.end - range.start;
    let source = match object.content {
        Content::Inline(bytes) => ObjectData::Inline(bytes.slice(range.start as usize..range.end as usize)),
        Content::Chunked(manifest) => ObjectData::Chunked(objects.source(manifest, range)),
    };
    Data::new(objects, source, length, algorithm)
}

impl<S: Source> Source for ObjectData<S> {
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        match self {
            ObjectData::Inline(bytes) => bytes.next().await,
            ObjectData::Chunked(source) => source.next().await,
        }
    }

    fn piece_bytes_max(&self) -> usize {
        match self {
            ObjectData::Inline(bytes) => bytes.len(),
            ObjectData::Chunked(source) => source.piece_bytes_max(),
        }
    }
}

/// Unlike that of a GET, this range needs both ends, and must lie within the object.
fn parse_source_range(text: &str, length: u64) -> Result<Range<u64>, Error> {
    let ends = text.strip_prefix("bytes=").and_then(|range| range.split_once('-'));
    match ends.and_then(|(first, last)| first.parse::<u64>().ok().zip(last.parse::<u64>().ok())) {
        Some((first, last)) if first <= last && last < length => Ok(first..last + 1),
        Some((first, last)) if first <= last => Err(Code::InvalidRange.because(format!("the source has {length} bytes"))),
        _ => Err(invalid("x-amz-copy-source-range", text)),
    }
}

fn result(root: &'static str, etag: EntityTag, modified_ms: u64, checksum: Option<Checksum>) -> Xml {
    let mut xml = Xml::new(root);
    checksum_field(xml.field("LastModified", iso_time(modified_ms)).field("ETag", etag), checksum.as_ref());
    xml
}
