//! XML bodies: any document, CORS and lifecycle rules, tags, batch deletes and lists of parts.

use super::super::{lines, no_fix_up};
use super::rejected;
use crate::fuzz::{Outcome, Probe, Target, outcome_class};
use crate::rng::SimRng;
use henge::unstable::s3::{
    CorsRule, Element, PartClaim, Xml, lifecycle_document, parse_cors, parse_deletion, parse_lifecycle, parse_parts,
    parse_tag_header, parse_tagging, tag_header,
};
use std::ops::Range;

const DEPTH_MAX: usize = 8;

#[rustfmt::skip]
const DICTIONARY: &[&[u8]] = &[
    b"<a>", b"</a>", b"<a/>", b"<![CDATA[", b"]]>", b"<!--", b"-->", b"<?", b"?>", b"<!DOCTYPE a [<!ENTITY e 'x'>]>", b"&e;", b"&amp;",
    b"&#0;", b"&#xd;", b"&#xd800;", b"&#x110000;", b" xmlns:s='x'", b"s:", b"\r\n", b"\xef\xbb\xbf", b"\xc2\x85", b"\xe2\x80\xa8",
    b"\xef\xbf\xbe", b"*",
];

const DOCUMENTS: &str = "<Root/>
\u{feff}<?xml version='1.0'?> <s:Root xmlns:s='x'><!-- c --><s:B a=\"&lt;\"> a&#38;<![CDATA[<b>]]> größe&quot;</s:B><C/></s:Root>
<Root><a><b><c><d><e><f><g>text at the deepest level</g></f></e></d></c></b></a></Root>";

const CORS: &str = "\
<CORSConfiguration><CORSRule><AllowedOrigin>*</AllowedOrigin><AllowedMethod>GET</AllowedMethod></CORSRule></CORSConfiguration>
<CORSConfiguration><CORSRule><ID>a &amp; b</ID><AllowedOrigin>https://*.example.com</AllowedOrigin>\
<AllowedMethod>PUT</AllowedMethod><AllowedMethod> HEAD </AllowedMethod><AllowedHeader>x-amz-*</AllowedHeader>\
<ExposeHeader>ETag</ExposeHeader><MaxAgeSeconds>3000</MaxAgeSeconds></CORSRule></CORSConfiguration>";

const DELETIONS: &str = "<Delete><Object><Key>a</Key></Object></Delete>
<Delete><Quiet>true</Quiet><Object><Key> dir/größe&#xd;&lt;1&gt; </Key><VersionId>null</VersionId></Object>\
<Object><Key><![CDATA[b&c]]></Key><ETag>\"25f9e794323b453885f5181f1b624d0b\"</ETag></Object></Delete>";

const PARTS: &str = "<CompleteMultipartUpload/>
<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>&quot;25f9e794323b453885f5181f1b624d0b&quot;</ETag></Part>\
<Part><ETag>a</ETag><PartNumber>10000</PartNumber><ChecksumCRC32>y/Q5Jg==</ChecksumCRC32><ChecksumCRC32C/>\
<ChecksumSHA1>98O8HYCOBHMq32eZZczDTKeuNEE=</ChecksumSHA1></Part></CompleteMultipartUpload>";

const LIFECYCLES: &str = "\
<LifecycleConfiguration><Rule><ID>a name that a person has chosen for this rule</ID>\
<Prefix>uploads/that/nobody/has/confirmed/</Prefix>\
<Status>Enabled</Status><Expiration><Days>30</Days></Expiration></Rule></LifecycleConfiguration>
<LifecycleConfiguration><Rule><Status>Disabled</Status><Filter><And><Prefix>a &amp; b/</Prefix>\
<Tag><Key>k</Key><Value>v</Value></Tag>\
<ObjectSizeGreaterThan>1</ObjectSizeGreaterThan><ObjectSizeLessThan>500</ObjectSizeLessThan></And></Filter>\
<Expiration><Date>2030-01-31T00:00:00.000Z</Date></Expiration></Rule></LifecycleConfiguration>
<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter><Prefix>videos/that/browsers/send/in/parts/</Prefix></Filter>\
<AbortIncompleteMultipartUpload><DaysAfterInitiation>7</DaysAfterInitiation></AbortIncompleteMultipartUpload>\
</Rule></LifecycleConfiguration>";

const TAGGINGS: &str = "<Tagging><TagSet/></Tagging>
<Tagging><TagSet><Tag><Key>größe &amp; gewicht</Key><Value>a+b=c, or any other text of a user</Value></Tag>\
<Tag><Key>a key without a value</Key><Value/></Tag></TagSet></Tagging>";

