//! The checks of the serial database after healing.

use super::clients::Client;
use super::{HOLD_TIMEOUT, SECOND, journal_prefix};
use crate::oracle::Violation;
use crate::oracle::redis::{OK, Outcome};
use crate::plan::serial::LoneFault;
use crate::workload::redis::Request;
use crate::world::World;
use crate::world::redis::Frontend;
use crate::world::tasks::Task;
use bytes::Bytes;
use henge::message::{KeyOperation, Mutation, Transaction};
use henge::unstable::ops::Backend;
use henge::unstable::redis::Response;

/// The time until the last commit with an unknown outcome has landed, and its holds have been seen and have timed out.
const SETTLING: u64 = 11 * SECOND + HOLD_TIMEOUT;

/// The commands that show all keys without a TTL.
const DUMP: [&str; 10] = [
    "GET count",
    "GET busy",
    "LRANGE jobs 0 -1",
    "XRANGE log - +",
    "XINFO STREAM log",
    "XINFO GROUPS log",
    "XPENDING log group",
    "ZRANGE board 0 -1 WITHSCORES",
    "ZRANGE totals 0 -1 WITHSCORES",
    "SMEMBERS tags",
];

impl World {
    pub(in crate::world) fn finish_serial(&mut self) {
        if self.serial.ports.is_empty() {
            return;
        }

        self.wait_until("every serial command has ended", |world| world.serial.busy_clients == 0);
        self.audit_client_caches();
        if self.plan.has_serial_clients && self.has_lost_majority(self.journal_partition()) {
            // Acknowledged commands may have been lost, but the database must be usable again.
            self.flush_at_new_port();
            self.compare_copies();
            self.serve_blocked_client();
        } else if self.plan.has_serial_clients {
            self.drain_jobs();
            self.compare_copies();
            self.check_cache_history();
            self.check_fields();
            self.make_room();
            self.serve_blocked_client();
            self.overfill_cache();
            self.check_serial_history();
        }

        if self.take_truncations() > 0 && !self.has_lost_majority(self.journal_partition()) {
            self.violations.push(Violation::new("serial", "the journal was truncated, although no majority was lost"));
        }

        self.close_serial_ports();
        if self.plan.objects.is_some() {
            self.delete_journal();
        }
    }

    /// `None` unless the request has run.
    pub(super) fn ask_serial(&mut self, node: usize, request: Request) -> Option<Response> {
        let ask = self.serial_client(node, async |mut connection, _| connection.send(request).await);
        if let Outcome::Replied(response) = self.run_task(node, ask)?.into() { Some(response) } else { None }
    }

    fn drain_jobs(&mut self) {
        self.repeat_after_healing("draining the queue", |world, node| {
            world.ask_serial(node, "DBSIZE".to_string().into())?;
            world.run_to(world.time + SETTLING);

            let history = world.serial.history.clone();
            let leases = world.serial.leases.clone();
            let drain = world.serial_client(node, async |connection, task| {
                let mut client = Client { connection, task, history };
                while client.pop("RPOP jobs", false).await? {}
                for lease in leases {
                    client.read_lease(lease).await;
                }
                client.read_count("GET count").await
            });
            world.run_task(node, drain)?
        });
    }

    /// The database may be full.
    fn make_room(&mut self) {
        self.repeat_after_healing("a flush", |world, node| {
            let history = world.serial.history.clone();
            let flush =
                world.serial_client(node, async |connection, task| Client { connection, task, history }.remove("FLUSHDB").await);
            world.run_task(node, flush).filter(|(_, outcome)| *outcome == Outcome::Replied(OK))
        });
    }

    /// Flushes the database at a new port, which has no copy, so it notices any damage to the journal.
    fn flush_at_new_port(&mut self) {
        self.run_to(self.time + SETTLING);
        self.repeat_after_healing("a flush after the loss of a majority", |world, node| {
            world.open_serial_port(node);
            world.ask_serial(node, "FLUSHDB".to_string().into()).filter(|reply| *reply == OK)
        });
    }

    /// Every peer's copy equals one that is freshly loaded.
    fn compare_copies(&mut self) {
        let dump = Request::Block(DUMP.map(String::from).into());
        let read = |world: &mut World, node| world.repeat_after_healing("a dump", |world, _| world.ask_serial(node, dump.clone()));

        let contacts = self.contacts();
        let mut dumps = Vec::from_iter(contacts.iter().map(|node| read(self, *node)));
        self.open_serial_port(contacts[0]);
        dumps.push(read(self, contacts[0]));

        if dumps.iter().any(|dump| *dump != dumps[0]) {
            self.violations.push(Violation::new("serial", format!("the copies differ: {dumps:?}")));
        }
    }

    fn serve_blocked_client(&mut self) {
        let contacts = self.contacts();
        self.repeat_after_healing("a blocking pop of another peer's push", |world, node| {
            let pop = world
                .serial_client(node, async |mut connection, _| connection.send("BLMOVE last done LEFT LEFT 20".to_string()).await);
            let popped = world.spawn(node, pop);
            world.run_to(world.time + SECOND);

            let pushed = world.ask_serial(contacts[contacts.len() - 1], "LPUSH last job".to_string().into());
            let reply = world.join(popped)?;
            if pushed.is_some() && reply == Response::NullArray {
                world.violations.push(Violation::new("serial", "a client has stayed blocked beside a job"));
            }
            matches!(reply, Response::Bulk(_)).then_some(())
        });
    }

    fn check_serial_history(&mut self) {
        let history = self.serial.history.take();
        self.stats.serial_jobs += history.pops.len() as u64;

        // A peer's monotonic clock may run at twice the true rate.
        let mut result = history.check(HOLD_TIMEOUT / 2);
        if self.plan.is_fault_free() && self.plan.ring.is_none() {
            result = result.and_then(|()| history.check_order()).and_then(|()| history.check_no_repeats(HOLD_TIMEOUT / 6));
        }

        // One clock starts a TTL and another ends it.
        let offset_ms = self.unnoticed_offset_ms();
        result = result.and_then(|()| history.check_lifetimes(2_000 * offset_ms, self.serial.clocks_lost_at));

        let fault = self.serial.lone_fault.clone();
        let full_memory = if self.plan.serial.lone_fault == Some(LoneFault::FullMemory) { fault.clone() } else { 0..0 };
        result = result.and_then(|()| history.check_removals(&full_memory));
        self.violations.extend(result.err().map(|what| Violation::new("serial", what)));

        if self.plan.serial.checks_fairness() {
            self.check_turns(&fault);
        }
    }

    /// The audit of large objects counts all internal keys.
    fn delete_journal(&mut self) {
        self.run_to(self.time + SETTLING);
        let keys = Vec::from_iter(self.named_keys.iter().filter(|key| key.starts_with(&journal_prefix())).cloned());
        self.delete_journal_keys(&keys);
    }

    pub(crate) fn delete_journal_keys(&mut self, keys: &[Bytes]) {
        for keys in keys.chunks(200) {
            self.repeat_after_healing("deleting the journal", |world, node| {
                let deletes =
                    Transaction::new(keys.iter().map(|key| KeyOperation::new(key.clone()).then(Mutation::Delete(String::new()))));
                world.run_task(node, async |task: Task| Frontend::new(task).transact(deletes.into()).await)?.ok()
            });
        }
    }
}
