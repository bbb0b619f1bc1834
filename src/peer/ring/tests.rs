//! Ring changes between whole peers. The simulator adds faults, and `sim/src/model` explores the interleavings.

mod legacy;

use crate::membership::{AdminReply, AdminRequest, Command, Consent, PROTOCOL, Phase, Proposal, RingConfig};
use crate::message::lock::{LockId, LockMode, LockRequest, LockedCall};
use crate::message::{FailureKind, Reply};
use crate::peer::testing::*;

const KEYS: usize = 40;

fn admin_call(request: AdminRequest) -> Event {
    Event::Call { from: Origin { client: 9, request: 0 }, call: Call::Admin(Box::new(request)) }
}

/// A test cluster that delivers control messages one tick at a time.
struct Ring {
    cluster: TestCluster,
    replies: BTreeMap<usize, AdminReply>,
    removed: Vec<usize>,
}

impl Ring {
    /// Forms a cluster with some data, and starts further peers that belong to none.
    fn new(members: usize, spare: usize) -> Ring {
        let mut cluster = TestCluster::new(members);
        cluster.holds_control = true;
        for node in members..members + spare {
            cluster.machines.push(Machine::default());
            cluster.start(node);
        }
        let mut ring = Ring { cluster, replies: BTreeMap::new(), removed: Vec::new() };
        ring.tick();
        ring.write_all(0, 0);
        ring
    }

    fn running(&self) -> Vec<usize> {
        (0..self.cluster.machines.len()).filter(|node| self.cluster.machines[*node].peer.is_some()).collect()
    }

    fn config(&self, node: usize) -> &RingConfig {
        self.cluster.peer(node).topology().unwrap().config()
    }

    fn admin(&mut self, node: usize, request: AdminRequest) {
        self.cluster.step(node, admin_call(request));
    }

    fn dial(&mut self, from: usize, to: usize) {
        let (view, member) = (&self.cluster.peer(from).env.cluster, self.cluster.id(to));
        if !view.is_member(member) || view.protocol_of(member).is_some() {
            return;
        }
        let is_accepted = self.cluster.peer(to).check_identity(&self.cluster.peer(from).identity()).is_ok();
        for (node, other) in [(to, from), (from, to)] {
            let identity = self.cluster.peer(other).identity();
            if is_accepted {
                self.cluster.step(node, linked(&identity));
            } else {
                self.admin(node, AdminRequest::Exchange(self.cluster.peer(other).ring_snapshot()));
            }
        }
    }

    /// Dials missing links, and delivers each peer's pending control messages.
    fn tick(&mut self) {
        for from in self.running() {
            self.running().into_iter().for_each(|to| self.dial(from, to));
            let sender = self.cluster.peer(from).identity();
            for effect in std::mem::take(&mut self.cluster.machines[from].ring_effects) {
                match effect {
                    Effect::Send { to, message, .. } => {
                        if let Some(to) = self.running().into_iter().find(|node| self.cluster.id(*node) == to[0]) {
                            self.cluster.step(to, Event::Message { from: sender.member, generation: sender.generation, message });
                        }
                    }
                    Effect::Respond { response: Response::Admin(reply), .. } if !matches!(*reply, AdminReply::Snapshot(_)) => {
                        self.replies.insert(from, *reply);
                    }
                    Effect::Removed => self.removed.push(from),
                    _ => {}
                }
            }
        }
        self.cluster.wait(50);
    }

    fn until(&mut self, mut is_done: impl FnMut(&mut Ring) -> bool) {
        for _ in 0..1_000 {
            if is_done(self) {
                return;
            }
            self.tick();
        }
        panic!("stuck at {:?}", self.cluster.peer(self.running()[0]).ring_report());
    }

    fn propose(&mut self, node: usize, command: Command) {
        let consent = Consent { fewer_replicas: true, data_loss: true };
        self.admin(node, AdminRequest::Propose(Proposal { epoch: self.config(node).epoch, command, consent }));
    }

    fn reply(&mut self, node: usize) -> AdminReply {
        self.until(|ring| ring.replies.contains_key(&node));
        self.replies.remove(&node).unwrap()
    }

