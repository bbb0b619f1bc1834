use super::{Input, Output, RingOutput, TransactionOutput};
use crate::membership::{AdminReply, AdminRequest, Command, Consent, PROTOCOL, Proposal};
use crate::message::{Condition, KeyOperation, Mutation, Transaction};
use crate::peer::testing::*;

const CLIENT: Origin = Origin { client: 1, request: 7 };

/// A driver that uses only the released interface.
struct ReleasedDriver {
    cluster: TestCluster,
    outboxes: Vec<Vec<Output>>,
    /// The kinds of output that have been delivered.
    seen: Vec<&'static str>,
    replies: Vec<Reply>,
    outcomes: Vec<bool>,
}

impl ReleasedDriver {
    fn new(peers: usize) -> ReleasedDriver {
        let outboxes = (0..peers).map(|_| Vec::new()).collect();
        let (seen, replies, outcomes) = Default::default();
        let mut driver = ReleasedDriver { cluster: TestCluster::new(peers), outboxes, seen, replies, outcomes };

        for node in 0..peers {
            for other in (0..peers).filter(|other| *other != node) {
                let other = driver.cluster.peer(other).identity();
                driver.cluster.peer_mut(node).set_link_protocol(other.member, PROTOCOL);
                driver.step(node, Input::LinkUp { member: other.member, actor: other.actor, start: other.start });
            }
        }
        driver
    }

    fn batch(&mut self, node: usize, handle: impl FnOnce(&mut Peer, Now, &mut Vec<Output>)) {
        let (now, peer) = (self.cluster.now, self.cluster.peer_mut(node));
        handle(peer, now, &mut self.outboxes[node]);
        peer.flush(now, &mut self.outboxes[node]);
    }

    fn step(&mut self, node: usize, input: Input) {
        let now = self.cluster.now;
        self.cluster.peer_mut(node).step(now, input, &mut self.outboxes[node]);
    }

    fn nodes(&self, members: &[MemberId]) -> Vec<usize> {
        (0..self.outboxes.len()).filter(|node| members.contains(&self.cluster.id(*node))).collect()
    }

    fn run(&mut self, ms: u64) {
        for _ in 0..ms / 10 {
            self.cluster.now = Now { monotonic_ms: self.cluster.now.monotonic_ms + 10, wall_ms: self.cluster.now.wall_ms + 10 };
            for node in 0..self.outboxes.len() {
                self.step(node, Input::Wake);
                self.deliver(node);
            }
        }
    }

    fn deliver(&mut self, node: usize) {
        let (now, peer) = (self.cluster.now, self.cluster.peer_mut(node));
        let (from, start, durable) = (peer.store().member(), peer.store().generation(), peer.durable_lsn());
        self.outboxes[node].extend(peer.take_log_write(now).map(Output::Disk));
        let (transactions, fetches, ring) =
            (peer.take_transaction_outputs(), peer.take_partial_fetches(), peer.take_ring_outputs());
        for output in transactions {
            match output {
                TransactionOutput::Send { to, message } => self.nodes(&to).into_iter().for_each(|to| {
                    self.batch(to, |peer, now, out| peer.handle_consensus(now, from, start, message.clone(), out));
                }),
                TransactionOutput::Reply { reply, .. } => self.outcomes.push(reply.unwrap().succeeded()),
            }
        }
        for output in std::mem::take(&mut self.outboxes[node]) {
            match output {
                Output::Send { to, message, after } if after <= durable => {
                    self.nodes(&to)
                        .into_iter()
                        .for_each(|to| self.step(to, Input::Message { from, start, message: message.clone() }));
                }
                Output::Reply { reply, after, .. } if after <= durable => self.replies.push(reply),
                Output::Send { .. } | Output::Reply { .. } => self.outboxes[node].push(output),
                Output::Members => self.seen.push("members"),
                Output::Disk(job) => {
                    let Machine { disk, files, .. } = &mut self.cluster.machines[node];
                    let done = execute(disk, files, job);
                    self.step(node, Input::Disk(done));
                }
                other => panic!("{other:?}"),
            }
        }
        for (to, partial) in fetches {
            self.seen.push("partial fetch");
            self.batch(self.nodes(&[to])[0], |peer, now, out| peer.handle_partial_fetch(now, from, start, partial, out));
        }
        for output in ring {
            match output {
                RingOutput::Send { to, message } => {
                    self.seen.push("control");
                    let to = self.nodes(&[to])[0];
                    self.cluster.peer_mut(to).on_control(now, from, start, message, &mut self.outboxes[to]);
                }
                RingOutput::Reply { to: CLIENT, reply: AdminReply::Report(_) } => self.seen.push("report"),
                RingOutput::Reply { to: CLIENT, reply: AdminReply::Committed(_) } => self.seen.push("committed"),
                other => panic!("{other:?}"),
            }
        }
    }
}

