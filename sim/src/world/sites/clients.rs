//! Clients that send plain commands with R = W = 1 at any member, and some with majorities on the same keys.

use super::{LOCAL, send_checked};
use crate::oracle::Violation;
use crate::oracle::redis::additions::Additions;
use crate::plan::schedule::Kind;
use crate::rng::SimRng;
use crate::workload::redis::expiry::KeyType;
use crate::world::redis::Frontend;
use crate::world::{Event, World};
use henge::unstable::redis::Quorums;
use std::cell::RefCell;
use std::rc::Rc;

/// The longest pause between two turns of a client (microseconds).
const PAUSE_MAX: u64 = 300_000;
/// A client's pause while all clients are nearly idle (microseconds).
const IDLE_PAUSE: u64 = 20_000_000;
/// The hash tags of the keys whose values are not checked.
const TAGS: u64 = 4;

/// Commands that no order can make fail. `#` is a hash tag.
const PLAIN: [&str; 22] = [
    "SET #text 1",
    "SET #text 2 EX 100000",
    "SET #text 3 KEEPTTL",
    "MSET #text 4 #other 5",
    "INCR #count",
    "GET #text",
    "MGET #text #other",
    "STRLEN #text",
    "TTL #text",
    "TYPE #text",
    "EXISTS #text #set",
    "DEL #text #hash",
    "SADD #set 0 1",
    "SREM #set 1",
    "SCARD #set",
    "SMEMBERS #set",
    "HSET #hash 0 x 1 y",
    "HDEL #hash 1",
    "HGET #hash 0",
    "HSCAN #hash 0",
    "SCAN 0",
    "SCAN 0 MATCH sites* TYPE set",
];
/// Commands that need a majority on any listener.
const ATOMIC: [&str; 4] = ["INCR #text", "SET #lock 1 NX", "GETDEL #lock", "EXPIRE #other 100000"];

/// A key to which all clients add. Several sites may create it at once.
pub(super) struct SharedKey {
    name: String,
    key_type: KeyType,
    additions: RefCell<Additions>,
}

impl World {
    pub(in crate::world) fn start_site_clients(&mut self) {
        for _ in 0..self.plan.sites.map_or(0, |sites| sites.clients) {
            if let Some(injection) = self.schedule.next_injection(Kind::Client) {
                self.record(injection.name, |_| "Redis client with R = W = 1".to_string());
                self.sites.clients.push(injection.rng);
                self.schedule_site_client(self.sites.clients.len() - 1);
            }
        }
    }

    fn schedule_site_client(&mut self, client: usize) {
        let pause = self.sites.clients[client].log_uniform(PAUSE_MAX / 30, PAUSE_MAX);
        let idle = self.idle_until.saturating_sub(self.time).min(IDLE_PAUSE);
        self.after(pause + idle, Event::Resume { client, step: World::run_site_client });
    }

    fn run_site_client(&mut self, client: usize) {
        if !self.faults_active {
            return;
        }
        let rng = &mut SimRng::new(self.sites.clients[client].next_u64(), 0);
        let node = *rng.pick(&self.contacts());
        // Only the first client waits for majorities, which would keep the others from the start of an outage.
        let quorums = if client == 0 { Quorums::default() } else { LOCAL };
        self.sites.busy_clients += 1;
        let on_end = move |world: &mut World| {
            world.sites.busy_clients -= 1;
            world.schedule_site_client(client);
        };
        self.advance_expiring_key(node, &mut SimRng::new(self.plan.seed, self.time));
        if rng.chance(0.6) {
            let command = if quorums != LOCAL && rng.chance(0.4) { *rng.pick(&ATOMIC) } else { *rng.pick(&PLAIN) };
            let command = command.replace('#', &format!("{{site{}}}", rng.below(TAGS)));
            return self.spawn_then(node, async move |task| _ = send_checked(&Frontend::new(task), quorums, command).await, on_end);
        }
        let key_type = *rng.pick(&KeyType::ALL);
        let open = self.sites.keys.iter().find(|key| key.key_type == key_type && !key.additions.borrow().is_full()).cloned();
        let key = open.unwrap_or_else(|| self.name_site_key(key_type));
        let number = key.additions.borrow_mut().begin();
        let add = async move |task| {
            let command = key.additions.borrow().command(&key.name, number);
            let response = send_checked(&Frontend::new(task), quorums, command).await;
            key.additions.borrow_mut().end(number, response.into());
        };
        self.spawn_then(node, add, on_end);
    }

    fn name_site_key(&mut self, key_type: KeyType) -> Rc<SharedKey> {
        self.sites.names += 1;
        let additions = RefCell::new(Additions::new(key_type));
        let key = Rc::new(SharedKey { name: format!("sites{}", self.sites.names), key_type, additions });
        self.sites.keys.push(key.clone());
        key
    }

    pub(in crate::world) fn finish_site_clients(&mut self) {
        self.wait_until("every command of a site has ended", |world| world.sites.busy_clients == 0);
    }

    /// Site oracle: every acknowledged addition counts once. The replicas must have converged.
    pub(in crate::world) fn audit_site_keys(&mut self) {
        // A write with W = 1 may have had no other copy.
        let may_be_lost = self.disks_lost > 0 || self.plan.ring.as_ref().is_some_and(|ring| ring.loses_members());
        if !may_be_lost {
            self.audit_extended_keys();
        }
        for key in self.sites.keys.clone() {
            if let Some(response) = self.read_converged(&key.name, key.key_type)
                && !may_be_lost
                && let Err(what) = key.additions.borrow().check(&response, false)
            {
                self.violations.push(Violation::new("site", format!("{} of {:?}: {what}", key.name, key.key_type)));
            }
        }
    }
}
