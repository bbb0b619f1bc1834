//! Clients that pipeline INCRBY, SADD and HSET to shared keys, which are checked once they have converged.

use super::connection::{Connection, Progress};
use super::{Frontend, violation};
use crate::oracle::redis::additions::Additions;
use crate::rng::SimRng;
use crate::workload::redis::Request;
use crate::workload::redis::expiry::KeyType;
use crate::world::World;
use std::cell::RefCell;
use std::rc::Rc;

impl World {
    pub(super) fn start_additions(&mut self, node: usize, rng: &mut SimRng, on_end: impl FnOnce(&mut World) + 'static) {
        let (mut requests, mut pending) = (Vec::new(), Vec::new());
        for _ in 0..rng.between(1, 3) {
            let additions = self.additions_of(*rng.pick(&KeyType::ALL));
            let (number, command) = additions.borrow_mut().begin();
            requests.push(Request::Command(command));
            pending.push((additions, number));
        }
        let record = move |index: usize, progress| {
            if let (Progress::Ended(response), (additions, number)) = (progress, &pending[index]) {
                additions.borrow_mut().end(*number, response);
            }
        };
        self.spawn_then(
            node,
            async move |task| drop(Connection::new(&Frontend::new(task)).pipeline(&requests, record).await),
            on_end,
        );
    }

    /// The key of this type that takes additions.
    fn additions_of(&mut self, key_type: KeyType) -> Rc<RefCell<Additions>> {
        let all = &mut self.redis.additions;
        if let Some(open) = all.iter().find(|it| it.borrow().key_type == key_type && !it.borrow().is_full()) {
            return open.clone();
        }
        let new = Rc::new(RefCell::new(Additions::new(format!("additions{}", all.len()), key_type)));
        all.push(new.clone());
        new
    }

    pub(super) fn audit_additions(&mut self) {
        for additions in std::mem::take(&mut self.redis.additions) {
            let additions = additions.borrow();
            if let Some(response) = self.read_converged(&additions.key, additions.key_type)
                && !self.has_lost_majority(self.partition_of(additions.key.as_bytes()))
            {
                self.violations.extend(violation(&additions.key, additions.check(&response, self.disks_lost > 0)));
            }
        }
    }
}
