//! Every bound and default of henge, each with its reason. Any module may read this one; it imports nothing.

mod http;
mod resp;
mod server;

pub use http::*;
pub use resp::*;
pub use server::*;

/// Longest key, in bytes: a key travels in every message and stays in memory, so it must stay small.
pub const KEY_BYTES_MAX: usize = 4_096;
/// Largest value, in bytes, until large values are streamed: one value must fit a frame and a batch of the log.
pub const VALUE_BYTES_MAX: usize = 1 << 20;
/// Largest document, in bytes of its packed form: a patch re-writes it whole.
pub const DOCUMENT_BYTES_MAX: usize = 1 << 20;
/// Most leaves of one document: each costs a dot and some bytes of version data.
pub const DOCUMENT_LEAVES_MAX: usize = 65_536;
/// Deepest nesting of a document: far beyond what people write, far below what would hurt a stack.
pub const DOCUMENT_DEPTH_MAX: usize = 64;
/// Longest path of a leaf, in bytes of its encoded form: each leaf holds its whole path while it is in memory.
pub const PATH_BYTES_MAX: usize = 4_096;
/// Most bytes that the paths of one document may take, one after the other, encoded: packed they share their beginnings, in
/// memory they do not. 256 bytes for each of the most leaves.
pub const DOCUMENT_PATH_BYTES_MAX: usize = 16 << 20;
/// Most folds of increments that a coordinator remembers because they may not have come anywhere. Beyond it an increment folds nothing.
pub const FOLDS_MAX: usize = 16_384;
/// A peer restarts itself when a partition has between half of this and this many dots left, provided that all members are up.
pub const DOTS_LEFT_RESTART: u32 = 1 << 31;
/// With fewer dots left it restarts even while another member is down. The rest is for the writes in flight.
pub const DOTS_LEFT_FORCED_RESTART: u32 = 1 << 28;
/// Most siblings of one leaf that a client may create: beyond it the client writes blindly in a loop. Repair is never refused.
pub const SIBLINGS_MAX: usize = 64;
/// Largest state of one key that a client's write may lead to, siblings included, in bytes: it must fit a frame, and a record of the log
/// several times over. Repair is refused only where the log could not take it.
pub const KEY_STATE_BYTES_MAX: usize = 8 << 20;
/// Largest causal context that a client may hand in, in bytes: that of the largest document, each leaf of another write, fits.
pub const CONTEXT_BYTES_MAX: usize = 1 << 20;

/// Largest frame, in bytes, header and payload: a value with 64 siblings is refused well before, a page of a scan fits.
pub const FRAME_BYTES_MAX: usize = 16 << 20;
/// Largest frame before the hello has been accepted: a stranger gets no more of our memory.
pub const FRAME_BYTES_BEFORE_HELLO_MAX: usize = 64 << 10;

/// Partitions of a cluster unless `form` says otherwise: Garage's 2^8 too; enough for some dozens of peers.
pub const PARTITIONS_DEFAULT: u16 = 256;
/// Most partitions of a cluster: each costs some hundred bytes per peer when empty.
pub const PARTITIONS_MAX: u16 = 4_096;
/// Index memory of one partition (bytes) above which a peer refuses new keys. A trie's handles address at most 8 GiB.
pub const PARTITION_BYTES_MAX: usize = 6usize.saturating_mul(1 << 30);
/// Virtual nodes of a member of weight 1 (per unit of weight): with the bound below, balance is within a few percent.
pub const VIRTUAL_NODES_PER_WEIGHT: usize = 128;
/// Heaviest member: bounds the ring's size.
pub const WEIGHT_MAX: u16 = 64;
/// Most weight of all members together: bounds the virtual nodes of a ring to a million, whatever a list of members says.
pub const WEIGHTS_TOGETHER_MAX: u32 = 8_192;
/// Longest name of a member, in bytes: it stands in tables that people read.
pub const MEMBER_NAME_BYTES_MAX: usize = 64;
/// Longest address of a member, in bytes: a full domain name, a colon and a port fit.
pub const MEMBER_ADDRESS_BYTES_MAX: usize = 261;
/// Longest name of a zone, in bytes.
pub const ZONE_BYTES_MAX: usize = 64;
/// The number of the only placement rule so far.
pub const PLACEMENT_RULE: u16 = 1;
/// Replicas of a key unless `form` says otherwise.
pub const REPLICAS_DEFAULT: u8 = 3;
/// Most replicas of a key.
pub const REPLICAS_MAX: u8 = 7;
/// Most members of a cluster.
pub const MEMBERS_MAX: usize = 1_024;

