//! The requests of a multipart upload.

use super::headers::{
    checksum_field, kind_name, set_checksum, take_algorithm, take_checksum, take_checksum_kind, take_expected, take_metadata,
};
use super::lifecycle::{set_abort_date, set_expiration_of_written};
use super::list::take_limit;
use super::request::{Request, invalid};
use super::response::{Answer, document, empty, iso_time, no_content, owner, set_header};
use super::routes::Call;
use super::xml::{Element, Xml, malformed};
use crate::limits::s3::XML_BYTES_MAX;
use crate::ops::s3::{Algorithm, Checksum, Code, Completion, EntityTag, Error, PartClaim, UploadId};

pub(super) async fn create(call: &mut Call<'_>) -> Answer {
    let bucket = call.bucket().await?;
    let request = &mut call.request;
    let metadata = take_metadata(request, bucket.configuration())?;
    let no_such_kind = || Code::InvalidRequest.because("x-amz-checksum-type needs an x-amz-checksum-algorithm that supports it");
    let checksum = match (take_algorithm(request)?, take_checksum_kind(request)?) {
        (None, None) => None,
        (algorithm, kind) => {
            Some(algorithm.and_then(|algorithm| Some((algorithm, algorithm.kind(kind)?))).ok_or_else(no_such_kind)?)
        }
    };
    request.finish()?;

    let id = bucket.create_upload(&request.name, metadata, checksum).await?;
    let mut xml = identified("InitiateMultipartUploadResult", request);
    xml.field("UploadId", id);

    let mut response = document(xml);
    set_abort_date(&mut response, bucket.configuration(), &request.name, id);
    if let Some((algorithm, kind)) = checksum {
        set_header(&mut response, "x-amz-checksum-algorithm", algorithm.name());
        set_header(&mut response, "x-amz-checksum-type", kind_name(kind));
    }
    Ok(response)
}

pub(super) async fn upload_part(call: &mut Call<'_>, upload_id: &str) -> Answer {
    let bucket = call.bucket().await?;
    let name = call.request.name.clone();
    let number = take_part_number(&mut call.request)?;
    // The upload has fixed it already.
    take_checksum_kind(&mut call.request)?;
    let part = bucket.upload_part(&name, UploadId::parse(upload_id)?, number, call.data()?).await?;

    let mut response = empty();
    set_header(&mut response, "etag", EntityTag::of_md5(part.digests.md5).to_string());
    set_checksum(&mut response, part.digests.checksum.as_ref());
    response.headers_mut().remove("x-amz-checksum-type");
    Ok(response)
}

pub(super) async fn list_parts(call: &mut Call<'_>, upload_id: &str) -> Answer {
    let bucket = call.bucket().await?;
    let request = &mut call.request;
    let after = request.take_number::<u32>("part-number-marker")?.unwrap_or(0);
    let limit = take_limit(request, "max-parts")?;
    request.finish()?;

    let id = UploadId::parse(upload_id)?;
    let mut parts = bucket.list_parts(&request.name, id).await?;
    parts.retain(|(number, _)| u32::from(*number) > after);

    let mut xml = identified("ListPartsResult", request);
    xml.field("UploadId", upload_id).group("Initiator", owner).group("Owner", owner).field("StorageClass", "STANDARD");
    xml.field("PartNumberMarker", after).field("MaxParts", limit).field("IsTruncated", parts.len() > limit && limit > 0);
    parts.truncate(limit);
    xml.optional("NextPartNumberMarker", parts.last().map(|(number, _)| number));
    for (number, part) in parts {
        xml.group("Part", |xml| {
            xml.field("PartNumber", number).field("LastModified", iso_time(part.modified_ms)).field("Size", part.length);
            checksum_field(xml.field("ETag", EntityTag::of_md5(part.digests.md5)), part.digests.checksum.as_ref())
        });
    }

    let mut response = document(xml);
    set_abort_date(&mut response, bucket.configuration(), &request.name, id);
    Ok(response)
}

pub(super) async fn complete(call: &mut Call<'_>, upload_id: &str) -> Answer {
    let bucket = call.bucket().await?;
    let request = &mut call.request;
    let length = request.take_header("x-amz-mp-object-size");
    let length = length.map(|text| text.parse().map_err(|_| invalid("x-amz-mp-object-size", &text))).transpose()?;
    // In this request, a checksum is that of the object instead of the body.
    let expected = take_expected(request)?;
    let checksum = take_checksum(request)?;
    let checksum_kind = take_checksum_kind(request)?;

    let parts = parse_parts(&call.document(XML_BYTES_MAX).await?)?;
    let completion = Completion { parts, expected, length, checksum, checksum_kind };
    let name = &call.request.name;
    let attributes = bucket.complete_upload(name, UploadId::parse(upload_id)?, &completion).await?;

    let mut xml = identified("CompleteMultipartUploadResult", &call.request);
    xml.field("Location", call.request.object_url()).field("ETag", attributes.etag);
    let checksum = attributes.checksum.as_ref();
    checksum_field(&mut xml, checksum).optional("ChecksumType", checksum.map(|checksum| kind_name(checksum.kind())));

    let mut response = document(xml);
    set_expiration_of_written(&mut response, &bucket, name, &attributes).await;
    Ok(response)
}

pub(super) async fn abort(call: &mut Call<'_>, upload_id: &str) -> Answer {
    call.request.finish()?;
    call.bucket().await?.abort_upload(&call.request.name, UploadId::parse(upload_id)?).await.map(|()| no_content())
}

pub(super) fn take_part_number(request: &mut Request) -> Result<u16, Error> {
    request.take_number("partNumber")?.ok_or_else(|| invalid("partNumber", ""))
}

/// Parses the list of parts that completes an upload.
///
/// # Errors
/// `MalformedXML`, or `InvalidPart` for a checksum that no part can have.
pub fn parse_parts(body: &[u8]) -> Result<Vec<PartClaim>, Error> {
    let mut root = Element::parse(body, "CompleteMultipartUpload")?;
    let parts = root.take_all("Part");
    root.finish()?;

    let parse = |mut part: Element| {
        let number = part.require("PartNumber")?.trim().parse().map_err(malformed)?;
        let etag = part.require("ETag")?;
        let mut checksums = Vec::new();
        for algorithm in Algorithm::ALL {
            if let Some(text) = part.take(&format!("Checksum{}", algorithm.name()))?.filter(|text| !text.is_empty()) {
                let invalid = || Code::InvalidPart.because(format!("the checksum of part {number} is malformed"));
                checksums.push(Checksum::parse(algorithm, text.trim()).ok_or_else(invalid)?);
            }
        }
        part.finish().map(|()| PartClaim { number, etag, checksums })
    };
    parts.into_iter().map(parse).collect()
}

/// Starts a document about the request's object. Its name is informative, and must not make the document unreadable.
pub(super) fn identified(root: &'static str, request: &Request) -> Xml {
    let is_forbidden = |character: char| matches!(character, '\0'..' ' | '\u{fffe}' | '\u{ffff}') && !"\t\n\r".contains(character);
    let mut xml = Xml::new(root);
    xml.field("Bucket", &request.bucket).field("Key", String::from_utf8_lossy(&request.name).replace(is_forbidden, "\u{fffd}"));
    xml
}
