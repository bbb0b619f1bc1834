//! Placement oracle: every partition has the required number of distinct owners, balanced across zones, and no fallback node is an
//! owner.

use super::Violation;
use henge::unstable::ring::{MemberIndex, PartitionId, Placement};
use std::collections::{BTreeMap, BTreeSet};

/// Checks the preference lists of all partitions.
pub fn check(placement: &Placement) -> Vec<Violation> {
    placement.partition_ids().flat_map(|partition| check_partition(placement, partition)).collect()
}

fn check_partition(placement: &Placement, partition: PartitionId) -> Vec<Violation> {
    let (owners, fallbacks) = (placement.owners(partition), placement.fallbacks(partition));
    let names = |members: &[MemberIndex]| members.iter().map(|member| placement.member(*member).name.clone()).collect::<Vec<_>>();
    let summary = format!("partition {}: owners {:?}, fallback nodes {:?}", partition.0, names(owners), names(fallbacks));
    let violation = |what: &str| Violation::new("placement", format!("{summary}: {what}"));
    let mut violations = Vec::new();
    let wanted = usize::from(placement.configured_replicas()).min(placement.members().len());
    let distinct: BTreeSet<usize> = owners.iter().map(|owner| owner.as_usize()).collect();
    if owners.len() != wanted || distinct.len() != wanted {
        violations.push(violation(&format!("expected {wanted} owners")));
    }
    let all: BTreeSet<usize> = owners.iter().chain(fallbacks).map(|member| member.as_usize()).collect();
    if all.len() != owners.len() + fallbacks.len() || all.len() != placement.members().len() {
        violations.push(violation("every member must be listed exactly once"));
    }
    // By zone: its members, and how many of them are owners.
    let mut zones: BTreeMap<&str, (usize, usize)> = BTreeMap::new();
    placement.members().iter().for_each(|member| zones.entry(&member.zone).or_default().0 += 1);
    owners.iter().for_each(|owner| zones.entry(&placement.member(*owner).zone).or_default().1 += 1);
    let max_owners = zones.values().map(|zone| zone.1).max().unwrap_or_default();
    if zones.values().any(|(members, owners)| owners + 1 < max_owners && owners < members) {
        violations.push(violation(&format!("the zones are unbalanced: {zones:?}")));
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;
    use henge::message::{ClusterId, MemberId, MemberInfo};
    use henge::unstable::ring::Change;

    fn placement(zones: &[&str], replicas: u8) -> Placement {
        let founder = |(n, zone): (usize, &&str)| MemberInfo {
            member: MemberId(n as u128 + 1),
            name: format!("peer {n}"),
            address: format!("peer-{n}:7400"),
            zone: zone.to_string(),
            weight: 1,
        };
        let founders = zones.iter().enumerate().map(founder).collect();
        let change =
            Change::Formed { cluster: ClusterId(1), secret: [7; 16], partitions: 64, replicas, placement_rule: 1, founders };
        Placement::from_changes(&[change]).expect("the membership is valid")
    }

    #[test]
    fn small_cluster_placements_are_valid() {
        for zones in [&["a"; 5][..], &["a", "b", "c"], &["a", "a", "a", "b"], &["a", "a", "b", "b", "c", "c", "c"], &["a"]] {
            for replicas in [1, 2, 3, 5] {
                assert_eq!(check(&placement(zones, replicas)), [], "{zones:?}, N = {replicas}");
            }
        }
    }
}
