//! Checks a request to complete a multipart upload against the parts that are stored.

use super::{Algorithm, Checksum, ChecksumKind, Code, Digester, Digests, EntityTag, Error, Expected, Part};
use crate::message::Extent;
use crate::ops::Runtime;
use std::collections::BTreeMap;

/// A part, as a client lists it for completion.
#[derive(Clone, Debug)]
pub struct PartClaim {
    pub number: u16,
    pub etag: String,
    pub checksums: Vec<Checksum>,
}

/// A request to complete an upload.
#[derive(Clone, Default, Debug)]
pub struct Completion {
    pub parts: Vec<PartClaim>,
    pub expected: Expected,
    /// The client's claims about the whole object.
    pub length: Option<u64>,
    pub checksum: Option<Checksum>,
    pub checksum_kind: Option<ChecksumKind>,
}

impl Completion {
    /// The ETag of an object with the listed parts.
    pub(super) fn etag(&self) -> Option<EntityTag> {
        let md5s = self.parts.iter().map(|part| u128::from_str_radix(part.etag.trim().trim_matches('"'), 16).ok());
        Some(etag_of(md5s.collect::<Option<Vec<u128>>>()?.into_iter()))
    }

    /// The stored parts that the client has listed.
    pub(super) fn select<'a>(
        &self,
        stored: &'a BTreeMap<u16, (Extent, Part)>,
        bytes_min: u64,
    ) -> Result<Vec<&'a (Extent, Part)>, Error> {
        if self.parts.is_empty() {
            return Err(Code::MalformedXML.because("an upload needs at least one part"));
        }
        if !self.parts.is_sorted_by(|a, b| a.number < b.number) {
            return Err(Code::InvalidPartOrder.because("the parts must be listed in ascending order, each once"));
        }

        let select = |claim: &PartClaim| {
            let is_claimed = |Digests { md5, checksum }: &Digests| {
                EntityTag::of_md5(*md5).is(&claim.etag) && claim.checksums.iter().all(|claimed| checksum.as_ref() == Some(claimed))
            };
            stored.get(&claim.number).filter(|(_, part)| is_claimed(&part.digests)).ok_or_else(|| {
                Code::InvalidPart.because(format!("part {} has not been uploaded, or has another ETag or checksum", claim.number))
            })
        };
        let parts: Vec<_> = self.parts.iter().map(select).collect::<Result<_, _>>()?;

        if let Some(index) = parts[..parts.len() - 1].iter().position(|(_, part)| part.length < bytes_min) {
            let number = self.parts[index].number;
            return Err(Code::EntityTooSmall.because(format!("part {number} is not the last, and so must have {bytes_min} bytes")));
        }
        Ok(parts)
    }

    /// The object's checksum, if the upload began with one or the client claims one.
    pub(super) async fn verified_checksum(
        &self,
        runtime: &impl Runtime,
        initiated: Option<(Algorithm, ChecksumKind)>,
        parts: &[&(Extent, Part)],
    ) -> Result<Option<Checksum>, Error> {
        let claimed = self.checksum.as_ref();
        let implied = claimed.and_then(|claimed| {
            let chosen = self.checksum_kind.unwrap_or(claimed.kind());
            let kind = claimed.algorithm.kind(Some(chosen)).or(claimed.algorithm.kind(None))?;
            Some((claimed.algorithm, kind))
        });
        let Some((algorithm, kind)) = initiated.or(implied) else { return Ok(None) };

        let with_algorithm = |(_, part): &&'_ (Extent, Part)| {
            part.digests.checksum.clone().filter(|checksum| checksum.algorithm == algorithm).map(|checksum| (checksum, part.length))
        };
        let checksums = parts
            .iter()
            .map(with_algorithm)
            .collect::<Option<Vec<_>>>()
            .filter(|_| self.checksum_kind.is_none_or(|chosen| chosen == kind));
        let checksums =
            checksums.ok_or_else(|| Code::InvalidRequest.because("the upload or its parts have another type of checksum"))?;

        let actual = Checksum::of_parts(runtime, algorithm, kind, &checksums).await;
        // Clients may omit the number of parts.
        if claimed.is_some_and(|claimed| *claimed != actual && *claimed != Checksum { parts: 0, ..actual.clone() }) {
            return Err(Code::BadDigest.because(format!("the {} of the object is {actual}", algorithm.name())));
        }
        Ok(Some(actual))
    }
}

pub(super) fn etag_of(md5s: impl ExactSizeIterator<Item = u128>) -> EntityTag {
    let parts = md5s.len() as u16;
    let mut digester = Digester::default();
    for md5 in md5s {
        digester.update(&md5.to_be_bytes());
    }
    EntityTag { digest: digester.finish().md5, parts }
}
