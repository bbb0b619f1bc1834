//! Dot oracle: dots and values correspond one to one, permanently.
//!
//! One global map records every version in any message or receipt, so a reused dot is detected immediately instead of when two
//! replicas happen to diverge.

use super::Violation;
use crate::history::{History, KeyId, ValueId, Values, Write, typed_values, values_in};
use henge::unstable::vclock::{Dot, Kind, Path, Typed, Version};
use std::collections::{BTreeMap, BTreeSet};

/// The global mapping between dots and values.
#[derive(Default, Debug)]
pub struct Dots {
    named: BTreeMap<(u16, Dot), DotValue>,
    dot_of: BTreeMap<ValueId, (u16, Dot)>,
    /// Dots of empty objects, which remain when an object's last leaf is deleted and hold no value.
    empty: BTreeSet<(u16, Dot)>,
}

/// The value that a dot identifies, and its location.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DotValue {
    /// The key.
    pub key: KeyId,
    /// The path in the client's syntax.
    pub path: String,
    /// The value.
    pub value: ValueId,
}

impl Dots {
    /// Records a version and returns its value, or `None` for an empty object. Fails if the value was not written to this key and
    /// path, or conflicts with the mapping.
    pub fn record_version(
        &mut self,
        history: &History,
        partition: u16,
        key: KeyId,
        version: &Version,
    ) -> Result<Option<ValueId>, Violation> {
        if version.kind == Kind::EmptyMap {
            self.empty.insert((partition, version.dot));
            return Ok(None);
        }
        let path = version.path.to_text();
        let mut values = match version.kind {
            Kind::Typed => Typed::from_packed(version.value.clone()).as_ref().map(typed_values).unwrap_or_default(),
            _ => values_in(&version.value),
        };
        let (Some(value), true) = (values.pop_first(), values.is_empty()) else {
            let text = String::from_utf8_lossy(&version.value).into_owned();
            return Err(Violation::new("phantom", format!("the version {} of key {} holds {text:?}", version.dot, key.0)));
        };
        match history.write_of(value) {
            Some((write, at)) if write.key == key && at == path => {}
            _ => return Err(Violation::new("phantom", format!("{value} was never written to key {} path `{path}`", key.0))),
        }
        self.record(partition, version.dot, DotValue { key, path, value })?;
        Ok(Some(value))
    }

    /// Records a dot's value. Fails if the dot or the value is already mapped differently.
    pub fn record(&mut self, partition: u16, dot: Dot, named: DotValue) -> Result<(), Violation> {
        if let Some(known) = self.named.get(&(partition, dot)) {
            let what = format!("dot {dot} of partition {partition} maps to both {known:?} and {named:?}");
            return if *known == named { Ok(()) } else { Err(Violation::new("dot", what)) };
        }
        if let Some(other) = self.dot_of.insert(named.value, (partition, dot)) {
            let what = format!("{} was applied twice: as dot {} and as dot {dot} of key {}", named.value, other.1, named.key.0);
            return Err(Violation::new("dot", what));
        }
        self.named.insert((partition, dot), named);
        Ok(())
    }

    /// Records the dots of a receipt, which are ordered by path.
    pub fn record_receipt(&mut self, write: &Write, partition: u16, dots: &[Dot]) -> Vec<Violation> {
        let mut values = write.values.clone();
        values.sort_by_key(|(path, _)| Path::parse(path).ok());
        if values.len() < dots.len() {
            // Deleting an object's last leaf leaves an empty object with its own dot, so dots cannot be matched to values.
            return Vec::new();
        }
        if values.len() > dots.len() {
            let what = format!("a write of {} leaves of key {} made {} dots", values.len(), write.key.0, dots.len());
            return vec![Violation::new("dot", what)];
        }
        let named = values.into_iter().map(|(path, value)| DotValue { key: write.key, path, value });
        named.zip(dots).filter_map(|(named, dot)| self.record(partition, *dot, named).err()).collect()
    }

    /// The values of these dots, skipping unknown dots.
    pub fn values<'a>(&self, partition: u16, dots: impl IntoIterator<Item = &'a Dot>) -> Values {
        dots.into_iter().filter_map(|dot| self.named.get(&(partition, *dot))).map(|named| named.value).collect()
    }

    /// All mappings, ordered by partition and dot.
    pub fn all(&self) -> impl Iterator<Item = (u16, Dot, &DotValue)> {
        self.named.iter().map(|((partition, dot), named)| (*partition, *dot, named))
    }

    /// Whether the dot is mapped to a value or an empty object.
    pub fn is_known(&self, partition: u16, dot: Dot) -> bool {
        self.named.contains_key(&(partition, dot)) || self.empty.contains(&(partition, dot))
    }
}

/// Checks that a response contains exactly the values of its dots, or a subset if it reports hidden values. All its dots must be
/// known.
pub fn check_response(key: KeyId, shown: &Values, named: &Values, hides: bool) -> Option<Violation> {
    let is_valid = if hides { shown.is_subset(named) } else { shown == named };
    let what = || format!("a response for key {} contains {shown:?}, but its dots map to {named:?}", key.0);
    (!is_valid).then(|| Violation::new("phantom", what()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use henge::unstable::vclock::Actor;

    #[test]
    fn a_reused_dot_and_a_value_applied_twice_are_refused() {
        let mut dots = Dots::default();
        let dot = |counter| Dot { actor: Actor(1), counter };
        let named = |value| DotValue { key: KeyId(0), path: String::new(), value: ValueId(value) };
        assert!(dots.record(0, dot(1), named(1)).is_ok() && dots.record(0, dot(1), named(1)).is_ok());
        assert!(dots.record(1, dot(1), named(2)).is_ok(), "each partition has its own dots");
        assert_eq!(dots.record(0, dot(1), named(3)).map_err(|violation| violation.oracle), Err("dot"));
        assert_eq!(dots.record(0, dot(2), named(1)).map_err(|violation| violation.oracle), Err("dot"));
        assert_eq!(dots.values(0, &[dot(1), dot(9)]), Values::from([ValueId(1)]));
    }
}