/// Actors of one member that have ended and are told of: each is a damaged or lost disk. Of more, the newest are told.
pub const ENDED_ACTORS_MAX: usize = 64;
/// Actors of whom nobody tells that a peer asks all members about at a time: each is a lost disk that all have forgotten. The rest come when these are
/// done with.
pub const STRANGERS_MAX: usize = 64;
/// Bytes of news that ride on one probe, or on its answer: what a datagram would carry.
pub const NEWS_BYTES_MAX: usize = 1_200;
/// Bytes of news in one answer to a comparison of views: some hundred records; the rest follows with the next one.
pub const CATCH_UP_BYTES_MAX: usize = 32 << 10;

/// A request that has not been answered after this long is answered with what is known (milliseconds).
pub const REQUEST_DEADLINE_MS: u64 = 5_000;
/// Longest deadline a client may ask for (milliseconds).
pub const REQUEST_DEADLINE_MS_MAX: u64 = 60_000;
/// Requests under way at one coordinator; one more is `Overloaded`. Some 100 clients with deep pipelines fit.
pub const REQUESTS_IN_FLIGHT_MAX: usize = 16_384;
/// After `Overloaded` a client waits about this long before it tries again (milliseconds).
pub const RETRY_HINT_MS: u32 = 50;
/// A read asks a further replica no sooner than this (milliseconds): below it a timer costs more than it brings.
pub const HEDGE_MS_MIN: u64 = 2;
/// And no later than this (milliseconds): by then messages that were lost are sent again anyway.
pub const HEDGE_MS_MAX: u64 = 250;
/// As long as nothing is known of how fast somebody answers (milliseconds): most networks and disks are quicker.
pub const HEDGE_MS_UNKNOWN: u64 = 25;
/// What has had no answer for a while is asked again, in so many per cent of all requests at most: when all are late, most wait in a queue and none is lost, and
/// to ask again would only make that longer.
pub const ASKED_AGAIN_PERCENT: u32 = 10;
/// So many at once, beyond that share: what is lost when a link breaks is sent again without asking this budget.
pub const ASKED_AGAIN_BURST: u32 = 1_000;
/// Further questions of all reads, in per cent: takes the tail away, and cannot double the load of a cluster that is slow as a whole.
pub const HEDGE_PERCENT: u32 = 5;
/// Further questions at once, beyond that share: a peer that stops is found slow within some milliseconds, and these fall into them.
pub const HEDGE_BURST: u32 = 100;
/// Who owes answers for less than this is not slow (milliseconds): a disk that syncs, a turn of the scheduler.
pub const SLOW_MS_MIN: u64 = 30;
/// Who owes answers for longer than this, and gives none, is slow, whatever he used to take (milliseconds).
pub const SLOW_MS_MAX: u64 = 250;
/// A partition is at rest when reads have found it unchanged for this long (milliseconds): some times as long as a write takes to come to all owners. Then reads ask
/// whether others hold the same of it as a whole, which would be in vain while a write is on its way.
pub const REST_MS: u64 = 10;
/// Who is slow is tried by one read in so long (milliseconds), to see whether he is quick again.
pub const SLOW_TRY_MS: u64 = 1_000;
/// After a pause longer than this (milliseconds) a process forgets how fast others were: it may have slept, and they too.
pub const PAUSE_MS: u64 = 1_000;
/// After a pause longer than this (milliseconds) nothing is read any more that came meanwhile: all connections are made anew. Clients have given up
/// by then, others hold the peer for dead, and what lies in the sockets may be older than what is remembered of retries.
pub const STALE_MS: u64 = 60_000;
/// Stand-ins that one read may ask: the first live ones on the walk have what is owed; further ones only if more were down then.
pub const READ_STAND_INS_MAX: usize = 8;
/// Versions that an explanation lists at most: more than anybody reads.
pub const WHY_VERSIONS_MAX: usize = 1_000;
/// Requests of one client session that are remembered for retries.
pub const RETRY_NUMBERS_MAX: usize = 1_024;
/// A remembered request is forgotten after this long (milliseconds): well beyond any client's patience.
pub const RETRY_MEMORY_MS: u64 = 5 * 60 * 1_000;
/// Remembered requests of all sessions together: bounds the memory that a flood of sessions can take.
pub const RETRY_MEMORY_MAX: usize = 262_144;
/// Longest time that a client may let a value live (milliseconds): a hundred years, so that no sum overflows.
pub const TTL_MS_MAX: u64 = 100 * 365 * 24 * 3_600 * 1_000;
/// What has expired is kept, hidden, for this long (milliseconds): well over what the clocks of peers may differ.
pub const EXPIRED_KEPT_MS: u64 = 60_000;
/// Expired keys reclaimed per batch of inputs. Well above [`INPUTS_PER_TURN_MAX`], so that reclaiming outpaces writes.
pub const EXPIRED_PER_TURN: usize = 256;
/// Most keys in one page of a scan.
pub const SCAN_PAGE_KEYS_MAX: usize = 1_000;

