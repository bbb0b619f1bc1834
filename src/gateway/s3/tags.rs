//! The tags of objects and buckets, in documents and in headers.

use super::request::{IN_QUERY, Request, parse_query};
use super::response::{Answer, document, empty, no_content};
use super::routes::Call;
use super::xml::{Element, Xml, malformed};
use crate::limits::s3::CONFIGURATION_BYTES_MAX;
use crate::ops::s3::{Code, Error, TagSet, Tags};
use percent_encoding::utf8_percent_encode;

pub(super) async fn get(call: &mut Call<'_>) -> Answer {
    call.request.take_version()?;
    call.request.finish()?;
    let object = call.bucket().await?.get_undated(&call.request.name).await?;
    Ok(document(tagging(object.attributes.tags())))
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

pub(super) async fn get_of_bucket(call: &mut Call<'_>) -> Answer {
    call.request.finish()?;
    let bucket = call.known_bucket().await?;

    let tags = &bucket.configuration().tags;
    if tags.is_empty() {
        return Err(Code::NoSuchTagSet.because(format!("the bucket {} has no tags", bucket.name())));
    }
    Ok(document(tagging(tags)))
}

pub(super) async fn put_of_bucket(call: &mut Call<'_>) -> Answer {
    let tags = parse_tag_set(&call.document(CONFIGURATION_BYTES_MAX).await?)?;
    call.bucket().await?.configure(|configuration| configuration.tags = tags.clone()).await.map(|()| no_content())
}

fn tagging<const MAX: usize>(tags: &TagSet<MAX>) -> Xml {
    let mut xml = Xml::new("Tagging");
    xml.group("TagSet", |xml| tag_elements(xml, tags));
    xml
}

/// Parses the document of an object's tags.
///
/// # Errors
/// `MalformedXML` or `InvalidTag`.
pub fn parse_tagging(body: &[u8]) -> Result<Tags, Error> {
    parse_tag_set(body)
}

fn parse_tag_set<const MAX: usize>(body: &[u8]) -> Result<TagSet<MAX>, Error> {
    let mut root = Element::parse(body, "Tagging")?;
    let mut set = root.take_group("TagSet")?.ok_or_else(|| malformed("Tagging has no TagSet"))?;
    root.finish()?;

    let tags = take_tag_elements(&mut set)?;
    set.finish().map(|()| tags)
}

pub(super) fn take_tag_elements<const MAX: usize>(parent: &mut Element) -> Result<TagSet<MAX>, Error> {
    let mut tags = TagSet::default();
    for mut tag in parent.take_all("Tag") {
        // MinIO's client leaves out an empty value.
        tags.insert(tag.require("Key")?, tag.take("Value")?.unwrap_or_default())?;
        tag.finish()?;
    }
    Ok(tags)
}

pub(super) fn tag_elements<'a, const MAX: usize>(xml: &'a mut Xml, tags: &TagSet<MAX>) -> &'a mut Xml {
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
