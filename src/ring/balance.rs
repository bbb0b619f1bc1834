//! How evenly the members share the data, and whether more partitions would help.

use super::Placement;
use super::share::SLOT;
use crate::limits;

/// With fewer partition replicas per member, partitions are too coarse: balance falls below 0.9, or a membership change moves 25%
/// more than necessary.
const SLOTS_PER_MEMBER_ADVISED: u32 = 100;

/// Balance statistics reported by `plan`. A member's load is the number of partitions it owns. Its fair share is proportional to
/// its weight, subject to distinct owners and distinct zones.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Balance {
    /// The highest ratio of load to fair share: 1 is perfect, 1.05 is 5% overload.
    pub max_over_mean: f64,
    /// The lowest `max_over_mean` that whole partitions could allow.
    pub best: f64,
    /// Partition replicas per member: Q·N / members.
    pub slots_per_member: f64,
    /// The recommended partition count, if the current one is too small and a larger one is allowed. The count can only be set when
    /// a cluster is formed.
    pub partitions_advised: Option<u16>,
}

impl Placement {
    /// Computes the balance statistics.
    pub fn balance(&self) -> Balance {
        let mut loads = vec![0u64; self.members().len()];
        for partition in self.partition_ids() {
            for owner in self.owners(partition) {
                loads[owner.as_usize()] += 1;
            }
        }

        let load_ratio = |load: u64, share: u64| if share == 0 { 1.0 } else { (load * SLOT) as f64 / share as f64 };
        let shares = self.shares();
        let max_over_mean = loads.iter().zip(shares).map(|(&load, &share)| load_ratio(load, share)).fold(0.0, f64::max);
        // A hundredth of a slot makes up for the rounding of shares.
        let best =
            shares.iter().map(|&share| load_ratio((share - share.min(SLOT / 100)).div_ceil(SLOT), share)).fold(1.0, f64::max);

        let members = self.members().len() as u32;
        let slots = |partitions: u16| u32::from(partitions) * u32::from(self.replicas());
        // With as many owners as members, every member owns everything, whatever the partition count.
        let enough = |partitions: u16| slots(partitions) >= SLOTS_PER_MEMBER_ADVISED * members;
        let advised = (0..=limits::PARTITIONS_MAX.ilog2()).map(|bits| 1 << bits).find(|&partitions| enough(partitions));
        let advised = advised.unwrap_or(limits::PARTITIONS_MAX);

        Balance {
            max_over_mean,
            best,
            slots_per_member: f64::from(slots(self.partitions())) / f64::from(members),
            partitions_advised: (!enough(self.partitions()) && advised > self.partitions()).then_some(advised),
        }
    }
}
