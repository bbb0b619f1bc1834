//! Clients that race with atomic commands, blocks and WATCH loops. Each round has a new connection to a random member.

use super::connection::{Connection, Progress};
use super::disturbances::RecordedCall;
use super::{Frontend, violation};
use crate::oracle::redis::atomic::{Guarantee, History};
use crate::oracle::redis::{OK, Outcome, members};
use crate::rng::SimRng;
use crate::workload::redis::Request;
use crate::workload::redis::atomic::{Round, Watched, Workload, read_all, tag};
use crate::world::World;
use crate::world::tasks::Task;
use henge::unstable::redis::Quorums;
use henge::unstable::redis::Response;
use henge::unstable::ring::{DatabaseId, PartitionId};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// The generator, and the history of each group of keys, including those of the racing clients.
#[derive(Default)]
pub(super) struct Groups {
    workload: Workload,
    /// The groups of the atomic clients.
    numbers: BTreeSet<u64>,
    /// By a name that has the hash tag of their keys.
    histories: BTreeMap<String, Rc<RefCell<History>>>,
    /// The count of lost disks when each history began.
    disks_lost: BTreeMap<String, u64>,
    connections: u64,
}

/// The place of a connection in the history of a group.
#[derive(Clone)]
pub(crate) struct Recording {
    history: Rc<RefCell<History>>,
    connection: u64,
    database: DatabaseId,
    /// `None` for those of the peer's listener.
    quorums: Option<Quorums>,
    disks_lost: u64,
}

/// A connection that records its requests.
pub(crate) struct Client {
    connection: Connection,
    frontend: Frontend,
    recording: Recording,
}

impl Recording {
    pub(super) fn in_database(self, database: DatabaseId) -> Recording {
        Recording { database, ..self }
    }

    pub fn with_quorums(self, quorums: Quorums) -> Recording {
        Recording { quorums: Some(quorums), ..self }
    }

    pub fn connect(self, task: &Task) -> Client {
        self.connect_stalling(task, 0)
    }

    /// A connection whose commands stall for this many microseconds between their read and their write.
    pub fn connect_stalling(self, task: &Task, stall: u64) -> Client {
        let frontend = Frontend::new(task.clone()).stalling(stall);
        let mut connection =
            self.quorums.map_or_else(|| Connection::new(&frontend), |quorums| Connection::with_quorums(&frontend, quorums));
        connection.select(self.database);
        Client { connection, frontend, recording: self }
    }

    pub async fn run(self, task: &Task, round: Round) {
        match round {
            Round::Pipeline(requests) => drop(self.connect(task).pipeline(&requests).await),
            Round::Watched(watched) => self.connect(task).run_watched(task, watched).await,
        }
    }
}

impl Client {
    pub async fn send(&mut self, request: impl Into<Request>) -> Response {
        self.pipeline(&[request.into()]).await.remove(0)
    }

    pub async fn pipeline(&mut self, requests: &[Request]) -> Vec<Response> {
        let Recording { history, connection, disks_lost, .. } = self.recording.clone();
        let ids: Vec<usize> = requests.iter().map(|request| history.borrow_mut().receive(connection, request.clone())).collect();
        let task = self.frontend.task.clone();
        let node = task.node;
        let record = move |index: usize, progress| {
            let call = RecordedCall { history: history.clone(), id: ids[index], node, disks_lost };
            match progress {
                Progress::Started => {
                    history.borrow_mut().start(call.id);
                    task.effect(|world| world.on_redis_call_start(call));
                }
                Progress::Ended(response) => {
                    history.borrow_mut().end(call.id, response);
                    task.effect(move |world| world.on_redis_call_end(call));
                }
            }
        };
        self.connection.pipeline(requests, record).await
    }

    /// The block is sent even after a WATCH that failed, as by a client that pipelines it.
    pub async fn run_watched(&mut self, task: &Task, watched: Watched) {
        let Watched { key, reads, is_pipelined, pause, increments, mut block } = watched;
        let requests: Vec<Request> = [format!("WATCH {key}")].into_iter().chain(reads).map(Request::from).collect();
        let mut responses = Vec::new();
        for requests in requests.chunks(if is_pipelined { requests.len() } else { 1 }) {
            responses.extend(self.pipeline(requests).await);
            task.wait(pause).await;
        }
        if increments && responses[0] == OK {
            let Some(number) = number(&responses[1]) else { return };
            block.push(format!("SET {key} {}", number + 1));
        }
        self.send(Request::Block(block)).await;
    }
}

/// The number in a reply of GET; 0 if the key is missing.
fn number(response: &Response) -> Option<u64> {
    members(response)?.get("").map_or(Some(0), |digits| digits.parse().ok())
}

impl World {
    /// Reserves a connection that uses the keys of one group.
    pub(crate) fn record_redis_connection(&mut self, group: u64) -> Recording {
        self.redis.groups.numbers.insert(group);
        self.record_connection(tag(group), Guarantee::Linearizable)
    }

    pub(super) fn record_connection(&mut self, prefix: String, guarantee: Guarantee) -> Recording {
        let groups = &mut self.redis.groups;
        groups.connections += 1;
        let disks_lost = *groups.disks_lost.entry(prefix.clone()).or_insert(self.disks_lost);
        let history = groups.histories.entry(prefix).or_insert_with(|| Rc::new(RefCell::new(History::new(guarantee))));
        Recording {
            history: history.clone(),
            connection: groups.connections,
            database: DatabaseId::DEFAULT,
            quorums: None,
            disks_lost,
        }
    }

    pub(super) fn start_atomic_round(&mut self, node: usize, rng: &mut SimRng, on_end: impl FnOnce(&mut World) + 'static) {
        let (group, round) = self.redis.groups.workload.next_round(rng);
        let recording = self.record_redis_connection(group);
        self.spawn_then(node, async move |task| recording.run(&task, round).await, on_end);
    }

    /// Ends each history with a read of all its keys, and checks it.
    pub(super) fn audit_atomic_groups(&mut self) {
        for group in self.redis.groups.numbers.clone() {
            self.repeat_after_healing(&format!("a read of {}", tag(group)), |world, node| {
                let recording = world.record_redis_connection(group);
                let response = world.run_task(node, async move |task| recording.connect(&task).send(read_all(group)).await)?;
                matches!(response.into(), Outcome::Replied(_)).then_some(())
            });
            if !self.has_lost_majority(self.partition_of(tag(group).as_bytes())) {
                self.check_history(&tag(group));
            }
        }
    }

    /// Redis oracle: the histories so far in the selected partitions are linearizable.
    pub(crate) fn check_atomic_groups(&mut self, is_selected: impl Fn(&World, PartitionId) -> bool) {
        for prefix in Vec::from_iter(self.redis.groups.histories.keys().cloned()) {
            if is_selected(self, self.partition_of(prefix.as_bytes())) {
                self.check_history(&prefix);
            }
        }
    }

    pub(super) fn redis_history(&self, prefix: &str) -> Rc<RefCell<History>> {
        self.redis.groups.histories[prefix].clone()
    }

    pub(crate) fn check_history(&mut self, prefix: &str) {
        self.violations.extend(violation(prefix, self.redis.groups.histories[prefix].borrow().check()));
    }
}
