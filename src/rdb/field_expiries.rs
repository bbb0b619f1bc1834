//! The expiries of a hash's fields. Like that of a key, they are kept beside its contents.

use super::Contents;
use crate::serial::KeyChange;
use bytes::Bytes;
use std::collections::BTreeMap;

/// The Unix milliseconds at which fields expire, by name. Empty for any other value than a hash with such fields.
#[derive(Default, PartialEq, Hash, Debug)]
pub(crate) struct FieldExpiries(BTreeMap<Bytes, u64>);

/// The name, value and expiry of a field.
pub(super) type ExpiringField = (Bytes, Bytes, Option<u64>);

impl FieldExpiries {
    /// Takes the expiries of these fields, and returns their hash.
    pub(super) fn take_from(&mut self, fields: Vec<ExpiringField>) -> Contents {
        for (name, _, expiry_ms) in &fields {
            // No server writes a time outside this range, and no command could set it again.
            self.0.extend(expiry_ms.map(|expiry_ms| (name.clone(), expiry_ms.clamp(1, i64::MAX as u64))));
        }
        Contents::Hash(fields.into_iter().map(|(name, value, _)| (name, value)).collect())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The approximate memory, in bytes. The names are shared with the hash.
    pub fn bytes(&self) -> usize {
        2 * self.0.len() * size_of::<(Bytes, u64)>()
    }

    /// Converts the expiries to another clock.
    pub fn shift(&mut self, shift_ms: i64) {
        for expiry_ms in self.0.values_mut() {
            *expiry_ms = expiry_ms.saturating_add_signed(shift_ms).clamp(1, i64::MAX as u64);
        }
    }

    /// Removes the expired fields from their hash, which may leave it empty.
    pub fn remove_expired(&mut self, contents: &mut Contents, wall_ms: u64) {
        if let Contents::Hash(fields) = contents
            && !self.is_empty()
        {
            fields.retain(|(name, _)| self.0.get(name).is_none_or(|expiry_ms| *expiry_ms > wall_ms));
            self.0.retain(|_, expiry_ms| *expiry_ms > wall_ms);
        }
    }

    /// The change that follows those which create the hash.
    pub fn into_change(self) -> Option<KeyChange> {
        if self.is_empty() {
            return None;
        }
        Some(KeyChange::ExpireFields(self.0.into_iter().map(|(name, expiry_ms)| (name, Some(expiry_ms))).collect()))
    }
}