pub(super) fn targets() -> Vec<Target> {
    let target = |name, seeds, check| Target {
        name,
        seeds,
        dictionary: DICTIONARY,
        fix_up: no_fix_up,
        mutate_structure,
        check,
        // Four bytes make an element of 72, in a vector that grows and may be moved to another.
        memory_max: |bytes| 4_096 + 96 * bytes,
    };
    vec![
        target("s3-xml", || lines(DOCUMENTS), check_document),
        target("s3-cors", || lines(CORS), check_cors),
        target("s3-deletions", || lines(DELETIONS), check_deletion),
        target("s3-parts", || lines(PARTS), check_parts),
        target("s3-lifecycles", || lines(LIFECYCLES), check_lifecycle),
        target("s3-taggings", || lines(TAGGINGS), check_tagging),
    ]
}

/// The bytes of each element, as far as the tags match.
fn elements(document: &[u8]) -> Vec<Range<usize>> {
    let (mut open, mut found) = (Vec::new(), Vec::new());
    for start in (0..document.len()).filter(|at| document[*at] == b'<') {
        let Some(length) = document[start..].iter().position(|byte| *byte == b'>') else { break };
        let end = start + length + 1;
        match &document[start + 1..end - 1] {
            [b'!' | b'?', ..] => {}
            [b'/', ..] => found.extend(open.pop().map(|start| start..end)),
            [.., b'/'] => found.push(start..end),
            _ => open.push(start),
        }
    }
    found
}

/// Removes or repeats an element, or adds one from the other input.
fn mutate_structure(document: &mut Vec<u8>, other: &[u8], rng: &mut SimRng) {
    let (own, foreign) = (elements(document), elements(other));
    if own.is_empty() || foreign.is_empty() {
        return;
    }
    let element = rng.pick(&own).clone();
    let replacement = match rng.below(3) {
        0 => Vec::new(),
        1 => document[element.clone()].repeat(rng.log_uniform(2, 120) as usize),
        _ => [&document[element.clone()], &other[rng.pick(&foreign).clone()]].concat(),
    };
    document.splice(element, replacement);
}

fn depth(element: &Element) -> usize {
    1 + element.children.iter().map(depth).max().unwrap_or(0)
}

/// Any text that is written parses back unchanged, and an accepted document has the right root and a bounded depth.
fn check_document(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let (text, mut xml) = (String::from_utf8_lossy(input), Xml::new("Root"));
    xml.field("Key", &text);
    let key = Element { name: "Key".into(), text: text.into(), children: Vec::new() };
    let parsed = Element::parse(xml.finish().as_bytes(), "Root");
    if parsed != Ok(Element { name: "Root".into(), text: String::new(), children: vec![key] }) {
        return Err(format!("written as text, it parses as {parsed:?}"));
    }
    match probe.decode(|| Element::parse(input, "Root")) {
        Ok(root) if root.name != "Root" || depth(&root) > DEPTH_MAX => Err(format!("it was accepted as {root:?}")),
        Ok(root) => Ok(Outcome::Accepted(outcome_class("xml", &[1 << depth(&root), root.children.len(), root.text.len()]))),
        Err(error) => Ok(rejected(&error)),
    }
}

fn write_rule(CorsRule { id, origins, methods, headers, exposed_headers, max_age_seconds }: &CorsRule) -> String {
    let (mut xml, ages) = (Xml::new("CORSRule"), Vec::from_iter(max_age_seconds.map(|seconds| seconds.to_string())));
    let fields: [(&str, &[String]); 6] = [
        ("ID", id.as_slice()),
        ("AllowedOrigin", origins),
        ("AllowedMethod", methods),
        ("AllowedHeader", headers),
        ("ExposeHeader", exposed_headers),
        ("MaxAgeSeconds", &ages),
    ];
    for (name, values) in fields {
        for value in values {
            xml.field(name, value);
        }
    }
    xml.finish()
}

/// Accepted rules round-trip, and no element is ignored.
fn check_cors(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let rules = match probe.decode(|| parse_cors(input)) {
        Ok(rules) => rules,
        Err(error) => return Ok(rejected(&error)),
    };
    let written = format!("<CORSConfiguration>{}</CORSConfiguration>", rules.iter().map(write_rule).collect::<String>());
    let sizes = |document| {
        Element::parse(document, "CORSConfiguration")
            .map(|root| Vec::from_iter(root.children.iter().map(|rule| rule.children.len())))
    };
    if parse_cors(written.as_bytes()).as_ref() != Ok(&rules) || sizes(input) != sizes(written.as_bytes()) {
        return Err(format!("{rules:?} do not round-trip"));
    }
    Ok(Outcome::Accepted(outcome_class("cors", &[rules.len(), rules[0].origins.len(), rules[0].headers.len()])))
}

