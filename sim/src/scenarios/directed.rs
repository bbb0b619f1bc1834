//! Directed runs for races that are too narrow for random seeds. Each passes on correct code and fails an oracle under its mutant.
//!
//! They use the normal simulator, with scripted crashes and an interceptor that drops or holds messages. A disk is lost only after
//! the previous loss has been repaired, so no data loss is acceptable.

use super::{
    clocks, distant_locks, extensions, isolation, objects, ordering, prior_reads, redis, replica_repair, replication_factor,
    rewrites, ring_changes, s3, sites, transactions,
};
use crate::history::crdt::PLAIN;
use crate::history::{KeyId, key_name};
use crate::node::Down;
use crate::oracle::Violation;
use crate::plan::{ClientPlan, Plan};
use crate::workload::crdt::{increment, read_crdt};
use crate::workload::{Operation, Workload, remove};
use crate::world::{Action, World};
use henge::broken::Rule;
use henge::message::{ExchangeMessage, Message, Quorum};
use henge::ring::PartitionId;
use henge::vclock::{Dot, Entry, unpack};

/// A scripted run.
pub struct Directed {
    /// A description of the scenario.
    pub name: &'static str,
    /// The entry point. Takes the seed and whether to print the trace.
    pub run: fn(u64, bool) -> Vec<Violation>,
    /// The mutants that it must detect.
    pub detects: &'static [Rule],
}

