//! The ring state on every recovery path, and the store operations of a ring change. The property tests of checkpoints and
//! compaction also replace the ring state.

use crate::membership::paxos::Ballot;
use crate::membership::{Agent, Command, Control, RingConfig, RingState, Snapshot};
use crate::message::Lsn;
use crate::ring::{MemberId, MemberInfo, PartitionId};
use crate::storage::checkpoint::{Part, checkpoint_path};
use crate::storage::testing::harness::{Harness, OTHER, THIRD, WALL_MS, manifest_of, open, options, with_checkpoint};
use crate::storage::testing::memory_disk::MemoryDisk;
use crate::storage::{
    CompletenessProgress, OpenError, OpenOptions, PullSources, Store, StoreBounds, StoreOpenError, check, replace, store_refusal,
};
use crate::vclock::Generation;

const PARTITION: PartitionId = PartitionId(2);
const JOINER: MemberId = MemberId(79);
/// Harness steps that write a value, and a hint for `OTHER`, to `PARTITION`.
const PUT: (u8, u8, u16) = (3, 2, 2);
const HINT: (u8, u8, u16) = (8, 2, 2);

fn joining(member: MemberId) -> Snapshot {
    let formed = Harness::new(1).store.membership()[0].clone();
    let initial = RingConfig::initial(&formed);
    let mut target = initial.members.clone();
    target.push(MemberInfo { member, name: "joiner".into(), address: "joiner:1".into(), zone: String::new(), weight: 1 });
    Snapshot { formed, config: initial.after(&Command::Reshape(target)).unwrap() }
}

#[test]
fn the_spare_of_a_checkpoint_has_the_ring_state() {
    let mut harness = with_checkpoint();
    let state = harness.set_epoch(1);
    harness.checkpoint();
    let path = checkpoint_path(manifest_of(&harness.disk).entries[&Part::Global].number);
    harness.disk.flip(&path, 100);
    assert!(harness.restart().has_images);
    assert_eq!(harness.store.ring_state(), Some(&state));
}

#[test]
fn a_checkpoint_keeps_a_vote_for_another_n() {
    let mut harness = with_checkpoint();
    let (state, actor) = (harness.set_epoch(1), harness.store.actor());
    let proposed = state.config().after(&Command::Replicate(state.config().members.clone(), 7)).unwrap();
    let mut agent = Agent::new(harness.store.member(), actor, state);
    agent.on_message(OTHER, Control::Accept(1, Ballot { round: 1, actor }, proposed));
    harness.store.set_ring_state(agent.state());
    harness.checkpoint();
    harness.restart();
    assert_eq!(harness.store.ring_state(), Some(agent.state()));
}

#[test]
fn a_corrupt_ring_state_is_rewritten_from_memory() {
    let mut harness = Harness::new(1);
    harness.set_epoch(1);
    let state = harness.set_epoch(2);
    harness.run_until_idle();
    harness.corrupt_in_log(&state.encode());
    harness.scrub(2);
    assert!(harness.store.log_repaired_ranges());
    harness.write();
    assert!(!harness.restart().has_images);
    assert_eq!(harness.store.ring_state(), Some(&state));
}

#[test]
fn an_invalid_configuration_or_vote_prevents_startup() {
    for (is_vote, is_checkpointed) in [(false, false), (false, true), (true, false)] {
        let mut harness = Harness::new(1);
        let (valid, actor) = (harness.set_epoch(1), harness.store.actor());
        let mut config = RingConfig { epoch: 2, ..valid.config().clone() };
        config.members.clear();
        let state = if is_vote {
            let mut agent = Agent::new(harness.store.member(), actor, valid);
            agent.on_message(OTHER, Control::Accept(1, Ballot { round: 1, actor }, config));
            agent.state().clone()
        } else {
            RingState::new(config, Some(actor))
        };
        harness.store.set_ring_state(&state);
        harness.write();
        if is_checkpointed {
            harness.checkpoint();
        }
        let error = Store::open(&harness.disk, &options(2)).map(drop).unwrap_err();
        assert!(matches!(&error, StoreOpenError::Invalid(reason) if reason.contains("ring state is invalid")), "{error}");
        let findings = check(&harness.disk).unwrap().findings;
        assert!(matches!(&findings[..], [finding] if finding.prevents_start), "{findings:?}");
    }
}

#[test]
fn quarantine_keeps_the_newest_readable_ring_state() {
    for (corrupt, expected) in [(&[0][..], 2), (&[2], 1), (&[1, 2], 1)] {
        let mut harness = Harness::new(1);
        let mut states = vec![harness.set_epoch(1), harness.set_epoch(2)];
        harness.checkpoint();
        states.push(harness.set_epoch(3));
        harness.run_until_idle();
        corrupt.iter().for_each(|at| harness.corrupt_in_log(&states[*at].encode()));
        store_refusal(&harness.disk, "stale").unwrap();
        harness.quarantine();
        assert_eq!(harness.store.ring_state(), Some(&states[expected]), "{corrupt:?}");
    }
}

#[test]
fn quarantine_records_lost_votes_and_revives_no_dropped_data() {
    let mut harness = Harness::new(1);
    let state = harness.set_epoch(0);
    harness.step(PUT);
    harness.step(HINT);
    harness.store.reset_partition(PARTITION);
    harness.run_until_idle();
    harness.corrupt_in_log(&state.encode());
    harness.quarantine();
    assert_eq!(harness.store.ring_state(), Some(&RingState::new(state.config().clone(), None)));
    assert!(!harness.store.has_replica(PARTITION) && !harness.store.has_hints_in(PARTITION));
}

