//! Typed values, with and without the attributes of an S3 object.

use super::super::{Outcome, Probe, Target, outcome_class};
use super::frames::{DICTIONARY, list_memory_max};
use super::objects::{MANIFEST, manifest_of_parts};
use super::{no_fix_up, no_structure};
use bytes::Bytes;
use henge::message::{Typed, Value};
use henge::unstable::message::Manifest;

/// The attributes of an object in two parts, with headers and a checksum.
pub(super) const ATTRIBUTES: &[u8] = b"\x95\xc4\x10sixteen id bytes\x92\xc4\x10sixteen md5bytes\x02\xcf\0\0\x01\x8b\xcf\xe5\x68\0\
    \x82\xaccontent-type\xc4\x09video/mp4\xacx-amz-meta-a\xc4\x01b\x93\xa5Crc32\xc4\x04four\x02";
const HAS_ATTRIBUTES: u8 = 0x80;

pub(super) fn targets() -> Vec<Target> {
    vec![Target {
        name: "typed-values",
        seeds,
        dictionary: DICTIONARY,
        fix_up: no_fix_up,
        mutate_structure: no_structure,
        check,
        memory_max: list_memory_max,
    }]
}

/// Each value with and without attributes, in its packed form.
pub(super) fn seeds() -> Vec<Vec<u8>> {
    let inline = Typed::new("text/plain; charset=utf-8", b"data").expect("the type is valid");
    let values =
        [inline, Manifest::decode(MANIFEST).expect("the seed is valid").to_typed(), manifest_of_parts(&[b"da", b"ta"]).to_typed()];
    values.iter().flat_map(|typed| [typed.as_packed().to_vec(), pack(typed, ATTRIBUTES)]).collect()
}

/// The packed form of a value's type and data with these attributes.
pub(super) fn pack(typed: &Typed, attributes: &[u8]) -> Vec<u8> {
    let content_type = typed.content_type().as_bytes();
    let (first, length) = (content_type.len() as u8, (attributes.len() as u16).to_be_bytes());
    if attributes.is_empty() {
        return [&[first], content_type, &typed.bytes()].concat();
    }
    [&[first | HAS_ATTRIBUTES], content_type, &length, attributes, &typed.bytes()].concat()
}

/// The bytes between a value's type and its data, after the length.
fn attributes(typed: &Typed) -> &[u8] {
    let packed = typed.as_packed();
    packed[1 + typed.content_type().len()..packed.len() - typed.bytes().len()].get(size_of::<u16>()..).unwrap_or_default()
}

/// An accepted value consists of its type, attributes and data. A manifest keeps its attributes when it is stored again.
fn check(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let packed = Bytes::copy_from_slice(input);
    let typed = match probe.decode(|| Typed::from_packed(packed)) {
        Ok(typed) => typed,
        Err(error) => return Ok(Outcome::Rejected(outcome_class(&error.to_string(), &[]))),
    };
    if pack(&typed, attributes(&typed)) != input {
        return Err(format!("{typed:?} has the type {:?} and the data {:?}", typed.content_type(), typed.bytes()));
    }
    let manifest = probe.decode(|| Manifest::of(&Value::Typed(typed.clone())));
    if let Some(stored) = manifest.as_ref().map(Manifest::to_typed)
        && (attributes(&stored) != attributes(&typed) || Manifest::of(&Value::Typed(stored)) != manifest)
    {
        return Err(format!("{manifest:?} does not round-trip"));
    }
    Ok(Outcome::Accepted(outcome_class("typed", &[attributes(&typed).len(), typed.bytes().len(), manifest.is_some().into()])))
}