/// All directed runs.
pub const DIRECTED: &[Directed] = &[
    Directed {
        name: "a stale owner has one field",
        run: prior_reads::count_at_an_owner_of_one_field,
        detects: &[Rule::SummaryConfirmsWhole],
    },
    Directed {
        name: "only a hint's delta holds a field",
        run: prior_reads::field_only_in_a_hint_delta,
        detects: &[Rule::HintDeltasIgnored],
    },
    Directed {
        name: "a replacement meets a newer field",
        run: prior_reads::replacement_meets_a_newer_field,
        detects: &[Rule::ReplacementDropsUnseen],
    },
    Directed { name: "a stale owner counts fields", run: prior_reads::count_at_a_stale_owner, detects: &[Rule::CountUnconfirmed] },
    Directed { name: "a write needs a costly hint", run: prior_reads::costly_hint_is_needed, detects: &[Rule::NeededHintSkipped] },
    Directed { name: "a peer is frozen", run: isolation::frozen, detects: &[Rule::ImpairedOwnerChosen, Rule::ScanAsksStuckOwner] },
    Directed { name: "a peer is cut off from all", run: isolation::cut_off_from_all, detects: &[Rule::ImpairedOwnerChosen] },
    Directed {
        name: "a peer is cut off from all but one",
        run: isolation::cut_off_from_all_but_one,
        detects: &[Rule::ImpairedOwnerChosen],
    },
    Directed { name: "a peer receives nothing", run: isolation::receives_nothing, detects: &[Rule::ImpairedOwnerChosen] },
    Directed {
        name: "a disk stalls",
        run: isolation::stalled_disk,
        detects: &[Rule::ImpairedOwnerChosen, Rule::ChunkWaitsForStuckOwner],
    },
    Directed { name: "the links of a peer are congested", run: isolation::congested_links, detects: &[Rule::LateMemberTrusted] },
    Directed { name: "every write of a disk is slow", run: isolation::slow_disk, detects: &[Rule::SlowDiskForgotten] },
    Directed { name: "a peer has no memory", run: isolation::no_memory, detects: &[Rule::FullOwnerFailsWrite] },
    Directed {
        name: "increments race at all owners",
        run: ordering::increments_race,
        detects: &[Rule::UpdateUnlocked, Rule::LockAtNearestOwner, Rule::CombinedRepliesEqual],
    },
    Directed {
        name: "a write interrupts an increment",
        run: ordering::write_during_increment,
        detects: &[Rule::SetUnlocked, Rule::TransactionUnlocked, Rule::LockSharedWithPlain],
    },
    Directed { name: "64 clients run blocks on one key", run: ordering::hot_key, detects: &[Rule::BlockUnlocked] },
    Directed {
        name: "a first owner with a fast clock leaves",
        run: ordering::fast_first_owner_leaves,
        detects: &[Rule::LockServerClockStale],
    },
    Directed {
        name: "a stale owner has a slow clock",
        run: ordering::stale_owner_with_slow_clock,
        detects: &[Rule::LockWithoutClock, Rule::LockDigestUnread],
    },
    Directed {
        name: "a peer reads from a stale owner",
        run: ordering::reads_beside_a_stale_owner,
        detects: &[Rule::ValueHashesUnread, Rule::OwnValueHashUnread],
    },
    Directed {
        name: "a script is stopped",
        run: ordering::scripts_race,
        detects: &[Rule::AbortedScriptWrites, Rule::ScriptGuardsTypes],
    },
    Directed { name: "a stale delegate has a slow clock", run: ordering::slow_delegate, detects: &[Rule::DelegationWithoutClock] },
    Directed { name: "a delegate has a fast clock", run: ordering::fast_delegate, detects: &[Rule::DelegateKeepsClock] },
    Directed {
        name: "a distant transaction finds its lock taken",
        run: distant_locks::transaction_during_increment,
        detects: &[Rule::EarlyTransactionUnlocked],
    },
    Directed {
        name: "a distant SET finds its lock taken",
        run: distant_locks::set_during_increment,
        detects: &[Rule::OfferUnlocked],
    },
    Directed {
        name: "a stale owner makes an offer",
        run: distant_locks::offer_from_a_stale_owner,
        detects: &[Rule::OfferDigestUnread],
    },
    Directed { name: "a write overtakes an offer", run: distant_locks::write_overtakes_an_offer, detects: &[Rule::OfferOutdated] },
    Directed { name: "offers arrive late", run: distant_locks::offers_arrive_late, detects: &[Rule::OfferForgotten] },
    Directed {
        name: "a handover waits in a long queue",
        run: distant_locks::handover_in_a_long_queue,
        detects: &[Rule::HandoverTimesOut],
    },
    Directed {
        name: "a handover outlasts its sender",
        run: distant_locks::handover_outlasts_its_sender,
        detects: &[Rule::LateHandoverRuns],
    },
    Directed { name: "blocks run at a stale owner", run: ordering::blocks_at_a_stale_owner, detects: &[Rule::UnconfirmedSnapshot] },
    Directed {
        name: "a block races on each of its keys",
        run: ordering::block_races_on_each_key,
        detects: &[Rule::LockFirstKeyOnly],
    },
    Directed {
        name: "a stale owner is cut off",
        run: ordering::linearizable_key_at_a_stale_owner,
        detects: &[Rule::LinearizableReadPlain],
    },
    Directed {
        name: "two owners each serve their own locks",
        run: ordering::linearizable_key_with_two_servers,
        detects: &[Rule::LinearizableWritePlain],
    },
    Directed { name: "the first owner is frozen", run: ordering::first_owner_is_frozen, detects: &[Rule::LockWaitsForSilent] },
    Directed { name: "the first owner is cut off", run: ordering::first_owner_is_cut_off, detects: &[Rule::LockWaitsForSilent] },
    Directed { name: "the holder of a lock is frozen", run: ordering::holder_is_frozen, detects: &[Rule::LockWaitsForSilent] },
    Directed {
        name: "increments race at peers in different phases",
        run: ordering::peers_are_a_phase_apart,
        detects: &[Rule::LockOneLayout],
    },
    Directed {
        name: "an increment outlasts a ring change",
        run: ordering::holder_outlasts_ring_change,
        detects: &[Rule::LockOutlivesEpoch],
    },
    Directed {
        name: "commands stay in their site",
        run: sites::commands_stay_in_their_site,
        detects: &[Rule::DistanceIgnored, Rule::ScanIgnoresDistance, Rule::MinorityWriteLocked],
    },
    Directed {
        name: "an owner notices a cut first",
        run: sites::owner_notices_the_cut_first,
        detects: &[Rule::MinorityAvoidsCutOffOwner],
    },
    Directed {
        name: "only one site has a string",
        run: sites::increment_of_a_local_string,
        detects: &[Rule::IncrementMissesLocalString],
    },
    Directed {
        name: "a cut-off site has an old TTL",
        run: sites::counter_outlives_its_old_ttl,
        detects: &[Rule::StaleCounterReclaimed],
    },
    Directed { name: "a long cut heals", run: sites::long_cut_heals, detects: &[Rule::DeathOutweighsHeartbeats] },
    Directed {
        name: "an offer is deleted",
        run: distant_locks::offer_is_deleted_before_its_grant,
        detects: &[Rule::OfferWrittenTwice],
    },
    Directed {
        name: "a cut-off site adds to keys with a TTL",
        run: extensions::cut_outlasts_the_old_expiry,
        detects: &[Rule::InheritedExpiryUnmarked, Rule::InheritedExpiryReclaimed],
    },
    Directed {
        name: "an expired key is created again",
        run: extensions::expired_key_is_created_again,
        detects: &[Rule::NewKeyExtendsOld],
    },
    Directed { name: "a large set is extended", run: extensions::large_set_is_extended, detects: &[Rule::PartLacksExtension] },
    Directed {
        name: "a session slides beyond its first TTL",
        run: extensions::session_slides,
        detects: &[Rule::ExtensionRestarts],
    },
    Directed {
        name: "all sites extend one TTL",
        run: extensions::all_sites_extend_one_expiry,
        detects: &[Rule::ExpiryMultipliesCopies],
    },
    Directed { name: "a window ends during an INCR", run: clocks::limiter::<0>, detects: &[Rule::IncrementIgnoresRead] },
    Directed { name: "timestamps are a window ahead", run: clocks::limiter::<5_000>, detects: &[Rule::TtlMissesAmounts] },
    Directed { name: "a slower clock sees the last window", run: clocks::limiter::<20>, detects: &[Rule::ExpiredCountKept] },
    Directed { name: "an owner is an hour ahead", run: clocks::owner_is_an_hour_ahead, detects: &[Rule::WrongClockCoordinates] },
    Directed { name: "a clock step is corrected", run: clocks::clock_step_is_corrected, detects: &[Rule::HybridClockStaysAhead] },
    Directed { name: "a proposer is a TTL ahead", run: clocks::proposer_is_a_ttl_ahead, detects: &[Rule::BlockTtlByLocalClock] },
    Directed { name: "scripts at two clocks store TIME", run: clocks::token_bucket, detects: &[Rule::ScriptTimeLocal] },
    Directed { name: "all clocks follow a step", run: clocks::all_clocks_follow_a_step, detects: &[Rule::HybridClockStandsStill] },
    Directed { name: "a proposer is frozen for long", run: s3::proposer_thaws_late, detects: &[Rule::LateForwardRuns] },
    Directed { name: "a proposer is frozen briefly", run: s3::proposer_thaws_at_once, detects: &[Rule::ForwardAbandonedEarly] },
    Directed { name: "a stale owner is cut off", run: redis::delete_at_a_cut_off_owner, detects: &[Rule::DeleteTrustsSloppyRead] },
    Directed {
        name: "a cut-off site has missed an expiry",
        run: sites::persist_at_a_cut_off_site,
        detects: &[Rule::MinorityChangesExpiry],
    },
    Directed { name: "SADD follows READONLY", run: sites::write_after_readonly, detects: &[Rule::LockedReadOfOne] },
    Directed { name: "a stale owner reads under WATCH", run: redis::watch_at_a_stale_owner, detects: &[Rule::WatchedReadSloppy] },
    Directed { name: "a new key is read and deleted", run: redis::key_is_read_and_deleted, detects: &[Rule::WatchMissesCreation] },
    Directed {
        name: "a new member is read and removed",
        run: redis::member_is_read_and_removed,
        detects: &[Rule::WatchMissesCreation],
    },
    Directed {
        name: "HSET and SADD beside a member with a TTL",
        run: redis::add_beside_short_lived_member,
        detects: &[Rule::KeptExpiryEarliest],
    },
    Directed { name: "an owner has missed a PERSIST", run: redis::add_after_missed_persist, detects: &[Rule::KeptExpiryStale] },
    Directed { name: "only one member has a TTL", run: redis::persist_short_lived_member, detects: &[Rule::PersistSkipsMembers] },
    Directed { name: "an owner has missed a member", run: redis::remove_missed_member, detects: &[Rule::StaleSampleTrusted] },
    Directed { name: "an owner has missed an expiry", run: redis::persist_missed_expiry, detects: &[Rule::StaleSampleTrusted] },
    Directed { name: "owners differ on a field", run: prior_reads::field_differs_in_a_round, detects: &[Rule::PartWrittenBack] },
    Directed {
        name: "the first owner is cut off",
        run: prior_reads::requests_through_another_peer,
        detects: &[Rule::SloppyReadKept, Rule::CutOffOwnerWrites],
    },
    Directed { name: "a stale owner restarts", run: prior_reads::read_at_a_starting_owner, detects: &[Rule::SloppyAtStartup] },
    Directed { name: "one field has a TTL", run: prior_reads::field_beside_a_short_lived_one, detects: &[Rule::KeyExpiresEarly] },
    Directed { name: "a power cut undoes a cancel", run: ring_changes::cancel_is_undone, detects: &[Rule::CancelUnsynced] },
    Directed {
        name: "a change is cancelled during a write",
        run: ring_changes::cancel_during_write,
        detects: &[Rule::CancelKeepsJoint],
    },
    Directed { name: "a stale owner sets a TTL on its own", run: rewrites::expiry_at_stale_owner, detects: &[Rule::ExpireSloppy] },
    Directed {
        name: "a half-restored owner is read",
        run: replica_repair::read_during_restore,
        detects: &[Rule::IncompleteCounts, Rule::WholeAfterOne, Rule::CompleteSent],
    },
    Directed {
        name: "a clock outlives a corrupt record",
        run: replica_repair::clock_outlives_record,
        detects: &[Rule::HoleClock, Rule::HoleFill],
    },
    Directed {
        name: "only a hint holds two siblings",
        run: replica_repair::siblings_only_in_hint,
        detects: &[Rule::HintOverwritten, Rule::HintDropped],
    },
    Directed { name: "an owner misses a delete", run: replica_repair::missed_delete, detects: &[Rule::WalkOneWay] },
    Directed { name: "a stale owner deletes a key", run: replica_repair::delete_at_stale_owner, detects: &[Rule::BlindDelete] },
    Directed {
        name: "an owner patches a leaf that it missed",
        run: replica_repair::patch_at_stale_owner,
        detects: &[Rule::BlindPatch],
    },
    Directed {
        name: "each coordinator edits an array after missing the previous write",
        run: rewrites::array_edits_at_stale_owners,
        detects: &[Rule::StaleArrayEdit],
    },
    Directed {
        name: "a late duplicate of a deleted write arrives during an anti-entropy exchange",
        run: late_arrival,
        detects: &[Rule::LateTakeover],
    },
    Directed {
        name: "a delete reaches the owners before a write held only by fallback nodes",
        run: delete_before_write,
        detects: &[Rule::SkipContexts],
    },
    Directed {
        name: "a write from an ended generation arrives after its clock gap is sealed",
        run: write_from_ended_generation,
        detects: &[Rule::NoFence],
    },
    Directed {
        name: "an owner drops its copy of a partition, owns it again at once, and writes",
        run: regained_partition,
        detects: &[Rule::DropCounter],
    },
    Directed {
        name: "a peer loses its disk while another pulls from it",
        run: source_wiped_during_exchange,
        detects: &[Rule::StaleTakeover],
    },
    Directed {
        name: "a clock gap is sealed while only a fallback node holds a write of that generation",
        run: seal_with_pending_hint,
        detects: &[Rule::CloseEarly],
    },
    Directed {
        name: "the fallback node that holds the only copy of a write has not acknowledged the fence",
        run: seal_without_fence_ack,
        detects: &[Rule::PromiseMissing],
    },
    Directed {
        name: "an unreplicated counter compaction is absorbed by a replicated one",
        run: unreplicated_counter_compaction,
        detects: &[Rule::FoldsAlone],
    },
    Directed {
        name: "a write is retried after the only record of its first attempt is lost",
        run: retry_after_record_loss,
        detects: &[Rule::LossesForgotten],
    },
    Directed {
        name: "an owner stops while it coordinates a forwarded write",
        run: stop_during_forward,
        detects: &[Rule::DrainSkipped],
    },
    Directed {
        name: "a peer leaves while it coordinates a slow write",
        run: ring_changes::coordinator_leaves,
        detects: &[Rule::OldRequestsIgnored],
    },
    Directed {
        name: "N and the members change in turn",
        run: replication_factor::members_change_afterwards,
        detects: &[Rule::PlacementReused, Rule::ReplicasReset],
    },
    Directed {
        name: "a change of N is cancelled",
        run: replication_factor::cancelled_during_copy,
        detects: &[Rule::ReplicasUnswapped],
    },
    Directed {
        name: "a sole owner is lost after the switch",
        run: replication_factor::sole_owner_lost_after_switch,
        detects: &[Rule::ReplicasUnswapped],
    },
    Directed {
        name: "a member is removed while N changes",
        run: replication_factor::member_removed_during_copy,
        detects: &[Rule::ReplicasChangeIsRemoval],
    },
    Directed {
        name: "an owner loses its replica while N falls",
        run: replication_factor::owner_rebuilt_across_switch,
        detects: &[Rule::FormerOwnerCounts],
    },
    Directed {
        name: "all owners are replaced while pulls are blocked",
        run: ring_changes::slow_copy,
        detects: &[Rule::CopySkipped, Rule::GainedComplete],
    },
    Directed {
        name: "the only copy of a write is a hint for a leaver",
        run: ring_changes::hint_target_leaves,
        detects: &[Rule::HintAbandoned],
    },
    Directed {
        name: "a former owner is sent a hint before it has dropped its replica",
        run: ring_changes::hint_for_lagging_holder,
        detects: &[Rule::HolderTakesHints],
    },
    Directed {
        name: "the only copy of a write is a hint on a leaver",
        run: ring_changes::fallback_leaves,
        detects: &[Rule::LeaverKeepsHints],
    },
    Directed {
        name: "only a former owner holds a write of an ended generation",
        run: ring_changes::write_only_on_former_owner,
        detects: &[Rule::SealsDuringChange],
    },
    Directed {
        name: "a peer forwards an increment, becomes an owner and gets the retry",
        run: ring_changes::forwarder_becomes_owner,
        detects: &[Rule::ForwardUnrecorded],
    },
    Directed {
        name: "a write arrives after its coordinator was removed",
        run: ring_changes::write_from_evicted_member,
        detects: &[Rule::EvictedHeard],
    },
    Directed {
        name: "a preempted proposer's batch arrives late",
        run: transactions::late_accept,
        detects: &[Rule::StaleBatchAccepted],
    },
    Directed {
        name: "a late batch reaches an owner that lost its disk",
        run: transactions::late_accept_after_lost_disk,
        detects: &[Rule::RegisterUncopied],
    },
    Directed {
        name: "a rival commits a chosen increment",
        run: transactions::chosen_and_preempted,
        detects: &[Rule::PreemptedRerun],
    },
    Directed { name: "a proposer has missed a commit", run: transactions::stale_proposer, detects: &[Rule::RoundReadsLocally] },
    Directed {
        name: "a stale proposer reaches only an owner that lost its disk",
        run: transactions::stale_proposer_and_empty_owner,
        detects: &[Rule::RecoveringVotes],
    },
    Directed { name: "only the proposer applies a batch", run: transactions::commit_is_lost, detects: &[Rule::CommitOnOne] },
    Directed {
        name: "a rival finds half of a batch applied",
        run: transactions::half_committed,
        detects: &[Rule::BatchUnrecovered],
    },
    Directed {
        name: "a preempted proposer reads half of a batch",
        run: transactions::read_under_old_ballot,
        detects: &[Rule::ReadIgnoresBallot],
    },
    Directed { name: "a voter loses power", run: transactions::voter_loses_power, detects: &[Rule::VoteUnsynced] },
    Directed {
        name: "a proposer restarts before its commit",
        run: transactions::proposer_restarts,
        detects: &[Rule::SealsOverBatch],
    },
    Directed {
        name: "a transaction reads a W=1 write",
        run: transactions::minority_write_is_read,
        detects: &[Rule::ReadNotWrittenBack],
    },
    Directed { name: "two proposers disagree about an expiry", run: transactions::lease_under_skew, detects: &[Rule::ExpiredKept] },
    Directed {
        name: "a slow delete races with the next lock",
        run: transactions::slow_unlock,
        detects: &[Rule::DeleteBeforeProbe],
    },
    Directed {
        name: "a slow proposer loses its partition",
        run: transactions::proposer_loses_partition,
        detects: &[Rule::FormerProposerIgnored],
    },
    Directed {
        name: "a former owner competes with a busy successor",
        run: transactions::successor_is_busy,
        detects: &[Rule::FormerProposerStarved],
    },
    Directed {
        name: "a commit misses the future owners",
        run: transactions::commit_misses_new_owners,
        detects: &[Rule::RoundInOneLayout],
    },
    Directed { name: "the last chunk of an upload is lost", run: objects::last_chunk_is_lost, detects: &[Rule::PublishedEarly] },
    Directed { name: "an upload outlasts its lease", run: objects::upload_outlasts_lease, detects: &[Rule::PublishedAfterLease] },
    Directed { name: "a publication gets no response", run: objects::publication_is_unanswered, detects: &[Rule::AbortsPublished] },
    Directed { name: "slow streams outlive a peer", run: objects::streams_outlive_a_peer, detects: &[Rule::DownloadUnleased] },
    Directed {
        name: "a collector is stale",
        run: objects::collector_misses_publication,
        detects: &[Rule::RetiredUnconfirmed, Rule::AbsenceUnconfirmed],
    },
    Directed { name: "an upload fills the disks", run: objects::disks_fill_up, detects: &[Rule::NeverRetired] },
    Directed { name: "two objects are siblings", run: objects::sibling_objects, detects: &[Rule::SiblingObjectIgnored] },
    Directed { name: "a new TTL races with a delete", run: objects::expire_races_with_delete, detects: &[Rule::ExpireRevives] },
    Directed {
        name: "power fails during an upload",
        run: objects::power_fails_before_publication,
        detects: &[Rule::ChunkUnsynced],
    },
    Directed { name: "only the first owner is full", run: objects::first_owner_is_full, detects: &[Rule::OnlyFirstCollects] },
    Directed { name: "a lease starts a year ahead", run: objects::retired_in_the_future, detects: &[Rule::LeaseUncapped] },
    Directed { name: "the first bucket is created", run: s3::first_bucket, detects: &[Rule::AttributesUngated] },
    Directed { name: "a multipart upload is idle", run: s3::upload_is_idle, detects: &[Rule::AssemblyCapped] },
    Directed {
        name: "an abort races with a completion",
        run: s3::abort_races_with_completion,
        detects: &[Rule::CompletedAfterAbort],
    },
    Directed {
        name: "parts are replaced and left out",
        run: s3::parts_are_left_over,
        detects: &[Rule::UnusedPartsKept, Rule::PartsShareChunks],
    },
    Directed { name: "two PUTs match one ETag", run: s3::matching_puts_race, detects: &[Rule::MatchUnguarded] },
    Directed { name: "a PUT reaches one owner", run: s3::put_reaches_one_owner, detects: &[Rule::ObjectReadPlain] },
    Directed { name: "a writer has a bucket cached", run: s3::put_into_cached_bucket, detects: &[Rule::BucketDeletedEarly] },
    Directed { name: "a PUT outlasts its bucket", run: s3::put_into_deleted_bucket, detects: &[Rule::BucketUnconfirmed] },
];

