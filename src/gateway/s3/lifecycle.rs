//! The lifecycle rules of a bucket, as documents and in the headers of its objects.

use super::request::{IN_QUERY, invalid, unsupported};
use super::response::{Answer, document, empty, http_time, iso_time, set_header};
use super::routes::Call;
use super::signature::parse_iso_time;
use super::tags::{tag_elements, take_tag_elements};
use super::xml::{Element, Xml, malformed};
use crate::limits::s3::{CONFIGURATION_BYTES_MAX, NAME_BYTES_MAX, RULE_ID_CHARS_MAX};
use crate::ops::s3::{Candidate, Code, Configuration, DAY_MS, Error, Expiration, Filter, LifecycleRule};
use axum::response::Response;
use percent_encoding::utf8_percent_encode;
use std::collections::BTreeSet;
use std::str::FromStr;

pub(super) async fn put(call: &mut Call<'_>) -> Answer {
    // It affects only transitions, which are refused.
    call.request.take_header("x-amz-transition-default-minimum-object-size");
    let rules = parse_lifecycle(&call.document(CONFIGURATION_BYTES_MAX).await?)?;
    call.bucket().await?.set_lifecycle(rules).await.map(|()| empty())
}

pub(super) async fn get(call: &mut Call<'_>) -> Answer {
    // An extension of MinIO, which its client requests from every server and can do without.
    call.request.take_parameter("withUpdatedAt");
    call.request.finish()?;

    match &call.known_bucket().await?.configuration().lifecycle {
        Some(lifecycle) => Ok(document(lifecycle_document(&lifecycle.rules))),
        None => Err(Code::NoSuchLifecycleConfiguration.because("the bucket has no lifecycle rules")),
    }
}

/// Adds the header that tells when an object expires, if a rule applies to it.
pub(super) fn set_expiration(response: &mut Response, bucket: &Configuration, object: Candidate<'_>) {
    if let Some((time_ms, rule)) = bucket.lifecycle.as_ref().and_then(|lifecycle| lifecycle.expiry(object)) {
        let id = utf8_percent_encode(&rule.id, IN_QUERY);
        set_header(response, "x-amz-expiration", format!("expiry-date=\"{}\", rule-id=\"{id}\"", http_time(time_ms)));
    }
}

/// Parses a bucket's rules, and names those that have no id.
///
/// # Errors
/// `NotImplemented` for an action other than expiry. `MalformedXML`, `InvalidArgument` or `InvalidTag` for an invalid rule.
pub fn parse_lifecycle(body: &[u8]) -> Result<Vec<LifecycleRule>, Error> {
    let mut root = Element::parse(body, "LifecycleConfiguration")?;
    let mut rules = root.take_all("Rule").into_iter().map(parse_rule).collect::<Result<Vec<_>, _>>()?;
    root.finish()?;
    if rules.is_empty() {
        return Err(malformed("it has no Rule"));
    }

    let mut ids = BTreeSet::new();
    for rule in rules.iter().filter(|rule| !rule.id.is_empty()) {
        if !ids.insert(rule.id.clone()) {
            return Err(Code::InvalidArgument.because(format!("more than one rule has the ID {:?}", rule.id)));
        }
    }

    let unused_ids = (1..).map(|number| format!("rule-{number}")).filter(|id| !ids.contains(id));
    for (rule, id) in rules.iter_mut().filter(|rule| rule.id.is_empty()).zip(unused_ids) {
        rule.id = id;
    }
    Ok(rules)
}

fn parse_rule(mut rule: Element) -> Result<LifecycleRule, Error> {
    let id = rule.take("ID")?.unwrap_or_default();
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
    refuse_other_actions(&rule)?;
    let expiration = parse_expiration(expiration.ok_or_else(|| malformed("a rule has no Expiration"))?)?;
    Ok(LifecycleRule { id, is_enabled, filter, expiration })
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

fn parse_expiration(mut element: Element) -> Result<Expiration, Error> {
    let days = take_value(&mut element, "Days")?;
    let date = element.take("Date")?;
    if take_value(&mut element, "ExpiredObjectDeleteMarker")? == Some(true) {
        return Err(unsupported("the lifecycle action ExpiredObjectDeleteMarker"));
    }
    refuse_other_actions(&element)?;

    match (days, date) {
        (Some(0), None) => Err(Code::InvalidArgument.because("Days must be at least 1")),
        (Some(days), None) => Ok(Expiration::Days(days)),
        (None, Some(date)) => match parse_iso_time(date.trim()) {
            Some(time_ms) if time_ms.is_multiple_of(DAY_MS) => Ok(Expiration::Date(time_ms)),
            _ => Err(Code::InvalidArgument.because("a Date must be a midnight in UTC, such as 2030-01-31T00:00:00Z")),
        },
        _ => Err(malformed("an Expiration has either Days or a Date")),
    }
}

fn refuse_other_actions(element: &Element) -> Result<(), Error> {
    match element.children.first().map(|child| child.name.as_str()) {
        None => Ok(()),
        Some(name @ "AbortIncompleteMultipartUpload") => Err(Code::NotImplemented
            .because(format!("{name} is not supported; leave it out, since all uploads end after --s3-upload-lifetime"))),
        Some(name) => Err(unsupported(format_args!("the lifecycle action {name}"))),
    }
}

fn take_value<T: FromStr>(element: &mut Element, name: &str) -> Result<Option<T>, Error> {
    element.take(name)?.map(|text| text.trim().parse().map_err(|_| invalid(name, &text))).transpose()
}

/// The inverse of [`parse_lifecycle`].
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
