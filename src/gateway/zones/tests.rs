use super::*;
use crate::limits::PLACEMENT_RULE;
use crate::membership::{Command, Phase, RingConfig};
use crate::ring::{Change, ClusterId, MemberInfo};

const PARTITIONS: usize = 64;

/// Member i is in the i-th of `zones`.
fn members(zones: &[&str]) -> Vec<MemberInfo> {
    let member = |(id, zone): (u128, &&str)| MemberInfo {
        member: MemberId(id),
        name: format!("p{id}"),
        address: format!("h:{id}"),
        zone: zone.to_string(),
        weight: 1,
    };
    (0..).zip(zones).map(member).collect()
}

fn formed(zones: &[&str], replicas: u8) -> Change {
    let (partitions, founders) = (PARTITIONS as u16, members(zones));
    Change::Formed { cluster: ClusterId(1), secret: [0; 16], partitions, replicas, placement_rule: PLACEMENT_RULE, founders }
}

/// The round trip between two members is the product of their ids.
fn survey(formed: &Change, config: RingConfig, down: &[u128]) -> Option<Zones> {
    let all: Vec<MemberId> = config.all_members().map(|member| member.member).collect();
    let measure = |from: &MemberId| (*from, all.iter().map(|to| (*to, (from.0 * to.0) as u64)).collect());
    let measured: Vec<(MemberId, RoundTrips)> = all.iter().filter(|member| !down.contains(&{ member.0 })).map(measure).collect();
    let up = measured.iter().map(|(member, round_trips)| (*member, round_trips)).collect();
    Zones::of(&Topology::new(formed, config, None).unwrap(), &up)
}

fn stable(zones: &[&str], replicas: u8, down: &[u128]) -> Zones {
    let formed = formed(zones, replicas);
    survey(&formed, RingConfig::initial(&formed), down).unwrap()
}

fn verdicts(zones: &Zones) -> Vec<String> {
    zones.iter().map(|zone| zones.verdict(zone)).collect()
}

#[test]
fn one_zone_is_not_reported() {
    let formed = formed(&["a", "a", "a"], 3);
    assert!(survey(&formed, RingConfig::initial(&formed), &[]).is_none());
}

#[test]
fn three_equal_zones_survive_one_loss_but_not_a_second() {
    let layout = ["a", "b", "c", "a", "b", "c"];
    assert_eq!(stable(&layout, 3, &[]).summary(), "the cluster survives the loss of any one zone");
    let without_c = stable(&layout, 3, &[2, 5]);
    assert_eq!(without_c.summary(), "with 2 peers down, the cluster does not survive the loss of a or b");
    let lost = "no: majority lost in 64 of 64 partitions, ring changes stop";
    assert_eq!(verdicts(&without_c), [lost, lost, "yes, it is down"]);
    assert_eq!(without_c.zones[2].round_trips_text(), "not measured");
}

#[test]
fn each_kind_of_loss_is_named() {
    assert_eq!(verdicts(&stable(&["a", "a", "b"], 3, &[])), ["no: majority lost in 64 of 64 partitions, ring changes stop", "yes"]);
    assert_eq!(
        stable(&["a", "a", "a", "b", "b", "b"], 6, &[]).summary(),
        "the cluster does not survive the loss of any of its zones"
    );
    let both = "no: majority lost in 64 of 64 partitions, all replicas lost in 64, ring changes stop";
    assert_eq!(verdicts(&stable(&["a", "b"], 2, &[1]))[0], both);
    // One replica per zone protects the data, but zone a has half of the members.
    assert_eq!(verdicts(&stable(&["a", "a", "b", "c"], 3, &[])), ["no: ring changes stop", "yes", "yes"]);
}

#[test]
fn the_counts_equal_those_of_a_direct_enumeration() {
    let layout = ["a", "b", "c", "d", "a", "b", "a"];
    for (replicas, down) in [(1, &[][..]), (2, &[0]), (3, &[1, 3]), (3, &[0, 1, 2]), (5, &[6])] {
        let formed = formed(&layout, replicas);
        let topology = Topology::new(&formed, RingConfig::initial(&formed), None).unwrap();
        for zone in stable(&layout, replicas, down).iter() {
            let is_left = |owner: &&MemberId| !down.contains(&{ owner.0 }) && layout[owner.0 as usize] != zone.name;
            let left = || topology.routes().iter().map(|route| route.owners().iter().filter(is_left).count());
            assert_eq!(zone.loss.partitions_without_majority, left().filter(|left| 2 * left <= usize::from(replicas)).count());
            assert_eq!(zone.loss.partitions_without_replica, left().filter(|left| *left == 0).count());
        }
    }
}

#[test]
fn a_new_layout_protects_only_once_writes_no_longer_need_the_old_one() {
    let formed = formed(&["a", "a", "a"], 3);
    let announced = RingConfig::initial(&formed).after(&Command::Reshape(members(&["a", "a", "a", "b", "c"]))).unwrap();
    for config in std::iter::successors(Some(announced), RingConfig::advanced) {
        let needs_old = config.phase().is_some_and(|phase| phase <= Phase::Switch);
        let loss = survey(&formed, config, &[]).unwrap().zones[0].loss;
        assert_eq!(loss.partitions_without_majority, if needs_old { PARTITIONS } else { 0 });
    }
}

#[test]
fn round_trips_are_medians_and_long_lists_are_shortened() {
    assert_eq!(stable(&["a", "b", "c", "b", "b"], 3, &[]).zones[2].round_trips_text(), "<1 ms to a, 6 ms to b");
    let names: Vec<String> = (0..12).map(|number| format!("z{number}")).collect();
    let many = stable(&names.iter().map(String::as_str).collect::<Vec<_>>(), 1, &[]);
    assert_eq!(many.zones[10].round_trips_text(), "<1 ms to z0, 9 more, 110 ms to z11");
}

#[test]
fn unusual_names_are_quoted() {
    let labels = ["eu-west.1", "", "a or b", "\u{202e}x"].map(label);
    assert_eq!(labels, ["eu-west.1", r#""""#, r#""a or b""#, r#""\u{202e}x""#]);
}