/// A wall clock further ahead of ours than this is reported and not followed by the hybrid-logical clock (milliseconds).
pub const CLOCK_AHEAD_MS_MAX: u64 = 60_000;

/// Frames that one connection may have stepped before others get their turn.
pub const FRAMES_PER_TURN_MAX: usize = 128;
/// Messages and requests that a peer takes at once, before it settles them and answers. Few enough that what they have brought is still in the
/// processor's caches by then.
pub const INPUTS_PER_TURN_MAX: usize = 64;
/// With fewer than these a turn costs more for itself than for them.
pub const INPUTS_WORTH_A_TURN: usize = 16;
/// Bytes that one read of a connection takes at most, so that others get their turn.
pub const READ_BYTES_PER_TURN: usize = 128 << 10;
/// Largest frame of a client, in bytes: the largest value, context and key, and room for what stands around them.
pub const REQUEST_FRAME_BYTES_MAX: usize = VALUE_BYTES_MAX + CONTEXT_BYTES_MAX + (64 << 10);
/// Bytes handed to the log but not yet written before requests are refused as `Overloaded`.
pub const LOG_PENDING_BYTES_MAX: usize = 64 << 20;
/// Longest sync interval (milliseconds): a power cut must not cost more than a minute of writes.
pub const SYNC_INTERVAL_MS_MAX: u32 = 60_000;
/// Bytes that may wait for a log whose disk is full before it refuses what other peers send: what does not fit is of no use to them.
pub const LOG_PENDING_BYTES_FULL: usize = 4 << 20;
/// A request that takes longer is told of (milliseconds): a fifth of its deadline, long after a hedge should have helped.
pub const SLOW_REQUEST_MS_DEFAULT: u64 = 1_000;

/// Keys of a partition for which nobody has asked in so long, or up to twice that, go from memory (milliseconds): who comes back after such a pause does not
/// mind the few milliseconds that it takes to load them.
pub const UNLOAD_AFTER_MS: u64 = 10 * 60 * 1_000;
/// Those of a partition that take less memory stay (bytes): all of them together are not worth it.
pub const UNLOAD_BYTES_MIN: usize = 64 << 10;

/// Hints that one peer keeps for owners that are down, in bytes of their records: beyond it a stand-in takes nothing new, and the write needs
/// its owners. Some millions of small writes fit, and hours of an owner's absence.
pub const HINT_BYTES_MAX: u64 = 1 << 30;
/// The same, in keys: each takes some 400 bytes of memory.
pub const HINTS_MAX: usize = 1_000_000;
/// A debt older than this is said to people as a warning (milliseconds): a peer that is restarted is back long before.
pub const HINT_AGE_WARNING_MS: u64 = 60 * 60 * 1_000;
/// Hints on their way to one owner at the most, and in bytes: enough to keep a link and a log busy, too little to crowd out requests.
pub const HINTS_IN_FLIGHT_MAX: usize = 256;
/// The same in bytes; one hint alone may have more.
pub const HINT_BYTES_IN_FLIGHT_MAX: u64 = 4 << 20;
/// A hint that was not acknowledged after this long is sent again (milliseconds): the slowest healthy disk is faster.
pub const HINT_ANSWER_MS: u64 = 2_000;
/// After a hint was refused or not answered its owner is left in peace for this long, doubling (milliseconds).
pub const HINT_REST_MS_MIN: u64 = 100;
/// The longest such rest (milliseconds).
pub const HINT_REST_MS_MAX: u64 = 10_000;
/// A version is dropped this long after its expiry (milliseconds): clocks may disagree by that much.
pub const EXPIRY_GRACE_MS: u64 = 60_000;

