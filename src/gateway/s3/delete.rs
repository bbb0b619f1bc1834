//! Deletes objects, one at a time or in batches.

use super::request::check_version;
use super::response::{Answer, document, no_content};
use super::routes::Call;
use super::xml::{Element, Xml, malformed};
use crate::base::concurrent::for_each_concurrent;
use crate::limits::KEY_BYTES_MAX;
use crate::limits::s3::{KEYS_IN_FLIGHT_MAX, NAME_BYTES_MAX, PAGE_ENTRIES_MAX, XML_BYTES_MAX};
use crate::ops::s3::{Code, Error, Expected};

/// A batch delete.
#[derive(Debug)]
pub struct Deletion {
    objects: Vec<Target>,
    /// Only failures are reported.
    is_quiet: bool,
}

#[derive(Debug)]
struct Target {
    name: String,
    version: Option<String>,
    expected: Expected,
}

pub(super) async fn one(call: &mut Call<'_>) -> Answer {
    let expected = call.request.take_header("if-match").map_or(Expected::Anything, Expected::Matching);
    // No object is under a retention that this could bypass.
    call.request.take_header("x-amz-bypass-governance-retention");
    call.request.take_version()?;
    call.request.finish()?;
    call.bucket().await?.delete_object(&call.request.name, &expected).await.map(|()| no_content())
}

pub(super) async fn many(call: &mut Call<'_>) -> Answer {
    let bucket = call.bucket().await?;
    call.request.take_header("x-amz-bypass-governance-retention");
    let Deletion { objects, is_quiet } = parse_deletion(&call.document(XML_BYTES_MAX).await?)?;

    let deletes = objects.iter().map(async |Target { name, version, expected }| {
        check_version(version.as_deref())?;
        bucket.delete_object(name.as_bytes(), expected).await
    });
    let mut errors: Vec<Option<Error>> = vec![None; objects.len()];
    let on_result = |index: usize, result: Result<(), Error>| {
        errors[index] = result.err();
        true
    };
    for_each_concurrent(KEYS_IN_FLIGHT_MAX, deletes, on_result).await;

    let mut xml = Xml::new("DeleteResult");
    for (Target { name, version, .. }, error) in objects.iter().zip(errors).filter(|(_, error)| error.is_some() || !is_quiet) {
        xml.group(if error.is_some() { "Error" } else { "Deleted" }, |xml| {
            let (code, message) = error.map(|error| (format!("{:?}", error.code), error.message)).unzip();
            xml.field("Key", name).optional("VersionId", version.as_ref()).optional("Code", code).optional("Message", message)
        });
    }
    Ok(document(xml))
}

/// Parses the body of a batch delete.
///
/// # Errors
/// `MalformedXML`, or `KeyTooLongError` for a name that no key can have.
pub fn parse_deletion(body: &[u8]) -> Result<Deletion, Error> {
    let mut root = Element::parse(body, "Delete")?;
    let objects = root.take_all("Object");
    let is_quiet = root.take("Quiet")?.is_some_and(|text| text.trim().eq_ignore_ascii_case("true"));
    root.finish()?;

    if !(1..=PAGE_ENTRIES_MAX).contains(&objects.len()) {
        return Err(malformed(format!("it must list 1 to {PAGE_ENTRIES_MAX} objects")));
    }
    Ok(Deletion { objects: objects.into_iter().map(parse_target).collect::<Result<_, _>>()?, is_quiet })
}

fn parse_target(mut object: Element) -> Result<Target, Error> {
    let name = object.require("Key")?;
    let version = object.take("VersionId")?.filter(|version| !version.is_empty());
    let etag = object.take("ETag")?;
    object.finish()?;

    if name.is_empty() {
        return Err(malformed("a Key is empty"));
    }
    // The response would repeat these texts, up to six times as long. The limit is that of the other frontends' keys.
    if name.len() > KEY_BYTES_MAX {
        return Err(Code::KeyTooLongError
            .because(format!("a Key has {} bytes, but no key has more than {KEY_BYTES_MAX}; nothing was deleted", name.len())));
    }
    if version.iter().chain(&etag).any(|text| text.len() > NAME_BYTES_MAX) {
        return Err(malformed(format!("a VersionId or ETag has more than {NAME_BYTES_MAX} bytes")));
    }

    Ok(Target { name, version, expected: etag.map_or(Expected::Anything, Expected::Matching) })
}