    fn commit(&mut self, node: usize, command: Command) {
        self.propose(node, command);
        let reply = self.reply(node);
        assert!(matches!(reply, AdminReply::Committed(_)), "{reply:?}");
    }

    fn reshape(&self, nodes: &[usize]) -> Command {
        Command::Reshape(nodes.iter().map(|node| self.cluster.founder(*node)).collect())
    }

    fn write_all(&mut self, node: usize, value: usize) {
        (0..KEYS).for_each(|key| drop(self.cluster.put(node, &format!("k{key}"), &value.to_string(), &NONE)));
    }

    fn check_all(&mut self, node: usize, value: usize) {
        (0..KEYS).for_each(|key| assert_eq!(self.cluster.found(node, &format!("k{key}")).value, json(&value.to_string())));
    }

    /// Starts a put that runs once it has the key's lock. Returns the id of both.
    fn begin_locked_put(&mut self, node: usize, key: &str) -> u64 {
        self.cluster.requests += 1;
        let id = self.cluster.requests;
        self.cluster.after_lock.insert(id, put(key, "1", &NONE));

        let lock = LockRequest { id: LockId(id), mode: LockMode::Exclusive, keys: [bytes(key)].into(), work_ms_max: 0 };
        let call = Call::Locked(Box::new(LockedCall::Acquire(lock)));
        self.cluster.step(node, Event::Call { from: Origin { client: 1, request: id }, call });
        self.cluster.run();
        id
    }

    fn unlock(&mut self, node: usize, id: u64) {
        self.cluster.step(node, Event::Unlock(vec![(LockId(id), 1)]));
        self.cluster.run();
    }

    /// Waits until exactly these members remain, and hold nothing but one replica per owner.
    fn settle_on(&mut self, nodes: &[usize]) {
        self.until(|ring| {
            let stores = || nodes.iter().map(|node| ring.cluster.peer(*node).store());
            let is_stable =
                |node: &usize| ring.cluster.peer(*node).topology().is_some_and(|topology| topology.config().phase().is_none());
            nodes.iter().all(is_stable)
                && stores().all(|store| store.hints() == 0)
                && stores().map(Store::keys).sum::<u64>() == (KEYS * nodes.len().min(3)) as u64
        });
        assert_eq!(self.config(nodes[0]).members.len(), nodes.len());
    }
}

#[test]
fn a_founder_confirms_the_formation_only_once_it_is_durable() {
    let mut cluster = Ring::new(1, 1).cluster;
    let founders = vec![cluster.founder(1)];
    let change = Change::Formed { cluster: ClusterId(8), secret: [9; 16], partitions: 8, replicas: 3, placement_rule: 1, founders };
    let now = cluster.now;
    let peer = cluster.peer_mut(1);

    // The second request is a retry.
    for request in [1, 2] {
        let mut outbox = Vec::new();
        step(peer, now, requested(Origin { client: 1, request }, Request::Form(Form { change: change.clone() })), &mut outbox);
        let barrier = outbox.iter().find_map(|effect| match effect {
            Effect::Respond { response: Response::Request(Reply::Formed), after, .. } => Some(*after),
            _ => None,
        });
        assert!(barrier.expect("the peer accepts") > peer.durable_lsn());
    }
}

#[test]
fn reads_see_every_write_while_the_ring_grows_and_shrinks() {
    let (mut ring, mut value) = (Ring::new(1, 5), 0);
    for nodes in [&[0, 1, 2][..], &[0, 1, 2, 3, 4, 5], &[0, 4, 5], &[0]] {
        ring.commit(0, ring.reshape(nodes));
        ring.until(|ring| {
            let reader = nodes[value % nodes.len()];
            ring.check_all(if ring.config(0).phase() > Some(Phase::Announce) { reader } else { 0 }, value);
            value += 1;
            ring.write_all(0, value);
            ring.config(0).phase().is_none()
        });
        ring.settle_on(nodes);
    }
    ring.until(|ring| ring.removed.len() == 5);
}

#[test]
fn all_members_can_be_replaced_at_once() {
    let mut ring = Ring::new(3, 3);
    ring.commit(0, ring.reshape(&[3, 4, 5]));
    ring.settle_on(&[3, 4, 5]);
    ring.check_all(4, 0);
    assert!(ring.cluster.peer(4).status(ring.cluster.now).member.alarms.is_empty());
}

