//! Collection oracle: a collection with one client, which uses strict majorities, behaves like a map in memory.

use crate::workload::collections::{Extent, Member, Shown, key_expiry_ms};
use std::collections::BTreeMap;

/// Compares a read with the expected members.
pub fn check(model: &BTreeMap<String, Member>, extent: &Extent, shown: &Shown) -> Result<(), String> {
    let in_scope = || model.iter().filter(|(name, _)| !matches!(extent, Extent::Path(path) if path != *name));
    let is_required = |name: &String| !matches!(extent, Extent::Sample(names) if !names.contains(name));
    let expected = in_scope().filter(|(name, _)| is_required(name) || shown.values.contains_key(*name));
    let expected: BTreeMap<String, i64> = expected.map(|(name, member)| (name.clone(), member.value)).collect();
    let expiry_ms = match extent {
        Extent::Sample(_) => key_expiry_ms(model),
        _ => in_scope().map(|(_, member)| member.expiry_ms).filter(|expiry_ms| *expiry_ms != 0).min().unwrap_or(0),
    };
    let is_valid = shown.values == expected
        && shown.values.is_empty() == in_scope().next().is_none()
        && shown.expiry_ms.is_none_or(|shown_ms| shown_ms == expiry_ms);
    if is_valid { Ok(()) } else { Err(format!("a read of {extent:?} returned {shown:?}, but the members are {model:?}")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_sample_may_omit_members_and_none_that_it_names() {
        let model =
            BTreeMap::from([("a", 1, 0), ("b", 2, 9)].map(|(name, value, expiry_ms)| (name.into(), Member { value, expiry_ms })));
        let (path, sample) = (Extent::Path("a".into()), |name: &str| Extent::Sample(vec![name.into()]));
        for (extent, values, expiry_ms, is_valid) in [
            (Extent::Whole, &[("a", 1), ("b", 2)][..], 9, true),
            (Extent::Whole, &[("a", 1), ("b", 2)], 0, false),
            (Extent::Whole, &[("a", 1), ("b", 3)], 9, false),
            (Extent::Whole, &[("b", 2)], 9, false),
            (path.clone(), &[("a", 1)], 0, true),
            (path, &[], 0, false),
            (sample("a"), &[("a", 1)], 0, true),
            (sample("a"), &[("a", 1)], 9, false),
            (sample("a"), &[("b", 2)], 0, false),
            (sample("c"), &[("b", 2)], 0, true),
            (sample("c"), &[("c", 2)], 0, false),
            (sample("c"), &[], 0, false),
        ] {
            let values = values.iter().map(|(name, value)| (name.to_string(), *value)).collect();
            let shown = Shown { values, expiry_ms: Some(expiry_ms) };
            assert_eq!(check(&model, &extent, &shown).is_ok(), is_valid, "{extent:?} {shown:?}");
        }
    }
}
