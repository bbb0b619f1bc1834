//! Replication of the real token table along a line of peers, so that changes must be relayed. Links are ordered and may break, and a
//! peer that crashes returns with the table that it last stored. The driver's part (when to send and store) is restated here.

use super::{Case, Counts, Failure, Scenario, search};
use henge::unstable::auth::{Grant, Rights, TokenHash, TokenRecord, TokenSync, TokenTable};
use stateright::{Model, Property};
use std::collections::VecDeque;

const NAME: &str = "t";

pub(super) fn cases() -> Vec<Case> {
    vec![
        Tokens { peers: 2, creations: 1, faults: 2 }.quick("tokens-faults"),
        Tokens { peers: 3, creations: 1, faults: 0 }.quick("tokens-relay"),
        Tokens { peers: 2, creations: 2, faults: 1 }.thorough("tokens-same-name"),
        Tokens { peers: 3, creations: 1, faults: 1 }.thorough("tokens-relay-faults"),
    ]
}

#[derive(Clone, Copy)]
struct Tokens {
    peers: usize,
    creations: u8,
    /// Crashes and broken links.
    faults: u8,
}

impl Scenario for Tokens {
    fn search(&self) -> Result<Counts, Failure> {
        search(*self, |_, _, action, next| {
            format!("{action:?} {:?}", next.peers.iter().map(|peer| held(&peer.table)).collect::<Vec<_>>())
        })
    }
}

#[derive(Clone, PartialEq, Hash, Default)]
struct Peer {
    table: TokenTable,
    stored: TokenTable,
    /// Bit masks of the tokens that this peer has held, and of those whose removal it has stored.
    has_held: u8,
    has_revoked: u8,
}

#[derive(Clone, PartialEq, Hash)]
struct State {
    peers: Vec<Peer>,
    /// Link `i` joins peers `i` and `i + 1`. It has the messages in flight to each, or is down.
    links: Vec<Option<[VecDeque<TokenSync>; 2]>>,
    creations: u8,
    faults: u8,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Action {
    Create(usize),
    Revoke(usize),
    Store(usize),
    Crash(usize),
    Cut(usize),
    Connect(usize),
    /// A link and its receiving end.
    Deliver(usize, usize),
}

/// The tokens of a table, as a bit mask. Their creation times number them.
fn held(table: &TokenTable) -> u8 {
    table.records().map(|record| 1 << record.created_ms).sum()
}

impl State {
    fn send(&mut self, from: usize, to: usize, message: Option<TokenSync>) {
        if let Some(Some(queues)) = self.links.get_mut(from.min(to)) {
            queues[usize::from(to > from)].extend(message);
        }
    }

    fn broadcast(&mut self, from: usize, message: &TokenSync) {
        for to in from.checked_sub(1).into_iter().chain([from + 1]) {
            self.send(from, to, Some(message.clone()));
        }
    }

    fn is_settled(&self) -> bool {
        let is_idle =
            |link: &Option<[VecDeque<TokenSync>; 2]>| link.as_ref().is_some_and(|queues| queues.iter().all(VecDeque::is_empty));
        self.links.iter().all(is_idle) && self.peers.iter().all(|peer| peer.table == peer.stored)
    }
}

impl Model for Tokens {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let (peers, links) = (vec![Peer::default(); self.peers], vec![Some(Default::default()); self.peers - 1]);
        vec![State { peers, links, creations: self.creations, faults: self.faults }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        for (at, peer) in state.peers.iter().enumerate() {
            let has_token = held(&peer.table) != 0;
            // By symmetry, the first token is created at one end.
            actions.extend(
                (state.creations > 0 && !has_token && (at == 0 || state.creations < self.creations)).then_some(Action::Create(at)),
            );
            // One revoking peer keeps the search small, and the far end makes the revocation travel against the creation.
            actions.extend((has_token && at == self.peers - 1).then_some(Action::Revoke(at)));
            actions.extend((peer.table != peer.stored).then_some(Action::Store(at)));
            actions.extend((state.faults > 0).then_some(Action::Crash(at)));
        }
        for (link, queues) in state.links.iter().enumerate() {
            let Some(queues) = queues else {
                actions.push(Action::Connect(link));
                continue;
            };
            actions.extend((state.faults > 0).then_some(Action::Cut(link)));
            actions.extend((0..2).filter(|end| !queues[*end].is_empty()).map(|end| Action::Deliver(link, end)));
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut next = state.clone();
        match action {
            Action::Create(at) => {
                next.creations -= 1;
                let (hash, number) = (TokenHash::of(&[next.creations]), next.creations.into());
                let record = TokenRecord { name: NAME.into(), hash, grant: Grant::of(Rights::Read), created_ms: number };
                next.peers[at].table.create(number, record).ok()?;
                next.broadcast(at, &TokenSync::Table(next.peers[at].table.clone()));
            }
            Action::Revoke(at) => {
                next.peers[at].table.revoke(NAME);
                next.broadcast(at, &TokenSync::Table(next.peers[at].table.clone()));
            }
            Action::Store(at) => {
                let peer = &mut next.peers[at];
                peer.stored = peer.table.clone();
                peer.has_revoked |= peer.has_held & !held(&peer.table);
                next.broadcast(at, &TokenSync::Stored(next.peers[at].stored.digest()));
            }
            Action::Crash(at) => {
                next.faults -= 1;
                let peer = &mut next.peers[at];
                (peer.table, peer.has_held) = (peer.stored.clone(), held(&peer.stored));
                next.links.iter_mut().take(at + 1).skip(at.saturating_sub(1)).for_each(|link| *link = None);
            }
            Action::Cut(link) => (next.faults, next.links[link]) = (next.faults - 1, None),
            Action::Connect(link) => {
                next.links[link] = Some(Default::default());
                for (from, to) in [(link, link + 1), (link + 1, link)] {
                    next.send(from, to, state.peers[from].table.offer(state.peers[from].stored.digest()));
                }
            }
            Action::Deliver(link, end) => {
                let message = next.links[link].as_mut()?[end].pop_front()?;
                let response = next.peers[link + end].table.receive(&message);
                next.send(link + end, link + 1 - end, response);
            }
        }
        next.peers.iter_mut().for_each(|peer| peer.has_held |= held(&peer.table));
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("a stored revocation is final", |_, state: &State| {
                state.peers.iter().all(|peer| held(&peer.table) & peer.has_revoked == 0)
            }),
            Property::always("settled peers agree", |_, state: &State| {
                !state.is_settled() || state.peers.iter().all(|peer| peer.table == state.peers[0].table)
            }),
            Property::sometimes("a revocation reaches everyone after all faults", |_, state: &State| {
                state.is_settled() && state.faults == 0 && state.peers.iter().all(|peer| peer.has_revoked != 0)
            }),
        ]
    }
}
