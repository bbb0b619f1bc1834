//! Unique display names. Member names are fixed when they join the cluster and may repeat.

use crate::message::Status;
use crate::ring::{ClusterId, MemberId, MemberInfo};
use std::collections::BTreeMap;

/// A distinct name for each member, the same on every peer: a shared name gets the start of the member id appended.
pub(crate) struct DisplayNames(BTreeMap<MemberId, String>);

impl DisplayNames {
    pub(crate) fn new(members: &[MemberInfo]) -> DisplayNames {
        let mut names: BTreeMap<MemberId, String> = members.iter().map(|known| (known.member, known.name.clone())).collect();
        // The second pass, with whole ids, resolves collisions that the first one leaves.
        for digits in [8, 32] {
            let mut uses = BTreeMap::<String, usize>::new();
            for name in names.values() {
                *uses.entry(name.clone()).or_default() += 1;
            }
            for (member, name) in names.iter_mut().filter(|(_, name)| uses[name.as_str()] > 1) {
                *name = format!("{name}-{:.digits$}", member.to_string());
            }
        }
        DisplayNames(names)
    }

    pub(crate) fn name_of(&self, member: MemberId) -> String {
        self.0.get(&member).cloned().unwrap_or_else(|| member.to_string())
    }

    /// Renames the other members that `status` mentions.
    pub(crate) fn apply(&self, status: &mut Status) {
        for link in &mut status.links {
            link.name = self.name_of(link.member);
        }
        for backlog in &mut status.member.hints {
            backlog.name = self.name_of(backlog.member);
        }
    }
}

/// Why a member is down although its address responds. `cluster` is that of the peer that has responded.
pub(crate) fn describe_stranger(MemberInfo { name, address, .. }: &MemberInfo, cluster: Option<ClusterId>) -> String {
    match cluster {
        Some(cluster) => format!("a different peer, of cluster {cluster}, listens at {address}"),
        None => format!(
            "an empty peer listens at {address}; if the data directory is lost, restart that peer with `--replace {name} --from ADDR`, \
             where ADDR is a member that is up"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_shared_names_change_and_all_end_up_distinct() {
        let members = [(9, "solo"), (0xa << 124, "data"), (1, "data"), (2, "data")].map(|(id, name)| MemberInfo {
            member: MemberId(id),
            name: name.into(),
            address: String::new(),
            zone: String::new(),
            weight: 1,
        });
        let names = DisplayNames::new(&members);
        let names = members.map(|known| names.name_of(known.member));
        assert_eq!(names[..2], ["solo", "data-a0000000"]);
        assert_ne!(names[2], names[3]);
    }
}
