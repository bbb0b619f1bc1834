//! The arguments of Redis commands. Each input is one command, which runs on the serial port of a simulated cluster.
//!
//! A command's parser is private and depends on its keys, so this target runs the whole command. It finds panics and commands that
//! never end. It measures no memory, since the cluster's own allocations depend on earlier inputs.

use super::super::{Outcome, Probe, Target, outcome_class};
use super::{lines, no_fix_up};
use crate::oracle::redis::OK;
use crate::rng::SimRng;
use crate::scenarios::serial::start_owners;
use crate::workload::redis::Request;
use crate::world::World;
use bytes::Bytes;
use henge::unstable::redis::Response;
use std::cell::Cell;
use std::mem::ManuallyDrop;

const CORPUS: &str = include_str!("../../../corpus/commands.txt");

/// Creates the keys that every input finds. No TTL ends during the life of a cluster.
const SETUP: [&str; 11] = [
    "MSET text ohmytext other mynewtext weight1 2.5 weight2 -1",
    "RPUSH list 3 1 2",
    "SADD set h 1",
    "ZADD scores -inf low 0 zero 1e300 high",
    "GEOADD places 13.361389 38.115556 palermo 15.087269 37.502669 catania",
    "HSET hash name ada token 1",
    "HEXPIRE hash 86400 FIELDS 1 token",
    "XADD stream 1-1 field value",
    "XADD stream 2-1 field value",
    "XGROUP CREATE stream group 0",
    "XREADGROUP GROUP group reader COUNT 1 STREAMS stream >",
];

/// Arguments at the limits of counts, times, ids, coordinates and patterns, and a key of each type.
const EDGE_CASES: &[u8] = b"0 1 -1 2 3 2147483648 4294967296 281474976710655 281474976710656 9223372036854775 \
    9223372036854775807 -9223372036854775808 18446744073709551615 18446744073709551615-18446744073709551615 \
    -0 0.5 1e-320 1e308 inf -inf nan 180 -180 85.05112878 -85.05112878 90 \
    * *-> *->* # \xff \0  text list set scores places hash stream missing";

/// A simulated cluster keeps its whole history, so it is replaced after this many inputs.
const INPUTS_PER_CLUSTER: usize = 500;

thread_local! {
    /// Forming a cluster for each input would be too slow. A thread's last cluster is leaked, because its destructors use other
    /// thread-local values, which may be gone by then.
    static CLUSTER: Cell<ManuallyDrop<Option<Cluster>>> = const { Cell::new(ManuallyDrop::new(None)) };
}

pub(super) fn targets() -> Vec<Target> {
    vec![Target {
        name: "redis-commands",
        seeds: || lines(CORPUS),
        dictionary: &[b" ", b"-", b" \x80", b" \x81 ", b" \x82 "],
        check,
        fix_up: no_fix_up,
        mutate_structure: mutate_arguments,
        memory_max: |_| 0,
    }]
}

fn split(text: &[u8]) -> Vec<&[u8]> {
    text.split(|byte| *byte == b' ').collect()
}

/// Inserts, replaces or removes whole arguments. New ones come from the other input.
fn mutate_arguments(input: &mut Vec<u8>, other: &[u8], rng: &mut SimRng) {
    let mut words = split(input);
    let start = rng.between(1, words.len() as u64) as usize;
    let end = words.len().min(start + rng.below(3) as usize);

    let donor = split(other);
    let skipped = rng.below(donor.len() as u64) as usize;
    words.splice(start..end, donor.into_iter().skip(skipped).take(rng.below(4) as usize));
    *input = words.join(&b' ');
}

/// Splits an input at its spaces. A word with an unprintable byte stands for the edge case that this byte selects, since most byte
/// mutations would otherwise make a number invalid instead of extreme.
fn decode_words(input: &[u8]) -> Vec<Bytes> {
    let edge_cases = split(EDGE_CASES);
    let decode = |word: &[u8]| match word.iter().find(|byte| !byte.is_ascii_graphic()) {
        Some(byte) => Bytes::from_static(edge_cases[usize::from(*byte) % edge_cases.len()]),
        None => Bytes::copy_from_slice(word),
    };
    split(input).into_iter().map(decode).collect()
}

fn check(input: &[u8], _: &mut Probe) -> Result<Outcome, String> {
    // Other commands might block, or need a part of the server that the simulator lacks.
    let words = decode_words(input);
    let mut names = CORPUS.lines().filter_map(|line| line.split(' ').next());
    let Some(name) = names.find(|name| words[0] == name.as_bytes()) else { return Ok(Outcome::Rejected(0)) };
    let count = words.len();

    // A panic or violation drops the cluster, so that it cannot fail later inputs.
    let reusable = ManuallyDrop::into_inner(CLUSTER.take()).filter(|cluster| cluster.inputs < INPUTS_PER_CLUSTER);
    let mut cluster = reusable.unwrap_or_else(Cluster::start);
    let reply = cluster.run(words)?;
    CLUSTER.set(ManuallyDrop::new(Some(cluster)));

    Ok(match reply {
        Response::Error(error) => Outcome::Rejected(outcome_class(&format!("{name} {error}"), &[])),
        _ => Outcome::Accepted(outcome_class(name, &[count])),
    })
}

/// A cluster without faults, and the peer that gets all commands.
struct Cluster {
    world: World,
    node: usize,
    inputs: usize,
    /// True while the database has exactly the keys of [`SETUP`].
    is_pristine: bool,
}

impl Cluster {
    fn start() -> Cluster {
        let (world, [node, ..]) = start_owners(0, false);
        Cluster { world, node, inputs: 0, is_pristine: false }
    }

    /// Runs a command on a new connection, with the keys of [`SETUP`].
    fn run(&mut self, words: Vec<Bytes>) -> Result<Response, String> {
        let needs_setup = !self.is_pristine;
        let client = self.world.serial_client(self.node, async move |mut connection, _| {
            if needs_setup {
                assert_eq!(connection.send("FLUSHDB".to_string()).await, OK);
                let replies = connection.send(Request::Block(SETUP.map(String::from).into())).await;
                assert!(matches!(&replies, Response::Array(all) if !all.iter().any(is_error)), "the setup has failed: {replies:?}");
            }
            connection.send_bytes(words).await
        });
        let reply = self.world.run_task(self.node, client);
        if let Some(violation) = self.world.violations.first() {
            return Err(violation.to_string());
        }

        let reply = reply.ok_or("the peer has stopped")?;
        self.inputs += 1;
        self.is_pristine = is_error(&reply);
        Ok(reply)
    }
}

fn is_error(reply: &Response) -> bool {
    matches!(reply, Response::Error(_))
}