pub(crate) const SECOND: u64 = 1_000_000;

pub(crate) fn start_cluster((seed, print_trace): (u64, bool), peers: usize, keys: u16) -> World {
    start(quiet_plan(seed, peers, keys), print_trace)
}

/// A plan without faults or random clients.
pub(super) fn quiet_plan(seed: u64, peers: usize, keys: u16) -> Plan {
    let clients =
        ClientPlan { count: 0, keys, think_time: 1_000, blind: 0.0, contextless: 0.0, misrouted: 0.0, healed_requests: 0 };
    Plan { clients, ..Plan::fault_free(seed, peers) }
}

pub(super) fn start(plan: Plan, print_trace: bool) -> World {
    let mut world = World::new(plan, print_trace);
    world.set_up();
    wait(&mut world, 3 * SECOND);
    world
}

pub(crate) fn wait(world: &mut World, length: u64) {
    world.run_to(world.time + length);
}

/// Sends a request to `peer` and waits for it. An unacknowledged write is a violation.
pub(super) fn request(world: &mut World, client: usize, peer: usize, operation: impl FnOnce(&mut Workload) -> Operation) {
    world.submit(client, peer, operation);
    world.wait_until("the scripted request is answered", World::clients_are_done);
    if world.violations.is_empty() && !world.has_all_acknowledged(client) {
        world.violations.push(Violation::new("scenario", "a scripted write was not acknowledged"));
    }
}