#[test]
fn the_released_entry_points_and_queues_carry_every_kind_of_message() {
    let mut driver = ReleasedDriver::new(3);
    driver.run(2_000);
    let field = "x".repeat(100);
    let fields: Vec<String> = (0..500).map(|n| format!(r#""f{n}":"{field}""#)).collect();
    driver.step(0, Input::Request { from: CLIENT, request: put("k", &format!("{{{}}}", fields.join(",")), &NONE) });
    driver.run(100);
    // A session keeps the read from being answered by a digest.
    let (session, Request::Get(read)) = (written(driver.replies.remove(0)).context, get("k", "f7")) else { unreachable!() };
    driver.batch(1, |peer, now, out| {
        let mut input = Input::Request { from: CLIENT, request: Request::Get(Get { session, ..read }) };
        let mut hints = peer.prefetch([&input].into_iter());
        let hints = hints.next_for(&input);
        peer.handle(now, &mut input, hints, out);
    });
    for node in 0..3 {
        let transaction = Transaction::new([KeyOperation::new("k").when(Condition::Present)]);
        driver.batch(node, |peer, now, out| peer.handle_transaction(now, CLIENT, transaction, out));
    }
    driver.batch(2, |peer, now, out| peer.on_admin(now, CLIENT, AdminRequest::Inspect, out));
    driver.run(1_000);
    assert!(matches!(&driver.replies[..], [Reply::Found(found)] if found.value == json(&format!("\"{field}\""))));
    assert_eq!(driver.outcomes, [true; 3]);
    for kind in ["partial fetch", "control", "report"] {
        assert!(driver.seen.contains(&kind), "no {kind}");
    }
}

#[test]
fn links_without_heartbeats_stay_healthy_and_carry_forwarded_writes() {
    let mut driver = ReleasedDriver::new(4);
    // Longer than the deadline of a request.
    driver.run(20_000);

    let forwarder = driver.cluster.owners("{k}")[3];
    driver.step(forwarder, Input::Request { from: CLIENT, request: put("{k}plain", "1", &NONE) });
    let transaction = Transaction::new([KeyOperation::new("{k}counter").then(Mutation::Add(1))]);
    driver.batch(forwarder, |peer, now, out| peer.handle_transaction(now, CLIENT, transaction, out));
    driver.run(1_000);

    assert!(matches!(driver.replies[..], [Reply::Written(_)]), "{:?}", driver.replies);
    assert_eq!(driver.outcomes, [true]);
    assert!((0..4).all(|node| !driver.cluster.peer(node).env.health().has_faults()));
}

#[test]
fn the_cluster_of_a_released_driver_upgrades_to_the_newest_protocol() {
    let mut driver = ReleasedDriver::new(3);
    driver.run(2_000);

    let proposal = Proposal { epoch: 0, command: Command::Upgrade(PROTOCOL), consent: Consent::default() };
    driver.batch(0, |peer, now, out| peer.on_admin(now, CLIENT, AdminRequest::Propose(proposal), out));
    driver.run(2_000);

    assert!(driver.seen.contains(&"committed"));
    assert_eq!(driver.cluster.peer(2).topology().unwrap().config().protocol, PROTOCOL);
}
