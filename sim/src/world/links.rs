//! The lifecycle of peer links: dial, handshake and disconnect.

use super::{Event, World};
use crate::node::Node;
use crate::oracle::Violation;
use henge::unstable::peer::{Event as PeerEvent, HandshakeVerdict};

impl World {
    pub(super) fn dial_all(&mut self, n: usize) {
        for other in (0..self.nodes.len()).filter(|other| *other != n) {
            let delay = 200 + self.link_rngs.link(n, other).below(5_000);
            self.dial_after(delay, n, other);
        }
    }

    pub(crate) fn dial_after(&mut self, delay: u64, a: usize, b: usize) {
        let link = self.network.link_mut(a, b);
        if !link.is_up && !link.is_dialing {
            link.is_dialing = true;
            self.after(delay, Event::Dial { a: a.min(b), b: a.max(b) });
        }
    }

    fn dial_again(&mut self, a: usize, b: usize) {
        let delay = 50_000 + self.link_rngs.link(a, b).below(100_000);
        self.dial_after(delay, a, b);
    }

    pub(super) fn on_dial(&mut self, a: usize, b: usize) {
        self.network.link_mut(a, b).is_dialing = false;
        let (Some(left), Some(right)) = (&self.nodes[a].peer, &self.nodes[b].peer) else { return };
        let is_stopping = self.nodes[a].stopping || self.nodes[b].stopping;
        let is_paused = self.nodes[a].paused_until > self.time || self.nodes[b].paused_until > self.time;
        let is_cut = self.network.is_cut(a, b) || self.network.is_cut(b, a);
        let dials = [(a, b), (b, a)].map(|(side, other)| self.nodes[side].dials(self.nodes[other].member));
        if dials == [false; 2] {
            return;
        }
        if is_stopping || is_paused || is_cut {
            return self.dial_again(a, b);
        }
        if dials != [true; 2] || left.is_removed() || right.is_removed() {
            self.exchange_snapshots(a, b);
            return self.dial_again(a, b);
        }
        let (mine, theirs) = (left.identity(), right.identity());
        for (subject, verdict) in [(b, left.validate_handshake(&theirs)), (a, right.validate_handshake(&mine))] {
            match verdict {
                HandshakeVerdict::Accepted => {}
                HandshakeVerdict::Copy(reason) => return self.on_stale_copy_rejected(subject, &reason),
                HandshakeVerdict::Refused(reason) | HandshakeVerdict::Myself(reason) => {
                    return self.violations.push(Violation::new("liveness", format!("a link is refused: {reason}")));
                }
            }
        }
        for (side, other) in [(a, &theirs), (b, &mine)] {
            if let Some(peer) = self.nodes[side].peer.as_mut() {
                peer.accept_handshake(other);
            }
        }
        self.trace
            .event(self.time, format_args!("link {a} {b}"), || format!("{} ↔ {} linked", self.nodes[a].name, self.nodes[b].name));
        for (side, other) in [(a, b), (b, a)] {
            if self.network.considers_up(side, other) {
                self.network.set_considered_up(side, other, false);
                let member = self.nodes[other].member;
                self.step(side, PeerEvent::LinkDown { member });
            }
        }
        self.linked.add(a, b);
        let protocol = self.negotiate(a, b);
        let link = self.network.link_mut(a, b);
        link.session += 1;
        link.is_up = true;
        link.order = Default::default();
        link.considers_up = [true, true];
        for (side, other) in [(a, b), (b, a)] {
            let Node { member, actor, start, .. } = self.nodes[other];
            self.step(side, PeerEvent::LinkUp { member, actor, generation: start, protocol });
        }
    }

    /// Closes all of a peer's connections and discards their unread data, as the peer requests after a long pause.
    pub(super) fn hang_up(&mut self, n: usize) {
        self.trace.event(self.time, format_args!("hang up {n}"), || format!("{} closes all its connections", self.nodes[n].name));
        self.break_connections(n);
        let unread = self
            .queue
            .extract_if((self.time, 0)..(self.time + 1, 0), |_, event| matches!(event, Event::Request { node, .. } if *node == n));
        let unread: Vec<Event> = unread.map(|(_, event)| event).collect();
        for event in unread {
            if let Event::Request { origin, .. } = event {
                self.after(0, Event::Disconnected { origin });
            }
        }
        for other in (0..self.nodes.len()).filter(|other| *other != n) {
            if self.network.considers_up(n, other) {
                let session = self.network.link(n, other).session;
                self.after(0, Event::Hangup { node: n, other, session });
                self.break_link(n, other, 2_000_000);
            }
        }
    }

    /// Breaks a link. Each side that considers it up notices within `limit` (microseconds).
    pub(crate) fn break_link(&mut self, a: usize, b: usize, limit: u64) {
        let link = self.network.link_mut(a, b);
        link.is_up = false;
        let session = link.session;
        for (node, other) in [(a, b), (b, a)] {
            if self.network.considers_up(node, other) {
                let delay = self.link_rngs.link(node, other).log_uniform(100, limit);
                self.after(delay, Event::Hangup { node, other, session });
            }
        }
        let delay = self.link_rngs.link(a, b).log_uniform(5_000, 500_000);
        self.dial_after(delay, a, b);
    }

    pub(super) fn on_hangup(&mut self, n: usize, other: usize, session: u64) {
        if self.network.link(n, other).session != session || !self.network.considers_up(n, other) {
            return;
        }
        self.network.set_considered_up(n, other, false);
        let names = (&self.nodes[n].name, &self.nodes[other].name);
        self.trace.event(self.time, format_args!("hangup {n} {other}"), || {
            format!("{} notices that its link to {} is gone", names.0, names.1)
        });
        let member = self.nodes[other].member;
        self.step(n, PeerEvent::LinkDown { member });
    }
}