/// Wipes a peer's disk and waits for anti-entropy to restore it.
fn wipe_and_restore(world: &mut World, n: usize) {
    world.lose_disk(n);
    world.wait_until("every owner is complete again", World::all_owners_complete);
}

/// The partition of an anti-entropy request.
pub(super) fn exchange_partition(message: &Message) -> Option<PartitionId> {
    let Message::Comparing(exchange) = message else { return None };
    match &**exchange {
        ExchangeMessage::Compare(compare) => Some(PartitionId(compare.partition)),
        ExchangeMessage::Walk(walk) => Some(PartitionId(walk.partition)),
        ExchangeMessage::FetchEntries(fetch) => Some(PartitionId(fetch.partition)),
        _ => None,
    }
}

pub(super) fn is_apply_of(message: &Message, key: KeyId) -> bool {
    message.applies().iter().any(|apply| apply.key == key_name(key))
}

fn is_between(pair: (usize, usize), from: usize, to: usize) -> bool {
    pair == (from, to) || pair == (to, from)
}

/// Three keys of one partition.
pub(super) fn colocated_keys(world: &World) -> [KeyId; 3] {
    let together = |first: &KeyId| {
        let same: Vec<KeyId> = world.keys().filter(|key| world.partition(*key) == world.partition(*first)).take(3).collect();
        <[KeyId; 3]>::try_from(same).ok()
    };
    world.keys().find_map(|first| together(&first)).expect("there are more than twice as many keys as partitions")
}

