//! The expiries of a hash's fields.
//!
//! Each is the expiry of its field's record. So a field without one takes no space for it, and the tree finds the expired fields.

use super::effect::Mismatch;
use super::members::{Member, MemberValue, Members};
use crate::base::btree::{Packed, Reader, Sequence, Writer};
use bytes::Bytes;

/// Bounds the names that are copied for one step of a removal.
const REMOVED_PER_STEP: usize = 256;
/// Removing a field takes about as long as reading this many.
const READS_PER_REMOVAL: usize = 32;

/// The value of a field together with its expiry. Its record can also be read as that of a plain value.
#[derive(Clone)]
pub(super) struct Expiring {
    pub value: Bytes,
    pub expiry_ms: Option<u64>,
}

/// All times are Unix milliseconds.
impl Members<Bytes> {
    /// The value and the expiry of a field.
    pub fn get_expiring(&self, name: &[u8]) -> Option<(Bytes, Option<u64>)> {
        let (_, mut record) = self.find(name)?;
        let Expiring { value, expiry_ms } = record.read::<Member<Expiring>>().value;
        Some((value, expiry_ms))
    }

    /// The name, value and expiry of every field.
    pub fn expiring_fields(&self) -> impl Iterator<Item = (Bytes, Bytes, Option<u64>)> {
        self.0.range_as::<(Bytes, Expiring)>(0..self.len()).map(|(name, field)| (name, field.value, field.expiry_ms))
    }

    /// `None` if no field has an expiry.
    pub fn earliest_expiry_ms(&self) -> Option<u64> {
        self.0.earliest_expiry_ms()
    }

    pub(super) fn have_all_expired(&self, wall_ms: u64) -> bool {
        self.0.has_expired(wall_ms) && self.expiries().all(|expiry_ms| expiry_ms.is_some_and(|expiry_ms| expiry_ms <= wall_ms))
    }

    pub(super) fn into_expiring(self) -> Sequence<Member<Expiring>> {
        self.0.view_as()
    }

    /// Fails if the field is missing.
    pub(super) fn set_expiry(&mut self, name: &[u8], expiry_ms: Option<u64>) -> Result<(), Mismatch> {
        let (place, mut record) = self.find(name).ok_or(Mismatch)?;
        let mut field: Member<Expiring> = record.read();
        // To the tree, the last millisecond means never.
        field.value.expiry_ms = expiry_ms.filter(|expiry_ms| *expiry_ms < u64::MAX);

        let packed = Writer::of(&field);
        // The field's slices of its leaf would force a copy of that.
        drop(field);
        self.0.overwrite_packed(place, packed);
        Ok(())
    }

    /// Removes up to `count_max` of the fields that have expired by this time, in their order.
    pub(super) fn remove_expired(&mut self, wall_ms: u64, count_max: usize) {
        let mut remaining = count_max;
        while remaining > 0 {
            let records = self.0.expired(wall_ms, remaining.min(REMOVED_PER_STEP));
            let names = Vec::from_iter(records.into_iter().map(|mut record| record.slice().to_vec()));
            if names.is_empty() {
                return;
            }

            // The number of expired fields is unknown. Once their removal has cost as much as a copy, the others are copied.
            let removed = count_max - remaining;
            if remaining >= self.len() && removed * READS_PER_REMOVAL >= self.len() {
                return self.keep_unexpired(wall_ms);
            }

            remaining -= names.len();
            for name in names {
                self.remove(&name);
            }
        }
    }

    fn keep_unexpired(&mut self, wall_ms: u64) {
        let kept = self.0.records(0..self.len()).filter(|record| record.expiry_ms().is_none_or(|expiry_ms| expiry_ms > wall_ms));
        self.0 = Sequence::from_iter(kept.map(|mut record| record.read::<Member<Expiring>>())).view_as();
    }
}

impl Packed for Expiring {
    fn pack(&self, writer: &mut Writer) {
        self.value.pack(writer);
    }

    fn unpack(reader: &mut Reader<'_>) -> Expiring {
        Expiring { value: reader.read(), expiry_ms: reader.expiry_ms() }
    }

    fn expiry_ms(&self) -> Option<u64> {
        self.expiry_ms
    }
}

impl MemberValue for Expiring {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mass_expiry_keeps_the_other_fields_with_their_expiries() {
        // Long names and values are stored outside the leaves.
        let name = |number: u64| Bytes::from(number.to_string().repeat(if number % 50 < 3 { 200 } else { 1 }));
        let expiry_ms = |number: u64| [None, Some(10), Some(11)][number as usize % 3];
        let mut fields = Members::default();
        for number in 0..3_000 {
            fields.insert(name(number), name(number));
            fields.set_expiry(&name(number), expiry_ms(number)).unwrap();
        }

        fields.remove_expired(10, 300);
        assert_eq!(fields.len(), 2_700);
        fields.remove_expired(10, usize::MAX);
        assert_eq!((fields.len(), fields.earliest_expiry_ms()), (2_000, Some(11)));
        for number in 0..3_000 {
            let expected = (expiry_ms(number) != Some(10)).then(|| (name(number), expiry_ms(number)));
            assert_eq!(fields.get_expiring(&name(number)), expected);
        }
    }
}
