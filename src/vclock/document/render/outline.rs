//! The part of a read's result on which an update depends. It is resolved like a value under last-writer-wins, but not rendered.

use super::{ExpiryOf, Renderer, Shape, Value, candidates, distinct_paths, last_member, segment, single_leaf, sum, with_visible};
use crate::vclock::path::segment_name;
use crate::vclock::sorted::Score;
use crate::vclock::version::Version;
use crate::vclock::{Dots, Entry, ExpiresAt, Path, element_member, json_text};
use bytes::Bytes;

/// The other fields are those of [`Rendered`](super::Rendered).
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Outline {
    pub contents: Contents,
    pub hidden: u32,
    pub dots: Dots,
    pub expires_at: ExpiresAt,
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Contents {
    /// Bytes, a scalar or an array.
    Leaf,
    Counter(i128),
    Set(Vec<Bytes>),
    /// An object. Its names are decoded like set members.
    Map {
        names: Vec<Bytes>,
        has_only_strings: bool,
        /// The number of members that are scores.
        scores: usize,
    },
}

impl Outline {
    /// The outline of a whole key, with the time at which all of it has expired.
    pub fn of_key(entry: &Entry, now_ms: u64) -> Option<Outline> {
        Outline::of(entry, &Path::ROOT, now_ms, ExpiryOf::WholeValue)
    }

    /// `None` if there is no value at the path.
    pub fn of(entry: &Entry, at: &Path, now_ms: u64, expiry: ExpiryOf) -> Option<Outline> {
        with_visible(entry, at, now_ms, true, |expiries, visible, dots| {
            let mut renderer = Renderer { expiries, expiry, ..Renderer::default() };
            let contents = renderer.contents_at(visible, at.as_bytes().len());
            Outline { contents, hidden: renderer.hidden, dots, expires_at: renderer.expires_at }
        })
    }
}

impl Contents {
    /// The contents of a value that has been rendered, as by another peer. `None` if it is malformed.
    pub fn parse(value: &Value) -> Option<Contents> {
        Some(match value {
            Value::Counter(digits) => Contents::Counter(std::str::from_utf8(digits).ok()?.parse().ok()?),
            Value::Set(members) => Contents::Set(members.iter().collect()),
            Value::Json(json) if json.starts_with(b"{") => {
                let members = json_text::members(json)?;
                let names = members.keys().map(|name| element_member(name)).collect();
                let scores = members.values().filter(|json| is_score(json.as_bytes())).count();
                Contents::Map { names, scores, has_only_strings: members.values().all(|json| json.starts_with('"')) }
            }
            Value::Bytes(_) | Value::Typed(_) | Value::Json(_) => Contents::Leaf,
        })
    }
}

fn is_score(json: &[u8]) -> bool {
    Score::from_json(json).is_some()
}

impl Renderer {
    fn contents_at(&mut self, versions: &[&Version], depth: usize) -> Contents {
        if let Some(leaf) = single_leaf(versions, depth) {
            self.expires_at = self.expiries.of(leaf);
            return Contents::Leaf;
        }

        let candidate = self.choose(versions, depth, true).expect("last-writer-wins resolves every conflict");
        match candidate.shape {
            Shape::Leaf => Contents::Leaf,
            Shape::Counter => Contents::Counter(sum(&candidate.versions)),
            Shape::Set => Contents::Set(distinct_paths(&candidate.versions).map(last_member).collect()),
            Shape::Map => self.map_contents(&candidate.versions, depth),
        }
    }

    fn map_contents(&mut self, versions: &[&Version], depth: usize) -> Contents {
        let mut names = Vec::new();
        let mut has_only_strings = true;
        let mut scores = 0;

        let members = versions.partition_point(|version| version.path.as_bytes().len() == depth);
        for member in versions[members..].chunk_by(|a, b| segment(a, depth) == segment(b, depth)) {
            let segment = segment(member[0], depth);
            names.push(element_member(&segment_name(&segment[..segment.len() - 1])));

            let below = depth + segment.len();
            if let Some(leaf) = single_leaf(member, below) {
                has_only_strings &= leaf.value.starts_with(b"\"");
                scores += usize::from(is_score(&leaf.value));
            } else if let Some(candidate) = self.resolve(candidates(member, below), below, true) {
                self.out.clear();
                self.write(&candidate, below, true);
                has_only_strings &= self.out.starts_with(b"\"");
                scores += usize::from(is_score(&self.out));
            }
        }
        Contents::Map { names, has_only_strings, scores }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vclock::version::Life;
    use crate::vclock::{Actor, Dot, DotSet, Kind, Timestamp, render_with};
    use rand::rngs::ChaCha8Rng;
    use rand::{RngExt, SeedableRng};

    const LEAVES: [(&str, Kind, &[u8]); 12] = [
        ("", Kind::Bytes, b"x"),
        ("", Kind::Scalar, b"1"),
        ("", Kind::Amount, &3_i64.to_le_bytes()),
        ("", Kind::Term, b""),
        ("", Kind::EmptyMap, b""),
        ("a", Kind::Element, b""),
        ("b", Kind::Element, b""),
        ("a", Kind::Scalar, b"\"x\""),
        ("a", Kind::Scalar, b"\"y\""),
        ("a", Kind::Amount, &5_i64.to_le_bytes()),
        ("b", Kind::Array, b"[]"),
        ("b.c", Kind::Scalar, b"2"),
    ];

    #[test]
    fn an_outline_equals_that_of_the_rendered_value() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        for count in (0..6).cycle().take(3_000) {
            let versions = Vec::from_iter((1..=count).map(|counter| {
                let (path, kind, value) = LEAVES[rng.random_range(0..LEAVES.len())];
                Version {
                    dot: Dot { actor: Actor(1), counter },
                    path: Path::parse(path).unwrap(),
                    kind,
                    value: Bytes::from_static(value),
                    time: Timestamp(rng.random_range(1..9)),
                    expires_at: ExpiresAt::from_stored(rng.random_range(0..5)),
                    life: Life::OWN,
                    whole: Default::default(),
                }
            }));
            let entry = Entry::new(versions, DotSet::new());

            for (path, expiry) in [("", ExpiryOf::FirstPart), ("", ExpiryOf::WholeValue), ("a", ExpiryOf::FirstPart)] {
                let path = Path::parse(path).unwrap();
                let expected = render_with(&entry, &path, 1, true, expiry).map(|rendered| Outline {
                    contents: Contents::parse(&rendered.value.unwrap()).unwrap(),
                    hidden: rendered.hidden,
                    dots: rendered.dots,
                    expires_at: ExpiresAt::from_stored(rendered.expiry_ms),
                });
                assert_eq!(Outline::of(&entry, &path, 1, expiry), expected, "{entry:?}");
            }
        }
    }
}
