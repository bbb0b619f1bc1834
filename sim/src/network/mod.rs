//! Link state and network partitions, with one link per pair of peers.
//!
//! A link is bound to one generation of each peer. Both are notified when it comes up, but each notices a break separately;
//! messages sent until then are lost. Messages never carry over to a later connection, except for injected late duplicates, which
//! may arrive at any time.

use crate::rng::SimRng;

/// The link of a pair of peers.
#[derive(Clone, Default, Debug)]
pub struct Link {
    /// Incremented on each connection.
    pub session: u64,
    /// Whether each side considers the link up, lower index first.
    pub considers_up: [bool; 2],
    /// Whether the link is actually up.
    pub is_up: bool,
    /// Whether each direction drops messages: from the lower index, then from the higher.
    pub cut: [bool; 2],
    /// How often [`Network::set_cut`] has restored a direction, or a late duplicate has crossed a cut.
    pub heals: u64,
    /// Whether a dial is scheduled.
    pub is_dialing: bool,
    /// The order of the current connection's messages: from the lower index, then from the higher.
    pub order: [MessageOrder; 2],
}

/// The order of the messages in one direction. They overtake one another freely, except that none passes or is passed by a barrier.
/// Bulk messages pass no barrier either, but any message may pass them.
#[derive(Clone, Copy, Default, Debug)]
pub struct MessageOrder {
    last_arrival: u64,
    last_barrier: u64,
    last_bulk_arrival: u64,
    /// The flag of the last heartbeat.
    is_idle: bool,
}

impl MessageOrder {
    /// The arrival time of the next message, which would arrive at `earliest` on an idle link.
    pub fn arrival(&mut self, earliest: u64, is_barrier: bool) -> u64 {
        self.last_arrival = self.last_arrival.max(earliest);
        if is_barrier {
            self.last_barrier = self.last_arrival;
        }
        earliest.max(self.last_barrier)
    }

    /// Like [`MessageOrder::arrival`], for a bulk message.
    pub fn bulk_arrival(&mut self, mut earliest: u64, follows_all: bool) -> u64 {
        if follows_all {
            earliest = earliest.max(self.last_arrival).max(self.last_bulk_arrival);
        }
        self.last_bulk_arrival = self.last_bulk_arrival.max(earliest);
        earliest.max(self.last_barrier)
    }

    /// No message passes the heartbeat that wakes an idle link: as over TCP, it dates the request that follows it.
    pub fn add_heartbeat(&mut self, arrival: u64, is_idle: bool) {
        if std::mem::replace(&mut self.is_idle, is_idle) && !is_idle {
            self.last_arrival = self.last_arrival.max(arrival);
            self.last_barrier = self.last_barrier.max(arrival);
        }
    }
}

/// All links.
#[derive(Debug)]
pub struct Network {
    peers: usize,
    links: Vec<Link>,
    is_isolated: Vec<bool>,
}

impl Network {
    /// A network with all links down.
    pub fn new(peers: usize) -> Network {
        Network { peers, links: vec![Link::default(); peers * peers], is_isolated: vec![false; peers] }
    }

    /// The link of two peers, in any order.
    pub fn link(&self, a: usize, b: usize) -> &Link {
        &self.links[a.min(b) * self.peers + a.max(b)]
    }

    /// The link of two peers, in any order.
    pub fn link_mut(&mut self, a: usize, b: usize) -> &mut Link {
        &mut self.links[a.min(b) * self.peers + a.max(b)]
    }

    /// Whether `side` considers its link to `other` up.
    pub fn considers_up(&self, side: usize, other: usize) -> bool {
        self.link(side, other).considers_up[usize::from(side > other)]
    }

    /// Sets whether `side` considers its link to `other` up.
    pub fn set_considered_up(&mut self, side: usize, other: usize, up: bool) {
        self.link_mut(side, other).considers_up[usize::from(side > other)] = up;
    }

    /// Whether messages from `from` to `to` are being dropped.
    pub fn is_cut(&self, from: usize, to: usize) -> bool {
        self.link(from, to).cut[usize::from(from > to)] || self.is_isolated(from) || self.is_isolated(to)
    }

    /// Whether a peer is cut off from all others, regardless of [`Network::heal`].
    pub fn is_isolated(&self, peer: usize) -> bool {
        self.is_isolated[peer]
    }

    /// Begins or ends a peer's isolation.
    pub fn set_isolated(&mut self, peer: usize, is_isolated: bool) {
        self.is_isolated[peer] = is_isolated;
    }

    /// Cuts or restores one direction.
    pub fn set_cut(&mut self, from: usize, to: usize, cut: bool) {
        let link = self.link_mut(from, to);
        link.cut[usize::from(from > to)] = cut;
        link.heals += u64::from(!cut);
    }

