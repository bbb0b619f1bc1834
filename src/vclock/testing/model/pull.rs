//! An anti-entropy pull: `requester` fetches each key from `partner`, then merges `partner`'s clock as of the start of the pull.

use super::*;

/// `partner`'s response for one key, read atomically.
#[derive(Clone)]
struct Response {
    key: u8,
    live: BTreeSet<Dot>,
    explicit: Entry,
    filled: Entry,
}

#[derive(Clone)]
pub(super) struct Pull {
    requester: usize,
    partner: usize,
    /// The ids of both stores when the pull began.
    store_ids: (u64, u64),
    clock: DotSet,
    /// Per key, the dots live at `requester` initially or reported by `partner`. Any other live dot arrived during the pull.
    before: Vec<BTreeSet<Dot>>,
    todo: Vec<u8>,
    responses: Vec<Response>,
    pub done: bool,
    /// Number of complete owners that `requester` must pull from to become complete.
    partners_needed: usize,
}

impl World {
    pub(super) fn new_pull(&self, requester: usize, partner: usize) -> Pull {
        let (local, remote) = (&self.peers[requester].store, &self.peers[partner].store);
        Pull {
            requester,
            partner,
            store_ids: (local.id, remote.id),
            clock: remote.clock.clone(),
            before: (0..KEYS).map(|key| local.live(key)).collect(),
            todo: (0..KEYS).collect(),
            responses: Vec::new(),
            done: false,
            partners_needed: (self.replicas - self.quorum + 1).min((self.replicas - 1).max(1)),
        }
    }

    pub(super) fn begin_pull(&mut self, requester: usize, partner: usize) -> usize {
        self.pulls.push(self.new_pull(requester, partner));
        self.active_pulls.push(self.pulls.len() - 1);
        self.pulls.len() - 1
    }

    pub(super) fn is_valid(&self, pull: usize) -> bool {
        let pull = &self.pulls[pull];
        let (requester, partner) = (&self.peers[pull.requester], &self.peers[pull.partner]);
        requester.owner
            && partner.owner
            && (pull.store_ids == (requester.store.id, partner.store.id) || self.has_mutant(Mutant::StalePull))
    }

    /// Advances a pull by one step. Returns true if it has ended.
    pub(super) fn step_pull(&mut self, at: usize) -> bool {
        if !self.is_valid(at) {
            return true;
        }
        let mut pull = self.pulls[at].clone();
        if !pull.responses.is_empty() && (pull.todo.is_empty() || self.chance(50)) {
            let response = pull.responses.swap_remove(self.rng.random_range(0..pull.responses.len()));
            pull.deliver(response, self);
        } else if let Some(key) = pull.todo.pop() {
            pull.send(key, self);
        } else {
            pull.finish(self);
        }
        if !pull.done && self.has_mutant(Mutant::EarlyClockMerge) && self.chance(20) {
            pull.finish(self);
        }
        let done = pull.done;
        self.pulls[at] = pull;
        done
    }
}

impl Pull {
    pub fn send(&mut self, key: u8, world: &World) {
        let partner = &world.peers[self.partner].store;
        self.responses.push(Response {
            key,
            live: partner.live(key),
            explicit: partner.explicit(key),
            filled: partner.filled(key),
        });
    }

    fn deliver(&mut self, response: Response, world: &mut World) {
        let is_mutated = world.has_mutant(Mutant::SkipContexts);
        let requester = &mut world.peers[self.requester].store;
        if requester.live(response.key) != response.live {
            requester.apply(response.key, &response.filled);
            self.before[usize::from(response.key)].extend(response.live);
        } else if !is_mutated {
            requester.apply(response.key, &response.explicit);
        }
    }

    /// Compares all remaining keys.
    pub fn compare_all_keys(&mut self, world: &mut World) {
        while let Some(key) = self.todo.pop() {
            self.send(key, world);
            let response = self.responses.pop().expect("it was just sent");
            self.deliver(response, world);
        }
    }

    pub fn finish(&mut self, world: &mut World) {
        let late = |dot: &Dot, key: u8| self.clock.contains(*dot) && !self.before[usize::from(key)].contains(dot);
        if !world.has_mutant(Mutant::NoLateRecheck) {
            for key in 0..KEYS {
                if world.peers[self.requester].store.live(key).iter().any(|dot| late(dot, key)) {
                    let filled = world.peers[self.partner].store.filled(key);
                    world.peers[self.requester].store.apply(key, &filled);
                }
            }
        }
        let from_complete = world.peers[self.partner].complete;
        let requester = &mut world.peers[self.requester];
        requester.store.merge_clock(&self.clock);
        if !requester.complete && from_complete {
            requester.partners.insert(self.partner);
            requester.complete = requester.partners.len() >= self.partners_needed;
        }
        self.done = true;
    }

    /// Runs the whole pull atomically.
    pub fn run(mut self, world: &mut World) {
        self.compare_all_keys(world);
        self.finish(world);
    }
}
