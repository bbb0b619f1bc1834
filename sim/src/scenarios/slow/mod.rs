//! Directed runs in which a machine is slow. Peer a is the first owner of the journal and of a counter, and clients at its
//! successors b and c keep using both. Unless a run has another fault, every command must succeed and be ordered.

pub(super) mod handovers;
pub(super) mod verdicts;

use super::directed::{SECOND, start, wait};
use super::ring_changes::{self, expect};
use super::transactions;
use crate::node::pace::Slowdown;
use crate::oracle::Violation;
use crate::plan::Plan;
use crate::plan::redis::RedisPlan;
use crate::world::World;
use crate::world::redis::{Connection, Frontend};
use crate::world::tasks::{Promise, Task};
use henge::unstable::message::Stage;
use henge::unstable::redis::Response;
use std::cell::Cell;
use std::rc::Rc;

pub(super) const SLOW_DISK: Slowdown = Slowdown::Disk(100_000);
const STUTTER: Slowdown = Slowdown::Stutter { stopped: 80_000, period: 200_000 };
/// The time in which a peer with one of those must have stepped back.
const DETECTION: u64 = 3 * SECOND;
/// The time in which it must return after its first recovery.
const RECOVERY: u64 = 10 * SECOND;
/// The pause of a client between two commands.
const THINK_TIME: u64 = 40_000;
/// A command that takes longer has waited for the slow peer.
const PROMPT: u64 = 30_000;

fn plan(seed: u64, peers: usize, is_healthy: bool) -> Plan {
    Plan { redis: Some(RedisPlan { is_healthy, ..RedisPlan::default() }), ..transactions::plan(seed, peers) }
}

/// A cluster with clients.
struct Run {
    world: World,
    /// The owners of the journal, and then the other peers.
    peers: Vec<usize>,
    /// A key with the same owners.
    counter: String,
    /// The counts that each client has got, at the sharded and at the serial port.
    clients: Vec<[Promise<Vec<i64>>; 2]>,
    is_loaded: Rc<Cell<bool>>,
}

impl Run {
    fn healthy(seed: u64, print_trace: bool) -> Run {
        Run::of(start(plan(seed, 3, true), print_trace))
    }

    fn of(world: World) -> Run {
        let partition = world.journal_partition();
        let mut peers = world.owners_of(partition);
        let others = Vec::from_iter((0..world.nodes.len()).filter(|peer| !peers.contains(peer)));
        peers.extend(others);

        let counter = (0..).map(|number| format!("count{number}")).find(|key| world.partition_of(key.as_bytes()) == partition);
        let counter = counter.expect("the numbers have no end");
        let mut run = Run { world, peers, counter, clients: Vec::new(), is_loaded: Rc::default() };
        run.load(&Vec::from_iter(run.peers.iter().copied().skip(1).take(2)));
        run.wait(SECOND);
        run
    }

    fn a(&self) -> usize {
        self.peers[0]
    }

    fn wait(&mut self, length: u64) {
        wait(&mut self.world, length);
    }

    /// Starts a client of each port at these peers.
    fn load(&mut self, peers: &[usize]) {
        self.is_loaded.set(true);
        for &peer in peers {
            let client = || {
                let is_loaded = self.is_loaded.clone();
                let key = self.counter.clone();
                async move |connection, task| keep_counting(connection, &task, &key, &is_loaded).await
            };
            let sharded = client();
            let serial = self.world.serial_client(peer, client());

            let sharded = async move |task: Task| {
                sharded(Connection::new(&Frontend::new(task.clone()).stalling(super::ordering::PLAIN_INCREMENTS)), task).await
            };
            self.clients.push([self.world.spawn(peer, sharded), self.world.spawn(peer, serial)]);
        }
    }

    /// Ends the clients, and checks that no count was given twice.
    fn unload(&mut self) {
        self.is_loaded.set(false);
        let mut ports = [Vec::new(), Vec::new()];
        for clients in std::mem::take(&mut self.clients) {
            for (counts, client) in ports.iter_mut().zip(clients) {
                counts.extend(self.world.join(client).unwrap_or_default());
            }
        }

        if self.world.plan.is_fault_free() {
            for mut counts in ports {
                counts.sort_unstable();
                let are_distinct = counts.is_sorted_by(|lower, higher| lower < higher);
                expect(&mut self.world, "redis", are_distinct, "two increments have got the same count");
            }
        }
    }

    fn expect_stage(&mut self, peer: usize, stage: Stage, time_max: u64) {
        let has_arrived = self.world.run_until(time_max, |world| world.stage_of(peer) == Some(stage));
        let what = format!("after {time_max} µs, peer {peer} is {:?}, and not {stage:?}", self.world.stage_of(peer));
        expect(&mut self.world, "pace", has_arrived, &what);
    }

    /// Slows peer a down, and waits until it has stepped back.
    fn step_back(&mut self, slowdown: Slowdown) {
        self.world.slow_down(self.a(), slowdown);
        self.expect_stage(self.a(), Stage::SteppedBack, DETECTION);
    }

    /// Checks that no command waits for a slow peer in the next seconds.
    fn expect_prompt_commands(&mut self, length: u64) {
        let began = self.world.time;
        self.wait(length);

        let commands = self.world.turns.commands.iter().filter(|command| command.during.end > began);
        let longest = commands.map(|command| command.during.end - command.during.start.max(began)).max();
        expect(&mut self.world, "pace", longest.is_some_and(|time| time <= PROMPT), &format!("a command has taken {longest:?} µs"));
    }

    /// `moves` is the number of times that any peer should have stepped back.
    fn finish(mut self, moves: u64) -> Vec<Violation> {
        self.unload();
        let actual: u64 = self.world.nodes.iter().map(|node| node.pace.moves).sum();
        expect(&mut self.world, "pace", actual == moves, &format!("peers have stepped back {actual} times, and not {moves}"));

        let failed = self.world.turns.commands.iter().find_map(|command| command.failure.clone());
        expect(&mut self.world, "liveness", failed.is_none(), &format!("a command has failed: {failed:?}"));
        ring_changes::finish(self.world)
    }
}

/// Increments and reads a key in turn. Returns the counts.
async fn keep_counting(mut connection: Connection, task: &Task, key: &str, is_loaded: &Cell<bool>) -> Vec<i64> {
    let mut counts = Vec::new();
    for command in [format!("INCR {key}"), format!("GET {key}"), format!("SETNX {key} 0")].iter().cycle() {
        if !is_loaded.get() {
            break;
        }

        let reply = task.send_timed(&mut connection, command.clone()).await;
        if let Response::Integer(count) = reply
            && command.starts_with("INCR")
        {
            counts.push(count);
        }
        task.wait(THINK_TIME).await;
    }
    counts
}
