//! A serial database in the simulated peers. Each process runs the real sequencer, with a journal of tiny sizes.

mod audit;
pub(crate) mod cache;
mod clients;
mod faults;
mod fields;
mod tracker;
pub(crate) mod tracking;
pub(crate) mod worker;

use super::World;
use super::redis::{Connection, Frontend};
use super::tasks::Task;
use crate::oracle::serial::History;
use crate::rng::SimRng;
use henge::unstable::message::{ChannelCall, Delivery, INTERNAL_PREFIX, SubscriberId, Topic};
use henge::unstable::ops::JournalSettings;
use henge::unstable::peer::Call;
use henge::unstable::redis::{Engine, Policy, SerialDatabases, SerialSettings, notice_channel};
use henge::unstable::ring::{DatabaseId, PartitionId};
use std::cell::RefCell;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

const SECOND: u64 = 1_000_000;
/// In microseconds.
pub(crate) const HOLD_TIMEOUT: u64 = 3 * SECOND;
/// The lowest subscriber id of a serial port. Clients have lower ids.
const FIRST_SUBSCRIBER: u64 = 1 << 40;

/// The state of the workload.
#[derive(Default)]
pub(super) struct Serial {
    ports: Vec<Port>,
    running_ports: usize,
    clients: Vec<SimRng>,
    busy_clients: usize,
    history: Rc<RefCell<History>>,
    cache: cache::Cache,
    fields: fields::Fields,
    tracking: tracking::Tracking,
    /// The keys with a TTL whose writes were acknowledged.
    leases: Vec<u64>,
    /// The time of the run's lone fault; empty if there has been none.
    lone_fault: Range<u64>,
    /// The first machine whose clock has had a fault.
    first_wrong_clock: Option<usize>,
    /// From when on the right clocks may have been outvoted.
    clocks_lost_at: Option<u64>,
}

/// The serial port of one process.
struct Port {
    node: usize,
    incarnation: u64,
    databases: Arc<SerialDatabases>,
}

/// The start of the keys of the journal.
pub(crate) fn journal_prefix() -> Vec<u8> {
    [&INTERNAL_PREFIX[..], b"j{s\0}"].concat()
}

impl World {
    pub(crate) fn journal_partition(&self) -> PartitionId {
        self.partition_of(&journal_prefix())
    }

    /// The number of entries (`e`) or parts (`p`) that transactions have named.
    pub(crate) fn journal_keys_named(&self, kind: u8) -> usize {
        let prefix = [journal_prefix(), vec![kind]].concat();
        self.named_keys.iter().filter(|key| key.starts_with(&prefix)).count()
    }

    /// The body of a task that has a connection to a peer's serial port.
    pub(crate) fn serial_client<T, F: AsyncFnOnce(Connection, Task) -> T>(
        &mut self,
        node: usize,
        body: F,
    ) -> impl AsyncFnOnce(Task) -> T + use<T, F> {
        let incarnation = self.nodes[node].incarnation;
        let known = self.serial.ports.iter().rposition(|port| port.node == node && port.incarnation == incarnation);
        let index = known.unwrap_or_else(|| self.open_serial_port(node));
        let databases = self.serial.ports[index].databases.clone();

        async move |task: Task| {
            let connection = Connection::to_serial_port(&Frontend::new(task.clone()), databases);
            // A task dies only when it is polled, and the sequencer that would wake this one dies too.
            let stay_awake = async {
                loop {
                    task.wait(SECOND).await;
                }
            };
            tokio::select! {
                biased;
                output = body(connection, task.clone()) => output,
                never = stay_awake => never,
            }
        }
    }

    /// Later clients of the peer use this port, which starts without a copy. Returns its index.
    fn open_serial_port(&mut self, node: usize) -> usize {
        // Under load, a reader on a slow network needs longer than a scripted one.
        let retention = Duration::from_millis(if self.plan.has_serial_clients { 4_000 } else { 500 });
        let tiny = JournalSettings { fragment_bytes: 512, snapshot_bytes_min: 12 << 10, retention };
        let journal = self.plan.serial.journal.unwrap_or(tiny);
        let hold_timeout = Duration::from_micros(HOLD_TIMEOUT);
        let eviction = self.plan.serial.eviction();
        let defaults = SerialSettings::with_memory(self.plan.serial.memory_bytes_at(node));
        let databases = SerialDatabases::new(SerialSettings { eviction, hold_timeout, journal, ..defaults });

        let index = self.serial.ports.len();
        self.serial.ports.push(Port { node, incarnation: self.nodes[node].incarnation, databases: databases.clone() });
        self.serial.running_ports += 1;

        let engine = Rc::new(Engine::new(Policy::serial(), 0));
        let serve = async move |task: Task| {
            let frontend = Frontend::new(task.clone());
            tokio::select! {
                biased;
                () = databases.serve(DatabaseId::DEFAULT, Frontend::new(task), engine) => {}
                never = databases.send_reports(&frontend) => match never {},
            }
        };
        self.spawn_service(node, serve, move |world| {
            world.serial.running_ports -= 1;
            world.serial.ports[index].incarnation = u64::MAX;
        });

        // A scripted run has no notices, so that a copy stays behind until it reads.
        if self.plan.has_serial_clients {
            self.subscribe_to_notices(index);
        }
        index
    }

    fn subscribe_to_notices(&mut self, index: usize) {
        let call = ChannelCall::Subscribe(SubscriberId(FIRST_SUBSCRIBER + index as u64), vec![Topic::Channel(notice_channel())]);
        self.spawn(self.serial.ports[index].node, async |task| task.call_locally(Call::Channels(call)).await);
    }

    /// Lets the open ports of a scripted run hear each other.
    pub(crate) fn enable_notices(&mut self) {
        for index in 0..self.serial.ports.len() {
            self.subscribe_to_notices(index);
        }
    }

    /// The databases of a peer, for the input that a driver would give them. Requires: its port is open.
    pub(crate) fn serial_port_of(&self, node: usize) -> &SerialDatabases {
        &self.serial.ports.iter().rfind(|port| port.node == node).expect("the port is open").databases
    }

    /// The number of times that a port has truncated the journal, since the last call.
    pub(crate) fn take_truncations(&mut self) -> usize {
        self.serial.ports.iter().map(|port| port.databases.take_losses().len()).sum()
    }

    /// Takes the part of a delivery that is for serial ports.
    pub(super) fn take_notices(&mut self, delivery: &mut Delivery) {
        let take_ports = |subscribers: &mut Vec<SubscriberId>| {
            Vec::from_iter(subscribers.extract_if(.., |id| id.0 >= FIRST_SUBSCRIBER).map(|id| (id.0 - FIRST_SUBSCRIBER) as usize))
        };

        match delivery {
            Delivery::Messages(fanout) => {
                for index in fanout.audiences.iter_mut().flat_map(|(_, subscribers)| take_ports(subscribers)) {
                    for message in &fanout.messages {
                        self.serial.ports[index].databases.on_notice(&message.payload);
                    }
                }
                self.schedule_woken_tasks();
            }
            Delivery::Gap(subscribers) => {
                for index in take_ports(subscribers) {
                    self.subscribe_to_notices(index);
                }
            }
        }
    }

    fn close_serial_ports(&mut self) {
        for port in &self.serial.ports {
            port.databases.stop();
        }
        self.schedule_woken_tasks();
        self.wait_until("every sequencer has ended", |world| world.serial.running_ports == 0);
    }
}
