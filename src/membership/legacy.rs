//! Configurations whose protocol is below [`PROTOCOL_MIN`], as in a cluster that never ran `henge cluster upgrade`.
//!
//! Such a protocol cannot be read as the current one. A member that runs the previous release may still link with an even older
//! one, whose proposer would drop the receipts and the journal heads of a batch. So the members raise it by consensus.

use super::{Agent, PROTOCOL_MIN, RingConfig};
use crate::broken::mutant;

/// The lowest protocol of a configuration after epoch 0.
pub(super) const PROTOCOL_RING_CHANGES: u16 = 2;
/// The lowest protocol of a configuration that has another N than the formation.
pub(super) const PROTOCOL_REPLICAS: u16 = 5;

impl RingConfig {
    /// True while a release that this one does not speak with may still run a member.
    #[inline]
    pub fn awaits_upgrade(&self) -> bool {
        self.protocol < PROTOCOL_MIN
    }

    /// True if a layout has another N than the formation.
    pub(crate) fn overrides_replicas(&self) -> bool {
        self.replicas.or(self.target_replicas()).is_some()
    }
}

impl Agent {
    /// True if this peer should propose [`PROTOCOL_MIN`].
    ///
    /// A participant's report proves that it speaks that protocol. It also proves that the participant knows of every eviction, and
    /// so has no link with a former member that runs an older release.
    pub fn is_upgrade_due(&self) -> bool {
        mutant!(LivesUnrequired, return false);
        self.config().awaits_upgrade() && self.is_known_to_all()
    }
}