/// The first segment of a log (bytes); each further one doubles up to `SEGMENT_BYTES_MAX`: small stores stay small.
pub const SEGMENT_BYTES_MIN: u64 = 1 << 20;
/// Images of all that a store holds are made at least in so many bytes of log: what a start reads of it in a second.
pub const CHECKPOINT_BYTES_MIN: u64 = 256 << 20;
/// For each byte of images there are so many bytes of log: so they cost the disk a quarter of what the log does.
pub const CHECKPOINT_LOG_PER_IMAGE: u64 = 4;
/// Unless it would come to more than about so many records: a start reads them in a second or two.
pub const CHECKPOINT_RECORDS_MAX: u64 = 3_000_000;
/// After so many bytes of images, or so many images, the manifest names them: what that costs in syncs is little beside what they do.
pub const CHECKPOINT_BATCH_BYTES: u64 = 8 << 20;
/// See there.
pub const CHECKPOINT_BATCH_IMAGES: usize = 32;
/// Records that have been replaced may take this part of what the live ones take before compaction begins: less costs ever more copying.
pub const COMPACTION_GARBAGE_SHARE: u64 = 5;
/// The same while nothing is written.
pub const COMPACTION_GARBAGE_SHARE_AT_REST: u64 = 10;
/// They may take so many bytes, whatever is live: small stores are left alone.
pub const COMPACTION_BYTES_MIN: u64 = 64 << 20;
/// Less garbage at rest is worth some writing, but not to a store that is written to a little and often: only until images and copies have cost the disk this part
/// of what the log did (percent).
pub const TIDYING_PERCENT: u64 = 60;
/// Compaction looks at so many bytes at a time, or at a part of that while a store is written to: what the core does for a thousand small records takes about a
/// millisecond.
pub const COMPACTION_PIECE_BYTES: usize = 512 << 10;
/// The largest segment (bytes): small enough to be emptied and used again soon, large enough for a sync of the folder each to cost nothing.
pub const SEGMENT_BYTES_MAX: u64 = 32 << 20;
/// A segment is looked through for damage in slices of so many bytes, and so is all else on the disk: a disk thread is busy with one for some milliseconds.
pub const SURVEY_BYTES: u64 = 1 << 20;
/// All that lies on the disk is looked through in about this long (milliseconds): bits rot in months, and a terabyte in a week is two slices a second.
pub const SCRUB_ROUND_MS: u64 = 7 * 24 * 3_600 * 1_000;
/// But never less than a slice in so long (milliseconds): a small store is looked through in minutes, at no cost.
pub const SCRUB_PAUSE_MS_MAX: u64 = 60_000;
/// Where no acknowledgement waits for the disk, batches of the log follow each other after this long (milliseconds), or as soon as
/// [`LAZY_BATCH_BYTES`] wait: to hand one to the log's thread costs more than a request. What is not handed over is lost with a killed process.
pub const LAZY_BATCH_MS: u64 = 5;
/// A batch of so many bytes goes at once: it is no longer the handing over that costs.
pub const LAZY_BATCH_BYTES: usize = 256 << 10;
/// A disk counts as full while there is room for this part of what a store holds, and for two segments: removals and compaction need it. A removed key of
/// a thousand bytes costs some 70.
pub const ROOM_KEPT_SHARE: u64 = 32;
/// A removal is taken on a full disk while the segments that the log has have so much room left (bytes): for the longest key, and what it says beside it.
pub const REMOVAL_BYTES: u64 = 8 << 10;
/// A log that has been idle for this long syncs an empty mark, so that its last batch is known to have been durable.
pub const IDLE_MARK_MS: u64 = 100;
/// The largest record of the log (bytes): an entry merged from two of the largest frames fits, and half a segment holds it.
pub const RECORD_BYTES_MAX: usize = 64 << 20;
/// Threads that read cold records.
pub const DISK_THREADS: usize = 8;
/// Records that each of them lets the disk begin with before it waits for the first: a disk is quickest with many questions at a time, and a thread for each would
/// mostly be put to sleep and woken.
pub const READS_BEGUN_MAX: usize = 4;
/// Threads for all else that the disk has to do beside the log: as many as there are kinds of it that go on at a time. Their pieces are large, and the allocator keeps
/// some for each thread.
pub const UPKEEP_THREADS: usize = 4;
/// Segment files that one disk thread keeps open: opening one that no other thread has open costs microseconds, and those of all threads have to fit
/// [`HANDLES_RESERVED`].
pub const SEGMENT_FILES_OPEN_MAX: usize = 10;

