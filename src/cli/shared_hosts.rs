//! Peers that share a host. Placement knows only zones, so without one it may put a majority of a key's replicas on that host.

use super::Exit;
use super::options::DEFAULT_ZONE;
use crate::ring::MemberInfo;
use crate::transport::host_of;
use std::collections::BTreeMap;

/// Fails if the members are on several hosts, and one without a zone shares its host. A host is known by its advertised name.
pub(super) fn check<'a>(members: impl Iterator<Item = &'a MemberInfo>) -> Result<(), Exit> {
    let mut hosts = BTreeMap::<String, Vec<&MemberInfo>>::new();
    for member in members {
        let host = match host_of(&member.address).to_ascii_lowercase() {
            name if name == "localhost" || name == "::1" => "127.0.0.1".to_string(),
            name => name,
        };
        hosts.entry(host).or_default().push(member);
    }

    let lacks_zone = |peers: &[&MemberInfo]| peers.len() > 1 && peers.iter().any(|peer| peer.zone == DEFAULT_ZONE);
    let Some((host, peers)) = hosts.iter().find(|(_, peers)| hosts.len() > 1 && lacks_zone(peers)) else { return Ok(()) };

    let addresses = Vec::from_iter(peers.iter().map(|peer| peer.address.as_str())).join(", ");
    let message = format!(
        "{addresses} share the host {host} without a zone, so its loss could take the majority of some keys; give the peers of \
         each host its name as their zone, with `henge serve --zone` or for a member `henge cluster set NAME --zone`"
    );
    Err(Exit::new(Exit::REFUSED, message))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::MemberId;

    /// Each word is an address, with any zone after an `@`.
    fn is_accepted(layout: &str) -> bool {
        let member = |word: &str| {
            let (address, zone) = word.split_once('@').unwrap_or((word, DEFAULT_ZONE));
            MemberInfo { member: MemberId(1), name: String::new(), address: address.into(), zone: zone.into(), weight: 1 }
        };
        check(Vec::from_iter(layout.split(' ').map(member)).iter()).is_ok()
    }

    #[test]
    fn peers_that_share_one_of_several_hosts_need_a_zone() {
        for layout in ["a:1 a:2 a:3", "a:1 b:1 c:1", "a:1@a a:2@a b:1 c:1", "127.0.0.1:1 127.0.0.1:2 localhost:3 [::1]:4"] {
            assert!(is_accepted(layout), "{layout}");
        }
        for layout in ["a:1 a:2 b:1", "a:1@a a:2 b:1@b", "a:1 A:2 b:1", "[::1]:1 [::1]:2 [::2]:1"] {
            assert!(!is_accepted(layout), "{layout}");
        }
    }
}