/// Peer b has lost its disk and pulls from a, which has deleted a key; c has missed the delete. After b has compared that key, but
/// before the exchange ends, a late duplicate of the deleted write arrives. Later a loses its disk.
fn late_arrival(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_cluster((seed, print_trace), 3, 80);
    let (a, b, c) = (0, 1, 2);
    let [key, second, third] = colocated_keys(&world);
    let partition = world.partition(key);
    let client = world.add_scripted_client();
    world.intercept(move |from, to, message| match is_between((c, b), from, to) && from == c && is_apply_of(message, key) {
        true => Action::SendAndHold,
        false => Action::Send,
    });
    request(&mut world, client, c, |workload| workload.put_plain(key, Quorum::All));
    world.stop_intercepting();
    request(&mut world, client, c, |workload| workload.put_plain(second, Quorum::All));
    request(&mut world, client, c, |workload| workload.put_plain(third, Quorum::All));
    let late = world.take_held_messages();
    wait(&mut world, SECOND);

    let is_blocked = move |from: usize, to: usize, message: &Message| {
        (to == c && is_apply_of(message, key)) || ((from == c || to == c) && exchange_partition(message) == Some(partition))
    };
    world.intercept(move |from, to, message| if is_blocked(from, to, message) { Action::Drop } else { Action::Send });
    request(&mut world, client, a, |_| remove(key, "", Quorum::Default));
    wait(&mut world, SECOND);

    world.intercept(move |from, to, message| match message {
        Message::Comparing(exchange) if (from, to) == (a, b) && matches!(**exchange, ExchangeMessage::Entries(_)) => Action::Hold,
        message if is_blocked(from, to, message) => Action::Drop,
        _ => Action::Send,
    });
    world.lose_disk(b);
    world.wait_until("b pulls from a", |world| !world.held_messages.is_empty());
    world.deliver_held(late);
    wait(&mut world, SECOND / 10);
    let entries = world.take_held_messages();
    world.intercept(move |from, to, message| if is_blocked(from, to, message) { Action::Drop } else { Action::Send });
    world.deliver_held(entries);
    wait(&mut world, SECOND / 5);
    // From here on only b and c run anti-entropy for the partition.
    world.intercept(move |from, to, message| match (from == a || to == a) && exchange_partition(message) == Some(partition) {
        true => Action::Drop,
        false => Action::Send,
    });
    world.wait_until("b is complete again", World::all_owners_complete);
    world.stop_intercepting();
    wipe_and_restore(&mut world, a);
    world.heal_and_check();
    world.violations
}