#[test]
fn a_removed_member_is_rebuilt_and_serves_nothing_when_it_returns() {
    let mut ring = Ring::new(4, 0);
    let remove = Command::Remove([ring.cluster.id(3)].into());
    ring.propose(0, remove.clone());
    assert!(matches!(ring.reply(0), AdminReply::Refused(reason) if reason.contains("is up")));
    ring.cluster.kill(3);
    ring.write_all(0, 1);
    ring.commit(0, remove);
    ring.settle_on(&[0, 1, 2]);
    ring.check_all(1, 1);
    ring.cluster.start(3);
    ring.until(|ring| ring.removed == [3]);
    assert_eq!(failed(ring.cluster.get(3, "k0")).kind, FailureKind::Unavailable);
}

#[test]
fn a_cancel_completes_a_write_that_waits_for_the_joiners_once_it_is_durable() {
    let mut ring = Ring::new(1, 2);
    ring.commit(0, ring.reshape(&[0, 1, 2]));
    ring.until(|ring| ring.config(0).phase() == Some(Phase::DualWrite));
    ring.cluster.filter = Box::new(|to, message| to == 0 || !message.is_write());
    let write = ring.cluster.begin(0, put("k0", "9", &NONE));
    ring.cluster.run();
    assert!(!ring.cluster.replies.contains_key(&write));
    let consent = Consent { fewer_replicas: true, data_loss: true };
    let cancel = AdminRequest::Propose(Proposal { epoch: ring.config(0).epoch, command: Command::Cancel, consent });
    let Machine { peer: Some(peer), held, .. } = &mut ring.cluster.machines[0] else { panic!("the peer is down") };
    step(peer, ring.cluster.now, admin_call(cancel), held);
    assert_eq!(peer.topology().unwrap().config().phase(), Some(Phase::Release));
    assert!(!held.iter().any(|effect| matches!(effect, Effect::Respond { .. })), "a power cut would still undo the cancel");
    ring.cluster.flush(0);
    ring.tick();
    assert_eq!(written(ring.cluster.replies.remove(&write).unwrap()).acks.len(), 1);
}

#[test]
fn a_sole_member_can_cancel_after_its_joiners_die() {
    let mut ring = Ring::new(1, 2);
    ring.commit(0, ring.reshape(&[0, 1, 2]));
    ring.until(|ring| ring.config(0).phase() == Some(Phase::DualWrite));
    [1, 2].into_iter().for_each(|node| ring.cluster.kill(node));
    assert_eq!(failed(ring.cluster.request(0, put("k0", "9", &NONE))).kind, FailureKind::Unavailable);
    ring.commit(0, Command::Cancel);
    ring.write_all(0, 1);
    ring.settle_on(&[0]);
    ring.check_all(0, 1);
}

#[test]
fn a_joiner_refuses_the_cancel_that_would_evict_it() {
    let mut ring = Ring::new(3, 1);
    ring.commit(0, ring.reshape(&[0, 1, 2, 3]));
    ring.until(|ring| ring.config(0).phase() == Some(Phase::DualWrite));

    ring.propose(3, Command::Cancel);
    assert!(matches!(ring.reply(3), AdminReply::Refused(reason) if reason.contains("would remove p3")));
    ring.settle_on(&[0, 1, 2, 3]);
}

