//! The rules by which an offline backup takes the end of a journal from the registers.

use crate::backup::Copies;
use crate::consensus::{Batch, Delta, Heads, Register};
use crate::membership::paxos::Ballot;
use crate::membership::{RECOVERY_EPOCHS, RingConfig, RingState};
use crate::message::DatabaseId;
use crate::message::journal_key::JournalKey;
use crate::ring::{MemberId, PartitionId, partition_of};
use crate::serial::{self, Effect, Head, Record};
use crate::storage::{Harness, StoppedStore};
use crate::vclock::version::{Life, Version};
use crate::vclock::{Actor, Dot, DotSet, Entry, ExpiresAt, Generation, Kind, Path, Timestamp, pack, unpack};
use bytes::Bytes;

fn partition() -> PartitionId {
    partition_of(&JournalKey::Head.of(DatabaseId::default()), 4)
}

fn delta(key: JournalKey, counter: u64, value: Bytes) -> Delta {
    let version = Version {
        dot: Dot { actor: Actor(9), counter: Generation(2).base() | counter },
        path: Path::ROOT,
        kind: Kind::Bytes,
        value,
        time: Timestamp(counter),
        expires_at: ExpiresAt::from_stored(0),
        life: Life::OWN,
        whole: Default::default(),
    };
    Delta { key: key.of(DatabaseId::default()), entry: pack(&Entry::new(vec![version], DotSet::new())) }
}

/// An entry that sets the dataset's time to its position.
fn entry(position: u64) -> Delta {
    let record = Record { time_ms: position, effects: vec![Effect::Flush] };
    delta(JournalKey::Entry(position), 2 * position, record.fragments(1_000).into_only().unwrap())
}

fn head(position: u64) -> Delta {
    delta(JournalKey::Head, 2 * position + 1, serial::encode(&Head { position, ..Head::default() }))
}

/// A store with the first entry under its key, and a batch that moves the head to `position`. The seed determines its member.
fn store(seed: u64, round: u64, position: u64, deltas: Vec<Delta>) -> Harness {
    let mut harness = Harness::new(seed);
    for delta in [entry(1), head(1)] {
        harness.with_reads(|store| store.apply(partition(), &delta.key, &delta.entry, None)).unwrap();
    }

    let mut register = Register::BLANK;
    let batch = Batch { deltas, heads: Heads(vec![head(position)]), ..Batch::default() };
    register.accept(Ballot { round, actor: Actor(9) }, batch).unwrap();
    harness.store.set_register(partition(), register);
    harness
}

fn with_second_entry() -> Harness {
    store(1, 5, 2, vec![entry(2), head(2)])
}

/// The last position that a backup has, and whether the backup is whole.
fn read<const N: usize>(stores: [Harness; N]) -> (u64, bool) {
    let stopped = stores.map(|mut harness| {
        harness.run_until_idle();
        (String::new(), StoppedStore::open(harness.disk).unwrap())
    });
    let (dataset, is_whole) = Copies::new(Vec::from(stopped)).unwrap().read_serial(DatabaseId::default()).unwrap();
    (dataset.time_ms, is_whole)
}

#[test]
fn a_batch_whose_dots_any_copy_has_sealed_is_left_out() {
    assert_eq!(read([with_second_entry()]), (2, true));

    let mut sealed = store(1, 1, 1, Vec::new());
    let dots: DotSet = [entry(2), head(3)].iter().map(|delta| unpack(&delta.entry).unwrap().live()[0].dot).collect();
    sealed.store.merge_clock(partition(), &dots);
    assert_eq!(read([store(1, 5, 3, vec![entry(2), head(3)]), sealed]), (1, true));
}

#[test]
fn a_forced_recovery_outranks_a_higher_ballot() {
    for (epoch, position) in [(1, 1), (RECOVERY_EPOCHS, 2)] {
        let mut survivor = with_second_entry();
        survivor.set_epoch(epoch);
        assert_eq!(read([survivor, store(1, 100, 1, Vec::new())]), (position, true));
    }
}

#[test]
fn a_former_holder_is_ignored_even_if_it_has_missed_the_change() {
    let mut former = store(2, 100, 1, Vec::new());
    let mut config = RingConfig { epoch: 1, ..RingConfig::initial(&former.store.membership()[0]) };
    config.members.iter_mut().find(|founder| founder.member == former.store.member()).unwrap().member = MemberId(79);
    config.members.sort_by_key(|founder| founder.member);
    former.store.set_ring_state(&RingState::new(config, None));
    assert_eq!(read([with_second_entry(), former]), (2, true));

    let mut holder = with_second_entry();
    holder.set_epoch(1);
    assert_eq!(read([holder, store(2, 100, 1, Vec::new())]), (2, true));
}

#[test]
fn a_head_beyond_the_entries_is_a_loss_unless_it_may_be_an_unacknowledged_reset() {
    assert_eq!(read([store(1, 5, 2, Vec::new())]), (1, false));
    assert_eq!(read([store(1, 5, 3, vec![entry(3), head(3)])]), (1, false));
    assert_eq!(read([store(1, 5, 2, vec![head(2)])]), (1, true));
}
