//! The clients of hash fields with TTLs. They share two hashes, in which each has fields of its own.

use super::SECOND;
use crate::oracle::Violation;
use crate::oracle::redis::Outcome;
use crate::oracle::serial_fields::{Change, Lifetime};
use crate::plan::EPOCH_MS;
use crate::plan::schedule::Kind;
use crate::rng::SimRng;
use crate::workload::redis::Request;
use crate::world::{Event, World};
use henge::unstable::redis::Response;
use std::ops::RangeInclusive;

const CLIENTS: usize = 2;
const FIELDS_PER_CLIENT: usize = 3;
/// Bounds the cost of a run that takes long to heal.
const TURNS_MAX: u64 = 200;
/// The last TTL outlasts a run, so that snapshots must keep it.
const TTLS_SECONDS: [u64; 4] = [1, 1, 3, 1_800];

/// The state of the workload.
#[derive(Default)]
pub(super) struct Fields {
    clients: Vec<SimRng>,
    /// The fields of the first client, and then those of the next.
    fields: Vec<Field>,
    /// The number of fields that have been named.
    named: u64,
    turns: u64,
}

#[derive(Clone, Copy)]
struct Field {
    number: u64,
    lifetime: Lifetime,
}

impl Field {
    /// Fills in a command, in which `$key` and `$field` stand for the names.
    fn command(self, template: &str) -> String {
        template.replace("$key", &format!("session{}", self.number % 2)).replace("$field", &format!("field{}", self.number))
    }

    fn read(self) -> String {
        self.command("HPEXPIRETIME $key FIELDS 1 $field")
    }
}

impl Fields {
    fn new_field(&mut self) -> Field {
        self.named += 1;
        Field { number: self.named, lifetime: Lifetime::Gone }
    }
}

fn draw_change(rng: &mut SimRng) -> (String, Change) {
    let seconds = *rng.pick(&TTLS_SECONDS);
    let ms = 1_000 * seconds;
    match rng.weighted(&[6, 1, 2, 1, 1, 1, 1, 1, 1, 1]) {
        0 => (format!("HSETEX $key PX {ms} FIELDS 1 $field 1"), Change::SetExpiring(ms)),
        1 => ("HSET $key $field 1".into(), Change::Set),
        2 => ("HINCRBY $key $field 1".into(), Change::Update),
        3 => ("HSETEX $key KEEPTTL FIELDS 1 $field 1".into(), Change::Update),
        4 => (format!("HEXPIRE $key {seconds} FIELDS 1 $field"), Change::Expire(ms)),
        5 => (format!("HPEXPIRE $key {ms} FIELDS 1 $field"), Change::Expire(ms)),
        6 => (format!("HGETEX $key PX {ms} FIELDS 1 $field"), Change::Expire(ms)),
        7 => ("HPERSIST $key FIELDS 1 $field".into(), Change::Persist),
        8 => ("HGETEX $key PERSIST FIELDS 1 $field".into(), Change::Persist),
        _ => ("HGETDEL $key FIELDS 1 $field".into(), Change::Delete),
    }
}

/// Decodes the reply of [`Field::read`].
fn lifetime_in(reply: &Response) -> Lifetime {
    match reply {
        Response::Array(times) if let [Response::Integer(time)] = times[..] => match time {
            -2 => Lifetime::Gone,
            -1 => Lifetime::Permanent,
            _ => Lifetime::Until(time as u64),
        },
        _ => panic!("HPEXPIRETIME has replied {reply:?}"),
    }
}

impl World {
    pub(super) fn start_field_clients(&mut self) {
        for _ in 0..if self.plan.serial.has_field_ttls { CLIENTS } else { 0 } {
            if let Some(injection) = self.schedule.next_injection(Kind::Client) {
                self.record(injection.name, |_| "client of hash fields with TTLs".into());
                let state = &mut self.serial.fields;
                for _ in 0..FIELDS_PER_CLIENT {
                    let field = state.new_field();
                    state.fields.push(field);
                }
                state.clients.push(injection.rng);
                self.schedule_field_client(self.serial.fields.clients.len() - 1);
            }
        }
    }

