//! The lifecycle rules of a bucket, as documents and in the headers of its objects.

use super::request::{IN_QUERY, invalid, unsupported};
use super::response::{Answer, document, empty, finished_document, http_time, iso_time, set_header};
use super::routes::Call;
use super::signature::parse_iso_time;
use super::tags::{tag_elements, take_tag_elements};
use super::xml::{Element, Xml, malformed};
use crate::limits::s3::{CONFIGURATION_BYTES_MAX, NAME_BYTES_MAX, RULE_ID_CHARS_MAX};
use crate::ops::s3::{
    Attributes, Bucket, Candidate, Code, Configuration, DAY_MS, Error, Expiration, Filter, Lifecycle, LifecycleRule, UploadId,
    UploadRule,
};
use crate::server::LocalClient;
use axum::response::Response;
use percent_encoding::utf8_percent_encode;
use std::collections::BTreeSet;
use std::str::FromStr;

const TRANSITION_MINIMUM: &str = "x-amz-transition-default-minimum-object-size";
/// The values of that header. The first is the default.
const TRANSITION_MINIMUMS: [&str; 2] = ["all_storage_classes_128K", "varies_by_storage_class"];

pub(super) async fn put(call: &mut Call<'_>) -> Answer {
    let minimum = call.request.take_header(TRANSITION_MINIMUM);
    if let Some(unknown) = minimum.as_deref().filter(|minimum| !TRANSITION_MINIMUMS.contains(minimum)) {
        return Err(invalid(TRANSITION_MINIMUM, unknown));
    }
    let mut lifecycle = parse_lifecycle(&call.document(CONFIGURATION_BYTES_MAX).await?)?;
    lifecycle.transition_minimum = minimum;

    let response = with_transition_minimum(empty(), &lifecycle);
    call.bucket().await?.set_lifecycle(lifecycle).await.map(|()| response)
}

pub(super) async fn get(call: &mut Call<'_>) -> Answer {
    // An extension of MinIO, which its client requests from every server and can do without.
    call.request.take_parameter("withUpdatedAt");
    call.request.finish()?;

    let bucket = call.known_bucket().await?;
    let absent = || Code::NoSuchLifecycleConfiguration.because("the bucket has no lifecycle rules");
    let lifecycle = bucket.configuration().lifecycle.as_ref().ok_or_else(absent)?;
    let response = match &lifecycle.document {
        Some(text) => finished_document(text),
        // Release 0.4.0 wrote the bucket last, and keeps only the rules that expire objects.
        None if lifecycle.rules.is_empty() => return Err(absent()),
        None => document(lifecycle_document(&lifecycle.rules)),
    };
    Ok(with_transition_minimum(response, lifecycle))
}

fn with_transition_minimum(mut response: Response, lifecycle: &Lifecycle) -> Response {
    set_header(&mut response, TRANSITION_MINIMUM, lifecycle.transition_minimum.as_deref().unwrap_or(TRANSITION_MINIMUMS[0]));
    response
}

/// Adds the header that tells when an object expires, if a rule applies to it.
pub(super) fn set_expiration(response: &mut Response, bucket: &Configuration, object: Candidate<'_>) {
    if let Some((time_ms, rule)) = bucket.lifecycle.as_ref().and_then(|lifecycle| lifecycle.expiry(object)) {
        let id = utf8_percent_encode(&rule.id, IN_QUERY);
        set_header(response, "x-amz-expiration", format!("expiry-date=\"{}\", rule-id=\"{id}\"", http_time(time_ms)));
    }
}

/// Like [`set_expiration`], after a write that does not know the object's length. The write has succeeded, so a failure to read
/// the object only leaves the header out.
pub(super) async fn set_expiration_of_written(
    response: &mut Response,
    bucket: &Bucket<LocalClient>,
    name: &[u8],
    written: &Attributes,
) {
    let has_rules = bucket.configuration().lifecycle.as_ref().is_some_and(|lifecycle| !lifecycle.rules.is_empty());
    if has_rules
        && let Ok(object) = bucket.get_undated(name).await
        && object.attributes == *written
    {
        set_expiration(response, bucket.configuration(), Candidate::of(name, &object));
    }
}

/// Adds the headers that tell when an upload is aborted, if a rule applies to it.
pub(super) fn set_abort_date(response: &mut Response, bucket: &Configuration, name: &[u8], id: UploadId) {
    if let Some((time_ms, rule)) = bucket.lifecycle.as_ref().and_then(|lifecycle| lifecycle.abort_time(name, id.initiated_ms)) {
        set_header(response, "x-amz-abort-date", http_time(time_ms));
        set_header(response, "x-amz-abort-rule-id", utf8_percent_encode(&rule.id, IN_QUERY).to_string());
    }
}

