//! Prepares the most common write without building an `Entry`: a plain value (one leaf at the root), without a context, for a key
//! that is absent or holds one plain version. The partition clock then covers everything that the write supersedes.

use super::{Intent, Plan, ReceiptContext};
use crate::message::DotReport;
use crate::vclock::version::Version;
use crate::vclock::{Dot, DotSet, Leaf, pack_single};
use bytes::Bytes;
use smallvec::smallvec;

impl Intent {
    /// The only leaf, if the write replaces the key with a plain value.
    #[inline]
    pub(crate) fn plain_leaf(&self) -> Option<&Leaf> {
        match self {
            Intent::Whole(leaves) if leaves.len() == 1 && leaves[0].path.is_root() => Some(&leaves[0]),
            _ => None,
        }
    }
}

impl Plan {
    /// The plan that replaces `current`, which `clock` must contain, with `version`.
    #[inline]
    pub(crate) fn plain(key: Bytes, version: &Version, current: Option<Dot>, clock: &DotSet, wants_context: bool) -> Plan {
        Plan {
            key,
            entry: pack_single(version, clock),
            naming: DotReport::Rest,
            dots: smallvec![version.dot],
            covered: current.into_iter().collect(),
            shown: wants_context.then(|| Box::new(ReceiptContext { context: clock.clone(), left: DotSet::new() })),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::View;
    use crate::message::Body;
    use crate::vclock::{Actor, Entry, ExpiresAt, Timestamp};
    use rand::rngs::ChaCha8Rng;
    use rand::{RngExt, SeedableRng};

    #[test]
    fn equals_the_general_plan() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let bodies = [Body::Bytes("".into()), Body::Bytes("value".into()), Body::Json("7".into()), Body::Json("[1]".into())];
        for body in bodies.iter().cycle().take(400) {
            let intent = Intent::put(body).unwrap();
            let leaf = intent.plain_leaf().unwrap();
            let dots = 0..rng.random_range(0..20);
            let clock: DotSet =
                dots.map(|_| Dot { actor: Actor(rng.random_range(1..4)), counter: rng.random_range(1..9) }).collect();
            let current = clock.dots().nth(rng.random_range(0..9));
            let entry = Entry::of(
                Vec::from_iter(current.map(|dot| leaf.clone().stamp(dot, Timestamp(1), ExpiresAt::NEVER))),
                DotSet::new(),
            );
            let (dot, time, expiry_ms) = (Dot { actor: Actor(1), counter: 9 }, Timestamp(2), rng.random_range(0..3));
            let view = View { entry: &entry, clock: &clock, folds: None, wall_ms: 0, time };
            let general = intent.prepare(view, None, expiry_ms > 0).unwrap().plan("k".into(), dot, time, expiry_ms);
            let plain =
                Plan::plain("k".into(), &leaf.clone().stamp(dot, time, ExpiresAt::from_stored(expiry_ms)), current, &clock, true);
            assert_eq!(format!("{plain:?}"), format!("{general:?}"));
        }
    }
}
