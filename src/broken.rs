//! Mutants: deliberate bugs, each breaking one rule, that the simulator must detect.
//!
//! Only a build with `--cfg henge_broken` can enable a mutant, chosen at run time for the whole process. In other builds
//! [`is_broken`] is a constant `false` and the compiler removes the mutated code. This is a cfg because a cargo feature of one
//! workspace member would leak into the release build of the others.

/// A mutant. Each variant's comment describes the bug it injects. Mutants of the causality model (see the `vclock` tests) come
/// first, then the others by module.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[repr(u8)]
pub enum Rule {
    /// A new dot supersedes its actor's earlier dots, as if the context were a plain version vector.
    VvOnly = 1,
    /// Applying an entry adds the dots of its context to the clock, in addition to those of its live versions.
    AddContext = 2,
    /// A fallback node fills contexts from a clock, although it drops hints after delivery.
    StandInClock = 3,
    /// After a power loss, dot counters resume from their on-disk values in the same generation.
    NoStart = 4,
    /// After a power loss, dot counters that the previous generation may have used are marked as seen.
    SkipSeen = 5,
    /// A store that lost records keeps its clock, so the lost versions appear deleted.
    HoleClock = 6,
    /// Entries that survive a data loss get contexts filled from the old clock.
    HoleFill = 7,
    /// A pull merges the remote clock before every key has been compared.
    EarlyTakeover = 8,
    /// A pull merges the remote clock without rechecking keys written during the pull.
    LateTakeover = 9,
    /// A pull stays valid after the remote store was dropped or restarted.
    StaleTakeover = 10,
    /// Explicit contexts are not exchanged when the live dots are equal.
    SkipContexts = 11,
    /// Dropping a partition resets its dot counter.
    DropCounter = 12,
    /// A patch is applied by a coordinator that has not seen the live dots that its client saw.
    BlindPatch = 13,
    /// A patch is replicated with a context filled from its coordinator's clock.
    FilledPatch = 14,
    /// A write without a context supersedes only the coordinator's versions, ignoring those that replicas report.
    BlindDelete = 15,
    /// Messages from a fenced generation are still applied while its clock gaps are being sealed.
    NoFence = 16,
    /// An actor's clock gaps are sealed while a fallback node still holds its dots.
    CloseEarly = 17,
    /// A hint is dropped when sent, before its target has stored it durably.
    HintDropped = 18,
    /// An owner that has lost data counts for reads and for deletes without a context.
    IncompleteCounts = 19,
    // storage
    /// A write is acknowledged before the WAL is synced.
    AckEarly = 20,
    /// A fetch response is sent before the data in it is durable.
    ReadEarly = 21,
    /// A key is reported as absent before its delete is durable.
    AbsentEarly = 22,
    /// The directory is not synced after a WAL segment is created.
    DirUnsynced = 23,
    /// A new generation is used before it is synced.
    IdentityUnsynced = 24,
    /// Replay ignores the superseded dots listed in records.
    GoneUnreplayed = 25,
    /// Replay ignores deletes, resurrecting the old values.
    RemovalUnreplayed = 26,
    /// Replay ignores clocks merged by anti-entropy.
    ClockUnreplayed = 27,
    /// Replay treats partitions that have lost data as complete.
    StandingUnreplayed = 28,
    /// The fast path for plain values overwrites a version that the incoming one has not seen.
    PlainOverwrites = 29,
    /// The fast path for plain values applies a dot that has already been seen.
    PlainAgain = 30,
    /// A store that has lost data becomes complete after pulling from only one other owner.
    WholeAfterOne = 31,
    /// A hint overwrites the existing hint instead of merging with it.
    HintOverwritten = 32,
    /// The index of actors with dots in hints is not updated when a hint is dropped.
    AuthorsStay = 33,
    // expiry
    /// All versions of a key are dropped when the first one expires.
    ExpireAll = 34,
    /// A plain value is left out of the expiry index.
    ExpiryUnindexed = 35,
    /// Expired versions are dropped immediately, with no allowance for clock skew.
    ExpiredEarly = 36,
    // hinted_handoff
    /// A failed hint delivery is never retried.
    PaysOnce = 37,
    // coordinator
    /// An owner that acknowledges twice counts twice.
    AckTwice = 38,
    /// A fallback node's ack counts even when its hint targets have acknowledged too.
    StandInBeside = 39,
    /// A read waits for one response too few.
    ReadOneLess = 40,
    /// A fallback node counts like an owner towards "not found".
    StandInAbsence = 41,
    /// Fallback nodes count for a delete without a context, although they lack the versions to delete.
    StandInRemoval = 42,
    /// A read is not checked against its session's context.
    SessionUnchecked = 43,
    /// After one full response, values that only other replicas hold are not fetched.
    ValuesMissing = 44,
    /// Read repair sends versions without their values.
    RepairBare = 45,
    /// Read repair picks the newest sibling and supersedes the others.
    RepairPicks = 46,
    /// First-round acks of a write without a context also count for its second round.
    CoverHalf = 47,
    /// The second round of a write without a context omits the write's versions.
    CoverAlone = 48,
    /// A retry is treated as a new write.
    RetryForgotten = 49,
    /// A write supersedes everything its coordinator has seen, beyond its client's context.
    CoversUnseen = 50,
    // vclock
    /// Two intervals separated by one dot are coalesced.
    SeenTouches = 51,
    /// The subset test for dot sets compares only the last dot of each actor.
    SubsetByLast = 52,
    /// Merging keeps incoming versions that were already superseded locally.
    MergeKeeps = 53,
    /// Merging discards the other side's context.
    ContextUnmerged = 54,
    /// A patch also supersedes the leaf after the last one that it replaces.
    PatchBeside = 55,
    /// A plain version with a context is packed without its expiry.
    ExpiryUnpacked = 56,
    // gossip
    /// A member that is declared dead rebroadcasts its record without raising its incarnation.
    Unrefuted = 57,
    /// No event is emitted when a dead member comes back.
    ReturnUnnoticed = 58,
    // anti_entropy
    /// Two partitions with the same key count are treated as equal.
    CountsAlone = 59,
    /// The Merkle walk ignores keys that the remote owner lacks.
    WalkOneWay = 60,
    /// The last key of a list is not compared.
    WalkSkips = 61,
    /// Pulled entries are applied without filling their contexts from the remote clock.
    EntriesUnfilled = 62,
    /// A clock gap is sealed although one member has not acknowledged the fence.
    PromiseMissing = 63,
    // peer
    /// A retry goes to any owner instead of the coordinator of the first attempt.
    RetryElsewhere = 64,
    // ring
    /// The last owner of a partition is also its first fallback node.
    StandInOwner = 65,
    /// Load balancing ignores zones.
    ZonesIgnored = 66,
    // wire
    /// A fetch response always reports its store as complete.
    CompleteSent = 67,
    /// A member record's incarnation is lost on the wire.
    IncarnationUnsent = 68,
    // storage, hinted_handoff, gossip: failing and full disks
    /// Replay ignores hints.
    HintUnreplayed = 69,
    /// Startup does not rewrite and sync the WAL tail after the last sync mark.
    TailUnsynced = 70,
    /// A member record replaces a newer one.
    OlderRecord = 72,
    /// The WAL ignores a failed write or sync.
    FailureIgnored = 73,
    /// An owner that forwarded a write does not recognize its retry.
    HandedOnForgotten = 75,
    /// A store whose WAL is waiting for disk space busy-loops, requesting an immediate wake-up to sync.
    FullSpins = 76,
    // coordinator: increments
    /// Counter compaction absorbs other actors' amounts.
    FoldsOthers = 77,
    /// Counter compaction absorbs amounts from its own actor's earlier generations.
    FoldsOlder = 78,
    /// Amounts are compacted again before the local replica has applied the previous compaction.
    FoldsUnseen = 79,
    /// A coordinator edits an array without reading the other owners first.
    StaleArrayEdit = 130,
    /// Absorbing an unacknowledged counter compaction does not supersede the dots that it superseded.
    FoldsAlone = 80,
    /// A retried increment is counted again.
    IncrementAgain = 81,
    // storage: checkpoints
    /// The manifest lists checkpoint files that are not synced.
    ImageUnsynced = 82,
    /// The manifest records an LSN that is not yet durable in the WAL.
    ManifestAhead = 83,
    /// The manifest overstates each checkpoint file's LSN by one record.
    ReflectsMore = 84,
    /// Writes to a partition between its checkpoint file and the manifest are treated as part of the checkpoint.
    LagForgotten = 85,
    /// Checkpoint files are deleted before the manifest that drops them is durable.
    ImagesRemovedEarly = 86,
    /// Compaction logs the new location of records before syncing the copies.
    CopyUnsynced = 89,
    /// Compaction does not log that records have moved.
    MovedUntold = 90,
    /// Replay ignores `Moved` records.
    MovedUnreplayed = 91,
    /// A segment is dropped once nothing in memory refers to it, even if recovery still needs it.
    FreedEarly = 92,
    // peer
    /// A retry is acknowledged although the record written by the first attempt was lost.
    LossesForgotten = 88,
    /// A write with an absolute expiry time expires a millisecond late.
    AbsoluteExpiryLate = 120,
    /// An owner confirms a digest read without checking the partition's Merkle hash.
    SumsUnread = 93,
    /// A partition that runs out of dots starts over at the first one.
    DotsWrap = 123,
    /// A forwarded write is sent to a second owner although the first may have applied it.
    ForwardTwice = 121,
    /// A stopping peer closes its links without waiting for forwarded requests.
    DrainSkipped = 122,
    /// During a ring change, writes need a quorum in one layout only.
    SingleWrite = 140,
    /// Reads and writes move to the target owners in the same phase.
    SwitchSkipped = 141,
    /// Former owners drop their replicas without a final pull.
    FinalPullSkipped = 142,
    /// An owner in both layouts does not pull from the other old owners.
    RetainedOwnerIdle = 143,
    /// A phase ends as soon as one voter has finished it.
    BarrierSkipped = 144,
    /// A peer reports a phase finished before all participants have its configuration.
    ReportsEarly = 145,
    /// A Paxos acceptor accepts a ballot below its promise.
    PromiseIgnored = 146,
    /// A Paxos proposer ignores values that were already accepted.
    AcceptedIgnored = 147,
    /// A peer that lost its disk votes at once.
    AmnesiacVotes = 148,
    /// A peer finishes a phase with requests of earlier epochs in flight.
    OldRequestsIgnored = 150,
    /// A peer finishes a phase without its pulls.
    CopySkipped = 151,
    /// A hint for a former owner is dropped instead of being readdressed.
    HintAbandoned = 152,
    /// A former owner acknowledges a hint, stores it in its replica, and then drops that.
    HolderTakesHints = 153,
    /// A leaver or future owner finishes a phase with undelivered hints.
    LeaverKeepsHints = 154,
    /// Clock gaps are sealed during a ring change.
    SealsDuringChange = 155,
    /// A non-owner does not record where it forwarded a write, and coordinates the retry once it is an owner.
    ForwardUnrecorded = 156,
    /// Messages of an evicted member are accepted.
    EvictedHeard = 157,
    /// A newly gained, empty replica counts as complete.
    GainedComplete = 158,
    // transactions
    /// A register accepts a batch despite a higher promise.
    StaleBatchAccepted = 160,
    /// A batch that a recovering replica copied counts as its vote.
    CopiedVoteCounts = 161,
    /// A replica that has lost data or votes counts towards a round's quorums.
    RecoveringVotes = 162,
    /// During a ring change, a round needs a majority only in the layout that serves reads.
    RoundInOneLayout = 163,
    /// A new proposer does not commit the batch that it finds accepted.
    BatchUnrecovered = 164,
    /// A quorum need not include its proposer's synced vote.
    OwnVoteOptional = 165,
    /// A replica serves a round's read despite a higher promise.
    ReadIgnoresBallot = 166,
    /// A round evaluates conditions on the proposer's replica alone.
    RoundReadsLocally = 167,
    /// A batch counts as committed after one replica has applied it.
    CommitOnOne = 168,
    /// A vote is sent before it is durable.
    VoteUnsynced = 169,
    /// A new or recovering owner does not adopt the other holders' votes.
    RegisterUncopied = 170,
    /// Clock gaps are sealed without first deciding the partition's accepted batch.
    SealsOverBatch = 171,
    /// A preempted proposer evaluates its transactions again although their batch was chosen.
    PreemptedRerun = 172,
    /// A round does not write back a key on which the replicas differed.
    ReadNotWrittenBack = 173,
    /// A round does not delete the versions that it treated as expired.
    ExpiredKept = 174,
    /// A delete without a context takes effect before it has collected the versions to delete.
    DeleteBeforeProbe = 175,
    /// A ring change ends while a former owner is still proposing.
    FormerProposerIgnored = 159,
    // objects
    /// A manifest is published before all of its chunks are acknowledged.
    PublishedEarly = 190,
    /// A manifest is published although its record is no longer open.
    PublishedAfterLease = 191,
    /// An upload whose publication had an unknown outcome deletes its record in any state.
    AbortsPublished = 192,
    /// A download does not renew its lease.
    DownloadUnleased = 193,
    /// An object is retired because one replica lacks its manifest.
    RetiredUnconfirmed = 194,
    /// A replaced object is never retired.
    NeverRetired = 195,
    /// Chunks are deleted because one replica lacks their record.
    AbsenceUnconfirmed = 196,
    /// Garbage collection considers only one sibling of a key.
    SiblingObjectIgnored = 197,
    /// The expiry of a manifest is changed by a plain write.
    ExpireRevives = 198,
    /// A chunk is acknowledged as the sync mode allows.
    ChunkUnsynced = 199,
    /// A lease that was granted by a clock far ahead is never shortened.
    LeaseUncapped = 200,
    /// Only the first live owner of a partition collects its garbage.
    OnlyFirstCollects = 201,
    /// Merging token tables adopts a token that this peer has seen and revoked.
    RevokedTokenReturns = 208,
    /// A peer that receives an older token table does not send its own back.
    TokenSyncOneWay = 209,
    // collections
    /// Replay ignores delta records.
    DeltaUnreplayed = 220,
    /// A delta record omits the versions that it removes.
    DeltaKeepsRemoved = 221,
    /// A delta leaves its key's hash unchanged.
    DeltaUnhashed = 222,
    /// A fetch response is sent before the deltas in it are durable.
    DeltaReadEarly = 223,
    /// A partition is checkpointed without writing back its dirty collections.
    CheckpointDropsDeltas = 224,
    /// The result of a partial read, with its filled context, is sent to stale replicas.
    PartRepairs = 225,
    /// A round writes back the selected part of a key on which the replicas differ.
    PartWrittenBack = 226,
    /// The read before an expiry change counts fallback nodes towards its majority.
    ExpireSloppy = 227,
    /// A write keeps waiting for the joiners that a cancel has evicted.
    CancelKeepsJoint = 228,
    /// A transaction on a sample reads no witness of the other members.
    SampleUnwitnessed = 229,
    /// A write stops waiting for the joiners before the cancel is durable.
    CancelUnsynced = 230,
    /// A former owner backs off exponentially, so that a busy successor starves its last batch.
    FormerProposerStarved = 231,
    /// A peer passes on a read that fallback nodes completed, although it reaches R owners itself.
    SloppyReadKept = 232,
    /// A peer keeps forwarding writes to an owner that is cut off from the others.
    CutOffOwnerWrites = 233,
    /// A peer that has just started uses fallback nodes in place of the owners that it has yet to link with.
    SloppyAtStartup = 234,
    /// The expiry of a key is that of its first member to expire.
    KeyExpiresEarly = 235,
    // Redis commands
    /// A read between WATCH and EXEC is a plain read.
    WatchedReadSloppy = 100,
    /// A watch misses a key or member that was created, read by its connection, and deleted again.
    WatchMissesCreation = 101,
    /// EXEC runs although a watched key has changed.
    WatchIgnored = 102,
    /// EXEC commits its writes without the condition that its keys are unchanged.
    ExecUnguarded = 103,
    /// HSET, SADD and KEEPTTL take the earliest expiry of any member as that of the key.
    KeptExpiryEarliest = 104,
    /// HSET, SADD and KEEPTTL take their expiry from a read that fallback nodes completed.
    KeptExpiryStale = 105,
    /// PERSIST leaves a permanent key alone although some of its members expire.
    PersistSkipsMembers = 106,
    /// SREM, HDEL and PERSIST skip their write after a read that fallback nodes completed.
    StaleSampleTrusted = 107,
    /// Pipelined commands on one key run concurrently.
    PipelineUnordered = 108,
    /// A pipelined read of another key with the same hash tag may overtake a WATCH.
    WatchOvertaken = 109,
    /// A blind SET takes no lock.
    SetUnlocked = 236,
    /// The transaction of a Redis command takes no lock.
    TransactionUnlocked = 237,
    /// A MULTI block does not hold its keys from its read to its commit.
    BlockUnlocked = 238,
    /// A command that reads first takes no lock.
    UpdateUnlocked = 239,
    /// Merged commands all get the reply of the first.
    CombinedRepliesEqual = 240,
    /// A key under a linearizable prefix is read with a plain read.
    LinearizableReadPlain = 241,
    /// A command that reads first writes such a key with a plain write.
    LinearizableWritePlain = 242,
    /// A transaction may share a lock with an exclusive holder.
    LockSharedWithPlain = 243,
    /// A request for several locks takes only one.
    LockFirstKeyOnly = 244,
    /// During a ring change, only the first owner of the layout that serves reads is asked for a lock.
    LockOneLayout = 245,
    /// A ring change does not wait for the locks of earlier phases.
    LockOutlivesEpoch = 246,
    /// Each owner serves the locks of its own commands.
    LockAtNearestOwner = 247,
    /// A command keeps waiting for a lock server or holder that does not answer.
    LockWaitsForSilent = 248,
    /// Lock messages do not advance the hybrid clock.
    LockWithoutClock = 249,
    /// A read under a lock trusts the local replica without comparing the digest in the grant.
    LockDigestUnread = 250,
    /// A holder that delegates to a nearer owner does not send its clock.
    DelegationWithoutClock = 253,
    /// That owner does not send its clock back before a receipt.
    DelegateKeepsClock = 254,
    /// A transaction that follows the request for its lock runs although the lock is taken.
    EarlyTransactionUnlocked = 110,
    /// A lock server accepts an offered SET although its lock is taken.
    OfferUnlocked = 111,
    /// A lock server accepts an offered SET that was prepared against another state.
    OfferDigestUnread = 112,
    /// An owner commits its offer although it has received another write of the key since.
    OfferOutdated = 113,
    /// The write that replaces an offer does not supersede it.
    OfferForgotten = 114,
    /// A SET that was handed over times out while it waits for its lock.
    HandoverTimesOut = 115,
    /// A SET that was handed over runs after its sender has given it up.
    LateHandoverRuns = 116,
    /// A SET whose lock server is silent writes a second version, although others may have seen its offer.
    OfferWrittenTwice = 117,
    /// A lock server that takes over is not sent the clock of the last one.
    LockServerClockStale = 251,
    /// A block that writes nothing replies from the one replica that it has read.
    UnconfirmedSnapshot = 252,
    /// Requests and transactions are forwarded to an owner that is silent, stalled or cut off.
    ImpairedOwnerChosen = 210,
    /// A scan queries an owner that is silent or stalled.
    ScanAsksStuckOwner = 211,
    /// A chunk with a majority waits for an owner that is silent or stalled.
    ChunkWaitsForStuckOwner = 212,
    /// A forwarded write fails if the first owner has no space.
    FullOwnerFailsWrite = 213,
    /// A member counts as responsive while its messages keep arriving, however late.
    LateMemberTrusted = 214,
    /// A disk counts as healthy as soon as a slow write has ended.
    SlowDiskForgotten = 215,
    /// The members of a collection are counted at the coordinator, although another replica differs.
    CountUnconfirmed = 216,
    /// A fallback node skips a costly hint although the write needs it for W.
    NeededHintSkipped = 217,
    /// A checkpoint file counts as up to date although its partition changed while it was encoded.
    CheckpointStepsClean = 218,
    /// A large entry replaces a collection although it has not seen all of its versions.
    ReplacementDropsUnseen = 219,
    /// A hint is read and delivered without the changes that were logged as deltas.
    HintDeltasIgnored = 207,
    /// A batch of reads accepts an owner's entry although another owner has a different hash.
    ValueHashesUnread = 202,
    /// A batch of reads is served from the local replica although the other owners have a different hash.
    OwnValueHashUnread = 203,
    /// A script that is stopped keeps its earlier writes.
    AbortedScriptWrites = 204,
    /// The commit of a script requires only the types of its keys.
    ScriptGuardsTypes = 205,
    // S3
    /// Attributes are written while a member may run an older release.
    AttributesUngated = 176,
    /// The collector cuts the lifetime of a multipart upload to one lease.
    AssemblyCapped = 177,
    /// A multipart upload is completed although it was aborted or has expired.
    CompletedAfterAbort = 178,
    /// The chunks of replaced and unlisted parts are never deleted.
    UnusedPartsKept = 179,
    /// Every attempt at a part is written to the same chunks.
    PartsShareChunks = 180,
    /// `If-Match` is tested by a read, and the write has no condition.
    MatchUnguarded = 181,
    /// An object is read from a quorum, outside the order of transactions.
    ObjectReadPlain = 182,
    /// A bucket is deleted without waiting for writers that have it cached.
    BucketDeletedEarly = 183,
    /// A write is acknowledged without checking that its bucket still exists.
    BucketUnconfirmed = 184,
    // sites
    /// Every member counts as equally near.
    DistanceIgnored = 131,
    /// A scan asks far owners although near ones would do.
    ScanIgnoresDistance = 132,
    /// A request for a minority goes to a far owner if the near one has lost the majority.
    MinorityAvoidsCutOffOwner = 133,
    /// A Redis write to a minority waits for its lock.
    MinorityWriteLocked = 134,
    /// EXPIRE and PERSIST use the small quorums of their listener.
    MinorityChangesExpiry = 135,
    /// The read inside an ordered write has the R of its connection.
    LockedReadOfOne = 136,
    /// The transaction of an increment runs although only the local site has the string.
    IncrementMissesLocalString = 137,
    /// DEL removes only the versions of its read, although too few owners have answered that.
    DeleteTrustsSloppyRead = 138,
    /// A replica reclaims an expired counter although it may have missed a change of the TTL.
    StaleCounterReclaimed = 139,
    /// A write with a small W keeps its site's expiry, even if the majority has extended that.
    InheritedExpiryUnmarked = 94,
    /// A replica reclaims a value with an inherited expiry although it may have missed an extension.
    InheritedExpiryReclaimed = 95,
    /// A key that is created again extends the members that expired with the old one.
    NewKeyExtendsOld = 96,
    /// A part of a collection is read without the extensions of its expiry.
    PartLacksExtension = 97,
    /// Each change of the expiry resets the extension's timestamp.
    ExtensionRestarts = 98,
    /// A change of expiry rewrites each of the copies that concurrent ones have left.
    ExpiryMultipliesCopies = 99,
    /// An INCR whose TTL ends after its read starts the next count, but reports the last.
    IncrementIgnoresRead = 71,
    /// A counter's TTL does not apply to the amounts whose timestamps are beyond its expiry.
    TtlMissesAmounts = 74,
    /// An INCR that starts a counter again leaves its expired amounts, which slower clocks still count.
    ExpiredCountKept = 87,
    /// A peer whose clock is wrong still coordinates reads.
    WrongClockCoordinates = 118,
    /// The hybrid clock stays ahead after the wall clock has been corrected.
    HybridClockStaysAhead = 119,
    /// EXPIRE in a block or script counts from the frontend's clock instead of the proposer's.
    BlockTtlByLocalClock = 125,
    /// A script's TIME is the wall clock of its peer.
    ScriptTimeLocal = 126,
    /// A hybrid clock that is ahead waits for the wall clock.
    HybridClockStandsStill = 127,
    /// A member that gossip reports dead is not used, although its heartbeats arrive.
    DeathOutweighsHeartbeats = 124,
    /// The timeout of a forwarded write starts when it arrives, however late that is.
    LateForwardRuns = 128,
    /// A forwarded write ends when gossip declares its coordinator dead, although their link is open.
    ForwardAbandonedEarly = 129,
    // changes of N
    /// A placement is reused for a layout with the same members and another N.
    PlacementReused = 185,
    /// A rollback restores the old members, but not the old N.
    ReplicasUnswapped = 186,
    /// A change of N counts as the mere removal of evicted members.
    ReplicasChangeIsRemoval = 187,
    /// A change of members returns to the N of the formation.
    ReplicasReset = 188,
    /// Pulls from former owners count towards the completeness of a rebuilt replica.
    FormerOwnerCounts = 189,
}