/// Parses a bucket's rules, and names those that have no id.
///
/// # Errors
/// `NotImplemented` for an action other than expiring objects and aborting uploads. `MalformedXML`, `InvalidArgument`,
/// `InvalidRequest` or `InvalidTag` for an invalid rule.
pub fn parse_lifecycle(body: &[u8]) -> Result<Lifecycle, Error> {
    let mut root = Element::parse(body, "LifecycleConfiguration")?;
    let mut rules = root.take_all("Rule");
    root.finish()?;
    if rules.is_empty() {
        return Err(malformed("it has no Rule"));
    }
    name_rules(&mut rules)?;

    let mut lifecycle = Lifecycle::default();
    let mut xml = Xml::new("LifecycleConfiguration");
    for rule in rules {
        copy_element(&mut xml, &rule);
        add_rule(&mut lifecycle, rule)?;
    }
    lifecycle.document = Some(xml.finish());
    Ok(lifecycle)
}

/// Gives each rule an ID of its own.
fn name_rules(rules: &mut [Element]) -> Result<(), Error> {
    let mut given = Vec::new();
    let mut ids = BTreeSet::new();
    for rule in &mut *rules {
        let id = rule.take("ID")?.filter(|id| !id.is_empty());
        if let Some(id) = &id
            && !ids.insert(id.to_string())
        {
            return Err(Code::InvalidArgument.because(format!("more than one rule has the ID {id:?}")));
        }
        given.push(id);
    }

    let mut unused_ids = (1..).map(|number| format!("rule-{number}")).filter(|id| !ids.contains(id));
    for (rule, id) in rules.iter_mut().zip(given) {
        let text = id.or_else(|| unused_ids.next()).unwrap_or_default();
        rule.children.insert(0, Element { name: "ID".into(), text, children: Vec::new() });
    }
    Ok(())
}

/// Writes an element of a rule again, without the white space that means nothing.
fn copy_element<'a>(xml: &'a mut Xml, Element { name, text, children }: &Element) -> &'a mut Xml {
    match name.as_str() {
        _ if !children.is_empty() => xml.group(name, |xml| children.iter().fold(xml, copy_element)),
        "ID" | "Prefix" | "Key" | "Value" => xml.field(name, text),
        _ => xml.field(name, text.trim()),
    }
}

fn add_rule(lifecycle: &mut Lifecycle, mut rule: Element) -> Result<(), Error> {
    let id = rule.require("ID")?;
    if id.chars().count() > RULE_ID_CHARS_MAX {
        return Err(Code::InvalidArgument.because(format!("a rule's ID has at most {RULE_ID_CHARS_MAX} characters")));
    }
    let is_enabled = match rule.require("Status")?.trim() {
        "Enabled" => true,
        "Disabled" => false,
        _ => return Err(malformed("a Status is Enabled or Disabled")),
    };

    let mut filter = rule.take_group("Filter")?.map(parse_filter).transpose()?.unwrap_or_default();
    // The original form of a rule has only a prefix. MinIO's client adds an empty filter to it.
    if let Some(prefix) = rule.take("Prefix")?.filter(|prefix| !prefix.is_empty()) {
        if filter != Filter::default() {
            return Err(malformed("a rule has a Prefix or a Filter, but not both"));
        }
        filter = Filter { prefix, is_bare: true, ..filter };
    }
    if filter.prefix.len() > NAME_BYTES_MAX {
        return Err(Code::InvalidArgument.because(format!("a rule's Prefix has at most {NAME_BYTES_MAX} bytes")));
    }

    let expiration = rule.take_group("Expiration")?;
    let abort = rule.take_group("AbortIncompleteMultipartUpload")?;
    refuse_other_actions(&rule)?;
    let expiration = expiration.map(parse_expiration).transpose()?.flatten();
    let abort_days = abort.map(|abort| parse_abort_days(abort, &filter)).transpose()?;
    if expiration.is_none() && abort_days.is_none() {
        return Err(malformed("a rule needs an Expiration with Days or a Date, or an AbortIncompleteMultipartUpload"));
    }

    if is_enabled && let Some(days) = abort_days {
        lifecycle.upload_rules.push(UploadRule { id: id.clone(), prefix: filter.prefix.clone(), days });
    }
    if let Some(expiration) = expiration {
        lifecycle.rules.push(LifecycleRule { id, is_enabled, filter, expiration });
    }
    Ok(())
}

fn parse_filter(mut element: Element) -> Result<Filter, Error> {
    if let Some(conjunction) = element.take_group("And")? {
        element.finish()?;
        element = conjunction;
    }

    let filter = Filter {
        prefix: element.take("Prefix")?.unwrap_or_default(),
        is_bare: false,
        tags: take_tag_elements(&mut element)?,
        larger_than: take_value(&mut element, "ObjectSizeGreaterThan")?,
        smaller_than: take_value(&mut element, "ObjectSizeLessThan")?,
    };
    if filter.smaller_than.is_some_and(|bytes| bytes <= filter.larger_than.unwrap_or(0)) {
        return Err(Code::InvalidArgument.because("ObjectSizeLessThan must be positive, and exceed ObjectSizeGreaterThan"));
    }
    element.finish().map(|()| filter)
}