/// A whole round of comparisons, every partition with every other owner of it, takes about this long when nothing else is to do
/// (milliseconds): what hints and read repair have missed is found within minutes, at a cost that nobody notices.
pub const COMPARE_ROUND_MS: u64 = 60_000;
/// Comparisons are begun in bursts this far apart (milliseconds): an idle peer is not woken for each of them.
pub const COMPARE_BURST_MS: u64 = 1_000;
/// Pulls under way at one peer: each keeps a clock, and the keys and prefixes that it has still to ask for.
pub const PULLS_MAX: usize = 32;
/// Pulls that are taken over and wait for the disk, at one peer: behind a full or a slow one there are no more, until some are durable.
pub const PULLS_SETTLING_MAX: usize = 1_000;
/// Questions of pulls that wait for an answer, all pulls together.
pub const PULL_QUESTIONS_MAX: usize = 8;
/// With this many operations in flight a peer counts as busy, and anti-entropy is limited to its share.
pub const PULL_YIELDS_FROM_OPERATIONS: usize = 32;
/// Anti-entropy's share on a busy peer, in bytes received per second: about a quarter of a gigabit link.
pub const PULL_BYTES_PER_SECOND: u64 = 32 << 20;
/// Each requested key or prefix also uses up this much of the share (microseconds), which bounds the CPU time spent on small values.
pub const PULL_PAUSE_US_PER_ITEM: u64 = 25;
/// A question of a pull that has not been answered after this long is asked again (milliseconds), and once more after twice that.
pub const PULL_ANSWER_MS: u64 = 2_000;
/// So many questions without an answer end a pull.
pub const PULL_TRIES_MAX: u32 = 3;
/// After a pull has failed, the pair waits this long (milliseconds), doubling up to a round.
pub const PULL_BACKOFF_MS: u64 = 500;
/// Most prefixes in one question.
pub const WALK_PREFIXES_MAX: usize = 512;
/// Bytes of an answer to them, about: what fits is answered, the rest is asked for again.
pub const WALK_ANSWER_BYTES: usize = 128 << 10;
/// Most prefixes that a pull has still to look at: no two tries differ in more ways at once than their depth and width allow; a peer
/// that says so is broken.
pub const WALK_PREFIXES_OPEN_MAX: usize = 1 << 20;
/// Sub-trees of at most this many keys may be listed instead of going on down: beyond it, sums are always less.
pub const WALK_LIST_KEYS_MAX: usize = 16;
/// Sub-trees of at most this many keys, of which the other side has none, are asked for key by key.
pub const WALK_ALONE_KEYS_MAX: usize = 64;
/// Most keys in one question for entries.
pub const FETCH_KEYS_MAX: usize = 128;
/// Bytes of an answer to it, about; one entry always fits.
pub const FETCH_ANSWER_BYTES: usize = 1 << 20;
/// Bytes of explicit contexts in one answer, about; the rest comes by pages.
pub const CONTEXT_PAGE_BYTES: usize = 256 << 10;
/// Snapshots of contexts that are kept for others at one time: each is a copy of those of a partition.
pub const SNAPSHOTS_MAX: usize = 4;
/// A snapshot of which no page has been asked for this long is dropped (milliseconds).
pub const SNAPSHOT_KEPT_MS: u64 = 15_000;
/// Questions for entries that are being answered at one time; they may wait for the disk.
pub const ANSWERS_MAX: usize = 16;
/// Keys that arrive during a pull and have to be asked for again; beyond it, the pull walks once more instead.
pub const LATE_KEYS_MAX: usize = 16_384;
/// Bytes of keys or of half bytes in one front-coded row, as they come out.
pub const FRONT_CODED_BYTES_MAX: usize = 4 << 20;
