//! The table of mutants.

/// The most frequent suite that searches for a mutant.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Suite {
    /// `cargo sim gate`: a directed run, a small model or one of the first seeds detects it.
    Gate,
    /// `.ci/run long`: only a search of random seeds detects it, which takes seconds or minutes.
    Night,
}

/// Each row is `Variant(name, module, suite)`.
macro_rules! rules {
    ($($(#[$doc:meta])+ $variant:ident($name:literal, $module:literal, $suite:ident),)+) => {
        /// A mutant. Each variant's comment describes the bug that it injects.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum Rule {
            $($(#[$doc])+ $variant,)+
        }

        impl Rule {
            /// Every mutant, with its name and the module that it affects.
            pub const ALL: &[(&str, &str, Rule)] = &[$(($name, $module, Rule::$variant),)+];

            /// The most frequent suite that searches for it.
            pub fn suite(self) -> Suite {
                match self {
                    $(Rule::$variant => Suite::$suite,)+
                }
            }
        }
    };
}

rules! {
    /// A new dot supersedes its actor's earlier dots, as if the context were a plain version vector.
    VvOnly("vv_only", "coordinator", Gate),
    /// A patch is applied by a coordinator that has not seen the live dots that its client saw.
    BlindPatch("blind_patch", "coordinator", Gate),
    /// A patch is replicated with a context filled from its coordinator's clock.
    FilledPatch("filled_patch", "coordinator", Gate),
    /// A write without a context supersedes only the coordinator's versions, ignoring those that replicas report.
    BlindDelete("blind_delete", "coordinator", Gate),
    /// An owner that has lost data counts for reads and for deletes without a context.
    IncompleteCounts("incomplete_counts", "coordinator", Gate),
    /// An owner that acknowledges twice counts twice.
    AckTwice("ack_twice", "coordinator", Night),
    /// A fallback node's ack counts even when its hint targets have acknowledged too.
    StandInBeside("stand_in_beside", "coordinator", Night),
    /// A read waits for one response too few.
    ReadOneLess("read_one_less", "coordinator", Gate),
    /// A fallback node counts like an owner towards "not found".
    StandInAbsence("stand_in_absence", "coordinator", Gate),
    /// Fallback nodes count for a delete without a context, although they lack the versions to delete.
    StandInRemoval("stand_in_removal", "coordinator", Gate),
    /// A read is not checked against its session's context.
    SessionUnchecked("session_unchecked", "coordinator", Gate),
    /// After one full response, values that only other replicas hold are not fetched.
    ValuesMissing("values_missing", "coordinator", Gate),
    /// Read repair sends versions without their values.
    RepairBare("repair_bare", "coordinator", Gate),
    /// Read repair picks the newest sibling and supersedes the others.
    RepairPicks("repair_picks", "coordinator", Gate),
    /// First-round acks of a write without a context also count for its second round.
    CoverHalf("cover_half", "coordinator", Gate),
    /// The second round of a write without a context omits the write's versions.
    CoverAlone("cover_alone", "coordinator", Night),
    /// A retry is treated as a new write.
    RetryForgotten("retry_forgotten", "coordinator", Gate),
    /// A write supersedes everything its coordinator has seen, beyond its client's context.
    CoversUnseen("covers_unseen", "coordinator", Gate),
    /// An owner that forwarded a write does not recognize its retry.
    HandedOnForgotten("handed_on_forgotten", "coordinator", Night),
    /// Counter compaction absorbs other actors' amounts.
    FoldsOthers("folds_others", "coordinator", Night),
    /// Counter compaction absorbs amounts from its own actor's earlier generations.
    FoldsOlder("folds_older", "coordinator", Gate),
    /// Amounts are compacted again before the local replica has applied the previous compaction.
    FoldsUnseen("folds_unseen", "coordinator", Night),
    /// Absorbing an unacknowledged counter compaction does not supersede the dots that it superseded.
    FoldsAlone("folds_alone", "coordinator", Gate),
    /// A round does not write back a key on which the replicas differed.
    ReadNotWrittenBack("read_not_written_back", "coordinator", Gate),
    /// A round does not delete the versions that it treated as expired.
    ExpiredKept("expired_kept", "coordinator", Gate),
    /// A delete without a context takes effect before it has collected the versions to delete.
    DeleteBeforeProbe("delete_before_probe", "coordinator", Gate),
    /// A transaction on a sample reads no witness of the other members.
    SampleUnwitnessed("sample_unwitnessed", "coordinator", Gate),
    /// The expiry of a key is that of its first member to expire.
    KeyExpiresEarly("key_expires_early", "coordinator", Gate),

    /// Applying an entry adds the dots of its context to the clock, in addition to those of its live versions.
    AddContext("add_context", "storage", Gate),
    /// A fallback node fills contexts from a clock, although it drops hints after delivery.
    StandInClock("standin_clock", "storage", Gate),
    /// After a power loss, dot counters resume from their on-disk values in the same generation.
    NoStart("no_start", "storage", Gate),
    /// After a power loss, dot counters that the previous generation may have used are marked as seen.
    SkipSeen("skip_seen", "storage", Gate),
    /// A store that lost records keeps its clock, so the lost versions appear deleted.
    HoleClock("hole_clock", "storage", Gate),
    /// Entries that survive a data loss get contexts filled from the old clock.
    HoleFill("hole_fill", "storage", Gate),
    /// Dropping a partition resets its dot counter.
    DropCounter("drop_counter", "storage", Gate),
    /// A replica installs the coordinator's result although it has other versions of the key.
    InstallOverOtherBase("install_over_other_base", "storage", Gate),
    /// A replica installs the coordinator's result although it has an explicit context for the key.
    InstallDropsOwnContext("install_drops_own_context", "storage", Gate),
    /// A replica installs the coordinator's result although its clock lacks some of the write's context.
    InstallDropsWritesContext("install_drops_writes_context", "storage", Gate),
    /// A replica installs the coordinator's result although its clock has the new dots.
    InstallRevives("install_revives", "storage", Gate),
    /// A write is acknowledged before the WAL is synced.
    AckEarly("ack_early", "storage", Gate),
    /// A fetch response is sent before the data in it is durable.
    ReadEarly("read_early", "storage", Night),
    /// A key is reported as absent before its delete is durable.
    AbsentEarly("absent_early", "storage", Night),
    /// The directory is not synced after a WAL segment is created.
    DirUnsynced("dir_unsynced", "storage", Gate),
    /// A new generation is used before it is synced.
    IdentityUnsynced("identity_unsynced", "storage", Gate),
    /// Replay ignores the superseded dots listed in records.
    GoneUnreplayed("gone_unreplayed", "storage", Gate),
    /// Replay ignores deletes, resurrecting the old values.
    RemovalUnreplayed("removal_unreplayed", "storage", Gate),
    /// Replay ignores clocks merged by anti-entropy.
    ClockUnreplayed("clock_unreplayed", "storage", Gate),
    /// Replay treats partitions that have lost data as complete.
    StandingUnreplayed("standing_unreplayed", "storage", Gate),
    /// A plain value is installed over a version that it has not seen.
    PlainOverwrites("plain_overwrites", "storage", Gate),
    /// A store that has lost data becomes complete after pulling from only one other owner.
    WholeAfterOne("whole_after_one", "storage", Gate),
    /// A hint overwrites the existing hint instead of merging with it.
    HintOverwritten("hint_overwritten", "storage", Gate),
    /// The index of actors with dots in hints is not updated when a hint is dropped.
    AuthorsStay("authors_stay", "storage", Night),
    /// Replay ignores hints.
    HintUnreplayed("hint_unreplayed", "storage", Night),
    /// Startup does not rewrite and sync the WAL tail after the last sync mark.
    TailUnsynced("tail_unsynced", "storage", Night),
    /// The WAL ignores a failed write or sync.
    FailureIgnored("failure_ignored", "storage", Night),
    /// A store whose WAL is waiting for disk space busy-loops, requesting an immediate wake-up to sync.
    FullSpins("full_spins", "storage", Night),
    /// The manifest lists checkpoint files that are not synced.
    ImageUnsynced("image_unsynced", "storage", Night),
    /// The manifest records an LSN that is not yet durable in the WAL.
    ManifestAhead("manifest_ahead", "storage", Night),
    /// The manifest overstates each checkpoint file's LSN by one record.
    ReflectsMore("reflects_more", "storage", Night),
    /// Writes to a partition between its checkpoint file and the manifest are treated as part of the checkpoint.
    LagForgotten("lag_forgotten", "storage", Night),
    /// Checkpoint files are deleted before the manifest that drops them is durable.
    ImagesRemovedEarly("images_removed_early", "storage", Night),
    /// Compaction logs the new location of records before syncing the copies.
    CopyUnsynced("copy_unsynced", "storage", Night),
    /// Compaction does not log that records have moved.
    MovedUntold("moved_untold", "storage", Night),
    /// Replay ignores `Moved` records.
    MovedUnreplayed("moved_unreplayed", "storage", Night),
    /// A segment is dropped once nothing in memory refers to it, even if recovery still needs it.
    FreedEarly("freed_early", "storage", Night),
    /// A partition that runs out of dots starts over at the first one.
    DotsWrap("dots_wrap", "storage", Gate),
    /// Replay ignores delta records.
    DeltaUnreplayed("delta_unreplayed", "storage", Gate),
    /// A delta record omits the versions that it removes.
    DeltaKeepsRemoved("delta_keeps_removed", "storage", Gate),
    /// A delta leaves its key's hash unchanged.
    DeltaUnhashed("delta_unhashed", "storage", Gate),
    /// A fetch response is sent before the deltas in it are durable.
    DeltaReadEarly("delta_read_early", "storage", Gate),
    /// A partition is checkpointed without writing back its dirty collections.
    CheckpointDropsDeltas("checkpoint_drops_deltas", "storage", Gate),
    /// A checkpoint file counts as up to date although its partition changed while it was encoded.
    CheckpointStepsClean("checkpoint_steps_clean", "storage", Gate),
    /// A large entry replaces a collection although it has not seen all of its versions.
    ReplacementDropsUnseen("replacement_drops_unseen", "storage", Gate),
    /// A hint is read and delivered without the changes that were logged as deltas.
    HintDeltasIgnored("hint_deltas_ignored", "storage", Gate),
    /// Pulls from former owners count towards the completeness of a rebuilt replica.
    FormerOwnerCounts("former_owner_counts", "storage", Gate),

    /// A pull merges the remote clock before every key has been compared.
    EarlyTakeover("early_takeover", "anti_entropy", Gate),
    /// A pull merges the remote clock without rechecking keys written during the pull.
    LateTakeover("late_takeover", "anti_entropy", Gate),
    /// Explicit contexts are not exchanged when the live dots are equal.
    SkipContexts("skip_contexts", "anti_entropy", Gate),
    /// An actor's clock gaps are sealed while a fallback node still holds its dots.
    CloseEarly("close_early", "anti_entropy", Gate),
    /// Two partitions with the same key count are treated as equal.
    CountsAlone("counts_alone", "anti_entropy", Gate),
    /// The Merkle walk ignores keys that the remote owner lacks.
    WalkOneWay("walk_one_way", "anti_entropy", Gate),
    /// The last key of a list is not compared.
    WalkSkips("walk_skips", "anti_entropy", Gate),
    /// Pulled entries are applied without filling their contexts from the remote clock.
    EntriesUnfilled("entries_unfilled", "anti_entropy", Night),
    /// A clock gap is sealed although one member has not acknowledged the fence.
    PromiseMissing("promise_missing", "anti_entropy", Gate),

    /// A pull stays valid after the remote store was dropped or restarted.
    StaleTakeover("stale_takeover", "peer", Gate),
    /// Messages from a fenced generation are still applied while its clock gaps are being sealed.
    NoFence("no_fence", "peer", Gate),
    /// A hint is dropped when sent, before its target has stored it durably.
    HintDropped("hint_dropped", "peer", Gate),
    /// A retry goes to any owner instead of the coordinator of the first attempt.
    RetryElsewhere("retry_elsewhere", "peer", Gate),
    /// Objects that were put concurrently merge by field.
    WholeValuesBlend("whole_values_blend", "vclock", Gate),
    /// A coordinator edits an array without reading the other owners first.
    StaleArrayEdit("stale_array_edit", "peer", Gate),
    /// A retried increment is counted again.
    IncrementAgain("increment_again", "peer", Night),
    /// A retry is acknowledged although the record written by the first attempt was lost.
    LossesForgotten("losses_forgotten", "peer", Gate),
    /// A write with an absolute expiry time expires a millisecond late.
    AbsoluteExpiryLate("absolute_expiry_late", "peer", Gate),
    /// An owner confirms a digest read without checking the partition's Merkle hash.
    SumsUnread("sums_unread", "peer", Night),
    /// A forwarded write is sent to a second owner although the first may have applied it.
    ForwardTwice("forward_twice", "peer", Gate),
    /// A stopping peer closes its links without waiting for forwarded requests.
    DrainSkipped("drain_skipped", "peer", Gate),
    /// A peer finishes a phase with requests of earlier epochs in flight.
    OldRequestsIgnored("old_requests_ignored", "peer", Gate),
    /// A peer finishes a phase without its pulls.
    CopySkipped("copy_skipped", "peer", Gate),
    /// A hint for a former owner is dropped instead of being readdressed.
    HintAbandoned("hint_abandoned", "peer", Gate),
    /// A former owner acknowledges a hint, stores it in its replica, and then drops that.
    HolderTakesHints("holder_takes_hints", "peer", Gate),
    /// A leaver or future owner finishes a phase with undelivered hints.
    LeaverKeepsHints("leaver_keeps_hints", "peer", Gate),
    /// The other owners leave before the last one has scrubbed its disk.
    LastCopyUnverified("last_copy_unverified", "peer", Gate),
    /// Clock gaps are sealed during a ring change.
    SealsDuringChange("seals_during_change", "peer", Gate),
    /// A non-owner does not record where it forwarded a write, and coordinates the retry once it is an owner.
    ForwardUnrecorded("forward_unrecorded", "peer", Gate),
    /// Messages of an evicted member are accepted.
    EvictedHeard("evicted_heard", "peer", Gate),
    /// A newly gained, empty replica counts as complete.
    GainedComplete("gained_complete", "peer", Gate),
    /// A replica serves a round's read despite a higher promise.
    ReadIgnoresBallot("read_ignores_ballot", "peer", Gate),
    /// A round evaluates conditions on the proposer's replica alone.
    RoundReadsLocally("round_reads_locally", "peer", Gate),
    /// A batch counts as committed after one replica has applied it.
    CommitOnOne("commit_on_one", "peer", Gate),
    /// A vote is sent before it is durable.
    VoteUnsynced("vote_unsynced", "peer", Gate),
    /// A proposer counts the keys of its own replica before they are durable.
    OwnReadUnsynced("own_read_unsynced", "peer", Gate),
    /// A new or recovering owner does not adopt the other holders' votes.
    RegisterUncopied("register_uncopied", "peer", Gate),
    /// Clock gaps are sealed without first deciding the partition's accepted batch.
    SealsOverBatch("seals_over_batch", "peer", Gate),
    /// A preempted proposer evaluates its transactions again although their batch was chosen.
    PreemptedRerun("preempted_rerun", "peer", Gate),
    /// A ring change ends while a former owner is still proposing.
    FormerProposerIgnored("former_proposer_ignored", "peer", Gate),
    /// The expiry of a manifest is changed by a plain write.
    ExpireRevives("expire_revives", "peer", Gate),
    /// A chunk is acknowledged as the sync mode allows.
    ChunkUnsynced("chunk_unsynced", "peer", Gate),
    /// The result of a partial read, with its filled context, is sent to stale replicas.
    PartRepairs("part_repairs", "peer", Gate),
    /// A round writes back the selected part of a key on which the replicas differ.
    PartWrittenBack("part_written_back", "peer", Gate),
    /// The read before an expiry change counts fallback nodes towards its majority.
    ExpireSloppy("expire_sloppy", "peer", Gate),
    /// A write keeps waiting for the joiners that a cancel has evicted.
    CancelKeepsJoint("cancel_keeps_joint", "peer", Gate),
    /// A write stops waiting for the joiners before the cancel is durable.
    CancelUnsynced("cancel_unsynced", "peer", Gate),
    /// A former owner backs off exponentially, so that a busy successor starves its last batch.
    FormerProposerStarved("former_proposer_starved", "peer", Gate),
    /// A former owner that has been preempted keeps the transactions that it has not proposed.
    FormerProposerCompetes("former_proposer_competes", "peer", Gate),
    /// A peer passes on a read that fallback nodes completed, although it reaches R owners itself.
    SloppyReadKept("sloppy_read_kept", "peer", Gate),
    /// A peer keeps forwarding writes to an owner that is cut off from the others.
    CutOffOwnerWrites("cut_off_owner_writes", "peer", Gate),
    /// A peer that has just started uses fallback nodes in place of the owners that it has yet to link with.
    SloppyAtStartup("sloppy_at_startup", "peer", Gate),
    /// A transaction may share a lock with an exclusive holder.
    LockSharedWithPlain("lock_shared_with_plain", "peer", Gate),
    /// A request for several locks takes only one.
    LockFirstKeyOnly("lock_first_key_only", "peer", Gate),
    /// During a ring change, only the first owner of the layout that serves reads is asked for a lock.
    LockOneLayout("lock_one_layout", "peer", Gate),
    /// A ring change does not wait for the locks of earlier phases.
    LockOutlivesEpoch("lock_outlives_epoch", "peer", Gate),
    /// Each owner serves the locks of its own commands.
    LockAtNearestOwner("lock_at_nearest_owner", "peer", Gate),
    /// A command keeps waiting for a lock server or holder that does not answer.
    LockWaitsForSilent("lock_waits_for_silent", "peer", Gate),
    /// Lock messages do not advance the hybrid clock.
    LockWithoutClock("lock_without_clock", "peer", Gate),
    /// A read under a lock trusts the local replica without comparing the digest in the grant.
    LockDigestUnread("lock_digest_unread", "peer", Gate),
    /// A holder that delegates to a nearer owner does not send its clock.
    DelegationWithoutClock("delegation_without_clock", "peer", Gate),
    /// An owner to which a lock's holder has delegated does not send its clock back before a receipt.
    DelegateKeepsClock("delegate_keeps_clock", "peer", Gate),
    /// A proposer does not take the locks of another peer's transaction.
    ProposerSkipsLock("proposer_skips_lock", "peer", Gate),
    /// Another peer's transaction times out in a long queue for its locks.
    AttemptOutwaitsTimeout("attempt_outwaits_timeout", "peer", Gate),
    /// A starting or stopping owner is the only lock server.
    LockAtOneStage("lock_at_one_stage", "peer", Gate),
    /// A peer acknowledges a stage while it holds locks from before.
    LockOutlivesStage("lock_outlives_stage", "peer", Gate),
    /// A stopping peer does not wait for the handover of its locks.
    StopsBeforeRelieved("stops_before_relieved", "peer", Gate),
    /// A starting peer takes back its locks before all members have linked to it.
    ServesBeforeLinked("serves_before_linked", "peer", Gate),
    /// A starting peer passes over a lock server that has yet to link.
    LocksBeforeLinked("locks_before_linked", "peer", Gate),
    /// The hybrid clock does not travel with the stages.
    StageWithoutClock("stage_without_clock", "peer", Gate),
    /// Commands wait only briefly for a lock while an owner restarts.
    RestartEndsWaits("restart_ends_waits", "peer", Gate),
    /// The locks of a long batch or block are not renewed.
    WorkingHolderPassedOver("working_holder_passed_over", "peer", Gate),
    /// Waiters hear of a renewal only once a second.
    RenewalReportedLate("renewal_reported_late", "peer", Gate),
    /// A holder keeps its turn while its commit cannot advance.
    StuckHolderRenews("stuck_holder_renews", "peer", Gate),
    /// A sequencer keeps its lock while it loads its whole database.
    ReloadKeepsTurn("reload_keeps_turn", "ops", Gate),
    /// The two ends of a cut link have no lock server in common.
    LockIgnoresBridge("lock_ignores_bridge", "peer", Gate),
    /// The two ends of a cut link choose different proposers.
    ProposerIgnoresBridge("proposer_ignores_bridge", "peer", Gate),
    /// An owner is no bridge until it has left the stage Starting.
    StartingPeerNoBridge("starting_peer_no_bridge", "peer", Gate),
    /// A crash that only some members have noticed counts as a cut link.
    BridgeChosenAtOnce("bridge_chosen_at_once", "peer", Gate),
    /// A locked change of expiry skips its read, even if the lock server has another state.
    ExpiryTrustsLock("expiry_trusts_lock", "peer", Gate),
    /// A holder that serves its own lock asks for a digest before it has the lock.
    DigestBeforeGrant("digest_before_grant", "peer", Gate),
    /// A command loses its lock at one server while it waits in a long queue at another.
    WaitingHolderOverdue("waiting_holder_overdue", "peer", Gate),
    /// A hint for a restarting owner counts towards W.
    RestartCountsHints("restart_counts_hints", "coordinator", Gate),
    /// A hint counts towards W unless the absent owner has announced its stop to the coordinator.
    UnannouncedStopCountsHints("unannounced_stop_counts_hints", "peer", Gate),
    /// A preempted proposer competes with its successor in a restart.
    ProposerKeepsRole("proposer_keeps_role", "peer", Gate),
    /// A write does not move to another proposer.
    WriteAwaitsProposer("write_awaits_proposer", "peer", Gate),
    /// A refused retry is reported as not written.
    RefusalHidesAttempt("refusal_hides_attempt", "peer", Gate),
    /// A transaction that has timed out at its proposer spends its last moments on preempting that.
    TimeoutStartsDuel("timeout_starts_duel", "peer", Gate),
    /// The receipts of a burst stay until their sender writes again.
    IdleSenderKeepsReceipts("idle_sender_keeps_receipts", "peer", Gate),
    /// Every attempt of a transaction runs.
    ReceiptIgnored("receipt_ignored", "consensus", Gate),
    /// An attempt runs after its receipt has been dropped.
    ClosedTicketRuns("closed_ticket_runs", "consensus", Gate),
    /// A retry that writes nothing leaves no receipt.
    IdleRetryUnrecorded("idle_retry_unrecorded", "consensus", Gate),
    /// A settled batch loses its receipts.
    SettleDropsReceipts("settle_drops_receipts", "consensus", Gate),
    /// A SET that was handed over times out while it waits for its lock.
    HandoverTimesOut("handover_times_out", "peer", Gate),
    /// A SET that was handed over runs after its sender has given it up.
    LateHandoverRuns("late_handover_runs", "peer", Gate),
    /// A lock server that takes over is not sent the clock of the last one.
    LockServerClockStale("lock_server_clock_stale", "peer", Gate),
    /// Requests and transactions are forwarded to an owner that is silent, stalled or cut off.
    ImpairedOwnerChosen("impaired_owner_chosen", "peer", Gate),
    /// A scan queries an owner that is silent or stalled.
    ScanAsksStuckOwner("scan_asks_stuck_owner", "peer", Gate),
    /// A scan with a larger R resolves a key on which the owners differ by reading only a majority.
    ScanReadsMajority("scan_reads_majority", "peer", Gate),
    /// A chunk with a majority waits for an owner that is silent or stalled.
    ChunkWaitsForStuckOwner("chunk_waits_for_stuck_owner", "peer", Gate),
    /// A forwarded write fails if the first owner has no space.
    FullOwnerFailsWrite("full_owner_fails_write", "peer", Gate),
    /// A member counts as responsive while its messages keep arriving, however late.
    LateMemberTrusted("late_member_trusted", "peer", Gate),
    /// A disk counts as healthy as soon as a slow write has ended.
    SlowDiskForgotten("slow_disk_forgotten", "peer", Gate),
    /// The members of a collection are counted at the coordinator, although another replica differs.
    CountUnconfirmed("count_unconfirmed", "peer", Gate),
    /// A collection of one member is confirmed by a replica that has further members.
    SummaryConfirmsWhole("summary_confirms_whole", "peer", Gate),
    /// A fallback node skips a costly hint although the write needs it for W.
    NeededHintSkipped("needed_hint_skipped", "peer", Gate),
    /// A batch of reads accepts an owner's entry although another owner has a different hash.
    ValueHashesUnread("value_hashes_unread", "peer", Gate),
    /// A batch of reads is served from the local replica although the other owners have a different hash.
    OwnValueHashUnread("own_value_hash_unread", "peer", Gate),
    /// An owner answers a batch of reads with a state that it has not synced.
    UnsyncedAnswerSent("unsynced_answer_sent", "peer", Gate),
    /// A batch of reads is served from a copy of the local replica that is not synced.
    UnsyncedCopyServed("unsynced_copy_served", "peer", Gate),
    /// Every member counts as equally near.
    DistanceIgnored("distance_ignored", "peer", Gate),
    /// A scan asks far owners although near ones would do.
    ScanIgnoresDistance("scan_ignores_distance", "peer", Gate),
    /// A request for a minority goes to a far owner if the near one has lost the majority.
    MinorityAvoidsCutOffOwner("minority_avoids_cut_off_owner", "peer", Gate),
    /// A replica reclaims an expired value although it may have missed a change of the TTL.
    StaleCounterReclaimed("stale_counter_reclaimed", "peer", Gate),
    /// An INCR that starts a counter again leaves its expired amounts, which slower clocks still count.
    ExpiredCountKept("expired_count_kept", "peer", Gate),
    /// A peer whose clock is wrong still coordinates reads.
    WrongClockCoordinates("wrong_clock_coordinates", "peer", Gate),
    /// A peer whose clock is wrong coordinates the reads that others forward to it.
    WrongClockAnswersForward("wrong_clock_answers_forward", "peer", Gate),
    /// The hybrid clock stays ahead after the wall clock has been corrected.
    HybridClockStaysAhead("hybrid_clock_stays_ahead", "peer", Gate),
    /// A member that gossip reports dead is not used, although its heartbeats arrive.
    DeathOutweighsHeartbeats("death_outweighs_heartbeats", "peer", Gate),
    /// The timeout of a forwarded write starts when it arrives, however late that is.
    LateForwardRuns("late_forward_runs", "peer", Gate),
    /// A forwarded write ends when gossip declares its coordinator dead, although their link is open.
    ForwardAbandonedEarly("forward_abandoned_early", "peer", Gate),
    /// A write that a pause or a cut has held up begins after its client has closed the connection.
    AbandonedWriteRuns("abandoned_write_runs", "peer", Gate),
    /// A write does not begin after its client has closed the connection, although only a queue has held it up.
    CloseAloneAbandons("close_alone_abandons", "peer", Gate),
    /// An owner runs a forwarded write that a pause or a cut has held up, although only its sender knows if the client still waits.
    HeldUpForwardRuns("held_up_forward_runs", "peer", Gate),
    /// A write fails when its key's only owner returns it, although its client still waits.
    ReturnedForwardFails("returned_forward_fails", "peer", Gate),
    /// A key's only owner proposes a transaction that a pause has held up.
    HeldUpAttemptRuns("held_up_attempt_runs", "peer", Gate),
    /// An owner runs a SET that was handed over, although a pause or a cut has held it up in the wait for its lock.
    HeldUpHandoverRuns("held_up_handover_runs", "peer", Gate),
    /// A combined write of a hot key includes the commands that their clients have given up.
    GroupIgnoresFollowers("group_ignores_followers", "ops", Gate),

    /// All versions of a key are dropped when the first one expires.
    ExpireAll("expire_all", "expiry", Gate),
    /// The expiry of a plain value is left out of the index.
    ExpiryUnindexed("expiry_unindexed", "expiry", Night),
    /// Expired versions are dropped immediately, with no allowance for clock skew.
    ExpiredEarly("expired_early", "expiry", Gate),

    /// A failed hint delivery is never retried.
    PaysOnce("pays_once", "hinted_handoff", Gate),

    /// Two intervals separated by one dot are coalesced.
    SeenTouches("seen_touches", "vclock", Gate),
    /// The subset test for dot sets compares only the last dot of each actor.
    SubsetByLast("subset_by_last", "vclock", Night),
    /// Merging keeps incoming versions that were already superseded locally.
    MergeKeeps("merge_keeps", "vclock", Gate),
    /// Merging discards the other side's context.
    ContextUnmerged("context_unmerged", "vclock", Gate),
    /// A patch also supersedes the leaf after the last one that it replaces.
    PatchBeside("patch_beside", "vclock", Gate),
    /// A plain version with a context is packed without its expiry.
    ExpiryUnpacked("expiry_unpacked", "vclock", Gate),
    /// A key that is created again extends the members that expired with the old one.
    NewKeyExtendsOld("new_key_extends_old", "vclock", Gate),
    /// A part of a collection is read without the extensions of its expiry.
    PartLacksExtension("part_lacks_extension", "vclock", Gate),
    /// A counter's TTL does not apply to the amounts whose timestamps are beyond its expiry.
    TtlMissesAmounts("ttl_misses_amounts", "vclock", Gate),
    /// A hybrid clock that is ahead waits for the wall clock.
    HybridClockStandsStill("hybrid_clock_stands_still", "vclock", Gate),

    /// A member that is declared dead rebroadcasts its record without raising its incarnation.
    Unrefuted("unrefuted", "gossip", Gate),
    /// No event is emitted when a dead member comes back.
    ReturnUnnoticed("return_unnoticed", "gossip", Gate),
    /// A member record replaces a newer one.
    OlderRecord("older_record", "gossip", Night),

    /// The last owner of a partition is also its first fallback node.
    StandInOwner("stand_in_owner", "ring", Gate),
    /// Load balancing ignores zones.
    ZonesIgnored("zones_ignored", "ring", Gate),

    /// A fetch response always reports its store as complete.
    CompleteSent("complete_sent", "wire", Gate),
    /// A member record's incarnation is lost on the wire.
    IncarnationUnsent("incarnation_unsent", "wire", Gate),

    /// During a ring change, writes need a quorum in one layout only.
    SingleWrite("single_write", "membership", Gate),
    /// Reads and writes move to the target owners in the same phase.
    SwitchSkipped("switch_skipped", "membership", Gate),
    /// Former owners drop their replicas without a final pull.
    FinalPullSkipped("final_pull_skipped", "membership", Gate),
    /// An owner in both layouts does not pull from the other old owners.
    RetainedOwnerIdle("retained_owner_idle", "membership", Gate),
    /// A phase ends as soon as one voter has finished it.
    BarrierSkipped("barrier_skipped", "membership", Gate),
    /// A peer reports a phase finished before all participants have its configuration.
    ReportsEarly("reports_early", "membership", Gate),
    /// A Paxos acceptor accepts a ballot below its promise.
    PromiseIgnored("promise_ignored", "membership", Gate),
    /// A Paxos proposer ignores values that were already accepted.
    AcceptedIgnored("accepted_ignored", "membership", Gate),
    /// A peer that lost its disk votes at once.
    AmnesiacVotes("amnesiac_votes", "membership", Gate),
    /// A placement is reused for a layout with the same members and another N.
    PlacementReused("placement_reused", "membership", Gate),
    /// A rollback restores the old members, but not the old N.
    ReplicasUnswapped("replicas_unswapped", "membership", Gate),
    /// A change of N counts as the mere removal of evicted members.
    ReplicasChangeIsRemoval("replicas_change_is_removal", "membership", Gate),
    /// A change of members returns to the N of the formation.
    ReplicasReset("replicas_reset", "membership", Gate),

    /// A register accepts a batch despite a higher promise.
    StaleBatchAccepted("stale_batch_accepted", "consensus", Gate),
    /// A batch that a recovering replica copied counts as its vote.
    CopiedVoteCounts("copied_vote_counts", "consensus", Gate),
    /// A replica that has lost data or votes counts towards a round's quorums.
    RecoveringVotes("recovering_votes", "consensus", Gate),
    /// During a ring change, a round needs a majority only in the layout that serves reads.
    RoundInOneLayout("round_in_one_layout", "consensus", Gate),
    /// A new proposer does not commit the batch that it finds accepted.
    BatchUnrecovered("batch_unrecovered", "consensus", Gate),
    /// A quorum need not include its proposer's synced vote.
    OwnVoteOptional("own_vote_optional", "consensus", Gate),

    /// A manifest is published before all of its chunks are acknowledged.
    PublishedEarly("published_early", "object", Gate),
    /// A manifest is published although its record is no longer open.
    PublishedAfterLease("published_after_lease", "object", Gate),
    /// An upload whose publication had an unknown outcome deletes its record in any state.
    AbortsPublished("aborts_published", "object", Gate),
    /// A download does not renew its lease.
    DownloadUnleased("download_unleased", "object", Gate),
    /// An object is retired because one replica lacks its manifest.
    RetiredUnconfirmed("retired_unconfirmed", "object", Gate),
    /// A replaced object is never retired.
    NeverRetired("never_retired", "object", Gate),
    /// Chunks are deleted because one replica lacks their record.
    AbsenceUnconfirmed("absence_unconfirmed", "object", Gate),
    /// Garbage collection considers only one sibling of a key.
    SiblingObjectIgnored("sibling_object_ignored", "object", Gate),
    /// A lease that was granted by a clock far ahead is never shortened.
    LeaseUncapped("lease_uncapped", "object", Gate),
    /// Only the first live owner of a partition collects its garbage.
    OnlyFirstCollects("only_first_collects", "object", Gate),
    /// The collector cuts the lifetime of a multipart upload to one lease.
    AssemblyCapped("assembly_capped", "object", Gate),
    /// A multipart upload is completed although it was aborted or has expired.
    CompletedAfterAbort("completed_after_abort", "object", Gate),
    /// A repeated completion fails because the first one has freed the parts.
    RepeatedCompletionNeedsParts("repeated_completion_needs_parts", "ops", Gate),
    /// The chunks of replaced and unlisted parts are never deleted.
    UnusedPartsKept("unused_parts_kept", "object", Gate),
    /// Every attempt at a part is written to the same chunks.
    PartsShareChunks("parts_share_chunks", "object", Gate),

    /// Merging token tables adopts a token that this peer has seen and revoked.
    RevokedTokenReturns("revoked_token_returns", "auth", Gate),
    /// A peer that receives an older token table does not send its own back.
    TokenSyncOneWay("token_sync_one_way", "auth", Gate),

    /// A read between WATCH and EXEC is a plain read.
    WatchedReadSloppy("watched_read_sloppy", "ops", Gate),
    /// A watch misses a key or member that was created, read by its connection, and deleted again.
    WatchMissesCreation("watch_misses_creation", "ops", Gate),
    /// EXEC runs although a watched key has changed.
    WatchIgnored("watch_ignored", "ops", Gate),
    /// EXEC commits its writes without the condition that its keys are unchanged.
    ExecUnguarded("exec_unguarded", "ops", Gate),
    /// HSET, SADD and KEEPTTL take the earliest expiry of any member as that of the key.
    KeptExpiryEarliest("kept_expiry_earliest", "coordinator", Gate),
    /// PERSIST leaves a permanent key alone although some of its members expire.
    PersistSkipsMembers("persist_skips_members", "coordinator", Gate),
    /// Pipelined commands on one key run concurrently.
    PipelineUnordered("pipeline_unordered", "ops", Gate),
    /// A pipelined read of another key with the same hash tag may overtake a WATCH.
    WatchOvertaken("watch_overtaken", "ops", Gate),
    /// A blind SET takes no lock.
    SetUnlocked("set_unlocked", "ops", Gate),
    /// The transaction of a Redis command takes no lock.
    TransactionUnlocked("transaction_unlocked", "ops", Gate),
    /// A MULTI block does not hold its keys from its read to its commit.
    BlockUnlocked("block_unlocked", "ops", Gate),
    /// A command that reads first takes no lock.
    UpdateUnlocked("update_unlocked", "ops", Gate),
    /// Merged commands all get the reply of the first.
    CombinedRepliesEqual("combined_replies_equal", "ops", Gate),
    /// A key under a linearizable prefix is read with a plain read.
    LinearizableReadPlain("linearizable_read_plain", "ops", Gate),
    /// A command that reads first writes such a key with a plain write.
    LinearizableWritePlain("linearizable_write_plain", "ops", Gate),
    /// A block that writes nothing replies from the one replica that it has read.
    UnconfirmedSnapshot("unconfirmed_snapshot", "ops", Gate),
    /// A script that is stopped keeps its earlier writes.
    AbortedScriptWrites("aborted_script_writes", "ops", Gate),
    /// The commit of a script requires only the types of its keys.
    ScriptGuardsTypes("script_guards_types", "ops", Gate),
    /// `If-Match` is tested by a read, and the write has no condition.
    MatchUnguarded("match_unguarded", "ops", Gate),
    /// An object is read from a quorum, outside the order of transactions.
    ObjectReadPlain("object_read_plain", "ops", Gate),
    /// A bucket is deleted without waiting for writers that have it cached.
    BucketDeletedEarly("bucket_deleted_early", "ops", Gate),
    /// A write is acknowledged without checking that its bucket still exists.
    BucketUnconfirmed("bucket_unconfirmed", "ops", Gate),
    /// A Redis write to a minority waits for its lock.
    MinorityWriteLocked("minority_write_locked", "ops", Gate),
    /// EXPIRE and PERSIST use the small quorums of their listener.
    MinorityChangesExpiry("minority_changes_expiry", "ops", Gate),
    /// The read inside an ordered write has the R of its connection.
    LockedReadOfOne("locked_read_of_one", "ops", Gate),
    /// The transaction of an increment runs although only the local site has the string.
    IncrementMissesLocalString("increment_misses_local_string", "ops", Gate),
    /// An INCR whose TTL ends after its read starts the next count, but reports the last.
    IncrementIgnoresRead("increment_ignores_read", "coordinator", Gate),
    /// EXPIRE in a block or script counts from the frontend's clock instead of the proposer's.
    BlockTtlByLocalClock("block_ttl_by_local_clock", "ops", Gate),
    /// A script's TIME is the wall clock of its peer.
    ScriptTimeLocal("script_time_local", "ops", Gate),
    /// A peer coordinates writes and proposes transactions while a member may still link with an older release.
    WritesBeforeUpgrade("writes_before_upgrade", "peer", Gate),
    /// A cluster that older releases have left at a low protocol stays there, and so takes no writes.
    LivesUnrequired("lives_unrequired", "membership", Gate),
    /// A deadline also ends the value with which a stale replica has replaced the key.
    DeadlineGovernsLaterLife("deadline_governs_later_life", "vclock", Gate),
    /// A deadline extends a delayed member that expired with an earlier life of the key.
    DeadlineRevivesExpired("deadline_revives_expired", "vclock", Gate),
    /// A deadline hides what a cut-off site has added after its end.
    DeadlineHidesLaterWrite("deadline_hides_later_write", "vclock", Gate),
    /// An expired string is reclaimed although it hides an older sibling.
    ExpiredWinnerReclaimed("expired_winner_reclaimed", "vclock", Gate),
    /// A new counter has a life of its own.
    NewCountersDiffer("new_counters_differ", "coordinator", Gate),
    /// An addition does not take the life of its key.
    AdditionStartsLife("addition_starts_life", "coordinator", Gate),
    /// An addition does not take the life of its key if the key has expired at a replica that has missed its extension.
    LateAdditionStartsLife("late_addition_starts_life", "coordinator", Gate),
    /// An addition takes the expiry that it read, but the life of a value that arrived after the read.
    AdditionTakesUnreadLife("addition_takes_unread_life", "coordinator", Gate),
    /// A deadline from a faster clock governs a key that is created again.
    DeadlineCapturesNewValue("deadline_captures_new_value", "coordinator", Gate),
    /// KEEPTTL supersedes the deadline that a concurrent one needs.
    KeptExpiryDropsDeadline("kept_expiry_drops_deadline", "coordinator", Gate),
    /// A Redis command removes members without regard to the siblings that they hide.
    EditKeepsLosers("edit_keeps_losers", "coordinator", Gate),
    /// A change of expiry does not supersede the values that it finds expired.
    DeadlineKeepsExpired("deadline_keeps_expired", "coordinator", Gate),
    /// A deadline does not govern the unseen values that its predecessor has extended.
    DeadlineForgetsEarlier("deadline_forgets_earlier", "coordinator", Gate),
    /// The deadline of a small key is replicated without its values.
    DeadlineSentAlone("deadline_sent_alone", "coordinator", Gate),
    /// A replica stores a collection's deadline although it lacks some members.
    LoneDeadlineAccepted("lone_deadline_accepted", "peer", Gate),
    /// A transaction's deadline omits values that only a majority is known to have.
    MajorityOmitsValues("majority_omits_values", "peer", Gate),
    /// An owner that has lost its data stores a transaction's deadline without the values.
    RebuiltOwnerTakesDeadline("rebuilt_owner_takes_deadline", "peer", Gate),
    /// The values of a declined deadline are sent only if they are in memory.
    DeclinedDeadlineNotLoaded("declined_deadline_not_loaded", "peer", Gate),
    /// A change of expiry is acknowledged by fewer than a majority of the owners.
    DeadlineOnMinority("deadline_on_minority", "peer", Gate),
    /// A replica reclaims a value that a slower peer may have extended since the last pull.
    ReclaimIgnoresSkew("reclaim_ignores_skew", "peer", Gate),
    /// An amount does not copy its counter's expiry.
    AmountDropsExpiry("amount_drops_expiry", "coordinator", Gate),
    /// A patch or an increment takes its key's type and expiry from a replica that has missed a put.
    PartialWriteUnread("partial_write_unread", "peer", Gate),
    /// The values of a patch never expire, although their key does.
    PartOutlivesKey("part_outlives_key", "peer", Gate),
    /// A patch gives a field that has a TTL of its own the later expiry of the key.
    FieldTakesKeyExpiry("field_takes_key_expiry", "coordinator", Gate),
    /// A put that keeps its key's expiry turns an unchanged counter into a plain number.
    RevisionFlattens("revision_flattens", "coordinator", Gate),
    /// A patch that overwrites all fields of a whole document lets its sibling seem undisputed.
    PatchEndsRivalry("patch_ends_rivalry", "coordinator", Gate),
    /// A field with a TTL makes a permanent empty document expire.
    FieldTtlEndsKey("field_ttl_ends_key", "coordinator", Gate),
    /// A patch replaces bytes.
    PatchDiscardsBytes("patch_discards_bytes", "coordinator", Gate),
    /// A delete without a context is not ordered with transactions.
    DeleteUnordered("delete_unordered", "peer", Gate),
    /// Nor is the delete of a document that has a counter.
    CountedDocumentUnordered("counted_document_unordered", "peer", Gate),
    /// A read of a path shows no conflict although only one whole sibling has it.
    DisputedPathPlain("disputed_path_plain", "vclock", Gate),
    /// A read of a part of a collection does not look for the whole siblings of that part.
    PartIgnoresRivals("part_ignores_rivals", "coordinator", Gate),
    /// INCR relies on its lock alone.
    IncrementPlain("increment_plain", "coordinator", Gate),
    /// A Redis write that may lack its lock stays a plain write.
    LocklessWritePlain("lockless_write_plain", "coordinator", Gate),
    /// A peer that was paused during a Redis write replies from its earlier read.
    PausedHolderReplies("paused_holder_replies", "peer", Gate),
    /// Fallback nodes complete the majority of a Redis read.
    RedisReadSloppy("redis_read_sloppy", "message", Gate),
    /// Hints count towards the majority of a Redis write.
    RedisWriteSloppy("redis_write_sloppy", "coordinator", Gate),
    /// A pipelined write overtakes an earlier transaction, or an earlier write with its hash tag.
    WriteOvertakesWrite("write_overtakes_write", "ops", Gate),
    /// A native increment of a value that is not a counter becomes its sibling.
    TypeUnchecked("type_unchecked", "peer", Gate),
    /// A replica that has missed the delete of a value refuses an increment because of its type.
    StaleTypeRefuses("stale_type_refuses", "peer", Gate),
    /// An increment of a plain integer replaces a counter that is its losing sibling.
    SumReplacesCounter("sum_replaces_counter", "coordinator", Gate),
    /// A transaction that adds to a missing field replaces the value above it.
    SumReplacesParent("sum_replaces_parent", "evaluate", Gate),
    /// A filter sees only the part of a document that has no siblings.
    FilterIgnoresSiblings("filter_ignores_siblings", "filter", Gate),
    /// A condition of a write holds if any sibling meets it.
    GuardTakesAnySibling("guard_takes_any_sibling", "filter", Gate),
    /// An append replaces the siblings of an array by the newest one.
    AppendDropsSiblings("append_drops_siblings", "evaluate", Gate),
    /// An increment in a transaction replaces the siblings of a number by a sum with the newest one.
    SumDropsSiblings("sum_drops_siblings", "evaluate", Gate),
    /// A transaction runs again although its reply has been recorded.
    RecordedReplyIgnored("recorded_reply_ignored", "coordinator", Gate),
    /// The reply of a transaction that has written nothing is not recorded.
    IdleReplyUnrecorded("idle_reply_unrecorded", "coordinator", Gate),
    /// Another request may use an idempotency key that has been claimed.
    ClaimIgnoresRequest("claim_ignores_request", "ops", Gate),
    /// A filter is applied to the value of a single replica.
    FilterAtOneReplica("filter_at_one_replica", "ops", Gate),
    /// A page of values that ends early continues after the last key that was listed.
    RangeSkipsUnreadKeys("range_skips_unread_keys", "ops", Gate),
    /// The delete of a prefix also deletes the keys of S3 buckets.
    PrefixDeleteTakesBuckets("prefix_delete_takes_buckets", "ops", Gate),
    /// A new expiry with a patch creates a key that has ended.
    RenewalCreatesKey("renewal_creates_key", "ops", Gate),
    /// A new expiry with a patch leaves the expiry of the other fields.
    RenewalSkipsOldFields("renewal_skips_old_fields", "ops", Gate),
    /// The fields that are patched together with a new expiry never expire.
    RenewedPatchIsPermanent("renewed_patch_is_permanent", "ops", Gate),
    /// Every increment folds earlier amounts, also without a majority read.
    FoldsUnread("folds_unread", "peer", Gate),
    /// The delete of a counter collects its amounts from a majority only.
    DeleteMissesFold("delete_misses_fold", "peer", Gate),
    /// A peer compacts amounts that it has reported to a delete.
    DeletedAmountsFolded("deleted_amounts_folded", "peer", Gate),
    /// A transaction does the same.
    TransactionFoldsDeleted("transaction_folds_deleted", "coordinator", Gate),
    /// Each write of a block to one key is a delta of its own.
    BlockAppliedInSteps("block_applied_in_steps", "coordinator", Gate),
    /// A delete is not told of the amounts that a transaction is about to commit.
    ProposedAmountsUnreported("proposed_amounts_unreported", "peer", Gate),
    /// A delete with a context does not keep the owners from compacting its amounts.
    CounterDeleteUnprobed("counter_delete_unprobed", "peer", Gate),
    /// A delete with a context succeeds although its amounts have been compacted since.
    FoldedCounterDeleted("folded_counter_deleted", "peer", Gate),
    /// A cut-off coordinator folds the amounts from before the cut.
    FoldsAcrossCut("folds_across_cut", "peer", Gate),
    /// An increment turns a counter into a string.
    TransactionRewritesCounter("transaction_rewrites_counter", "coordinator", Gate),
    /// A transaction folds the amounts of plain increments.
    TransactionFoldsPlain("transaction_folds_plain", "coordinator", Gate),
    /// A link without requests keeps its frequent heartbeats.
    LinksNeverIdle("links_never_idle", "peer", Gate),
    /// No heartbeat precedes a request on an idle link.
    RequestLeavesLinkIdle("request_leaves_link_idle", "peer", Gate),
    /// Every change of a peer's faults is sent to all members at once.
    NewsUnlimited("news_unlimited", "peer", Gate),
    /// A folder is left out of a listing if a stale replica lists a deleted key for it.
    DeletedKeyHidesFolder("deleted_key_hides_folder", "coordinator", Gate),
    /// The collector does not learn that a manifest was replaced.
    ManifestUnwatched("manifest_unwatched", "storage", Gate),
    /// The owners of an object's other stripes do not learn that it was retired.
    RetirementUnannounced("retirement_unannounced", "peer", Gate),
    /// A fallback node in the zone of a live owner is chosen before one in another zone.
    FallbacksIgnoreZones("fallbacks_ignore_zones", "peer", Gate),
    /// A key is evicted on the word of a replica that has missed its PERSIST.
    PermanentKeyEvicted("permanent_key_evicted", "coordinator", Gate),
    /// PERSIST on a key of a cache is a plain write.
    PersistRacesEviction("persist_races_eviction", "peer", Gate),
    /// An object with a TTL is evicted from a bucket.
    BucketEvicted("bucket_evicted", "peer", Gate),
    /// The pulls that overdue keys wait for yield to clients, like other repairs.
    OverduePullsYield("overdue_pulls_yield", "anti_entropy", Gate),
    /// The other peers do not learn that chunks will be freed, and evict further keys.
    EvictionUnannounced("eviction_unannounced", "peer", Gate),
    /// The chunks of replaced objects count as live data, so other keys are evicted.
    GarbageUnreported("garbage_unreported", "peer", Gate),
    /// Uploads fill the disk while evicted chunks wait for their lease to end.
    UploadsFillCache("uploads_fill_cache", "peer", Gate),
    /// A lifecycle pass deletes whichever version a key has by then.
    LifecycleDeletesBlindly("lifecycle_deletes_blindly", "ops", Gate),
    /// A lifecycle pass keeps the rules with which its page began.
    LifecycleKeepsRules("lifecycle_keeps_rules", "ops", Gate),
    /// A lifecycle pass uses a clock that the other members contradict.
    LifecycleTrustsOwnClock("lifecycle_trusts_own_clock", "ops", Gate),
    /// An object's age counts from the time at the frontend that received it.
    LifecycleTrustsWriter("lifecycle_trusts_writer", "ops", Gate),
    /// A lifecycle pass aborts no multipart upload.
    LifecycleKeepsUploads("lifecycle_keeps_uploads", "ops", Gate),
    /// An upload's age counts from the time at the frontend that created it.
    LifecycleTrustsUploadId("lifecycle_trusts_upload_id", "ops", Gate),
    /// Eviction goes by expiry alone, however often a key is read.
    EvictionIgnoresUse("eviction_ignores_use", "recency", Gate),
    /// Eviction spares only the keys that its own peer's clients have read.
    RemoteReadsIgnored("remote_reads_ignored", "peer", Gate),
    /// A replica that has no memory to catch up takes further writes, each of which leaves an explicit context.
    LaggingReplicaTakesWrites("lagging_replica_takes_writes", "peer", Gate),
    /// While contexts make memory scarce, a pull goes on although its missing keys do not fit.
    UnaffordablePullRuns("unaffordable_pull_runs", "storage", Gate),
    /// While contexts make memory scarce, as many pulls run at once as usual.
    CostlyPullsTakeTurns("costly_pulls_take_turns", "anti_entropy", Gate),
    /// A peer takes over a lifecycle pass that is making progress.
    LifecyclePassStolen("lifecycle_pass_stolen", "ops", Gate),
    /// No peer takes over the lifecycle pass of one that has stopped.
    LifecyclePassOrphaned("lifecycle_pass_orphaned", "ops", Gate),
    /// Only requests start lifecycle passes, so an idle bucket keeps its objects.
    LifecycleRunsOnce("lifecycle_runs_once", "ops", Gate),
    /// A pop removes the members that it has read with a plain write.
    PopUnconditional("pop_unconditional", "ops", Gate),
    /// A subscription is confirmed before the other members know of it.
    SubscriptionUnconfirmed("subscription_unconfirmed", "peer", Gate),
    /// An announcement of subscriptions that is lost with its link is not sent again.
    AnnouncementSentOnce("announcement_sent_once", "peer", Gate),
    /// A member that has restarted does not learn of existing subscriptions.
    RestartedPeerUninformed("restarted_peer_uninformed", "peer", Gate),
    /// A peer that has just started publishes and counts before it knows the subscribers.
    PublishedBeforeLinked("published_before_linked", "peer", Gate),
    /// A message also goes to members without subscribers.
    MessageBroadcast("message_broadcast", "peer", Gate),
    /// A message that a later one has overtaken is still delivered.
    LateMessageDelivered("late_message_delivered", "peer", Gate),
    /// The rest of a large message is sent on a new link, which hides the loss of its earlier parts.
    PartsOutliveLink("parts_outlive_link", "peer", Gate),
    /// A new process applies an announcement that was sent to the one before it.
    EarlierProcessAnnouncementApplied("earlier_process_announcement_applied", "peer", Gate),
    /// A block that has set a TTL dates its later members by its own peer's clock.
    BlockPinsOwnTtl("block_pins_own_ttl", "ops", Gate),
    /// A block, script or pop that has lost its lock makes its other attempts without it.
    LostLockNotRetaken("lost_lock_not_retaken", "ops", Gate),
    /// A peer that has just joined publishes before it knows the subscribers.
    JoinerPublishesUninformed("joiner_publishes_uninformed", "peer", Gate),
    /// A subscriber does not learn that a message for it was not sent.
    SkippedMessageUnreported("skipped_message_unreported", "peer", Gate),
    /// A subscriber does not learn that a message for it was lost with a link.
    LostMessageUnreported("lost_message_unreported", "peer", Gate),
    /// A subscriber is disconnected after a link breaks, although all its messages have arrived.
    ReceivedMessageCountsAsMissed("received_message_counts_as_missed", "peer", Gate),
    /// Publishers wait for a member that does not respond.
    PublisherAwaitsFrozenPeer("publisher_awaits_frozen_peer", "peer", Gate),
    /// A block publishes in each attempt, whether or not that commits.
    PublishedBeforeCommit("published_before_commit", "ops", Gate),
    /// An MSET writes each key on its own, although they share a hash tag.
    MsetInterleaves("mset_interleaves", "ops", Gate),
    /// A pipelined message does not wait for the writes before it.
    MessageOvertakesWrite("message_overtakes_write", "ops", Gate),
    /// A peer keeps its scripts when it learns of another peer's SCRIPT FLUSH.
    ScriptFlushStaysLocal("script_flush_stays_local", "ops", Gate),
    /// A script is cached although a flush has overtaken the answer that brings it.
    FlushedScriptAdopted("flushed_script_adopted", "ops", Gate),
    /// An inquiry waits until its timeout for a peer that sends no heartbeats.
    InquiryAwaitsFrozenPeer("inquiry_awaits_frozen_peer", "ops", Gate),
    /// A collection's age is that of its newest member, even if another has just been removed.
    LifecycleAgesCollections("lifecycle_ages_collections", "ops", Gate),
    /// A lifecycle pass that only a dead peer knew of waits for the next day.
    LifecycleIgnoresDeaths("lifecycle_ignores_deaths", "ops", Gate),
    /// A new process publishes while the subscriptions of other members are still on their way.
    ServesBeforeInformed("serves_before_informed", "peer", Gate),
    /// An append to a journal requires only that its entry is absent, which it is again after a trim.
    JournalGuardsEntry("journal_guards_entry", "ops", Gate),
    /// A batch of a serial database takes requests that arrive after its read of the head.
    BatchClosedAfterRead("batch_closed_after_read", "ops", Gate),
    /// A batch that could have written, and did not, replies without reading the head.
    IdleBatchUnconfirmed("idle_batch_unconfirmed", "ops", Gate),
    /// A copy keeps the effects of a batch whose commit has an unknown outcome.
    UnknownBatchKept("unknown_batch_kept", "ops", Gate),
    /// A batch whose commit has an unknown outcome fails at once, although its clients would wait.
    UnknownCommitReported("unknown_commit_reported", "ops", Gate),
    /// A record counts as discarded if the head has not moved, although its append may still arrive.
    UnknownAppendUnfenced("unknown_append_unfenced", "ops", Gate),
    /// A peer takes another's record for its own, since both have the same time and effects.
    EqualRecordsConfused("equal_records_confused", "ops", Gate),
    /// A pop is confirmed although a request has failed since, which may have been the record of its job.
    UnrecordedPopConfirmed("unrecorded_pop_confirmed", "ops", Gate),
    /// A pop is confirmed before an earlier write has ended, which may be the record of its job.
    ConfirmationPassesRecord("confirmation_passes_record", "ops", Gate),
    /// A delivered pop returns to its queue while its confirmation waits.
    WaitingHoldTimesOut("waiting_hold_times_out", "ops", Gate),
    /// A writer fills the serial databases beyond the limit of a smaller peer.
    SmallerPeerIgnored("smaller_peer_ignored", "ops", Gate),
    /// A writer fills the serial databases before a smaller peer has first reported its limit.
    FirstReportNotAwaited("first_report_not_awaited", "ops", Gate),
    /// A peer whose resident size is over its budget lets the serial databases grow.
    MeasuredSizeIgnored("measured_size_ignored", "ops", Gate),
    /// Writers go on replacing the values of a snapshot that has used up the spare memory.
    SnapshotUnthrottled("snapshot_unthrottled", "ops", Gate),
    /// A serial key is evicted for what it was before its batch, although that has removed its TTL.
    VictimTestedBeforeBatch("victim_tested_before_batch", "ops", Gate),
    /// A serial key is evicted with its held pop.
    HeldKeyEvicted("held_key_evicted", "ops", Gate),
    /// A serial key with a short TTL is evicted from a scope without a prefix.
    JobLockEvicted("job_lock_evicted", "ops", Gate),
    /// A serial write gets `-OOM` although eviction could make room for it.
    RefusedBeforeEviction("refused_before_eviction", "ops", Gate),
    /// The peer that evicts serial keys does not learn of the reads at the others.
    SerialReadsUnannounced("serial_reads_unannounced", "ops", Gate),
    /// A peer that is behind replaces a journal's snapshot with its own.
    OlderSnapshotAdopted("older_snapshot_adopted", "ops", Gate),
    /// Entries are deleted before the snapshot that replaces them is complete.
    TrimBeforeSnapshot("trim_before_snapshot", "ops", Gate),
    /// A reader of a journal passes over the entries that have been trimmed.
    MissingEntrySkipped("missing_entry_skipped", "ops", Gate),
    /// The fragments of a record that lost its race are joined with the next record.
    UnfinishedRecordKept("unfinished_record_kept", "serial", Gate),
    /// A writer appends to a journal while another's record is unfinished.
    UnfinishedRecordInterrupted("unfinished_record_interrupted", "ops", Gate),
    /// A reader of a journal that has been reset starts at its first entry.
    EmptySnapshotIgnored("empty_snapshot_ignored", "ops", Gate),
    /// A journal that lacks an entry stays unreadable.
    DamagedJournalStays("damaged_journal_stays", "ops", Gate),
    /// A damaged journal is truncated before every owner has answered.
    TruncationAsksMajority("truncation_asks_majority", "ops", Gate),
    /// A damaged journal is truncated although another peer has a whole copy.
    WholeCopyIgnored("whole_copy_ignored", "ops", Gate),
    /// A damaged journal is truncated at its first gap, although a copy in memory is further.
    EarlierCopyDropped("earlier_copy_dropped", "ops", Gate),
    /// Replicas whose disks have filled up refuse the batch that is under way, however often they are asked.
    FullReplicaBlocksBatch("full_replica_blocks_batch", "peer", Gate),
    /// A full disk refuses the head, catalog and floor of a journal.
    JournalPointersNeedSpace("journal_pointers_need_space", "message", Gate),
    /// A blocked command times out while the batch that has served it is being committed.
    ServedWaiterTimesOut("served_waiter_times_out", "ops", Gate),
    /// The deletion of an expired key is not written to the journal.
    ExpiryUnlogged("expiry_unlogged", "ops", Gate),
    /// A batch expires keys by the wall clock, whatever the other members' clocks say.
    BatchTimeUnchecked("batch_time_unchecked", "ops", Gate),
    /// A blocked XREAD sees only the last of the records that its peer has caught up on.
    ReaderSkipsRecords("reader_skips_records", "ops", Gate),
    /// One record has both the XADD of an entry and a later request that deletes it.
    BatchHidesEntries("batch_hides_entries", "ops", Gate),
    /// A watch of a serial database ignores other peers' entries.
    WatchMissesOtherPeers("watch_misses_other_peers", "ops", Gate),
    /// Subscribers stay connected although their peer has loaded a snapshot in place of some keyspace events.
    MissedEventsUnreported("missed_events_unreported", "ops", Gate),
    /// A blocked client is woken only by a notice, which may be lost.
    WaitersNeedNotice("waiters_need_notice", "ops", Gate),
    /// A pop removes its elements for good, before its reply is sent.
    PopNotHeld("pop_not_held", "ops", Gate),
    /// A pop is confirmed before its reply has been written.
    PopConfirmedEarly("pop_confirmed_early", "ops", Gate),
    /// The end of a hold also releases all earlier ones.
    ConfirmsEarlierHolds("confirms_earlier_holds", "ops", Gate),
    /// A hold outlasts the return of its elements, so they return again.
    ReturnKeepsHold("return_keeps_hold", "ops", Gate),
    /// A delete leaves the key's holds, so a purged job comes back.
    DeleteKeepsHolds("delete_keeps_holds", "serial", Gate),
    /// A silent client's pop is confirmed although its host has not acknowledged the reply.
    LostReplyConfirmed("lost_reply_confirmed", "server", Gate),
    /// A settled batch loses its heads, so that appends and peeks need ordinary rounds.
    SettleDropsHeads("settle_drops_heads", "consensus", Gate),
    /// The sender of an append gets no tentative reply, and waits for a second round trip.
    SenderAwaitsProposer("sender_awaits_proposer", "peer", Gate),
    /// A sequencer takes the exclusive lock although no other peer writes.
    UncontendedRoundLocks("uncontended_round_locks", "ops", Gate),
    /// A read waits for an append that changes none of its keys.
    ReadAwaitsAnyAppend("read_awaits_any_append", "ops", Gate),
    /// A batch of appends replaces the uncommitted deltas of the one before it.
    DeltasUnrepeated("deltas_unrepeated", "consensus", Gate),
    /// Deltas are no longer repeated once their commit has been sent.
    DeltasRepeatedOnce("deltas_repeated_once", "peer", Gate),
    /// A batch of appends is settled as soon as it is chosen.
    SettledBeforeCommit("settled_before_commit", "peer", Gate),
    /// A batch repeats any amount of uncommitted deltas.
    RepeatsUnbounded("repeats_unbounded", "peer", Gate),
    /// The first append to a journal is acknowledged before a plain read can find it.
    FirstAppendUncommitted("first_append_uncommitted", "peer", Gate),
    /// An ordinary round that moves a head leaves the old one in its batch.
    OrdinaryRoundKeepsHeads("ordinary_round_keeps_heads", "peer", Gate),
    /// An ordinary round or a barrier begins without the commit of the appends before it.
    ReadBeforeCommit("read_before_commit", "peer", Gate),
    /// An append is refused by the proposer's own head, without an ordinary round.
    RefusalSkipsRead("refusal_skips_read", "peer", Gate),
    /// An append skips its read although the replicas may be full.
    AppendIgnoresRoom("append_ignores_room", "peer", Gate),
    /// Appends go on without reads after a batch had to be sent again.
    ResendKeepsRoom("resend_keeps_room", "peer", Gate),
    /// A read that full replicas also serve counts as proof of room.
    AnyReadFindsRoom("any_read_finds_room", "peer", Gate),
    /// After a prepare, an append goes by a head that no read has compared with its key.
    HeadUnchecked("head_unchecked", "peer", Gate),
    /// A backup from data directories leaves out the entries that are only in their registers.
    BackupIgnoresTail("backup_ignores_tail", "backup", Gate),
    /// A proposer sends a tentative reply before its own vote is synced.
    TentativeUnsynced("tentative_unsynced", "peer", Gate),
    /// A sender takes a tentative reply before its own vote is synced.
    SenderLearnsUnsynced("sender_learns_unsynced", "peer", Gate),
    /// A sender takes a tentative reply although it has not accepted the batch.
    SenderLearnsWithoutVote("sender_learns_without_vote", "peer", Gate),
    /// A sender gets a tentative reply although it forms no quorum with the proposer.
    TentativeWithoutQuorum("tentative_without_quorum", "peer", Gate),
    /// An owner that has lost its votes counts towards the majority of a peek.
    PeekCountsNonVoter("peek_counts_non_voter", "peer", Gate),
    /// An owner in another epoch counts towards the majority of a peek.
    PeekIgnoresEpoch("peek_ignores_epoch", "peer", Gate),
    /// A copy fetches entries up to a head that only a peek has shown, and that no transaction has committed.
    CatchUpPeeks("catch_up_peeks", "ops", Gate),
    /// A sender that has lost its votes takes a tentative reply.
    NonVoterLearns("non_voter_learns", "peer", Gate),
    /// An idle peer deletes expired keys at once, and so races with the last writer.
    IdlePeerRunsUpkeep("idle_peer_runs_upkeep", "ops", Gate),
    /// A peek ends with its first response.
    PeekWithoutMajority("peek_without_majority", "peer", Gate),
    /// A peek takes the first head instead of the one with the highest ballot.
    PeekTakesFirstHead("peek_takes_first_head", "peer", Gate),
    /// A read does not wait for its peer's append, which changes its key.
    ReadPassesOwnAppend("read_passes_own_append", "ops", Gate),
    /// A read does not wait for its peer's append of a flush.
    ReadPassesOwnFlush("read_passes_own_flush", "ops", Gate),
    /// A copy counts as current at the position of a peek's head, whatever its digest.
    PeekComparesPositions("peek_compares_positions", "ops", Gate),
    /// A read takes another peer's entry for its own peer's append at that position.
    RivalTakenForOwnAppend("rival_taken_for_own_append", "ops", Gate),
    /// A serial read passes an earlier write of its connection.
    ReadPassesWrite("read_passes_write", "ops", Gate),
    /// A serial write passes an earlier read of its connection.
    WritePassesRead("write_passes_read", "ops", Gate),
    /// A serial read passes an earlier one of its connection, which needs a round.
    ReadPassesRead("read_passes_read", "ops", Gate),
    /// A batch that has lost a race runs again without the lock.
    LoserRunsUnlocked("loser_runs_unlocked", "ops", Gate),
    /// An append without the exclusive lock does not wait for that lock's holder.
    AppendSkipsSharedLock("append_skips_shared_lock", "ops", Gate),
    /// A record of several entries is appended without the lock.
    LongRecordUnlocked("long_record_unlocked", "ops", Gate),
    /// A read joins a peek that has already left.
    ReadJoinsSentPeek("read_joins_sent_peek", "ops", Gate),
    /// A read beside the rounds finds a key expired, and does not write that to the journal.
    ReadExpiresLocally("read_expires_locally", "ops", Gate),
    /// The round after a lost race begins without the lock.
    ContentionForgotten("contention_forgotten", "ops", Gate),
    /// A sequencer that gets no notices runs the batch of each turn on a stale copy first.
    MissedEntryForgotten("missed_entry_forgotten", "ops", Gate),
    /// An append waits for the turns of all other writers, only to find the head moved.
    StaleAppendQueues("stale_append_queues", "peer", Gate),
    /// A former proposer keeps competing if its own register tells it of the successor, before any other owner does.
    OwnRefusalIsNoPreemption("own_refusal_is_no_preemption", "peer", Gate),
    /// Beside a cut link, the writers of a journal queue at its first owner, and again at the bridge.
    TurnsQueueTwice("turns_queue_twice", "peer", Gate),
    /// A writer that waits for its turn ignores a bridge that appears meanwhile.
    WaiterMissesBridge("waiter_misses_bridge", "peer", Gate),
    /// A record of several entries that has waited for the lock, and found the head moved, waits for it again.
    LongRecordQueuesTwice("long_record_queues_twice", "ops", Gate),
    /// A short batch that has lost in its turn waits for the lock again.
    LostTurnQueuesAgain("lost_turn_queues_again", "ops", Gate),
    /// The requests that a full batch has left wait for the next turn, however long that takes.
    FullBatchQueuesAgain("full_batch_queues_again", "ops", Gate),
    /// A writer that has missed a notice begins its turn with a catch-up.
    GapNeedsRound("gap_needs_round", "ops", Gate),
    /// A compactor takes part in every round of a slow partition.
    CompactorNeverGivesWay("compactor_never_gives_way", "ops", Gate),
    /// A proposer does not sync what it has read once one other replica has the same.
    OneReplicaConfirms("one_replica_confirms", "peer", Gate),
    /// An ordered page sorts the matches with the first keys, instead of finding the first of all matches.
    OrderKeepsFirstKeys("order_keeps_first_keys", "ops", Gate),
    /// Without hedging, a read waits for a silent owner until its timeout.
    ReadAwaitsSilentOwner("read_awaits_silent_owner", "peer", Gate),
    /// The read before a write to all owners asks only a majority, which may include a slow disk.
    PriorReadSparesOwner("prior_read_spares_owner", "peer", Gate),
    /// A driver sends messages and responses without waiting for the WAL.
    EffectReleasedEarly("effect_released_early", "link", Gate),
    /// While a replica reads a cold key for one round, it holds back its responses to the rounds of all partitions.
    ColdKeyHoldsRounds("cold_key_holds_rounds", "peer", Gate),
    /// A key is tracked only after all effects of its batch, so a later write of that batch is missed.
    TrackedAfterBatch("tracked_after_batch", "ops", Gate),
    /// An invalidation is sent before an earlier reply, and not again.
    InvalidationPassesReply("invalidation_passes_reply", "ops", Gate),
    /// A reload or flush invalidates no tracked key.
    ReloadKeepsTrackedKeys("reload_keeps_tracked_keys", "ops", Gate),
    /// Other peers' entries invalidate no tracked key.
    TrackingMissesOtherPeers("tracking_misses_other_peers", "ops", Gate),
    /// A peer sends no peeks while clients track, so a lost notice delays an invalidation.
    TrackersNeedNotice("trackers_need_notice", "ops", Gate),
    /// A peer that cannot confirm its copy for a second does not invalidate the tracked keys.
    CutOffTrackerUntold("cut_off_tracker_untold", "ops", Gate),
    /// A peer that cannot confirm its copy sends its tracking clients a null instead of the names of their keys.
    CutOffReportedAsFlush("cut_off_reported_as_flush", "ops", Gate),
    /// A peer that reloads a database sends its tracking clients a null instead of the names of their keys.
    ReloadReportedAsFlush("reload_reported_as_flush", "ops", Gate),
    /// A full table of tracked keys drops one without invalidating it.
    DroppedTrackedKeyUntold("dropped_tracked_key_untold", "ops", Gate),
    /// An invalidation waits for as long as an earlier command blocks.
    InvalidationAwaitsBlockedCommand("invalidation_awaits_blocked_command", "ops", Gate),
    /// A read drops expired fields without writing that to the journal, so a slower clock revives them.
    FieldExpiryUnlogged("field_expiry_unlogged", "ops", Gate),
    /// A snapshot leaves out the TTLs of hash fields.
    SnapshotDropsFieldTtls("snapshot_drops_field_ttls", "serial", Gate),
    /// A batch with FCALL does not refresh the libraries, so a function that another peer has replaced runs in its old version.
    StaleLibraries("stale_libraries", "ops", Gate),
    /// A peer with a slow disk never steps back.
    SlowSyncsIgnored("slow_syncs_ignored", "peer", Gate),
    /// A peer that stutters never steps back.
    LagIgnored("lag_ignored", "peer", Gate),
    /// A peer judges its lag by the regular heartbeats alone, which takes too long.
    SuspicionUnprobed("suspicion_unprobed", "peer", Gate),
    /// The whole round trip counts as lag, so a distant peer steps back.
    DistanceCountsAsLag("distance_counts_as_lag", "peer", Gate),
    /// A peer reports the lag of its worst link, so that one which stutters does not stand out.
    WorstLinkCounts("worst_link_counts", "peer", Gate),
    /// A peer steps back although the other owners are as slow.
    PartnersNotCompared("partners_not_compared", "peer", Gate),
    /// A peer steps back for a few milliseconds, if the other owners are faster still.
    PaceWithoutFloor("pace_without_floor", "peer", Gate),
    /// A peer steps back after one slow sync.
    OneSlowReadingSuffices("one_slow_reading_suffices", "peer", Gate),
    /// A peer steps back because its own checkpoint delays its syncs.
    CheckpointStepsBack("checkpoint_steps_back", "peer", Gate),
    /// A peer returns as soon as it is just below the threshold for stepping back.
    ReturnsAtThreshold("returns_at_threshold", "peer", Gate),
    /// A peer steps back under the load that it has taken over from a slow one.
    InheritedLoadStepsBack("inherited_load_steps_back", "peer", Gate),
    /// A moment of lag just after a partner has stepped back excuses a peer for a minute.
    StrayLagExcused("stray_lag_excused", "peer", Gate),
    /// One of two owners steps back, although every majority needs it.
    NeededOwnerStepsBack("needed_owner_steps_back", "peer", Gate),
    /// A peer steps back while another owner is down.
    StepsBackBesideFailure("steps_back_beside_failure", "peer", Gate),
    /// A slow peer does not return when another owner fails.
    StaysBackBesideFailure("stays_back_beside_failure", "peer", Gate),
    /// A slow peer does not return when the other owners lose their link.
    StaysBackBesideCut("stays_back_beside_cut", "peer", Gate),
    /// A slow peer returns as soon as another owner is impaired for a moment.
    HiccupEndsStepBack("hiccup_ends_step_back", "peer", Gate),
    /// Commands count as ordered after the crash of an owner that had stepped back.
    SlowPeersCrashOrdered("slow_peers_crash_ordered", "peer", Gate),
    /// A slow peer does not return when another owner stops.
    StaysBackBesideStop("stays_back_beside_stop", "peer", Gate),
    /// Two peers that step back at once both stay back.
    BothStayBack("both_stay_back", "peer", Gate),
    /// A peer does not return after its recovery.
    NeverRecovers("never_recovers", "peer", Gate),
    /// A peer returns as soon after a relapse as the first time.
    RelapseForgotten("relapse_forgotten", "peer", Gate),
    /// A slow peer gives up its locks before all members have acknowledged that it steps back.
    StepBackUnacknowledged("step_back_unacknowledged", "peer", Gate),
    /// An acknowledgement from an earlier cycle counts for the current one.
    CycleUnacknowledged("cycle_unacknowledged", "peer", Gate),
    /// A returning peer serves its locks alone although a silent member has missed its return.
    ReturnIgnoresSilent("return_ignores_silent", "peer", Gate),
    /// A command counts as ordered although it skips the silent successor of a returning owner.
    SkippedSuccessorOrdered("skipped_successor_ordered", "peer", Gate),
    /// A peer that has stepped back remains a lock server.
    SlowPeerServesLocks("slow_peer_serves_locks", "peer", Gate),
    /// A peer that has stepped back remains the proposer.
    SlowPeerProposes("slow_peer_proposes", "peer", Gate),
    /// A peer that has stepped back remains a preferred coordinator, and a replica for reads.
    SlowPeerCoordinates("slow_peer_coordinates", "peer", Gate),
    /// A peer that has stepped back counts as stopping, and so evicts nothing.
    SlowPeerEvictsNothing("slow_peer_evicts_nothing", "peer", Gate),
    /// Every chunk of an upload waits for an owner that has stepped back.
    ChunkWaitsForSlowOwner("chunk_waits_for_slow_owner", "peer", Gate),
    /// A peek asks every owner at once.
    PeekAsksAllOwners("peek_asks_all_owners", "peer", Gate),
    /// A peek waits for its timeout if an owner that it has asked does not answer.
    PeekUnhedged("peek_unhedged", "peer", Gate),
    /// An owner whose change log ends before the cursor's state answers with the keys that it has.
    GapSkipped("gap_skipped", "storage", Gate),
    /// The feed trusts a delivered value without comparing its hash.
    ReadNotCompared("read_not_compared", "coordinator", Gate),
    /// The feed ignores the keys that a consumer refreshes.
    OwnReadUnreported("own_read_unreported", "coordinator", Gate),
    /// One owner's hash settles a delivered key, although the cursor keeps the states of several.
    OneOwnerSettles("one_owner_settles", "coordinator", Gate),
    /// A delivered value counts as current if one owner has it.
    OneOwnerConfirms("one_owner_confirms", "coordinator", Gate),
    /// A page has `as_of` although only a minority of the owners knows its cursor.
    OneOwnerIsCurrent("one_owner_is_current", "coordinator", Gate),
    /// A cursor forgets an announced key that its page lacks.
    UnreadKeyDropped("unread_key_dropped", "coordinator", Gate),
    /// A delivered key settles ahead of the listing.
    UnlistedKeySettles("unlisted_key_settles", "coordinator", Gate),
    /// The partitions that a consumer has listed get no turn until its whole listing has ended.
    ListedPartitionsWait("listed_partitions_wait", "coordinator", Gate),
    /// A page has `as_of` although an owner has named only a part of its changes.
    BookmarkIsCurrent("bookmark_is_current", "coordinator", Gate),
    /// A partition that no owner can continue is listed again, and its keys stay in the consumer's copy.
    PartialResetUnreported("partial_reset_unreported", "coordinator", Gate),
    /// The copy of a partition ends once it has caught up, although a transaction of several keys has written meanwhile.
    CopyClosesUnchecked("copy_closes_unchecked", "ops", Gate),
    /// The copy of a partition never asks the proposer to hold its transactions.
    CopyNeverHolds("copy_never_holds", "ops", Gate),
    /// A reopened copy closes without a reading of the mark, although keys have changed.
    ReopenedCopyStaysClosed("reopened_copy_stays_closed", "ops", Gate),
    /// A resumed copy counts a comparison from before its first reading of the mark.
    ResumedCopyIsCurrent("resumed_copy_is_current", "ops", Gate),
    /// A proposer keeps its mark while another one runs transactions.
    MarkIgnoresOtherProposers("mark_ignores_other_proposers", "consensus", Gate),
    /// The feed asks only the owners that serve reads during a ring change.
    FutureOwnersUnasked("future_owners_unasked", "peer", Gate),
    /// A request for changes waits although a notice has arrived during its comparison.
    EarlyNoticeLost("early_notice_lost", "peer", Gate),
    /// A waiting request for changes ignores new links and ring changes.
    WaitIgnoresNewOwners("wait_ignores_new_owners", "peer", Gate),
    /// The feed reports a value as expired by a clock that the other members have not confirmed.
    FeedTrustsOwnClock("feed_trusts_own_clock", "peer", Gate),
    /// An event's expiry leaves out the versions that only its ETag shows.
    HiddenExpiryUnreported("hidden_expiry_unreported", "peer", Gate),
    /// A consumer is told to empty its copy before it has dropped its cursor.
    ResetUnannounced("reset_unannounced", "ops", Gate),
    /// A consumer reports `as_of` although its copy has a value that had expired by then.
    AsOfIgnoresExpiry("as_of_ignores_expiry", "ops", Gate),
    /// A consumer does not refresh a key whose value has expired.
    ExpiryUnrefreshed("expiry_unrefreshed", "ops", Gate),
    /// A delete without a context stays unknown for its retries, although its acknowledgements arrive after its timeout.
    LateAcksIgnored("late_acks_ignored", "peer", Gate),
    /// An owner lists only the keys that meet all conditions in its own replica.
    OwnersTestAllConditions("owners_test_all_conditions", "storage", Gate),
    /// A query asks one owner of each partition.
    QueryAsksOneOwner("query_asks_one_owner", "peer", Gate),
    /// A verdict stands although another owner has not listed its key.
    LoneSightingTrusted("lone_sighting_trusted", "coordinator", Gate),
    /// A verdict stands although the owners have different states of its key.
    QueryIgnoresHashes("query_ignores_hashes", "coordinator", Gate),
    /// A round of a query ends with its longest listing.
    QueryPassesShortListing("query_passes_short_listing", "coordinator", Gate),
    /// An owner confirms the coordinator's listing without comparing their Merkle hashes.
    AnyFingerprintSame("any_fingerprint_same", "storage", Gate),
    /// A query's coordinator returns its own value, although the owners agree on another state.
    QueryReturnsOwnValue("query_returns_own_value", "peer", Gate),
    /// An index answers without comparing its hashes with those of the tries.
    IndexTrustedUnproven("index_trusted_unproven", "storage", Gate),
    /// An index has only the first sibling of a field.
    OneSiblingIndexed("one_sibling_indexed", "vclock", Gate),
    /// An index has a counter only under its replica's own sum.
    CounterIndexedBySum("counter_indexed_by_sum", "vclock", Gate),
    /// An order leads although its index has counters.
    CountersOrderedBySum("counters_ordered_by_sum", "storage", Gate),
    /// An index takes a position in a set for a missing field.
    SetPositionIndexed("set_position_indexed", "vclock", Gate),
    /// A verdict stands on the beginning of a long string.
    CutTermTrusted("cut_term_trusted", "vclock", Gate),
    /// A verdict stands after a part of its document has expired.
    VerdictOutlivesExpiry("verdict_outlives_expiry", "storage", Gate),
    /// A key is returned at the term by which it was listed, although its value has another.
    MovedKeyKeepsPlace("moved_key_keeps_place", "ops", Gate),
}
