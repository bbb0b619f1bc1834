//! Ring oracle, for configurations: there is one per epoch, and a phase ends only when every participant has entered it.

use super::Violation;
use henge::message::MemberId;
use henge::unstable::membership::{RingConfig, Topology};
use std::collections::BTreeMap;

/// Every configuration that a peer has used.
#[derive(Default, Debug)]
pub struct Epochs {
    topologies: BTreeMap<u64, Topology>,
    /// The highest epoch of each member, on any of its disks.
    reached: BTreeMap<MemberId, u64>,
}

impl Epochs {
    /// Records only that a member has entered an epoch, whose configuration is not final yet.
    pub fn enter(&mut self, member: MemberId, epoch: u64) {
        let reached = self.reached.entry(member).or_default();
        *reached = epoch.max(*reached);
    }

    /// Records that a member uses this topology.
    pub fn record(&mut self, member: MemberId, topology: &Topology) -> Option<Violation> {
        let config = topology.config();
        self.enter(member, config.epoch);
        let known = self.topologies.entry(config.epoch).or_insert_with(|| topology.clone()).config();
        if known != config {
            return Some(Violation::new(
                "ring",
                format!("epoch {} has two configurations: {known:?} and {config:?}", config.epoch),
            ));
        }
        let ended = self.ended_by(config)?;
        let behind = ended.participants().find(|member| self.reached.get(member) < Some(&ended.epoch))?;
        Some(Violation::new("ring", format!("the phase of epoch {} ended before {behind} had entered it", ended.epoch)))
    }

    /// The previous configuration, if `config` follows from the end of its phase and not from a command.
    pub fn ended_by(&self, config: &RingConfig) -> Option<&RingConfig> {
        let previous = self.get(config.epoch.checked_sub(1)?)?.config();
        (previous.advanced().as_ref() == Some(config)).then_some(previous)
    }

    /// Replaces the topology of an epoch, after it has been changed in every member's directory.
    pub fn replace(&mut self, topology: Topology) {
        self.topologies.insert(topology.config().epoch, topology);
    }

    /// The last topology before `epoch`. A forced recovery skips epochs.
    pub fn before(&self, epoch: u64) -> Option<&Topology> {
        self.topologies.range(..epoch).next_back().map(|(_, topology)| topology)
    }

    /// The topology of an epoch.
    pub fn get(&self, epoch: u64) -> Option<&Topology> {
        self.topologies.get(&epoch)
    }

    /// The topology of the highest epoch.
    pub fn newest(&self) -> Option<&Topology> {
        self.topologies.values().next_back()
    }

    /// The topologies from `epoch` on.
    pub fn since(&self, epoch: u64) -> impl Iterator<Item = &Topology> {
        self.topologies.range(epoch..).map(|(_, topology)| topology)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use henge::message::{ClusterId, MemberInfo};
    use henge::unstable::membership::Command;
    use henge::unstable::ring::Change;

    /// The topology after `phases` phases of a change from members 1 and 2 to `target`.
    fn topology(target: u128, phases: usize) -> Topology {
        let founder = |id| MemberInfo {
            member: MemberId(id),
            name: format!("p{id}"),
            address: format!("p{id}:1"),
            zone: "z".into(),
            weight: 1,
        };
        let (cluster, founders) = (ClusterId(1), vec![founder(1), founder(2)]);
        let formed = Change::Formed { cluster, secret: [7; 16], partitions: 8, replicas: 3, placement_rule: 1, founders };
        let first = RingConfig::initial(&formed).after(&Command::Reshape(vec![founder(target)])).ok();
        let config = std::iter::successors(first, RingConfig::advanced).nth(phases).expect("the change has that many phases");
        Topology::new(&formed, config, None).expect("the configuration is valid")
    }

    #[test]
    fn two_configurations_of_an_epoch_are_a_violation() {
        for target in [1, 2] {
            let mut epochs = Epochs::default();
            assert_eq!(epochs.record(MemberId(1), &topology(1, 0)), None);
            assert_eq!(epochs.record(MemberId(2), &topology(target, 0)).is_some(), target == 2);
        }
    }

    #[test]
    fn being_two_phases_ahead_is_a_violation() {
        let mut epochs = Epochs::default();
        for (member, phases) in [(1, 0), (2, 0), (1, 1)] {
            assert_eq!(epochs.record(MemberId(member), &topology(1, phases)), None);
        }
        assert!(epochs.record(MemberId(1), &topology(1, 2)).is_some());
    }
}