/// A write held only by fallback nodes is deleted at two owners; the third can learn of the delete only by anti-entropy. The first
/// two lose their disks and are restored, one after the other. Then the hints are delivered.
fn delete_before_write(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_cluster((seed, print_trace), 5, 4);
    let key = KeyId(0);
    let owners = world.owners(key);
    let (a, b, c) = (owners[0], owners[1], owners[2]);
    let others: Vec<usize> = (0..5).filter(|n| !owners.contains(n)).collect();
    for (owner, other) in owners.iter().flat_map(|owner| others.iter().map(move |other| (*owner, *other))) {
        world.network.set_cut(owner, other, true);
        world.network.set_cut(other, owner, true);
        world.break_link(owner, other, 1_000);
    }
    wait(&mut world, 20 * SECOND);
    let client = world.add_scripted_client();
    request(&mut world, client, others[0], |workload| workload.put_plain(key, Quorum::Default));
    world.intercept(move |from, to, message| match (to == b || others.contains(&from)) && is_apply_of(message, key) {
        true => Action::Drop,
        false => Action::Send,
    });
    world.network.heal();
    world.wait_until("all peers reconnect", World::is_fully_connected);
    request(&mut world, client, a, |_| remove(key, "", Quorum::Default));
    wipe_and_restore(&mut world, c);
    wipe_and_restore(&mut world, a);
    world.stop_intercepting();
    world.heal_and_check();
    world.violations
}

