//! Kinds of stored data that wait for `henge cluster upgrade`.
//!
//! An older peer would take a tagged object for one from another frontend, and would drop the new fields of a bucket whenever it
//! changes another.

/// A kind of stored data that older releases do not understand.
#[derive(Clone, Copy)]
pub(crate) struct StoredFeature {
    /// A plural noun, for error messages.
    pub name: &'static str,
    /// The first protocol whose peers understand the data.
    pub protocol: u16,
}

impl StoredFeature {
    pub const OBJECT_TAGS: StoredFeature = StoredFeature { name: "object tags", protocol: 6 };
    pub const LIFECYCLE_RULES: StoredFeature = StoredFeature { name: "lifecycle rules", protocol: 6 };
    pub const POLICY_CONDITIONS: StoredFeature = StoredFeature { name: "policy conditions", protocol: 6 };
    pub const POLICY_NAMES: StoredFeature = StoredFeature { name: "policies that name single objects", protocol: 8 };
}