#[test]
fn only_participants_are_replaced_and_they_have_no_votes() {
    let (mut snapshot, options, disk) = (joining(JOINER), OpenOptions::new(WALL_MS, 5), MemoryDisk::default());
    snapshot.config.evicted.insert(THIRD);
    let mut unsorted = snapshot.clone();
    unsorted.config.members.reverse();
    for (member, snapshot) in [(THIRD, &snapshot), (MemberId(1), &snapshot), (JOINER, &unsorted)] {
        assert!(matches!(replace(&disk, &options, (member, Generation(1)), snapshot), Err(OpenError::NoMember(..))));
        assert_eq!(disk.used(), 0);
    }
    replace(&disk, &options, (JOINER, Generation(1)), &snapshot).unwrap();
    assert_eq!(open(&disk, 6).0.ring_state(), Some(&RingState::new(snapshot.config, None)));
    disk.wipe();
    replace(
        &disk,
        &options,
        (OTHER, Generation(1)),
        &Snapshot { formed: snapshot.formed.clone(), config: RingConfig::initial(&snapshot.formed) },
    )
    .unwrap();
    assert_eq!(open(&disk, 7).0.ring_state(), Some(&RingState::new(RingConfig::initial(&snapshot.formed), None)));
}

#[test]
fn a_joiner_starts_incomplete_and_check_counts_only_its_replicas() {
    let (mut harness, _) = Harness::open(MemoryDisk::default(), 40);
    let Snapshot { formed, config } = joining(harness.store.member());
    let state = RingState::new(config, Some(harness.store.actor()));
    harness.store.join_cluster(&formed, &state);
    harness.run_until_idle();
    for store in [&harness.store, &open(&harness.disk, 41).0] {
        assert_eq!((store.ring_state(), store.is_complete(PARTITION)), (Some(&state), false));
    }
    let holds = check(&harness.disk).unwrap().holds.unwrap();
    assert_eq!((holds.members, holds.incomplete), (4, 0));
}

#[test]
fn a_store_that_crashes_just_after_joining_is_still_scrubbed() {
    let (mut harness, _) = Harness::open(MemoryDisk::default(), 40);
    let Snapshot { formed, config } = joining(harness.store.member());
    harness.store.join_cluster(&formed, &RingState::new(config, Some(harness.store.actor())));
    harness.write();

    let (mut harness, _) = Harness::open(harness.disk, 41);
    assert!(harness.store.ring_state().is_some());
    harness.store.verify();
    for _ in 0..100 {
        harness.sleep(10);
        harness.run_until_idle();
    }
    assert!(!harness.store.is_verifying());
}

#[test]
fn an_unloaded_partition_is_marked_incomplete_and_only_current_sources_restore_it() {
    let mut harness = Harness::new(1);
    harness.step(HINT);
    assert!(!harness.store.has_replica(PARTITION));
    harness.step(PUT);
    harness.unload();
    harness.idle();
    assert!(!harness.store.is_loaded(PARTITION));
    harness.store.mark_incomplete(PARTITION);
    harness.checkpoint();
    harness.restart();
    assert!(harness.store.partition_usage(PARTITION).keys == 1 && harness.store.has_hints_in(PARTITION));
    let mut pull = |partner, sources: &[MemberId]| {
        harness.store.record_pull(PARTITION, Some((partner, true)), PullSources { owners: 3, current: sources, former: &[] }).1
    };
    assert_eq!(pull(OTHER, &[OTHER, THIRD, JOINER]), CompletenessProgress::Pending);
    assert_eq!(pull(THIRD, &[THIRD, JOINER]), CompletenessProgress::Pending);
    assert_eq!(pull(JOINER, &[THIRD, JOINER]), CompletenessProgress::Restored);
}

#[test]
fn hints_are_readdressed_durably_even_when_hint_storage_is_full() {
    let mut harness = Harness::new(1);
    harness.step(HINT);
    let key = harness.store.next_hint_for(OTHER, Lsn(0)).unwrap().key;
    for (old, new, expected) in [
        (THIRD, vec![JOINER], vec![OTHER]),
        (OTHER, vec![OTHER], vec![OTHER]),
        (OTHER, vec![JOINER, THIRD, JOINER], vec![THIRD, JOINER]),
        (THIRD, vec![JOINER], vec![JOINER]),
        (JOINER, vec![], vec![]),
    ] {
        harness.store.set_bounds(StoreBounds { hint_bytes_max: 1, ..StoreBounds::default() });
        harness.with_reads(|store| store.readdress_hint(PARTITION, &key, old, &new)).unwrap();
        harness.write();
        harness.restart();
        assert_eq!(harness.store.targets_of_hint(PARTITION, &key), expected);
    }
    assert!(!harness.store.has_hints_in(PARTITION));
}

#[test]
fn resources_run_out_where_writes_are_refused() {
    let mut store = Harness::new(1).store;
    assert_eq!(store.resources().disk_free, None);
    store.set_bounds(StoreBounds { memory_bytes: 1 << 20, ..StoreBounds::default() });
    store.account_memory(0);
    store.on_space_measured(1 << 20);
    let resources = store.resources();
    for excess in [0, 1] {
        store.account_memory((resources.memory_free + excess) as usize);
        store.on_space_measured((1 << 20) - resources.disk_free.unwrap() - excess);
        assert_eq!([store.is_short_of_memory(), store.is_full()], [excess > 0; 2]);
    }
}