impl Rule {
    /// Every mutant, with its name and the module it affects.
    pub const ALL: &[(&str, &str, Rule)] = &[
        ("vv_only", "coordinator", Rule::VvOnly),
        ("add_context", "storage", Rule::AddContext),
        ("standin_clock", "storage", Rule::StandInClock),
        ("no_start", "storage", Rule::NoStart),
        ("skip_seen", "storage", Rule::SkipSeen),
        ("hole_clock", "storage", Rule::HoleClock),
        ("hole_fill", "storage", Rule::HoleFill),
        ("early_takeover", "anti_entropy", Rule::EarlyTakeover),
        ("late_takeover", "anti_entropy", Rule::LateTakeover),
        ("stale_takeover", "peer", Rule::StaleTakeover),
        ("skip_contexts", "anti_entropy", Rule::SkipContexts),
        ("drop_counter", "storage", Rule::DropCounter),
        ("blind_patch", "coordinator", Rule::BlindPatch),
        ("filled_patch", "coordinator", Rule::FilledPatch),
        ("blind_delete", "coordinator", Rule::BlindDelete),
        ("no_fence", "peer", Rule::NoFence),
        ("close_early", "anti_entropy", Rule::CloseEarly),
        ("hint_dropped", "peer", Rule::HintDropped),
        ("incomplete_counts", "coordinator", Rule::IncompleteCounts),
        ("ack_early", "storage", Rule::AckEarly),
        ("read_early", "storage", Rule::ReadEarly),
        ("absent_early", "storage", Rule::AbsentEarly),
        ("dir_unsynced", "storage", Rule::DirUnsynced),
        ("identity_unsynced", "storage", Rule::IdentityUnsynced),
        ("gone_unreplayed", "storage", Rule::GoneUnreplayed),
        ("removal_unreplayed", "storage", Rule::RemovalUnreplayed),
        ("clock_unreplayed", "storage", Rule::ClockUnreplayed),
        ("standing_unreplayed", "storage", Rule::StandingUnreplayed),
        ("plain_overwrites", "storage", Rule::PlainOverwrites),
        ("plain_again", "storage", Rule::PlainAgain),
        ("whole_after_one", "storage", Rule::WholeAfterOne),
        ("hint_overwritten", "storage", Rule::HintOverwritten),
        ("authors_stay", "storage", Rule::AuthorsStay),
        ("expire_all", "expiry", Rule::ExpireAll),
        ("expiry_unindexed", "expiry", Rule::ExpiryUnindexed),
        ("expired_early", "expiry", Rule::ExpiredEarly),
        ("pays_once", "hinted_handoff", Rule::PaysOnce),
        ("ack_twice", "coordinator", Rule::AckTwice),
        ("stand_in_beside", "coordinator", Rule::StandInBeside),
        ("read_one_less", "coordinator", Rule::ReadOneLess),
        ("stand_in_absence", "coordinator", Rule::StandInAbsence),
        ("stand_in_removal", "coordinator", Rule::StandInRemoval),
        ("session_unchecked", "coordinator", Rule::SessionUnchecked),
        ("values_missing", "coordinator", Rule::ValuesMissing),
        ("repair_bare", "coordinator", Rule::RepairBare),
        ("repair_picks", "coordinator", Rule::RepairPicks),
        ("cover_half", "coordinator", Rule::CoverHalf),
        ("cover_alone", "coordinator", Rule::CoverAlone),
        ("retry_forgotten", "coordinator", Rule::RetryForgotten),
        ("covers_unseen", "coordinator", Rule::CoversUnseen),
        ("seen_touches", "vclock", Rule::SeenTouches),
        ("subset_by_last", "vclock", Rule::SubsetByLast),
        ("merge_keeps", "vclock", Rule::MergeKeeps),
        ("context_unmerged", "vclock", Rule::ContextUnmerged),
        ("patch_beside", "vclock", Rule::PatchBeside),
        ("expiry_unpacked", "vclock", Rule::ExpiryUnpacked),
        ("unrefuted", "gossip", Rule::Unrefuted),
        ("return_unnoticed", "gossip", Rule::ReturnUnnoticed),
        ("counts_alone", "anti_entropy", Rule::CountsAlone),
        ("walk_one_way", "anti_entropy", Rule::WalkOneWay),
        ("walk_skips", "anti_entropy", Rule::WalkSkips),
        ("entries_unfilled", "anti_entropy", Rule::EntriesUnfilled),
        ("promise_missing", "anti_entropy", Rule::PromiseMissing),
        ("retry_elsewhere", "peer", Rule::RetryElsewhere),
        ("stand_in_owner", "ring", Rule::StandInOwner),
        ("zones_ignored", "ring", Rule::ZonesIgnored),
        ("complete_sent", "wire", Rule::CompleteSent),
        ("incarnation_unsent", "wire", Rule::IncarnationUnsent),
        ("hint_unreplayed", "storage", Rule::HintUnreplayed),
        ("tail_unsynced", "storage", Rule::TailUnsynced),
        ("older_record", "gossip", Rule::OlderRecord),
        ("failure_ignored", "storage", Rule::FailureIgnored),
        ("handed_on_forgotten", "coordinator", Rule::HandedOnForgotten),
        ("full_spins", "storage", Rule::FullSpins),
        ("folds_others", "coordinator", Rule::FoldsOthers),
        ("folds_older", "coordinator", Rule::FoldsOlder),
        ("folds_unseen", "coordinator", Rule::FoldsUnseen),
        ("folds_alone", "coordinator", Rule::FoldsAlone),
        ("stale_array_edit", "peer", Rule::StaleArrayEdit),
        ("increment_again", "peer", Rule::IncrementAgain),
        ("image_unsynced", "storage", Rule::ImageUnsynced),
        ("manifest_ahead", "storage", Rule::ManifestAhead),
        ("reflects_more", "storage", Rule::ReflectsMore),
        ("lag_forgotten", "storage", Rule::LagForgotten),
        ("images_removed_early", "storage", Rule::ImagesRemovedEarly),
        ("copy_unsynced", "storage", Rule::CopyUnsynced),
        ("moved_untold", "storage", Rule::MovedUntold),
        ("moved_unreplayed", "storage", Rule::MovedUnreplayed),
        ("freed_early", "storage", Rule::FreedEarly),
        ("losses_forgotten", "peer", Rule::LossesForgotten),
        ("absolute_expiry_late", "peer", Rule::AbsoluteExpiryLate),
        ("sums_unread", "peer", Rule::SumsUnread),
        ("dots_wrap", "storage", Rule::DotsWrap),
        ("forward_twice", "peer", Rule::ForwardTwice),
        ("drain_skipped", "peer", Rule::DrainSkipped),
        ("single_write", "membership", Rule::SingleWrite),
        ("switch_skipped", "membership", Rule::SwitchSkipped),
        ("final_pull_skipped", "membership", Rule::FinalPullSkipped),
        ("retained_owner_idle", "membership", Rule::RetainedOwnerIdle),
        ("barrier_skipped", "membership", Rule::BarrierSkipped),
        ("reports_early", "membership", Rule::ReportsEarly),
        ("promise_ignored", "membership", Rule::PromiseIgnored),
        ("accepted_ignored", "membership", Rule::AcceptedIgnored),
        ("amnesiac_votes", "membership", Rule::AmnesiacVotes),
        ("old_requests_ignored", "peer", Rule::OldRequestsIgnored),
        ("copy_skipped", "peer", Rule::CopySkipped),
        ("hint_abandoned", "peer", Rule::HintAbandoned),
        ("holder_takes_hints", "peer", Rule::HolderTakesHints),
        ("leaver_keeps_hints", "peer", Rule::LeaverKeepsHints),
        ("seals_during_change", "peer", Rule::SealsDuringChange),
        ("forward_unrecorded", "peer", Rule::ForwardUnrecorded),
        ("evicted_heard", "peer", Rule::EvictedHeard),
        ("gained_complete", "peer", Rule::GainedComplete),
        ("stale_batch_accepted", "consensus", Rule::StaleBatchAccepted),
        ("copied_vote_counts", "consensus", Rule::CopiedVoteCounts),
        ("recovering_votes", "consensus", Rule::RecoveringVotes),
        ("round_in_one_layout", "consensus", Rule::RoundInOneLayout),
        ("batch_unrecovered", "consensus", Rule::BatchUnrecovered),
        ("own_vote_optional", "consensus", Rule::OwnVoteOptional),
        ("read_ignores_ballot", "peer", Rule::ReadIgnoresBallot),
        ("round_reads_locally", "peer", Rule::RoundReadsLocally),
        ("commit_on_one", "peer", Rule::CommitOnOne),
        ("vote_unsynced", "peer", Rule::VoteUnsynced),
        ("register_uncopied", "peer", Rule::RegisterUncopied),
        ("seals_over_batch", "peer", Rule::SealsOverBatch),
        ("preempted_rerun", "peer", Rule::PreemptedRerun),
        ("read_not_written_back", "coordinator", Rule::ReadNotWrittenBack),
        ("expired_kept", "coordinator", Rule::ExpiredKept),
        ("delete_before_probe", "coordinator", Rule::DeleteBeforeProbe),
        ("former_proposer_ignored", "peer", Rule::FormerProposerIgnored),
        ("published_early", "object", Rule::PublishedEarly),
        ("published_after_lease", "object", Rule::PublishedAfterLease),
        ("aborts_published", "object", Rule::AbortsPublished),
        ("download_unleased", "object", Rule::DownloadUnleased),
        ("retired_unconfirmed", "object", Rule::RetiredUnconfirmed),
        ("never_retired", "object", Rule::NeverRetired),
        ("absence_unconfirmed", "object", Rule::AbsenceUnconfirmed),
        ("sibling_object_ignored", "object", Rule::SiblingObjectIgnored),
        ("expire_revives", "peer", Rule::ExpireRevives),
        ("chunk_unsynced", "peer", Rule::ChunkUnsynced),
        ("lease_uncapped", "object", Rule::LeaseUncapped),
        ("only_first_collects", "object", Rule::OnlyFirstCollects),
        ("revoked_token_returns", "auth", Rule::RevokedTokenReturns),
        ("token_sync_one_way", "auth", Rule::TokenSyncOneWay),
        ("delta_unreplayed", "storage", Rule::DeltaUnreplayed),
        ("delta_keeps_removed", "storage", Rule::DeltaKeepsRemoved),
        ("delta_unhashed", "storage", Rule::DeltaUnhashed),
        ("delta_read_early", "storage", Rule::DeltaReadEarly),
        ("checkpoint_drops_deltas", "storage", Rule::CheckpointDropsDeltas),
        ("part_repairs", "peer", Rule::PartRepairs),
        ("part_written_back", "peer", Rule::PartWrittenBack),
        ("sample_unwitnessed", "coordinator", Rule::SampleUnwitnessed),
        ("expire_sloppy", "peer", Rule::ExpireSloppy),
        ("cancel_keeps_joint", "peer", Rule::CancelKeepsJoint),
        ("cancel_unsynced", "peer", Rule::CancelUnsynced),
        ("former_proposer_starved", "peer", Rule::FormerProposerStarved),
        ("sloppy_read_kept", "peer", Rule::SloppyReadKept),
        ("cut_off_owner_writes", "peer", Rule::CutOffOwnerWrites),
        ("sloppy_at_startup", "peer", Rule::SloppyAtStartup),
        ("key_expires_early", "coordinator", Rule::KeyExpiresEarly),
        ("watched_read_sloppy", "ops", Rule::WatchedReadSloppy),
        ("watch_misses_creation", "ops", Rule::WatchMissesCreation),
        ("watch_ignored", "ops", Rule::WatchIgnored),
        ("exec_unguarded", "ops", Rule::ExecUnguarded),
        ("kept_expiry_earliest", "ops", Rule::KeptExpiryEarliest),
        ("kept_expiry_stale", "ops", Rule::KeptExpiryStale),
        ("persist_skips_members", "ops", Rule::PersistSkipsMembers),
        ("stale_sample_trusted", "ops", Rule::StaleSampleTrusted),
        ("pipeline_unordered", "ops", Rule::PipelineUnordered),
        ("watch_overtaken", "ops", Rule::WatchOvertaken),
        ("set_unlocked", "ops", Rule::SetUnlocked),
        ("transaction_unlocked", "ops", Rule::TransactionUnlocked),
        ("block_unlocked", "ops", Rule::BlockUnlocked),
        ("update_unlocked", "ops", Rule::UpdateUnlocked),
        ("combined_replies_equal", "ops", Rule::CombinedRepliesEqual),
        ("linearizable_read_plain", "ops", Rule::LinearizableReadPlain),
        ("linearizable_write_plain", "ops", Rule::LinearizableWritePlain),
        ("lock_shared_with_plain", "peer", Rule::LockSharedWithPlain),
        ("lock_first_key_only", "peer", Rule::LockFirstKeyOnly),
        ("lock_one_layout", "peer", Rule::LockOneLayout),
        ("lock_outlives_epoch", "peer", Rule::LockOutlivesEpoch),
        ("lock_at_nearest_owner", "peer", Rule::LockAtNearestOwner),
        ("lock_waits_for_silent", "peer", Rule::LockWaitsForSilent),
        ("lock_without_clock", "peer", Rule::LockWithoutClock),
        ("lock_digest_unread", "peer", Rule::LockDigestUnread),
        ("delegation_without_clock", "peer", Rule::DelegationWithoutClock),
        ("delegate_keeps_clock", "peer", Rule::DelegateKeepsClock),
        ("early_transaction_unlocked", "peer", Rule::EarlyTransactionUnlocked),
        ("offer_unlocked", "peer", Rule::OfferUnlocked),
        ("offer_digest_unread", "peer", Rule::OfferDigestUnread),
        ("offer_outdated", "peer", Rule::OfferOutdated),
        ("offer_forgotten", "peer", Rule::OfferForgotten),
        ("offer_written_twice", "peer", Rule::OfferWrittenTwice),
        ("handover_times_out", "peer", Rule::HandoverTimesOut),
        ("late_handover_runs", "peer", Rule::LateHandoverRuns),
        ("lock_server_clock_stale", "peer", Rule::LockServerClockStale),
        ("unconfirmed_snapshot", "ops", Rule::UnconfirmedSnapshot),
        ("impaired_owner_chosen", "peer", Rule::ImpairedOwnerChosen),
        ("scan_asks_stuck_owner", "peer", Rule::ScanAsksStuckOwner),
        ("chunk_waits_for_stuck_owner", "peer", Rule::ChunkWaitsForStuckOwner),
        ("full_owner_fails_write", "peer", Rule::FullOwnerFailsWrite),
        ("late_member_trusted", "peer", Rule::LateMemberTrusted),
        ("slow_disk_forgotten", "peer", Rule::SlowDiskForgotten),
        ("count_unconfirmed", "peer", Rule::CountUnconfirmed),
        ("needed_hint_skipped", "peer", Rule::NeededHintSkipped),
        ("checkpoint_steps_clean", "storage", Rule::CheckpointStepsClean),
        ("replacement_drops_unseen", "storage", Rule::ReplacementDropsUnseen),
        ("hint_deltas_ignored", "storage", Rule::HintDeltasIgnored),
        ("value_hashes_unread", "peer", Rule::ValueHashesUnread),
        ("own_value_hash_unread", "peer", Rule::OwnValueHashUnread),
        ("aborted_script_writes", "ops", Rule::AbortedScriptWrites),
        ("script_guards_types", "ops", Rule::ScriptGuardsTypes),
        ("attributes_ungated", "peer", Rule::AttributesUngated),
        ("assembly_capped", "object", Rule::AssemblyCapped),
        ("completed_after_abort", "object", Rule::CompletedAfterAbort),
        ("unused_parts_kept", "object", Rule::UnusedPartsKept),
        ("parts_share_chunks", "object", Rule::PartsShareChunks),
        ("match_unguarded", "ops", Rule::MatchUnguarded),
        ("object_read_plain", "ops", Rule::ObjectReadPlain),
        ("bucket_deleted_early", "ops", Rule::BucketDeletedEarly),
        ("bucket_unconfirmed", "ops", Rule::BucketUnconfirmed),
        ("distance_ignored", "peer", Rule::DistanceIgnored),
        ("scan_ignores_distance", "peer", Rule::ScanIgnoresDistance),
        ("minority_avoids_cut_off_owner", "peer", Rule::MinorityAvoidsCutOffOwner),
        ("minority_write_locked", "ops", Rule::MinorityWriteLocked),
        ("minority_changes_expiry", "ops", Rule::MinorityChangesExpiry),
        ("locked_read_of_one", "ops", Rule::LockedReadOfOne),
        ("increment_misses_local_string", "ops", Rule::IncrementMissesLocalString),
        ("delete_trusts_sloppy_read", "ops", Rule::DeleteTrustsSloppyRead),
        ("stale_counter_reclaimed", "peer", Rule::StaleCounterReclaimed),
        ("inherited_expiry_unmarked", "ops", Rule::InheritedExpiryUnmarked),
        ("inherited_expiry_reclaimed", "storage", Rule::InheritedExpiryReclaimed),
        ("new_key_extends_old", "vclock", Rule::NewKeyExtendsOld),
        ("part_lacks_extension", "vclock", Rule::PartLacksExtension),
        ("extension_restarts", "coordinator", Rule::ExtensionRestarts),
        ("expiry_multiplies_copies", "coordinator", Rule::ExpiryMultipliesCopies),
        ("increment_ignores_read", "ops", Rule::IncrementIgnoresRead),
        ("ttl_misses_amounts", "vclock", Rule::TtlMissesAmounts),
        ("expired_count_kept", "peer", Rule::ExpiredCountKept),
        ("wrong_clock_coordinates", "peer", Rule::WrongClockCoordinates),
        ("hybrid_clock_stays_ahead", "peer", Rule::HybridClockStaysAhead),
        ("block_ttl_by_local_clock", "ops", Rule::BlockTtlByLocalClock),
        ("script_time_local", "ops", Rule::ScriptTimeLocal),
        ("hybrid_clock_stands_still", "vclock", Rule::HybridClockStandsStill),
        ("death_outweighs_heartbeats", "peer", Rule::DeathOutweighsHeartbeats),
        ("late_forward_runs", "peer", Rule::LateForwardRuns),
        ("forward_abandoned_early", "peer", Rule::ForwardAbandonedEarly),
        ("placement_reused", "membership", Rule::PlacementReused),
        ("replicas_unswapped", "membership", Rule::ReplicasUnswapped),
        ("replicas_change_is_removal", "membership", Rule::ReplicasChangeIsRemoval),
        ("replicas_reset", "membership", Rule::ReplicasReset),
        ("former_owner_counts", "storage", Rule::FormerOwnerCounts),
    ];
}

/// A mutation hook: runs the action if the named mutant is enabled. Always a statement of its own, so that the production code is
/// what remains when the line is ignored.
macro_rules! mutant {
    ($rule:ident, $action:expr) => {
        if $crate::broken::is_broken($crate::broken::Rule::$rule) {
            $action;
        }
    };
}
pub(crate) use mutant;

/// True if this mutant is enabled.
#[cfg(not(henge_broken))]
#[inline(always)]
pub const fn is_broken(_rule: Rule) -> bool {
    false
}

#[cfg(henge_broken)]
pub use chosen::{break_rule, is_broken};

#[cfg(henge_broken)]
mod chosen {
    use super::Rule;
    use std::sync::atomic::{AtomicU8, Ordering};

    static BROKEN: AtomicU8 = AtomicU8::new(0);

    /// Enables exactly this mutant for the whole process; `None` disables all.
    pub fn break_rule(rule: Option<Rule>) {
        BROKEN.store(rule.map_or(0, |rule| rule as u8), Ordering::Relaxed);
    }

    /// True if this mutant is enabled.
    #[inline]
    pub fn is_broken(rule: Rule) -> bool {
        BROKEN.load(Ordering::Relaxed) == rule as u8
    }
}
