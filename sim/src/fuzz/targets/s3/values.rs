//! The stored attributes of an object, and the text forms of checksums, tags and upload ids.

use super::super::frames::DICTIONARY;
use super::super::typed::ATTRIBUTES;
use super::super::{lines, msgpack, no_fix_up, no_structure};
use super::rejected;
use crate::fuzz::{Outcome, Probe, Target, outcome_class};
use bytes::Bytes;
use henge::unstable::s3::{Algorithm, Attributes, Checksum, Digester, Headers, UploadId, parse_tag_header, tag_header};

/// The attributes of an object with neither headers nor a checksum.
const BARE_ATTRIBUTES: &[u8] = b"\x95\xc4\x10sixteen id bytes\x92\xc4\x10sixteen md5bytes\x00\x00\x80\xc0";
/// The attributes of a bare object after it was tagged.
const TAGGED_ATTRIBUTES: &[u8] = b"\x96\xc4\x10sixteen id bytes\x92\xc4\x10sixteen md5bytes\x00\x00\x80\xc0\x92\x81\xa1k\xa1v\x07";

pub(super) fn targets() -> Vec<Target> {
    let text = |name, seeds, check| Target {
        name,
        seeds,
        dictionary: &[b"=", b"-", b"+", b"0", b"F", b"-65535", b"-65536", b"\xc3\xa4"],
        fix_up: no_fix_up,
        mutate_structure: no_structure,
        check,
        // A byte that is not UTF-8 becomes three.
        memory_max: |bytes| 256 + 3 * bytes,
    };
    vec![
        Target {
            name: "s3-attributes",
            seeds: || vec![ATTRIBUTES.to_vec(), BARE_ATTRIBUTES.to_vec(), TAGGED_ATTRIBUTES.to_vec()],
            dictionary: DICTIONARY,
            fix_up: no_fix_up,
            mutate_structure: msgpack::mutate_structure,
            check: check_attributes,
            // `Bytes` reserves up to 4 KiB on the word of an array's header.
            memory_max: |bytes| 6_144 + 64 * bytes,
        },
        Target {
            dictionary: &[b"=", b"&", b"+", b"%", b"%00", b"%ff", b"%c3%a4"],
            // Two bytes make a pair of strings, in a vector that grows.
            memory_max: |bytes| 2_048 + 96 * bytes,
            ..text("s3-tag-headers", || lines("state=draft\na+b=c%26d&empty=&bare"), check_tag_header)
        },
        text("s3-checksums", checksums, check_checksum),
        text(
            "s3-upload-ids",
            || lines(&format!("018bcfe56800{}\n{}", "0123456789abcdef".repeat(2), "f".repeat(44))),
            check_upload_id,
        ),
    ]
}

fn checksum_of(algorithm: Algorithm) -> Checksum {
    Digester::new(Some(algorithm)).finish().checksum.expect("it has an algorithm")
}

fn checksums() -> Vec<Vec<u8>> {
    let texts =
        Algorithm::ALL.map(checksum_of).into_iter().flat_map(|checksum| [checksum.to_string(), format!("{checksum}-10000")]);
    texts.map(Vec::from).collect()
}

/// Accepted attributes round-trip. A native client can write any, so they must not set other headers of a response.
fn check_attributes(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let Some(attributes) = probe.decode(|| Attributes::decode(input)) else {
        return Ok(Outcome::Rejected(outcome_class("attributes", &[input.len()])));
    };
    let is_harmless = |name: &str| name.starts_with("x-amz-meta-") || Headers::STANDARD.contains(&name);
    let is_sound = Attributes::decode(&attributes.encode()).as_ref() == Some(&attributes)
        && attributes.etag.is(&attributes.etag.to_string())
        && attributes.headers.iter().all(|(name, _)| is_harmless(name));
    let checksum = attributes.checksum.as_ref().map(Checksum::to_string).unwrap_or_default();
    let class = outcome_class("attributes", &[attributes.headers.iter().count(), checksum.len()]);
    if is_sound { Ok(Outcome::Accepted(class)) } else { Err(format!("{attributes:?} do not round-trip")) }
}

/// An accepted checksum round-trips, and has the length of its algorithm and one spelling of its digest.
fn check_checksum(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let text = String::from_utf8_lossy(input);
    let mut outcome = Outcome::Rejected(outcome_class("checksum", &[text.len()]));
    for algorithm in Algorithm::ALL {
        let Some(checksum) = probe.decode(|| Checksum::parse(algorithm, &text)) else { continue };
        let written = checksum.to_string();
        let is_sound = checksum.digest.len() == checksum_of(algorithm).digest.len()
            && written.split('-').next() == text.split('-').next()
            && Checksum::parse(algorithm, &written).as_ref() == Some(&checksum);
        if !is_sound {
            return Err(format!("{text:?} was accepted as {checksum:?}"));
        }
        outcome = Outcome::Accepted(outcome_class(algorithm.name(), &[checksum.parts.into()]));
    }
    Ok(outcome)
}

/// An accepted id has one spelling, and survives being the marker of a listing.
fn check_upload_id(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let text = String::from_utf8_lossy(input);
    let class = outcome_class("upload", &[text.len(), text.matches('0').count()]);
    let Ok(id) = probe.decode(|| UploadId::parse(&text)) else { return Ok(Outcome::Rejected(class)) };
    let name = Bytes::from_static(b"a\0b");
    let is_sound = id.to_string() == text && UploadId::split(&UploadId::marker(&name, Some(id))) == Some((name, id));
    if is_sound { Ok(Outcome::Accepted(class)) } else { Err(format!("{text:?} was accepted as {id}")) }
}

/// Accepted tags round-trip, through a text that is safe in a header.
fn check_tag_header(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let tags = match probe.decode(|| parse_tag_header(input)) {
        Ok(tags) => tags,
        Err(error) => return Ok(rejected(&error)),
    };

    let written = tag_header(&tags);
    if !written.bytes().all(|byte| byte.is_ascii_graphic()) || parse_tag_header(written.as_bytes()).as_ref() != Ok(&tags) {
        return Err(format!("{tags:?} do not round-trip"));
    }
    Ok(Outcome::Accepted(outcome_class("tags", &[tags.len(), written.len()])))
}