/// `None` if it expires nothing, which is how Terraform writes an empty block.
fn parse_expiration(mut element: Element) -> Result<Option<Expiration>, Error> {
    let days = take_value(&mut element, "Days")?;
    let date = element.take("Date")?;
    if take_value(&mut element, "ExpiredObjectDeleteMarker")? == Some(true) {
        return Err(unsupported("the lifecycle action ExpiredObjectDeleteMarker"));
    }
    refuse_other_actions(&element)?;

    match (days, date) {
        (None, None) => Ok(None),
        (Some(0), None) => Err(Code::InvalidArgument.because("Days must be at least 1")),
        (Some(days), None) => Ok(Some(Expiration::Days(days))),
        (None, Some(date)) => match parse_iso_time(date.trim()) {
            Some(time_ms) if time_ms.is_multiple_of(DAY_MS) => Ok(Some(Expiration::Date(time_ms))),
            _ => Err(Code::InvalidArgument.because("a Date must be a midnight in UTC, such as 2030-01-31T00:00:00Z")),
        },
        (Some(_), Some(_)) => Err(malformed("an Expiration has either Days or a Date")),
    }
}

fn parse_abort_days(mut element: Element, filter: &Filter) -> Result<u32, Error> {
    let days = take_value(&mut element, "DaysAfterInitiation")?;
    element.finish()?;

    // An unfinished upload has no length yet. Amazon S3 refuses tags here too.
    if !filter.tags.is_empty() || filter.larger_than.is_some() || filter.smaller_than.is_some() {
        return Err(Code::InvalidRequest.because("a rule with AbortIncompleteMultipartUpload can select only by prefix"));
    }
    days.filter(|days| *days > 0).ok_or_else(|| Code::InvalidArgument.because("DaysAfterInitiation must be at least 1"))
}

fn refuse_other_actions(element: &Element) -> Result<(), Error> {
    element.children.first().map_or(Ok(()), |child| Err(unsupported(format_args!("the lifecycle action {}", child.name))))
}

fn take_value<T: FromStr>(element: &mut Element, name: &str) -> Result<Option<T>, Error> {
    element.take(name)?.map(|text| text.trim().parse().map_err(|_| invalid(name, &text))).transpose()
}

/// A document for rules that were stored without one.
pub fn lifecycle_document(rules: &[LifecycleRule]) -> Xml {
    let mut xml = Xml::new("LifecycleConfiguration");
    for LifecycleRule { id, is_enabled, filter, expiration } in rules {
        xml.group("Rule", |xml| {
            xml.field("ID", id).field("Status", if *is_enabled { "Enabled" } else { "Disabled" });
            if filter.is_bare {
                xml.field("Prefix", &filter.prefix);
            } else {
                xml.group("Filter", |xml| filter_elements(xml, filter));
            }
            xml.group("Expiration", |xml| match *expiration {
                Expiration::Days(days) => xml.field("Days", days),
                Expiration::Date(time_ms) => xml.field("Date", iso_time(time_ms)),
            })
        });
    }
    xml
}

fn filter_elements<'a>(xml: &'a mut Xml, filter: &Filter) -> &'a mut Xml {
    let size_bounds = filter.larger_than.iter().chain(&filter.smaller_than).count();
    match usize::from(!filter.prefix.is_empty()) + filter.tags.len() + size_bounds {
        0 => xml.field("Prefix", ""),
        1 => condition_elements(xml, filter),
        _ => xml.group("And", |xml| condition_elements(xml, filter)),
    }
}

fn condition_elements<'a>(xml: &'a mut Xml, Filter { prefix, tags, larger_than, smaller_than, .. }: &Filter) -> &'a mut Xml {
    xml.optional("Prefix", (!prefix.is_empty()).then_some(prefix));
    tag_elements(xml, tags).optional("ObjectSizeGreaterThan", *larger_than).optional("ObjectSizeLessThan", *smaller_than)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistaken_filter_never_selects_the_whole_bucket() {
        for filter in ["logs/", "<prefix>logs/</prefix>", "<And>logs/</And>", "<And/><Prefix>logs/</Prefix>", "<Tag/>"] {
            let rule = format!("<Status>Enabled</Status><Filter>{filter}</Filter><Expiration><Days>1</Days></Expiration>");
            let document = format!("<LifecycleConfiguration><Rule>{rule}</Rule></LifecycleConfiguration>");
            assert_eq!(parse_lifecycle(document.as_bytes()).unwrap_err().code, Code::MalformedXML, "{filter}");
        }
    }
}
