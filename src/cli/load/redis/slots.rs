//! Which masters of a Redis Cluster have which slots.

use super::Exit;
use super::link::Link;
use std::collections::BTreeMap;

const SLOT_COUNT: u64 = 16_384;

/// The reply of one node to CLUSTER NODES.
pub(super) struct SlotMap {
    /// The nodes that have or import slots, by id.
    masters: BTreeMap<String, Master>,
}

struct Master {
    /// `IP:PORT@BUS_PORT[,HOSTNAME[,…]]`.
    addresses: String,
    is_myself: bool,
    /// Each is a slot, a range, or a move in brackets. A node lists only its own moves.
    slots: Vec<String>,
}

impl SlotMap {
    /// Returns `None` if the server refuses to tell.
    pub async fn fetch(link: &mut Link) -> Result<Option<SlotMap>, Exit> {
        Ok(link.try_call("CLUSTER NODES").await?.text().map(SlotMap::parse))
    }

    fn parse(text: &str) -> SlotMap {
        SlotMap { masters: text.lines().filter_map(Master::parse).collect() }
    }

    pub fn has_same_owners(&self, other: &SlotMap) -> bool {
        self.owners().eq(other.owners())
    }

    pub fn has_moving_slots(&self) -> bool {
        self.ranges().any(|range| range.starts_with('['))
    }

    pub fn has_all_slots(&self) -> bool {
        self.ranges().filter_map(slots_in).sum::<u64>() == SLOT_COUNT
    }

    /// True if no other node than the one that has replied has slots.
    pub fn is_sole_master(&self) -> bool {
        self.masters.values().all(|master| master.is_myself)
    }

    /// True if the node that has replied is this master.
    pub fn is_from(&self, id: &str) -> bool {
        self.masters.get(id).is_some_and(|master| master.is_myself)
    }

    /// The id and the address of each master. A certificate usually names a host, so TLS prefers that to the IP address.
    pub fn masters(&self, has_tls: bool) -> Vec<(&str, String)> {
        self.masters.iter().map(|(id, master)| (id.as_str(), master.address(has_tls))).collect()
    }

    fn owners(&self) -> impl Iterator<Item = (&String, &Vec<String>)> {
        self.masters.iter().map(|(id, master)| (id, &master.slots))
    }

    fn ranges(&self) -> impl Iterator<Item = &str> {
        self.masters.values().flat_map(|master| &master.slots).map(String::as_str)
    }
}

impl Master {
    /// Returns the id too, or `None` for a node without slots.
    fn parse(line: &str) -> Option<(String, Master)> {
        let fields = Vec::from_iter(line.split_whitespace().map(String::from));
        let [id, addresses, flags, _master, _ping, _pong, _epoch, _link, slots @ ..] = &fields[..] else { return None };
        if slots.is_empty() {
            return None;
        }
        Some((id.clone(), Master { addresses: addresses.clone(), is_myself: flags.contains("myself"), slots: slots.to_vec() }))
    }

    fn address(&self, has_tls: bool) -> String {
        let address = self.addresses.split(['@', ',']).next().unwrap_or_default();
        let hostname = self.addresses.split(',').nth(1).unwrap_or_default();
        match address.rsplit_once(':') {
            Some((_, port)) if has_tls && !hostname.is_empty() => format!("{hostname}:{port}"),
            _ => address.into(),
        }
    }
}

fn slots_in(range: &str) -> Option<u64> {
    let (first, last) = range.split_once('-').unwrap_or((range, range));
    let distance = last.parse::<u16>().ok()?.checked_sub(first.parse().ok()?)?;
    Some(u64::from(distance) + 1)
}

/// For the fuzzer: the addresses of the masters in a reply to CLUSTER NODES, and whether they have all slots.
pub fn parse_cluster_nodes(text: &str) -> (Vec<String>, bool) {
    let map = SlotMap::parse(text);
    (map.masters(true).into_iter().map(|(_, address)| address).collect(), map.has_all_slots())
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: &str = "a 127.0.0.1:1@9,one,shard-id=x master - 0 0 1 connected 0-99 101\n\
        c 127.0.0.1:3@9 slave a 0 0 1 connected\n\
        b 127.0.0.1:2@9,,shard-id=y myself,master - 0 0 2 connected 100 102-16383";

    #[test]
    fn only_nodes_with_slots_are_masters() {
        let map = SlotMap::parse(NODES);
        assert_eq!(map.masters(true), [("a", "one:1".to_string()), ("b", "127.0.0.1:2".to_string())]);
        assert_eq!(map.masters(false)[0].1, "127.0.0.1:1");
        assert!(map.has_all_slots() && map.is_from("b") && !map.is_sole_master() && !map.has_moving_slots());

        let moving = SlotMap::parse(&format!("{NODES} [100->-a]"));
        assert!(moving.has_moving_slots() && !moving.has_same_owners(&map));
    }

    #[test]
    fn no_truncated_reply_has_all_slots() {
        assert!((0..NODES.len()).all(|length| !SlotMap::parse(&NODES[..length]).has_all_slots()));
    }
}
