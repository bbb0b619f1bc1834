//! The tags of objects, in documents and in headers.

use super::request::{IN_QUERY, Request, parse_query};
use super::response::{Answer, document, empty, no_content};
use super::routes::Call;
use super::xml::{Element, Xml, malformed};
use crate::limits::s3::CONFIGURATION_BYTES_MAX;
use crate::ops::s3::{Code, Error, Tags};
use percent_encoding::utf8_percent_encode;

pub(super) async fn get(call: &mut Call<'_>) -> Answer {
    call.request.take_version()?;
    call.request.finish()?;
    let object = call.bucket().await?.get_undated(&call.request.name).await?;

    let mut xml = Xml::new("Tagging");
    xml.group("TagSet", |xml| tag_elements(xml, object.attributes.tags()));
    Ok(document(xml))
}

pub(super) async fn put(call: &mut Call<'_>) -> Answer {
    call.request.take_version()?;
    let tags = parse_tagging(&call.document(CONFIGURATION_BYTES_MAX).await?)?;
    call.bucket().await?.set_tags(&call.request.name, &tags).await.map(|()| empty())
}

pub(super) async fn delete(call: &mut Call<'_>) -> Answer {
    call.request.take_version()?;
    call.request.finish()?;
    call.bucket().await?.set_tags(&call.request.name, &Tags::default()).await.map(|()| no_content())
}

/// Parses a document of tags.
///
/// # Errors
/// `MalformedXML` or `InvalidTag`.
pub fn parse_tagging(body: &[u8]) -> Result<Tags, Error> {
    let mut root = Element::parse(body, "Tagging")?;
    let mut set = root.take_group("TagSet")?.ok_or_else(|| malformed("Tagging has no TagSet"))?;
    root.finish()?;

    let tags = take_tag_elements(&mut set)?;
    set.finish().map(|()| tags)
}

pub(super) fn take_tag_elements(parent: &mut Element) -> Result<Tags, Error> {
    let mut tags = Tags::default();
    for mut tag in parent.take_all("Tag") {
        // MinIO's client leaves out an empty value.
        tags.insert(tag.require("Key")?, tag.take("Value")?.unwrap_or_default())?;
        tag.finish()?;
    }
    Ok(tags)
}

pub(super) fn tag_elements<'a>(xml: &'a mut Xml, tags: &Tags) -> &'a mut Xml {
    for (key, value) in tags.iter() {
        xml.group("Tag", |xml| xml.field("Key", key).field("Value", value));
    }
    xml
}

pub(super) fn take_tags(request: &mut Request) -> Result<Tags, Error> {
    parse_tag_header(&request.take_bytes("x-amz-tagging").unwrap_or_default())
}

/// Parses the value of `x-amz-tagging`.
///
/// # Errors
/// `InvalidTag`.
pub fn parse_tag_header(header: &[u8]) -> Result<Tags, Error> {
    let pairs = str::from_utf8(header).ok().and_then(|query| parse_query(query).ok());
    let pairs =
        pairs.ok_or_else(|| Code::InvalidTag.because("x-amz-tagging must be a short URL query in UTF-8, such as a=1&b=2"))?;

    let mut tags = Tags::default();
    for (key, value) in pairs {
        tags.insert(key, value)?;
    }
    Ok(tags)
}

/// The inverse of [`parse_tag_header`].
pub fn tag_header(tags: &Tags) -> String {
    let encode = |text| utf8_percent_encode(text, IN_QUERY);
    let pairs: Vec<String> = tags.iter().map(|(key, value)| format!("{}={}", encode(key), encode(value))).collect();
    pairs.join("&")
}