/// Peer a overwrites a fully replicated value and loses power before syncing. That generation's clock gap is sealed. Then b
/// restarts and receives a's delayed write.
fn write_from_ended_generation(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_cluster((seed, print_trace), 3, 4);
    let (a, b, key) = (0, 1, KeyId(0));
    let partition = world.partition(key);
    let client = world.add_scripted_client();
    request(&mut world, client, a, |workload| workload.put_plain(key, Quorum::All));
    wait(&mut world, SECOND);
    let unknown = Dot { actor: world.nodes[a].actor, counter: world.nodes[a].start.base() + 2 };
    write_then_cut_power(&mut world, client, a, key, move |to| if to == b { Action::Hold } else { Action::Drop });
    world.wait_until("the replication message is intercepted", |world| !world.held_messages.is_empty());
    world.stop_intercepting();
    let is_sealed =
        move |world: &World| world.nodes[b].peer.as_ref().is_some_and(|peer| peer.store().clock(partition).contains(unknown));
    world.wait_until("the ended generation is sealed", is_sealed);
    // A peer that has reconnected to a knows that the generation has ended. Restart b, so that it has had no handshake yet.
    world.go_down(b, Down::Kill);
    world.start_node(b);
    let late = world.take_held_messages();
    world.deliver_held(late);
    wait(&mut world, SECOND);
    world.heal_and_check();
    world.violations
}

/// Writes a key at peer `n`, which loses power before the write reaches its disk. `action` decides, by recipient, what happens to
/// the replication messages.
pub(super) fn write_then_cut_power(
    world: &mut World,
    client: usize,
    n: usize,
    key: KeyId,
    action: impl Fn(usize) -> Action + 'static,
) {
    world.intercept(move |from, to, message| match from == n && is_apply_of(message, key) {
        true => action(to),
        false => Action::Send,
    });
    world.submit(client, n, |workload| workload.put_plain(key, Quorum::Exactly(1)));
    cut_power_before_sync(world, n);
    world.stop_client(client);
}

/// Discards a peer's disk jobs for 10 ms, and then cuts its power.
pub(super) fn cut_power_before_sync(world: &mut World, n: usize) {
    for _ in 0..200 {
        wait(world, 50);
        world.nodes[n].jobs.clear();
    }
    world.go_down(n, Down::PowerCut);
}

/// An owner drops its copy of a partition and regains ownership before pulling anything. It must not reuse dots.
fn regained_partition(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_cluster((seed, print_trace), 3, 4);
    let (a, key) = (0, KeyId(0));
    let client = world.add_scripted_client();
    request(&mut world, client, a, |workload| workload.put_plain(key, Quorum::All));
    request(&mut world, client, a, |workload| workload.put_plain(key, Quorum::All));
    wait(&mut world, 5 * SECOND);
    let partition = world.partition(key);
    world.reset_partition(a, partition);
    let other = world.add_scripted_client();
    request(&mut world, other, a, |workload| workload.put_plain(key, Quorum::Default));
    world.wait_until("every owner is complete again", World::all_owners_complete);
    world.heal_and_check();
    world.violations
}

/// Peer a has missed a write that b and c hold. Peer b loses its disk during their anti-entropy exchange.
fn source_wiped_during_exchange(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_cluster((seed, print_trace), 3, 4);
    let (a, b, c, key) = (0, 1, 2, KeyId(0));
    let partition = world.partition(key);
    let client = world.add_scripted_client();
    let is_walk =
        |message: &Message| matches!(message, Message::Comparing(exchange) if matches!(**exchange, ExchangeMessage::Walk(_)));
    let is_blocked = move |from: usize, to: usize, message: &Message| {
        (to == a && is_apply_of(message, key)) || ((from == c || to == c) && exchange_partition(message) == Some(partition))
    };
    world.intercept(move |from, to, message| match message {
        message if is_blocked(from, to, message) => Action::Drop,
        message if (from, to) == (a, b) && is_walk(message) => Action::Hold,
        _ => Action::Send,
    });
    request(&mut world, client, b, |workload| workload.put_plain(key, Quorum::Default));
    world.wait_until("a pulls from b", |world| !world.held_messages.is_empty());
    world.lose_disk(b);
    world.wait_until("b is up again", World::is_fully_connected);
    world.intercept(move |from, to, message| if is_blocked(from, to, message) { Action::Drop } else { Action::Send });
    let walk = world.take_held_messages();
    world.deliver_held(walk);
    wait(&mut world, 5 * SECOND);
    world.stop_intercepting();
    world.wait_until("every owner is complete again", World::all_owners_complete);
    world.heal_and_check();
    world.violations
}

fn seal_with_pending_hint(seed: u64, print_trace: bool) -> Vec<Violation> {
    write_held_only_by_fallback(seed, print_trace, |_| false)
}

fn seal_without_fence_ack(seed: u64, print_trace: bool) -> Vec<Violation> {
    write_held_only_by_fallback(seed, print_trace, |message| matches!(message, Message::FencePromise(_)))
}

/// One of three owners is down. Owner a coordinates a write that only the fallback node acknowledges, and loses power before
/// syncing. After all reconnect, hint delivery is blocked for a while. `is_lost` selects further messages of the fallback node to
/// drop.
fn write_held_only_by_fallback(seed: u64, print_trace: bool, is_lost: fn(&Message) -> bool) -> Vec<Violation> {
    let mut world = start_cluster((seed, print_trace), 4, 4);
    let key = KeyId(0);
    let owners = world.owners(key);
    let (a, c) = (owners[0], owners[2]);
    let fallback = (0..4).find(|n| !owners.contains(n)).expect("three of four peers own the key");
    let client = world.add_scripted_client();
    request(&mut world, client, a, |workload| workload.put_plain(key, Quorum::Default));
    world.nodes[c].stays_down = true;
    world.go_down(c, Down::Kill);
    wait(&mut world, 20 * SECOND);
    write_then_cut_power(&mut world, client, a, key, move |to| if to == fallback { Action::Send } else { Action::Drop });
    if world.violations.is_empty() && !world.has_all_acknowledged(client) {
        world.violations.push(Violation::new("scenario", "the fallback node did not acknowledge the write"));
    }
    world.intercept(move |from, _, message| match from == fallback && (is_apply_of(message, key) || is_lost(message)) {
        true => Action::Drop,
        false => Action::Send,
    });
    world.nodes[c].stays_down = false;
    world.start_node(c);
    world.wait_until("all peers reconnect", World::is_fully_connected);
    wait(&mut world, 60 * SECOND);
    world.stop_intercepting();
    world.heal_and_check();
    world.violations
}