    /// True if a link is open although it is cut.
    pub fn has_silent_links(&self) -> bool {
        self.links.iter().any(|link| link.is_up && link.cut.contains(&true))
    }

    /// Heals all cuts.
    pub fn heal(&mut self) {
        self.links.iter_mut().for_each(|link| link.cut = [false; 2]);
    }

    /// When the last of the messages sent so far arrives.
    pub fn last_arrival(&self) -> u64 {
        self.links
            .iter()
            .flat_map(|link| &link.order)
            .map(|order| order.last_arrival.max(order.last_bulk_arrival))
            .max()
            .unwrap_or(0)
    }

    /// All pairs, the lower index first.
    pub fn pairs(&self) -> Vec<(usize, usize)> {
        (0..self.peers).flat_map(|a| (a + 1..self.peers).map(move |b| (a, b))).collect()
    }

    /// Picks the `(from, to)` directions to cut. `one_way` is the probability of an asymmetric cut.
    pub fn draw_cut(&self, shape: CutShape, one_way: f64, rng: &mut SimRng) -> Vec<(usize, usize)> {
        let victim = rng.below(self.peers as u64) as usize;
        // Split a random permutation in two. With an odd count the second half is larger.
        let mut order: Vec<usize> = (0..self.peers).collect();
        rng.shuffle(&mut order);
        let half = self.peers / 2;
        let place = |peer: usize| order.iter().position(|other| *other == peer).unwrap_or_default();
        let is_cut = |a: usize, b: usize, rng: &mut SimRng| match shape {
            CutShape::Link => (a, b) == (victim, (victim + 1) % self.peers) || (b, a) == (victim, (victim + 1) % self.peers),
            CutShape::Peer => a == victim || b == victim,
            CutShape::Halves => (place(a) < half) != (place(b) < half),
            // The first of the second half is the bridge: it reaches both.
            CutShape::Bridge => (place(a) < half) != (place(b) < half) && place(a) != half && place(b) != half,
            CutShape::Partial => rng.chance(0.4),
        };
        let one_way = rng.chance(one_way);
        let outgoing = rng.chance(0.5);
        let mut directions = Vec::new();
        for (a, b) in self.pairs() {
            if is_cut(a, b, rng) {
                let is_from_first =
                    if a == victim || b == victim { (a == victim) == outgoing } else { (place(a) < half) == outgoing };
                if !one_way || is_from_first {
                    directions.push((a, b));
                }
                if !one_way || !is_from_first {
                    directions.push((b, a));
                }
            }
        }
        directions
    }
}

/// The shape of a network partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CutShape {
    /// One link.
    Link,
    /// All links of one peer.
    Peer,
    /// All links between two halves.
    Halves,
    /// All links between two halves but those of one peer, which reaches both.
    Bridge,
    /// A random subset of links.
    Partial,
}

impl CutShape {
    /// All shapes.
    pub const ALL: [CutShape; 5] = [CutShape::Link, CutShape::Peer, CutShape::Halves, CutShape::Bridge, CutShape::Partial];
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_reordered_only_between_barriers() {
        let mut order = MessageOrder::default();
        let sent = [(5, false), (3, false), (4, true), (4, false), (9, false), (7, false)];
        assert_eq!(sent.map(|(earliest, is_barrier)| order.arrival(earliest, is_barrier)), [5, 3, 5, 5, 9, 7]);
        assert_eq!([order.bulk_arrival(1, false), order.bulk_arrival(50, false), order.arrival(10, true)], [5, 50, 10]);
    }

    #[test]
    fn a_cut_in_one_direction_leaves_the_other() {
        let mut network = Network::new(3);
        network.set_cut(2, 0, true);
        assert!(network.is_cut(2, 0) && !network.is_cut(0, 2) && !network.is_cut(1, 2));
        network.set_considered_up(0, 2, true);
        assert!(network.considers_up(0, 2) && !network.considers_up(2, 0));
        network.heal();
        assert!(!network.is_cut(2, 0));
        assert_eq!(network.pairs(), [(0, 1), (0, 2), (1, 2)]);
    }

    #[test]
    fn a_bridge_reaches_both_halves_and_halves_do_not_reach_each_other() {
        let network = Network::new(5);
        for seed in 0..50 {
            let mut rng = SimRng::new(seed, 0);
            assert_eq!(network.draw_cut(CutShape::Halves, 0.0, &mut rng).len(), 2 * 2 * 3);
            let cut = network.draw_cut(CutShape::Bridge, 0.0, &mut rng);
            assert_eq!(cut.len(), 2 * 2 * 2);
            assert_eq!((0..5).filter(|peer| cut.iter().all(|(a, b)| a != peer && b != peer)).count(), 1);
            assert_eq!(network.draw_cut(CutShape::Link, 1.0, &mut rng).len(), 1);
            assert_eq!(network.draw_cut(CutShape::Peer, 1.0, &mut rng).len(), 4);
        }
    }
}
