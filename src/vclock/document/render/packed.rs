//! Renders a *regular* document straight from its packed entry, in one pass and without building its versions.
//!
//! That is an object whose leaves are unexpired JSON, one to a path, of at most one whole value. So it has no siblings, counters,
//! sets or changes of expiry, and none of the rules of the general renderer apply.

use super::{Rendered, Value, write_name};
use crate::limits::KEY_STATE_BYTES_MAX;
use crate::vclock::packed::{Blocks, VersionRef, shared_bytes};
use crate::vclock::path::END;
use crate::vclock::{Dots, ExpiresAt, Kind, Whole};
use bytes::Bytes;
use smallvec::SmallVec;

/// The result of [`render`](super::render) at the root; `None` unless the entry is a regular document.
pub(crate) fn render_packed(packed: &Bytes, now_ms: u64) -> Option<Rendered> {
    let blocks = Blocks::new(packed).ok()?;
    let mut writer = ObjectWriter {
        text: Vec::with_capacity(packed.len()),
        last_path: SmallVec::new(),
        dots: Dots::with_capacity(blocks.count()),
        whole: Whole::NONE,
        expires_at: ExpiresAt::NEVER,
    };

    let is_regular = blocks.all_leaves(|leaf| writer.add(leaf)).ok()?;
    if !is_regular || writer.dots.is_empty() || writer.expires_at.has_passed(now_ms) {
        return None;
    }

    writer.close_objects(0);
    writer.text.push(b'}');
    let ObjectWriter { text, dots, expires_at, .. } = writer;
    let value = Some(Value::Json(text.into()));
    Some(Rendered { value, conflicts: Vec::new(), hidden: 0, dots, expiry_ms: expires_at.to_stored() })
}

/// The JSON text of the leaves so far. The objects around the last one are still open.
struct ObjectWriter {
    text: Vec<u8>,
    last_path: SmallVec<u8, 64>,
    dots: Dots,
    whole: Whole,
    /// The earliest expiry.
    expires_at: ExpiresAt,
}

impl ObjectWriter {
    /// Returns false if the leaf needs the general renderer.
    #[inline]
    fn add(&mut self, leaf: VersionRef<'_>) -> bool {
        let json = match leaf.kind {
            Kind::Scalar | Kind::Array => leaf.value,
            Kind::EmptyMap => b"{}",
            _ => return false,
        };
        if self.whole == Whole::NONE {
            self.whole = leaf.whole;
        }

        // Siblings at a path and below it follow each other, and the earlier path is a prefix of the later.
        let shared = shared_bytes(&self.last_path, leaf.path);
        let is_sibling = shared == self.last_path.len() && !self.dots.is_empty();
        // Such a path is the root, or out of order.
        let is_prefix = shared == leaf.path.len();
        let may_be_rival = leaf.whole != Whole::NONE && leaf.whole != self.whole;
        // A damaged entry could repeat a long name in every leaf.
        if is_sibling || is_prefix || may_be_rival || self.text.len() > KEY_STATE_BYTES_MAX {
            return false;
        }

        let depth = leaf.path[..shared].iter().rposition(|byte| *byte == END).map_or(0, |end| end + 1);
        self.close_objects(depth);
        for (index, segment) in leaf.path[depth..].split_inclusive(|byte| *byte == END).enumerate() {
            if index > 0 || self.text.is_empty() {
                self.text.push(b'{');
            }
            write_name(segment, &mut self.text);
        }
        self.text.extend_from_slice(json);

        self.last_path.truncate(shared);
        self.last_path.extend_from_slice_copy(&leaf.path[shared..]);
        self.dots.push(leaf.dot);
        self.expires_at = self.expires_at.min(leaf.expires_at);
        true
    }

    /// Closes the open objects below the one whose encoded path has this length.
    #[inline]
    fn close_objects(&mut self, depth: usize) {
        let names = self.last_path[depth..].iter().filter(|byte| **byte == END).count();
        for _ in 1..names {
            self.text.push(b'}');
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vclock::document::testing::{Doc, doc};
    use crate::vclock::testing::{check, mangled, name, version};
    use crate::vclock::{Actor, Dot, DotSet, Entry, Leaf, Path, Timestamp, Version, leaves_from_json, pack, render};
    use proptest::prelude::*;

    /// An object that was put whole, with an expiry or none for each leaf.
    fn document() -> impl Strategy<Value = Vec<Version>> {
        let object = prop::collection::btree_map(name(), doc(), 1..6).prop_map(Doc::Object);
        (object, prop::collection::vec(prop_oneof![3 => Just(0), 1 => 10..20u64], 8)).prop_map(|(object, expiries)| {
            let dot = |counter| Dot { actor: Actor(1), counter };
            let whole = Whole::new(&Path::ROOT, dot(1), Timestamp(1));
            let stamp = |(leaf, counter): (Leaf, u64)| {
                let expires_at = ExpiresAt::from_stored(expiries[counter as usize % expiries.len()]);
                Version { whole, ..leaf.stamp(dot(counter), Timestamp(1), expires_at) }
            };
            leaves_from_json(object.text().as_bytes(), &Path::ROOT).unwrap().into_iter().zip(1..).map(stamp).collect()
        })
    }

    #[test]
    fn every_unexpired_object_is_rendered_as_by_a_general_read() {
        check("packed documents", 500, document(), |versions| {
            let entry = Entry::new(versions, DotSet::new());
            prop_assert_eq!(render_packed(&pack(&entry), 9), Some(render(&entry, &Path::ROOT, 9, false).unwrap()));
            Ok(())
        });
    }

    #[test]
    fn any_further_version_or_expiry_gives_the_general_result_or_none() {
        let short_path = prop::collection::vec(name(), 0..3).prop_map(|names| Path::from_segments(names).unwrap());
        let others = prop::collection::vec(version(short_path), 0..3);
        check("packed documents with siblings", 2_000, (document(), others, 5..15u64), |(versions, others, now_ms)| {
            let entry = Entry::new([versions, others].concat(), DotSet::new());
            if let Some(rendered) = render_packed(&pack(&entry), now_ms) {
                for last_writer_wins in [false, true] {
                    prop_assert_eq!(Some(rendered.clone()), render(&entry, &Path::ROOT, now_ms, last_writer_wins));
                }
            }
            Ok(())
        });
    }

    #[test]
    fn a_damaged_entry_that_decodes_gives_the_general_result_or_none() {
        let packed = document().prop_map(|versions| pack(&Entry::new(versions, DotSet::new())));
        check("damaged packed documents", 2_000, mangled(packed), |damaged| {
            let damaged = Bytes::from(damaged);
            if let (Some(rendered), Ok(entry)) = (render_packed(&damaged, 0), crate::vclock::unpack(&damaged)) {
                prop_assert_eq!(Some(rendered), render(&entry, &Path::ROOT, 0, false));
            }
            Ok(())
        });
    }
}