/// All three owners hold an increment. Peer a compacts the counter twice, and only the second compaction reaches b and c. The
/// counter is then read while a is partitioned away.
fn unreplicated_counter_compaction(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_cluster((seed, print_trace), 3, 4);
    let (a, b) = (0, 1);
    let (adder, reader) = (world.add_counter_client(0), world.add_counter_client(1));
    request(&mut world, adder, a, |_| increment(PLAIN, 0, Quorum::All));
    let first = Dot { actor: world.nodes[a].actor, counter: world.nodes[a].start.base() + 2 };
    let is_second_compaction = move |entry: Entry| entry.versions().iter().any(|version| version.dot > first);
    let carries_second_compaction =
        move |message: &Message| message.applies().iter().any(|apply| unpack(&apply.entry).is_ok_and(is_second_compaction));
    let replicates_counter = |message: &Message| is_apply_of(message, PLAIN) || exchange_partition(message).is_some();
    world.intercept(move |from, _, message| {
        match from == a && replicates_counter(message) && !carries_second_compaction(message) {
            true => Action::Drop,
            false => Action::Send,
        }
    });
    world.submit(adder, a, |_| increment(PLAIN, 0, Quorum::Default));
    world.wait_until("the first compaction times out", World::clients_are_done);
    wait(&mut world, SECOND);
    world.submit(adder, a, |_| increment(PLAIN, 0, Quorum::Default));
    world.wait_until("the second compaction is acknowledged", World::clients_are_done);
    wait(&mut world, SECOND);
    world.intercept(move |from, to, _| if from == a || to == a { Action::Drop } else { Action::Send });
    // Wait until no write can be in flight, since the oracle would then tolerate an overcount.
    wait(&mut world, 30 * SECOND);
    request(&mut world, reader, b, |_| read_crdt(PLAIN, Quorum::Default));
    world.stop_intercepting();
    world.heal_and_check();
    world.violations
}

/// A write at a is not replicated. Its record is corrupted, then abandoned because no replica can repair it. The client retries.
fn retry_after_record_loss(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_cluster((seed, print_trace), 3, 60);
    let (a, key) = (0, KeyId(0));
    let partition = world.partition(key);
    let (client, other) = (world.add_scripted_client(), world.add_scripted_client());
    world.intercept(move |from, _, message| {
        match (from == a && is_apply_of(message, key)) || exchange_partition(message) == Some(partition) {
            true => Action::Drop,
            false => Action::Send,
        }
    });
    world.submit(client, a, |workload| workload.put_plain(key, Quorum::Default));
    wait(&mut world, SECOND / 10);
    world.suspend_client(client);
    // Write enough to evict the record from a's memory.
    for key in (1..60).map(KeyId) {
        world.submit(other, a, |workload| workload.put_plain(key, Quorum::Default));
        wait(&mut world, SECOND / 20);
    }
    // Let the first attempt time out.
    wait(&mut world, 5 * SECOND);
    if !world.damage_record_of(a, key) {
        world.violations.push(Violation::new("scenario", "cannot corrupt the record of the first attempt"));
    }
    // This retry detects the corruption and blocks on a repair that cannot succeed.
    world.retry_request(client);
    world.suspend_client(client);
    wait(&mut world, 20 * SECOND);
    world.stop_intercepting();
    world.retry_request(client);
    world.wait_until("the client is done", World::clients_are_done);
    world.heal_and_check();
    world.violations
}

/// A client of another peer must not notice that the coordinator of its write is stopped gracefully.
fn stop_during_forward(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_cluster((seed, print_trace), 5, 1);
    let key = KeyId(0);
    let owners = world.owners(key);
    let outsider = (0..5).find(|n| !owners.contains(n)).expect("three of five peers own the key");
    let client = world.add_scripted_client();
    world.intercept(|_, _, message| if matches!(message, Message::Applied(_)) { Action::Hold } else { Action::Send });
    world.submit(client, outsider, |workload| workload.put_plain(key, Quorum::Default));
    world.wait_until("a replica acknowledges", |world| !world.held_messages.is_empty());
    world.drain(owners[0]);
    wait(&mut world, SECOND / 10);
    world.stop_intercepting();
    let acknowledgements = world.take_held_messages();
    world.deliver_held(acknowledgements);
    world.wait_until("the write is answered", World::clients_are_done);
    if !world.has_all_acknowledged(client) || world.stats.retries > 0 {
        world.violations.push(Violation::new("liveness", "a graceful stop failed a forwarded write"));
    }
    wait(&mut world, 3 * SECOND);
    world.heal_and_check();
    world.violations
}
