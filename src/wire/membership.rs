//! Encoding of membership changes, tagged by number rather than by variant name.

use super::positional::Bytes16;
use crate::ring::{Change, ClusterId, MemberInfo};
use serde::{Deserialize, Serialize};

/// A change, encoded as its tag followed by its fields.
#[derive(Clone, Serialize, Deserialize)]
#[serde(try_from = "NumberedChange", into = "NumberedChange")]
pub(super) struct ChangeBody(pub(super) Change);

#[derive(Serialize, Deserialize)]
struct NumberedChange {
    number: u8,
    formed: FormedBody,
}

#[derive(Serialize, Deserialize)]
struct FormedBody {
    cluster: ClusterId,
    secret: Bytes16,
    partitions: u16,
    replicas: u8,
    placement_rule: u16,
    founders: Vec<MemberInfo>,
}

/// The tag of `Change::Formed`.
const FORMED: u8 = 1;

impl From<ChangeBody> for NumberedChange {
    fn from(body: ChangeBody) -> NumberedChange {
        let Change::Formed { cluster, secret, partitions, replicas, placement_rule, founders } = body.0;
        let formed = FormedBody { cluster, secret: Bytes16(secret), partitions, replicas, placement_rule, founders };
        NumberedChange { number: FORMED, formed }
    }
}

#[derive(Debug, thiserror::Error)]
#[error("unknown membership change {0}")]
pub(super) struct UnknownChange(u8);

impl TryFrom<NumberedChange> for ChangeBody {
    type Error = UnknownChange;

    fn try_from(body: NumberedChange) -> Result<ChangeBody, UnknownChange> {
        if body.number != FORMED {
            return Err(UnknownChange(body.number));
        }
        let FormedBody { cluster, secret: Bytes16(secret), partitions, replicas, placement_rule, founders } = body.formed;
        Ok(ChangeBody(Change::Formed { cluster, secret, partitions, replicas, placement_rule, founders }))
    }
}
