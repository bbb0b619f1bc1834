use super::*;
use crate::membership::Command;
use crate::ring::MemberInfo;

#[test]
fn a_leaver_is_ready_only_while_its_departure_can_be_cancelled() {
    let members = [1, 2].map(|id| MemberInfo {
        member: MemberId(id),
        name: String::new(),
        address: String::new(),
        zone: String::new(),
        weight: 1,
    });
    let stable =
        RingConfig { epoch: 0, protocol: 2, members: members.to_vec(), transition: None, evicted: BTreeSet::new(), replicas: None };
    let leaving = stable.after(&Command::Reshape(members[..1].to_vec())).unwrap();
    for config in std::iter::successors(Some(leaving), RingConfig::advanced) {
        assert!(!is_departing(&config, MemberId(1)));
        assert_eq!(is_departing(&config, MemberId(2)), config.after(&Command::Cancel).is_err());
    }
}
