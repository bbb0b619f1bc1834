//! Each member's fair share of partitions: proportional to weight, subject to distinct owners and distinct zones.

use super::MemberInfo;
use std::collections::BTreeMap;
use twox_hash::XxHash3_64;

/// One slot (one replica of one partition) in fixed point. Integer arithmetic gives the same shares on every machine.
pub(super) const SLOT: u64 = 1 << 16;

/// Zone constraints: a partition has `min_owners` to `max_owners` owners in each zone.
///
/// A zone gets another owner only when every other zone with spare members has as many. This minimizes the replicas lost with a
/// zone, and uses N distinct zones whenever N exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ZoneQuotas {
    /// Zone index by member index.
    pub zone_of: Vec<usize>,
    /// Minimum owners per partition in each zone.
    pub min_owners: Vec<usize>,
    /// Maximum owners per partition in each zone: `min_owners`, or one more.
    pub max_owners: Vec<usize>,
    /// Owners per partition: N, or the member count if that is lower.
    pub owners: usize,
}

impl ZoneQuotas {
    /// Requires: there is a member, `replicas` is at least 1.
    pub fn new(members: &[MemberInfo], replicas: usize) -> ZoneQuotas {
        let mut numbers: BTreeMap<&str, usize> = members.iter().map(|member| (member.zone.as_str(), 0)).collect();
        for (number, zone) in numbers.values_mut().enumerate() {
            *zone = number;
        }
        let zone_of: Vec<usize> = members.iter().map(|member| numbers[member.zone.as_str()]).collect();

        let mut sizes = vec![0; numbers.len()];
        for &zone in &zone_of {
            sizes[zone] += 1;
        }

        let owners = replicas.min(members.len());
        let quotas_at = |level: usize| sizes.iter().map(|&size| size.min(level)).collect::<Vec<usize>>();
        // The number of owners guaranteed to every zone with enough members.
        let level =
            (0..=owners).rev().find(|&level| quotas_at(level).iter().sum::<usize>() <= owners).expect("level 0 always fits");
        ZoneQuotas { zone_of, min_owners: quotas_at(level), max_owners: quotas_at(level + 1), owners }
    }
}

/// Fair shares by member index, in units of 1/[`SLOT`] of a slot. They total `quotas.owners` × `partitions` slots, less rounding.
///
/// Shares are proportional to weight, except that no member owns a partition twice and every zone stays within `quotas`. Any excess
/// is redistributed by weight (water-filling across zones, then within each).
pub(super) fn fair_shares(members: &[MemberInfo], quotas: &ZoneQuotas, partitions: u16) -> Vec<u64> {
    let full_share = u64::from(partitions) * SLOT;
    let member_share = |level: u64, member: usize| (level.saturating_mul(u64::from(members[member].weight)) / SLOT).min(full_share);
    let zones: Vec<Vec<usize>> = (0..quotas.min_owners.len())
        .map(|zone| (0..members.len()).filter(|&member| quotas.zone_of[member] == zone).collect())
        .collect();
    let zone_demand = |level: u64, zone: usize| zones[zone].iter().map(|&member| member_share(level, member)).sum::<u64>();
    let zone_share = |level: u64, zone: usize| {
        zone_demand(level, zone).clamp(quotas.min_owners[zone] as u64 * full_share, quotas.max_owners[zone] as u64 * full_share)
    };

    let level = max_level(full_share, |level| {
        (0..zones.len()).map(|zone| zone_share(level, zone)).sum::<u64>() <= quotas.owners as u64 * full_share
    });

    let mut shares = vec![0; members.len()];
    for (zone, zone_members) in zones.iter().enumerate() {
        let share = zone_share(level, zone);
        let level = max_level(full_share, |level| zone_demand(level, zone) <= share);
        for &member in zone_members {
            shares[member] = member_share(level, member);
        }
    }
    shares
}

/// Binary search for the highest water level that `fits`. At level `full_share` × `SLOT` even a member of weight 1 owns every
/// partition.
fn max_level(full_share: u64, fits: impl Fn(u64) -> bool) -> u64 {
    let mut low = 0;
    let mut high = full_share * SLOT;
    while low < high {
        let middle = low + (high - low).div_ceil(2);
        if fits(middle) {
            low = middle;
        } else {
            high = middle - 1;
        }
    }
    low
}

/// The ratio of a member's fair share to its load bound, in thousandths. It is 95% with at least 150 slots (Q·N) per member,
/// allowing about 5% overload, and falls linearly to 90% at 120 slots and below.
///
/// With few slots, a membership change shifts the unbounded loads by more than 5%, and a tight bound would move more data than the
/// change itself requires. The ramp keeps one additional member from loosening all bounds at once.
fn target_balance(members: usize, owners: usize, partitions: u16) -> u64 {
    let slots_tenfold = 10 * u64::from(partitions) * owners as u64 / members as u64;
    950 - 1_500u64.saturating_sub(slots_tenfold).min(300) * 50 / 300
}

/// Each member's maximum slot count, by index: its fair share plus about 5%, capped at the partition count. The bound is at least
/// the rounded-down share plus two, since with few partitions a tighter one would leave no spare capacity.
pub(super) fn bounds(members: &[MemberInfo], shares: &[u64], quotas: &ZoneQuotas, partitions: u16) -> Vec<u32> {
    let target_balance = target_balance(members.len(), quotas.owners, partitions);
    let bound = |(member, &share): (&MemberInfo, &u64)| {
        // A hundredth of a slot makes up for the rounding of shares.
        let share = share + SLOT / 100;
        // Each member has its own rounding offset. Otherwise adding a peer could lower all bounds by a whole slot at once.
        let fraction = XxHash3_64::oneshot(&member.member.0.to_le_bytes()) % SLOT;
        let bound = (share * 1_000 / target_balance).saturating_sub(fraction) / SLOT;
        bound.max(share / SLOT + 2).min(u64::from(partitions)) as u32
    };
    members.iter().zip(shares).map(bound).collect()
}