    fn schedule_field_client(&mut self, client: usize) {
        let idle = self.idle_until.saturating_sub(self.time).min(20 * SECOND);
        let pause = self.serial.fields.clients[client].log_uniform(20_000, SECOND);
        self.after(idle + pause, Event::Resume { client, step: World::run_field_client });
    }

    fn run_field_client(&mut self, client: usize) {
        if self.is_recovered || self.serial.fields.turns >= TURNS_MAX {
            return;
        }
        self.serial.fields.turns += 1;

        let contacts = self.contacts();
        let rng = &mut self.serial.fields.clients[client];
        let node = *rng.pick(&contacts);
        let index = client * FIELDS_PER_CLIENT + rng.below(FIELDS_PER_CLIENT as u64) as usize;
        let change = rng.chance(0.5).then(|| draw_change(rng));

        let field = self.serial.fields.fields[index];
        let request = match &change {
            Some((template, _)) => Request::Block(vec![field.read(), field.command(template), field.read()]),
            None => field.read().into(),
        };
        let change = change.map(|(_, change)| change);
        if change.is_some() {
            // A write without an outcome may take effect at any time, so a new field takes the place until there is one.
            self.serial.fields.fields[index] = self.serial.fields.new_field();
        }

        let sent_at = self.time;
        let turn = self.serial_client(node, async move |mut connection, task| {
            let outcome = Outcome::from(connection.send(request).await);
            task.effect(move |world| match outcome {
                Outcome::Replied(reply) => world.serial.fields.fields[index] = world.check_field(field, change, &reply, sent_at),
                Outcome::Refused => world.serial.fields.fields[index] = field,
                Outcome::Unknown => {}
            });
        });
        self.serial.busy_clients += 1;
        self.spawn_then(node, turn, move |world| {
            world.serial.busy_clients -= 1;
            world.schedule_field_client(client);
        });
    }

    /// Checks the reply of a read, or of a change between two reads. Returns the field as it is afterwards.
    fn check_field(&mut self, field: Field, change: Option<Change>, reply: &Response, sent_at: u64) -> Field {
        let (found, left) = match (change, reply) {
            (None, _) => (lifetime_in(reply), lifetime_in(reply)),
            (Some(_), Response::Array(replies)) => (lifetime_in(&replies[0]), lifetime_in(&replies[2])),
            _ => panic!("a change of a field has replied {reply:?}"),
        };

        let clocks = self.batch_clocks_since(sent_at);
        let mut result = field.lifetime.check_found(found, &clocks);
        if let Some(change) = change {
            result = result.and_then(|()| found.check_change(change, left, &clocks));
        }
        if let Err(what) = result
            && !self.has_lost_majority(self.journal_partition())
        {
            self.violations.push(Violation::new("serial", format!("{} {what}", field.command("$field of $key"))));
        }

        self.stats.serial_field_expiries += u64::from(found != field.lifetime);
        Field { lifetime: left, ..field }
    }

    /// The wall times at which a batch may have run since a true time (Unix milliseconds).
    fn batch_clocks_since(&self, time: u64) -> RangeInclusive<u64> {
        if self.serial.clocks_lost_at.is_some() {
            return 0..=u64::MAX;
        }
        let offset_ms = self.unnoticed_offset_ms();
        EPOCH_MS + time / 1_000 - offset_ms..=EPOCH_MS + self.time / 1_000 + offset_ms
    }

    /// Reads every field at every peer.
    pub(super) fn check_fields(&mut self) {
        for node in self.contacts() {
            for index in 0..self.serial.fields.fields.len() {
                self.repeat_after_healing("a read of a field", |world, _| {
                    let field = world.serial.fields.fields[index];
                    let sent_at = world.time;
                    let reply = world.ask_serial(node, field.read().into())?;
                    world.serial.fields.fields[index] = world.check_field(field, None, &reply, sent_at);
                    Some(())
                });
            }
        }
    }
}