/// An accepted deletion names exactly the keys of its document. An empty one would mean the bucket.
fn check_deletion(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let deletion = match probe.decode(|| parse_deletion(input)) {
        // Its fields are private.
        Ok(deletion) => format!("{deletion:?}"),
        Err(error) => return Ok(rejected(&error)),
    };
    let root = Element::parse(input, "Delete").map_err(|error| error.to_string())?;
    let keys: Vec<&Element> =
        root.children.iter().flat_map(|object| &object.children).filter(|field| field.name == "Key").collect();
    // A quote within a name is escaped, so no name can contain this.
    let names: Vec<&str> = deletion.split("{ name: \"").skip(1).collect();
    let is_named = |(key, name): (&&Element, &&str)| !key.text.is_empty() && name.starts_with(&format!("{:?}", key.text)[1..]);
    if names.len() != keys.len() || !keys.iter().zip(&names).all(is_named) {
        return Err(format!("{root:?} was accepted as {deletion}"));
    }
    Ok(Outcome::Accepted(outcome_class("deletion", &[keys.len(), deletion.len()])))
}

fn write_parts(parts: &[PartClaim]) -> String {
    let write = |PartClaim { number, etag, checksums }: &PartClaim| {
        let mut xml = Xml::new("Part");
        xml.field("PartNumber", number).field("ETag", etag);
        for checksum in checksums {
            xml.field(&format!("Checksum{}", checksum.algorithm.name()), checksum);
        }
        xml.finish()
    };
    format!("<CompleteMultipartUpload>{}</CompleteMultipartUpload>", parts.iter().map(write).collect::<String>())
}

/// Accepted parts round-trip, and none is ignored.
fn check_parts(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let parts = match probe.decode(|| parse_parts(input)) {
        Ok(parts) => parts,
        Err(error) => return Ok(rejected(&error)),
    };
    let (written, listed) = (write_parts(&parts), Element::parse(input, "CompleteMultipartUpload").map(|root| root.children.len()));
    if listed != Ok(parts.len()) || parse_parts(written.as_bytes()).map(|again| write_parts(&again)) != Ok(written) {
        return Err(format!("{parts:?} do not round-trip"));
    }
    Ok(Outcome::Accepted(outcome_class("parts", &[parts.len(), parts.iter().map(|part| part.checksums.len()).sum()])))
}

/// The elements of this name at any depth that have text.
fn count_filled(element: &Element, name: &str) -> usize {
    let within: usize = element.children.iter().map(|child| count_filled(child, name)).sum();
    within + usize::from(element.name == name && !element.text.is_empty())
}

/// Accepted rules round-trip, and no condition is lost, since a rule would then delete more.
fn check_lifecycle(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let lifecycle = match probe.decode(|| parse_lifecycle(input)) {
        Ok(lifecycle) => lifecycle,
        Err(error) => return Ok(rejected(&error)),
    };

    let written = lifecycle.document.clone().unwrap_or_default();
    let conditions = |document| {
        let root = Element::parse(document, "LifecycleConfiguration").unwrap_or_default();
        ["Prefix", "Key", "Value", "ObjectSizeGreaterThan", "ObjectSizeLessThan", "Days", "Date"]
            .map(|name| count_filled(&root, name))
    };
    if parse_lifecycle(written.as_bytes()).as_ref() != Ok(&lifecycle) || conditions(input) != conditions(written.as_bytes()) {
        return Err(format!("{lifecycle:?} does not round-trip"));
    }

    // The document is a copy of the input, so only one that is written from the rules shows what they hold.
    let rules = &lifecycle.rules;
    let rewritten = lifecycle_document(rules).finish();
    let is_same = parse_lifecycle(rewritten.as_bytes()).is_ok_and(|again| again.rules == *rules);
    let listed = Element::parse(input, "LifecycleConfiguration").map_or(0, |root| root.children.len());
    if (!rules.is_empty() && !is_same) || (rules.len() == listed && conditions(input) != conditions(rewritten.as_bytes())) {
        return Err(format!("{rules:?} do not round-trip"));
    }

    let filter = rules.first().map(|rule| rule.filter.clone()).unwrap_or_default();
    let sizes = [rules.len(), lifecycle.upload_rules.len(), filter.prefix.len(), filter.tags.len()];
    Ok(Outcome::Accepted(outcome_class("lifecycle", &sizes)))
}

/// No tag is lost, and all survive a header, as which a form passes them on.
fn check_tagging(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let tags = match probe.decode(|| parse_tagging(input)) {
        Ok(tags) => tags,
        Err(error) => return Ok(rejected(&error)),
    };

    let listed = Element::parse(input, "Tagging").map(|root| count_filled(&root, "Key"));
    if listed != Ok(tags.len()) || parse_tag_header(tag_header(&tags).as_bytes()).as_ref() != Ok(&tags) {
        return Err(format!("{tags:?} do not round-trip"));
    }
    Ok(Outcome::Accepted(outcome_class("tagging", &[tags.len()])))
}
