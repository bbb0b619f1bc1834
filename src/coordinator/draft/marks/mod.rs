//! How a cluster changes expiries and increments counters until it requires protocol 6. See `vclock::inherited`.

pub(super) mod expiry;
pub(super) mod increment;
pub(super) mod steps;

use crate::vclock::{Kind, Leaf, Path};
use bytes::Bytes;

fn ttl_leaf(path: &Path) -> Leaf {
    Leaf { path: path.clone(), kind: Kind::Term, value: Bytes::new() }
}
