//! Lists the objects, versions and uploads of a bucket.

use super::request::{IN_PATH, Request, invalid};
use super::response::{Answer, document, iso_time, owner};
use super::routes::Call;
use super::xml::Xml;
use crate::limits::s3::PAGE_ENTRIES_MAX;
use crate::ops::s3::{Error, ListQuery, Listing, Summary, UploadId};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use percent_encoding::percent_encode;
use std::borrow::Cow;

/// The names of the elements in which the documents of listings differ.
struct ElementNames {
    root: &'static str,
    bucket: &'static str,
    limit: &'static str,
}

const OBJECTS: ElementNames = ElementNames { root: "ListBucketResult", bucket: "Name", limit: "MaxKeys" };
const VERSIONS: ElementNames = ElementNames { root: "ListVersionsResult", bucket: "Name", limit: "MaxKeys" };
const UPLOADS: ElementNames = ElementNames { root: "ListMultipartUploadsResult", bucket: "Bucket", limit: "MaxUploads" };

/// The parameters that all listings have.
struct Page {
    query: ListQuery,
    /// `encoding-type=url`, without which XML cannot carry every name.
    is_encoded: bool,
}

pub(super) async fn objects(call: &mut Call<'_>) -> Answer {
    match call.request.take_parameter("list-type").as_deref() {
        None => objects_v1(call).await,
        Some("2") => objects_v2(call).await,
        Some(other) => Err(invalid("list-type", other)),
    }
}

async fn objects_v1(call: &mut Call<'_>) -> Answer {
    let marker = call.request.take_parameter("marker").unwrap_or_default();
    let page = Page::take(&mut call.request, "max-keys", marker.into())?;
    let listing = page.list(call).await?;

    let mut xml = page.start(&OBJECTS, &call.request, &listing);
    xml.field("Marker", page.text(&page.query.after)).optional("NextMarker", listing.next.as_ref().map(|next| page.text(next)));
    for (name, summary) in &listing.entries {
        xml.group("Contents", |xml| page.describe(xml, name, summary).group("Owner", owner));
    }
    Ok(document(page.end(xml, &listing)))
}

async fn objects_v2(call: &mut Call<'_>) -> Answer {
    let token = call.request.take_parameter("continuation-token");
    let start = call.request.take_parameter("start-after");
    let wants_owner = call.request.take_parameter("fetch-owner");
    let after = match token.as_deref() {
        None | Some("") => start.clone().unwrap_or_default().into(),
        Some(token) => URL_SAFE_NO_PAD.decode(token).map_err(|_| invalid("continuation-token", token))?.into(),
    };
    let page = Page::take(&mut call.request, "max-keys", after)?;
    let listing = page.list(call).await?;

    let mut xml = page.start(&OBJECTS, &call.request, &listing);
    xml.field("KeyCount", listing.entries.len() + listing.prefixes.len()).optional("ContinuationToken", token);
    xml.optional("StartAfter", start.as_ref().map(|start| page.text(start.as_bytes())));
    xml.optional("NextContinuationToken", listing.next.as_ref().map(|next| URL_SAFE_NO_PAD.encode(next)));
    for (name, summary) in &listing.entries {
        xml.group("Contents", |xml| {
            page.describe(xml, name, summary);
            if wants_owner.as_deref() == Some("true") { xml.group("Owner", owner) } else { xml }
        });
    }
    Ok(document(page.end(xml, &listing)))
}

/// Lists the versions of objects. Each object has one version, `null`.
pub(super) async fn versions(call: &mut Call<'_>) -> Answer {
    let marker = call.request.take_parameter("key-marker").unwrap_or_default();
    let version = call.request.take_parameter("version-id-marker").unwrap_or_default();
    let page = Page::take(&mut call.request, "max-keys", marker.into())?;
    let listing = page.list(call).await?;

    let mut xml = page.start(&VERSIONS, &call.request, &listing);
    xml.field("KeyMarker", page.text(&page.query.after)).field("VersionIdMarker", version);
    if let Some(next) = &listing.next {
        xml.field("NextKeyMarker", page.text(next)).field("NextVersionIdMarker", "null");
    }
    for (name, summary) in &listing.entries {
        xml.group("Version", |xml| {
            page.describe(xml, name, summary).field("VersionId", "null").field("IsLatest", true).group("Owner", owner)
        });
    }
    Ok(document(page.end(xml, &listing)))
}