#[test]
fn commands_stay_ordered_when_a_cancel_evicts_one_of_their_lock_servers() {
    for is_grant_forced in [false, true] {
        let mut ring = Ring::new(3, 3);
        ring.commit(0, ring.reshape(&[0, 1, 2, 3, 4, 5]));
        ring.until(|ring| (0..3).all(|node| ring.config(node).phase() >= Some(Phase::DualWrite)));
        // The joiners finish starting. Without control messages, the phase stays.
        ring.cluster.wait(1_000);

        // Servers are asked in the order of their ids, so the second command waits at this joiner.
        let view = &ring.cluster.peer(0).env.cluster;
        let with_joiner_first = |key: String| {
            let route = view.route(view.partition_of(key.as_bytes()));
            let joiner = (3..6).find(|node| ring.cluster.id(*node) == route.target()[0])?;
            (route.target()[0] < route.old()[0]).then_some((key, joiner))
        };
        let (key, joiner) = (0..KEYS).map(|key| format!("k{key}")).find_map(with_joiner_first).expect("there is such a key");
        let holder = ring.begin_locked_put(0, &key);
        let waiter = ring.begin_locked_put(1, &key);
        written(ring.cluster.replies.remove(&holder).unwrap());

        if is_grant_forced {
            ring.cluster.step(joiner, Event::LinkDown { member: ring.cluster.id(0) });
            ring.cluster.run();
        }
        ring.commit(0, Command::Cancel);
        ring.until(|ring| !ring.config(1).is_participant(ring.cluster.id(joiner)));
        assert!(ring.cluster.after_lock.contains_key(&waiter), "the lock is still held at the first owner");

        ring.unlock(0, holder);
        written(ring.cluster.replies.remove(&waiter).unwrap());
        ring.unlock(1, waiter);
        assert_eq!([0, 1].map(|node| ring.cluster.peer(node).unordered_commands()), [0, 0]);
    }
}

#[test]
fn one_of_two_competing_commands_takes_effect() {
    let mut ring = Ring::new(3, 2);
    ring.propose(0, ring.reshape(&[0, 1, 2, 3]));
    ring.propose(1, ring.reshape(&[0, 1, 2, 4]));
    match [ring.reply(0), ring.reply(1)] {
        [AdminReply::Committed(1), AdminReply::Conflict] => ring.settle_on(&[0, 1, 2, 3]),
        [AdminReply::Conflict, AdminReply::Committed(1)] => ring.settle_on(&[0, 1, 2, 4]),
        replies => panic!("{replies:?}"),
    }
}

#[test]
fn a_minority_continues_only_by_force() {
    let mut ring = Ring::new(3, 0);
    let lost = [1, 2].map(|node| ring.cluster.id(node));
    [1, 2].into_iter().for_each(|node| ring.cluster.kill(node));
    ring.propose(0, Command::Remove(lost.into()));
    assert!(matches!(ring.reply(0), AdminReply::Refused(reason) if reason.contains("no majority")));
    ring.commit(0, Command::Recover(lost.into()));
    ring.settle_on(&[0]);
    ring.check_all(0, 0);
}

#[test]
fn no_protocol_is_required_that_a_member_lacks() {
    let mut ring = Ring::new(3, 0);
    ring.propose(0, Command::Upgrade(PROTOCOL + 1));
    assert!(matches!(ring.reply(0), AdminReply::Refused(reason) if reason.contains("upgrade every peer")));
    assert!((0..3).all(|node| {
        ring.cluster.peer(node).ring.agent().is_some_and(|agent| agent.config().epoch == 0 && agent.rounds_seen() == 0)
    }));
}

#[test]
fn a_change_turns_around_if_its_whole_target_is_lost() {
    for phase in [Phase::Switch, Phase::Release, Phase::Drain] {
        let mut ring = Ring::new(3, 3);
        ring.commit(0, ring.reshape(&[3, 4, 5]));
        ring.until(|ring| ring.config(0).phase() == Some(phase));
        let lost = [3, 4, 5].map(|node| ring.cluster.id(node));
        [3, 4, 5].into_iter().for_each(|node| ring.cluster.kill(node));
        ring.commit(0, Command::Recover(lost.into()));
        ring.settle_on(&[0, 1, 2]);
        ring.check_all(1, 0);
    }
}

#[test]
fn hints_outlive_the_eviction_of_all_their_targets() {
    let mut ring = Ring::new(5, 0);
    let order = ring.cluster.owners("k0");
    let (owners, survivors) = order.split_at(3);
    let lost = owners.iter().map(|node| ring.cluster.id(*node)).collect();
    owners.iter().for_each(|node| ring.cluster.kill(*node));
    ring.write_all(survivors[0], 1);
    ring.commit(survivors[0], Command::Recover(lost));
    ring.settle_on(survivors);
    ring.check_all(survivors[1], 1);
}
