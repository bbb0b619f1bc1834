//! Pins storage format 2. tests/fixtures/format-2/README.md describes the fixture.

use crate::harness::fixture::{Driver, Fixture, ME, WALL_MS, entry, formed, key, log_options, members};
use henge::message::MemberId;
use henge::unstable::membership::paxos::Ballot;
use henge::unstable::membership::{Agent, Command, Control, Phase, RingConfig, RingState, Snapshot};
use henge::unstable::ring::PartitionId;
use henge::unstable::server::file_disk::FileDisk;
use henge::unstable::storage::{StoreBounds, check, replace};
use henge::unstable::vclock::{Actor, Generation, pack};

const FIXTURE: Fixture = Fixture { format: 2, name: "peer", write: write_directory, assert: assert_directory };
const EVICTED: MemberId = MemberId(3);
const JOINER: MemberId = MemberId(4);
const BALLOT: Ballot = Ballot { round: 7, actor: Actor(22) };
const KEYS: u64 = 40;
const KEPT: PartitionId = PartitionId(0);
const HINTED: PartitionId = PartitionId(3);

fn write_directory(disk: FileDisk) {
    let config = RingConfig::initial(&formed()).after(&Command::Reshape(members(5))).unwrap();
    replace(&disk, &log_options(1), (ME, Generation(1)), &Snapshot { formed: formed(), config: config.clone() }).unwrap();
    let mut driver = Driver::open(disk, 2);
    driver.store.set_bounds(StoreBounds { compaction_bytes_min: 64 << 10, ..StoreBounds::default() });
    for number in 0..KEYS {
        for partition in (0..3).map(PartitionId) {
            driver.store.apply(partition, &key(number), &pack(&entry(number)), None).unwrap();
        }
    }
    driver.store.record_exchange(KEPT, None, &[]);
    driver.store.store_hint(HINTED, &key(0), &pack(&entry(0)), &[EVICTED], WALL_MS).unwrap();
    driver.store.reset_partition(PartitionId(2));
    driver.idle_for_a_minute();

    let config = config.advanced().unwrap().after(&Command::Remove([EVICTED].into())).unwrap();
    let actor = driver.store.actor();
    let mut agent = Agent::new(ME, actor, RingState::new(config.clone(), Some(actor)));
    agent.on_message(MemberId(2), Control::Accept(config.epoch, BALLOT, config.advanced().unwrap()));
    driver.store.set_ring_state(agent.state());
    driver.store.reset_partition(PartitionId(1));
    driver.with_reads(|store| store.readdress_hint(HINTED, &key(0), EVICTED, &[JOINER]));
    driver.write_log();
}

fn assert_directory(disk: FileDisk) {
    let report = check(&disk).unwrap();
    assert_eq!(report.findings, []);
    assert!(report.segments.iter().any(|segment| segment.file.starts_with("cold/")));
    let holds = report.holds.unwrap();
    assert_eq!((holds.members, holds.keys, holds.hints, holds.has_images), (4, KEYS, 1, true));

    let mut driver = Driver::open(disk, 3);
    assert_eq!(driver.store.membership(), [formed()]);
    let agent = Agent::new(ME, driver.store.actor(), driver.store.ring_state().unwrap().clone());
    let (config, status) = (agent.config(), agent.status_of(ME).unwrap());
    assert_eq!((config.epoch, config.protocol, config.phase()), (3, 2, Some(Phase::Prepare)));
    assert_eq!((&config.members, config.target(), &config.evicted), (&members(3), &members(5)[..], &[EVICTED].into()));
    assert_eq!((status.can_vote, status.votes.promised(), status.votes.value()), (true, Some(BALLOT), config.advanced().as_ref()));

    for partition in (0..4).map(PartitionId) {
        assert_eq!([driver.store.has_replica(partition), driver.store.is_complete(partition)], [partition == KEPT; 2]);
    }
    for number in 0..KEYS {
        assert_eq!(driver.with_reads(|store| store.read(KEPT, &key(number))).0.live(), entry(number).live());
    }
    assert_eq!(driver.store.targets_of_hint(HINTED, &key(0)), [JOINER]);
    assert_eq!(driver.with_reads(|store| store.read_hint(HINTED, &key(0))).unwrap().0.live(), entry(0).live());
}

#[tokio::test]
async fn the_fixture_opens_with_all_its_data_and_votes() {
    FIXTURE.verify().await;
}

#[tokio::test]
#[ignore = "overwrites the fixture"]
async fn generate_fixture() {
    FIXTURE.generate().await;
}