pub(super) async fn uploads(call: &mut Call<'_>) -> Answer {
    let marker = call.request.take_parameter("key-marker").unwrap_or_default();
    let id = call.request.take_parameter("upload-id-marker").unwrap_or_default();
    let after = match (&marker[..], &id[..]) {
        ("", _) => Bytes::new(),
        (name, "") => UploadId::marker(name.as_bytes(), None),
        (name, id) => UploadId::marker(name.as_bytes(), Some(UploadId::parse(id).map_err(|_| invalid("upload-id-marker", id))?)),
    };
    let page = Page::take(&mut call.request, "max-uploads", after)?;
    let listing = call.bucket().await?.list_uploads(&page.query).await?;

    let mut xml = page.start(&UPLOADS, &call.request, &listing);
    xml.field("KeyMarker", page.text(marker.as_bytes())).field("UploadIdMarker", id);
    if let Some(next) = &listing.next {
        let (name, id) = UploadId::split(next).map_or((next.clone(), String::new()), |(name, id)| (name, id.to_string()));
        xml.field("NextKeyMarker", page.text(&name)).field("NextUploadIdMarker", id);
    }
    for (name, id) in listing.entries.iter().filter_map(|(entry, ())| UploadId::split(entry)) {
        xml.group("Upload", |xml| {
            xml.field("Key", page.text(&name)).field("UploadId", id).field("Initiated", iso_time(id.initiated_ms));
            xml.group("Initiator", owner).group("Owner", owner).field("StorageClass", "STANDARD")
        });
    }
    Ok(document(page.end(xml, &listing)))
}

/// Takes the size of a page. A larger one than allowed is reduced.
pub(super) fn take_limit(request: &mut Request, name: &str) -> Result<usize, Error> {
    Ok(request.take_number::<usize>(name)?.unwrap_or(usize::MAX).min(PAGE_ENTRIES_MAX))
}

impl Page {
    /// Ends the parsing of a request.
    fn take(request: &mut Request, limit: &str, after: Bytes) -> Result<Page, Error> {
        let [prefix, delimiter] = ["prefix", "delimiter"].map(|name| request.take_parameter(name).unwrap_or_default().into());
        let is_encoded = match request.take_parameter("encoding-type").as_deref() {
            None => false,
            Some("url") => true,
            Some(other) => return Err(invalid("encoding-type", other)),
        };

        // An extension of MinIO, which its client requests from every server and can do without.
        request.take_parameter("metadata");

        let query = ListQuery { prefix, delimiter, after, limit: take_limit(request, limit)? };
        request.finish().map(|()| Page { query, is_encoded })
    }

    async fn list(&self, call: &Call<'_>) -> Result<Listing<Summary>, Error> {
        let bucket = call.bucket().await?;
        let is_public = bucket.configuration().is_publicly_listable(&self.query.prefix);
        call.with_public_rights(bucket, &self.query.prefix, is_public).list(&self.query).await
    }

    fn text<'a>(&self, name: &'a [u8]) -> Cow<'a, str> {
        if self.is_encoded { percent_encode(name, IN_PATH).into() } else { String::from_utf8_lossy(name) }
    }

    /// Starts a document with the fields that all listings have.
    fn start<T>(&self, names: &ElementNames, request: &Request, listing: &Listing<T>) -> Xml {
        let ListQuery { prefix, delimiter, limit, .. } = &self.query;
        let mut xml = Xml::new(names.root);
        xml.field(names.bucket, &request.bucket).field("Prefix", self.text(prefix)).field(names.limit, limit);
        xml.optional("Delimiter", (!delimiter.is_empty()).then(|| self.text(delimiter)));
        xml.optional("EncodingType", self.is_encoded.then_some("url")).field("IsTruncated", listing.next.is_some());
        xml
    }

    fn describe<'a>(&self, xml: &'a mut Xml, name: &[u8], Summary { length, etag, modified_ms }: &Summary) -> &'a mut Xml {
        xml.field("Key", self.text(name)).field("LastModified", iso_time(*modified_ms)).field("ETag", etag);
        xml.field("Size", length).field("StorageClass", "STANDARD")
    }

    fn end<T>(&self, mut xml: Xml, listing: &Listing<T>) -> Xml {
        for prefix in &listing.prefixes {
            xml.group("CommonPrefixes", |xml| xml.field("Prefix", self.text(prefix)));
        }
        xml
    }
}
