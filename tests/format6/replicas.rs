//! Pins ring states whose N differs from that of the formation, which is 3.

use crate::harness::fixture::{Driver, Fixture, ME, entry, formed, key, log_options, members};
use henge::message::MemberId;
use henge::unstable::membership::paxos::Ballot;
use henge::unstable::membership::{Agent, Command, Control, Phase, RingConfig, RingState, Snapshot, Topology};
use henge::unstable::ring::PartitionId;
use henge::unstable::server::file_disk::FileDisk;
use henge::unstable::storage::{StoreBounds, check, replace};
use henge::unstable::vclock::{Actor, Generation, pack};

const CHANGED: Fixture = Fixture { format: 6, name: "replicas-changed", write: write_changed, assert: assert_changed };
const CHANGING: Fixture = Fixture { format: 6, name: "replicas-changing", write: write_changing, assert: assert_changing };
const BALLOT: Ballot = Ballot { round: 7, actor: Actor(22) };
const PARTITION: PartitionId = PartitionId(0);

fn phases(from: &RingConfig, replicas: u8) -> impl Iterator<Item = RingConfig> {
    std::iter::successors(from.after(&Command::Replicate(members(5), replicas)).ok(), RingConfig::advanced)
}

/// A store with one key and N = 5 in its checkpoint.
fn checkpointed(disk: FileDisk) -> Driver {
    let config = phases(&RingConfig::initial(&formed()), 5).last().unwrap();
    replace(&disk, &log_options(1), (ME, Generation(1)), &Snapshot { formed: formed(), config }).unwrap();
    let mut driver = Driver::open(disk, 2);
    driver.store.set_bounds(StoreBounds { checkpoint_bytes_min: 1, ..StoreBounds::default() });
    driver.store.apply(PARTITION, &key(0), &pack(&entry(0)), None).unwrap();
    driver.idle_for_a_minute();
    driver
}

fn write_changed(disk: FileDisk) {
    checkpointed(disk).write_log();
}

fn write_changing(disk: FileDisk) {
    let mut driver = checkpointed(disk);
    let config = phases(driver.store.ring_state().unwrap().config(), 2).find(|next| next.phase() == Some(Phase::Copy)).unwrap();
    let actor = driver.store.actor();
    let mut agent = Agent::new(ME, actor, RingState::new(config.clone(), Some(actor)));
    agent.on_message(MemberId(2), Control::Accept(config.epoch, BALLOT, config.advanced().unwrap()));
    driver.store.set_ring_state(agent.state());
    driver.write_log();
}

/// Checks the directory, its key, and the number of owners in both layouts.
fn open(disk: FileDisk, owners: (usize, usize)) -> Agent {
    let report = check(&disk).unwrap();
    assert!(report.findings.is_empty() && report.holds.as_ref().is_some_and(|holds| holds.has_images), "{report:?}");
    let mut driver = Driver::open(disk, 3);
    assert_eq!(driver.store.membership(), [formed()]);
    assert_eq!(driver.with_reads(|store| store.read(PARTITION, &key(0))).0.live(), entry(0).live());
    let agent = Agent::new(ME, driver.store.actor(), driver.store.ring_state().unwrap().clone());
    let topology = Topology::new(&formed(), agent.config().clone(), None).unwrap();
    assert!(topology.routes().iter().all(|route| (route.old().len(), route.target().len()) == owners), "{topology:?}");
    agent
}

fn assert_changed(disk: FileDisk) {
    let agent = open(disk, (5, 5));
    assert_eq!((agent.config().epoch, agent.config().protocol, agent.config().phase()), (8, 5, None));
}

fn assert_changing(disk: FileDisk) {
    let agent = open(disk, (5, 2));
    let (config, votes) = (agent.config(), agent.status_of(ME).unwrap().votes);
    assert_eq!((config.epoch, config.phase()), (12, Some(Phase::Copy)));
    assert_eq!((votes.promised(), votes.value()), (Some(BALLOT), config.advanced().as_ref()));
}

#[tokio::test]
async fn the_fixtures_open_with_their_replication_factors() {
    CHANGED.verify().await;
    CHANGING.verify().await;
}

#[tokio::test]
#[ignore = "overwrites the fixtures"]
async fn generate_fixtures() {
    CHANGED.generate().await;
    CHANGING.generate().await;
}
