//! The limits and defaults that modules share or that users meet, each with its reason. One that concerns a single module is
//! defined there. Any module may import this one; it has no dependencies.

#![forbid(clippy::disallowed_methods, clippy::disallowed_types)]

mod changes;
mod http;
mod pace;
mod resp;
#[cfg(feature = "server")]
pub(crate) mod s3;
mod server;

pub(crate) use changes::*;
pub use http::*;
pub(crate) use pace::*;
pub use resp::*;
pub use server::*;

/// Maximum key length (bytes). Keys are sent in every message and kept in memory.
pub const KEY_BYTES_MAX: usize = 4_096;
/// Maximum value size (bytes). Values are not streamed, so one must fit in a frame and in a WAL batch.
pub const VALUE_BYTES_MAX: usize = 1 << 20;
/// Maximum packed document size (bytes). Whole documents are read, repaired and logged, so one must fit in a frame and a WAL batch.
pub const DOCUMENT_BYTES_MAX: usize = 1 << 20;
/// Maximum leaves per document. Each costs a dot and a few bytes of version metadata.
pub const DOCUMENT_LEAVES_MAX: usize = 65_536;
/// Maximum document nesting: far above normal use, far below a stack overflow.
pub const DOCUMENT_DEPTH_MAX: usize = 64;
/// Maximum encoded length of a leaf's path (bytes). In memory, each leaf holds its full path.
pub const PATH_BYTES_MAX: usize = 4_096;
/// Maximum total encoded length of a document's paths (bytes). Paths share prefixes when packed, but not in memory. Allows 256
/// bytes per leaf at the leaf limit.
pub const DOCUMENT_PATH_BYTES_MAX: usize = 16 << 20;
/// Maximum unacknowledged counter compactions that a coordinator tracks. Beyond it, increments do not compact.
pub const COUNTER_COMPACTIONS_MAX: usize = 16_384;
/// A peer restarts itself when a partition has between half of this and this many dots left, provided that all members are up.
pub const DOTS_LEFT_RESTART: u32 = 1 << 31;
/// With fewer dots left it restarts even while another member is down. The rest is for the writes in flight.
pub const DOTS_LEFT_FORCED_RESTART: u32 = 1 << 28;
/// Maximum siblings that clients may create per leaf. More suggests blind writes in a loop. Repair is exempt.
pub const SIBLINGS_MAX: usize = 64;
/// Maximum size of a key's state, including siblings, after a client write (bytes). It must fit in a frame, and several times in a
/// WAL record. Repair is limited only by the WAL record size.
pub const KEY_STATE_BYTES_MAX: usize = 8 << 20;
/// Maximum size of a client's causal context (bytes). Fits the largest document with every leaf from a different write.
pub const CONTEXT_BYTES_MAX: usize = 1 << 20;

/// Maximum frame size, including the header (bytes). Fits a scan page; a value with 64 siblings is rejected well below it.
pub const FRAME_BYTES_MAX: usize = 16 << 20;
/// Maximum frame size before the handshake completes (bytes). Bounds the memory that an unidentified connection can use.
pub const FRAME_BYTES_BEFORE_HELLO_MAX: usize = 64 << 10;

/// Default partition count for `form`. Enough for a few dozen peers; Garage also uses 2^8.
pub const PARTITIONS_DEFAULT: u16 = 256;
/// Maximum partition count. An empty partition costs each peer a few hundred bytes.
pub const PARTITIONS_MAX: u16 = 4_096;
/// Index memory of one partition (bytes) above which a peer refuses new keys. A trie's handles address at most 8 GiB.
pub const PARTITION_BYTES_MAX: usize = 6usize.saturating_mul(1 << 30);
/// Virtual nodes per unit of member weight. With bounded loads, this balances to within a few percent.
pub const VIRTUAL_NODES_PER_WEIGHT: usize = 128;
/// Maximum member weight. Bounds the ring's size.
pub const WEIGHT_MAX: u16 = 64;
/// Maximum total weight. Bounds the ring to about a million virtual nodes for any member list.
pub const TOTAL_WEIGHT_MAX: u32 = 8_192;
/// Maximum member name length (bytes). Names are displayed in tables.
pub const MEMBER_NAME_BYTES_MAX: usize = 64;
/// Maximum member address length (bytes). Fits a full domain name, a colon and a port.
pub const MEMBER_ADDRESS_BYTES_MAX: usize = 261;
/// Maximum zone name length (bytes).
pub const ZONE_BYTES_MAX: usize = 64;
/// Version of the placement algorithm. Only one exists.
pub const PLACEMENT_RULE: u16 = 1;
/// Default replication factor (N) for `form`.
pub const REPLICAS_DEFAULT: u8 = 3;
/// Maximum replication factor.
pub const REPLICAS_MAX: u8 = 7;
/// Maximum members per cluster.
pub const MEMBERS_MAX: usize = 1_024;

/// Maximum ended actors listed in a member's record. Each stems from a corrupt or lost disk.
pub const ENDED_ACTORS_MAX: usize = 64;
/// Maximum orphaned actors that a peer queries the members about at a time; the rest wait. Each stems from a lost disk that no
/// member has a record of.
pub const ORPHANED_ACTORS_MAX: usize = 64;
/// Maximum broadcast bytes piggybacked on a probe or its ack: about one datagram.
pub const BROADCAST_BYTES_MAX: usize = 1_200;
/// Maximum bytes in a response to a gossip view comparison: a few hundred records. The next comparison carries the rest.
pub const CATCH_UP_BYTES_MAX: usize = 32 << 10;

/// Interval between a peer's heartbeats on a busy link (milliseconds).
pub(crate) const HEARTBEAT_INTERVAL_MS: u64 = 100;
/// Interval between a peer's heartbeats on an idle link (milliseconds).
pub(crate) const IDLE_HEARTBEAT_INTERVAL_MS: u64 = 1_000;
/// A link is idle after this long without a request or response (milliseconds). By then no request waits for it.
pub(crate) const LINK_IDLE_MS: u64 = REQUEST_DEADLINE_MS;
/// Requests avoid a member after this long without a message from it, or if a round trip or a write to its log takes this long
/// (milliseconds). Above a round trip between continents, and below the timeouts of Redis clients.
pub(crate) const SILENCE_MS: u64 = 300;
/// The longest `--zone-delay`, one way (milliseconds). The round trip must stay below [`SILENCE_MS`], with a margin for scheduling.
pub(crate) const ZONE_DELAY_MS_MAX: u64 = SILENCE_MS / 2 - 10;
/// Members with a shorter round trip than this count as equally near (milliseconds). Above the jitter within a site.
pub(crate) const NEARBY_ROUND_TRIP_MS: u64 = 10;
/// A link's round trip is the least of one to two times this many heartbeats, which take ten seconds while it is busy.
pub(crate) const ROUND_TRIP_SAMPLES: u32 = 50;
/// Windows grow by their usual size for each `NEARBY_ROUND_TRIP_MS` of a round trip, up to this factor. Their byte limits stay.
pub(crate) const WINDOW_FACTOR_MAX: usize = 8;
/// After a write that took that long, a disk counts as stalled until a faster one, or for this long (milliseconds).
pub(crate) const SLOW_DISK_MS: u64 = 10_000;
/// A step of the core that takes this long is logged (milliseconds). No other request of the peer advances meanwhile.
pub(crate) const LONG_STEP_MS: u64 = 100;

/// Interval at which waits for the locks of Redis commands are checked (milliseconds).
pub(crate) const LOCK_TICK_MS: u64 = 50;
/// A holder that keeps others waiting loses a lock after this long (milliseconds). One request may take that long, even if
/// every peer responds.
pub(crate) const LOCK_HOLD_MS_MAX: u64 = REQUEST_DEADLINE_MS;
/// The longest wait in a queue that does not move (milliseconds). Only a lost message or a stalled holder takes that long.
pub(crate) const LOCK_WAIT_MS_MAX: u64 = REQUEST_DEADLINE_MS;
/// The longest that a command with its lock waits for the other servers of its batch to answer (milliseconds). Above a round trip
/// between busy peers of one site.
pub(crate) const LOCK_COHORT_MS_MAX: u64 = 10;
/// A lock that was never released is dropped after this long (milliseconds).
pub(crate) const LOCK_LEAK_MS: u64 = 30_000;

/// Default request deadline (milliseconds). When it passes, the coordinator responds based on the results so far.
pub const REQUEST_DEADLINE_MS: u64 = 5_000;
/// Maximum deadline that a client may request (milliseconds).
pub const REQUEST_DEADLINE_MS_MAX: u64 = 60_000;
/// Maximum in-flight requests per coordinator; further ones get `Overloaded`. Fits about 100 clients with deep pipelines.
pub const REQUESTS_IN_FLIGHT_MAX: usize = 16_384;
/// Suggested client backoff after `Overloaded` (milliseconds).
pub const RETRY_AFTER_MS: u32 = 50;

/// Operations in one transaction, and in the transactions of one consensus round. A round is evaluated without yielding.
pub const TRANSACTION_OPERATIONS_MAX: usize = 256;
/// Size of a transaction: enough to compare one value of the maximum size and to write another.
pub const TRANSACTION_BYTES_MAX: usize = 2 * VALUE_BYTES_MAX + (32 << 10);
/// MessagePack values in a client's transaction frame. One byte can decode to a whole condition, so size alone is a weak bound.
pub const TRANSACTION_ELEMENTS_MAX: u64 = 1 << 16;
/// Total size of the transactions that a peer is proposing or has forwarded. More are rejected as overload.
pub const TRANSACTION_BYTES_IN_FLIGHT_MAX: usize = 64 << 20;
/// A round takes no further transaction once its writes and results reach this size.
pub const ROUND_BYTES_TARGET: usize = 1 << 20;
/// Size of the keys that a round reads, and of its writes and results. Each must fit a frame.
pub const ROUND_BYTES_MAX: usize = FRAME_BYTES_MAX - (2 << 20);
/// Size of a reply that is kept for a retry at another proposer. Every round of the partition writes it again until then.
pub(crate) const RECEIPT_BYTES_MAX: usize = 4 << 10;
/// Size of all such replies of a partition.
pub(crate) const RECEIPTS_BYTES_MAX: usize = 1 << 20;
/// The life of an idempotency key's two records (milliseconds). Clients are promised ten minutes, even if the clock that sets the
/// expiry is behind, and the one that tests it ahead.
pub const IDEMPOTENCY_MS: u64 = 10 * 60_000 + 2 * CLOCK_AHEAD_MS_MAX;
/// Length of an idempotency key. Only its digest is stored.
pub(crate) const IDEMPOTENCY_KEY_BYTES_MAX: usize = 255;
/// Unanswered writes of a partition, with or without their replies. All must fit a frame beside a round.
pub(crate) const RECEIPTS_MAX: usize = 2 * REQUESTS_IN_FLIGHT_MAX;
/// The receipts of a peer are dropped once it has sent nothing for this long (milliseconds). None of its attempts is alive then.
pub(crate) const RECEIPT_RETENTION_MS: u64 = REQUEST_DEADLINE_MS_MAX + 120_000;
/// Size of the arrays and paths that one transaction may search, counted once per operation. A round takes no further transaction
/// once it has searched this much.
pub(crate) const ROUND_SEARCH_BYTES_MAX: usize = 32 << 20;
/// Encoded size of a restored key. Repair can take a key past the limits of client writes, and a backup of it must still restore,
/// so this and the next three are higher. A round must be able to read the key.
pub const RESTORED_BYTES_MAX: usize = ROUND_BYTES_MAX - (2 << 20);
/// Total length of a restored key's paths: half of what a stored entry may decode to.
pub const RESTORED_PATH_BYTES_MAX: usize = 2 * DOCUMENT_PATH_BYTES_MAX;
/// Versions of a restored key: four concurrent documents of the maximum size.
pub const RESTORED_VERSIONS_MAX: usize = 4 * DOCUMENT_LEAVES_MAX;
/// Siblings of a restored leaf. Each owner may have accepted the maximum while it was cut off from the others.
pub const RESTORED_SIBLINGS_MAX: usize = SIBLINGS_MAX * REPLICAS_MAX as usize;

/// Size of a large object, as which any value above `VALUE_BYTES_MAX` is stored. The largest has two million chunks to index.
pub const OBJECT_BYTES_MAX: u64 = 1 << 40;
/// Chunk size of new objects. Chunks share links and the WAL with small requests, which larger ones would delay for longer.
/// With its key and header, a chunk's record fits the allocator's size class of 512 KiB.
pub const OBJECT_CHUNK_BYTES: u32 = 511 << 10;
/// Consecutive chunks in one partition. An object of up to 64 MiB thus needs only the owners of its key.
pub const OBJECT_STRIPE_CHUNKS: u32 = 129;
/// Chunks in flight per stream within one site, enough to overlap the network with syncs.
pub const OBJECT_WINDOW_CHUNKS: usize = 6;
/// The default lease of a stream on its chunks, and so the delay before garbage is deleted. Twice the clock skew that is tolerated.
pub const OBJECT_LEASE_MS: u64 = 2 * CLOCK_AHEAD_MS_MAX;
/// The shortest configurable lease, which a waiting stream still renews several times.
pub const OBJECT_LEASE_MS_MIN: u64 = 1_000;
/// The longest. Garbage collection then runs once an hour.
pub const OBJECT_LEASE_MS_MAX: u64 = 86_400_000;
/// Parts of a multipart upload, as in S3. Their manifest then takes a quarter of an ordinary value.
pub(crate) const OBJECT_PARTS_MAX: u16 = 10_000;
/// The default time within which a multipart upload must be completed. It outlasts a weekend's interruption.
pub(crate) const UPLOAD_LIFETIME_MS: u64 = 7 * 86_400_000;
/// The longest, which bounds how long abandoned parts take space.
pub(crate) const UPLOAD_LIFETIME_MS_MAX: u64 = 90 * 86_400_000;
/// A larger S3 object is stored in chunks, because a listing reads the value of each key that it returns.
pub(crate) const S3_INLINE_BYTES_MAX: usize = 64 << 10;
/// How long a chunk waits for live owners beyond its majority. This paces an upload to its slowest replica.
pub const OBJECT_LINGER_MS: u64 = 2_000;
/// How long the delete of a counter waits for the owners beyond its majority, unless they are known to be impaired.
pub(crate) const DELETE_LINGER_MS: u64 = 1_000;
/// How long a peer leaves alone the amounts that it has reported to a delete. This is twice a request's default timeout.
pub(crate) const DELETE_HOLD_MS: u64 = 10_000;
/// How long a stream retries one step, which exceeds the time to detect a dead peer.
pub const OBJECT_RETRY_MS: u64 = 15_000;
/// A stream ends when it has waited this long for its client, or for memory.
pub const STREAM_IDLE_MS: u64 = 30_000;
/// The unit in which a stream's data passes through a frontend, and so the memory that a stalled client occupies there.
pub const STREAM_PIECE_BYTES: usize = 64 << 10;
/// Minimum hedge delay (milliseconds). A shorter timer costs more than it saves.
pub const HEDGE_MS_MIN: u64 = 2;
/// Maximum hedge delay (milliseconds). By then lost messages are resent anyway.
pub const HEDGE_MS_MAX: u64 = 250;
/// Hedge delay without a latency estimate (milliseconds). Most networks and disks are faster.
pub const HEDGE_MS_UNKNOWN: u64 = 25;
/// Budget for resends after a timeout, as a percentage of all requests. When everything is late, messages are usually queued rather
/// than lost, and resending would lengthen the queues.
pub const RESEND_PERCENT: u32 = 10;
/// Burst size of the resend budget. Resends after a broken link bypass the budget.
pub const RESEND_BURST: u32 = 1_000;
/// A larger write is resent only when a link comes up. A burst of copies would overflow the queue in which the original waits.
pub const RESEND_BYTES_MAX: usize = 256 << 10;
/// Budget for hedged requests, as a percentage of reads. Cuts tail latency without doubling the load on a uniformly slow cluster.
pub const HEDGE_PERCENT: u32 = 5;
/// Burst size of the hedge budget. Bridges the milliseconds until a stalled peer is marked slow.
pub const HEDGE_BURST: u32 = 100;
/// Minimum wait for a response before a peer is marked slow (milliseconds). Allows for an fsync or a scheduler time slice.
pub const SLOW_MS_MIN: u64 = 30;
/// A peer with outstanding requests and no response for this long is slow, whatever its usual latency (milliseconds).
pub const SLOW_MS_MAX: u64 = 250;
/// Reads use a whole-partition digest once they have found the partition unchanged for this long (milliseconds). This is a few
/// times the replication latency; the digests would not match while a write is in flight.
pub const DIGEST_READ_IDLE_MS: u64 = 10;
/// The most reads about which one message asks an owner.
pub(crate) const VALUE_QUERIES_MAX: usize = 256;
/// The most bytes of entries in its answer, which would otherwise delay the other messages on the link.
pub(crate) const VALUE_ANSWER_BYTES_MAX: usize = 256 << 10;
/// Interval at which one read probes a slow peer for recovery (milliseconds).
pub const SLOW_PROBE_INTERVAL_MS: u64 = 1_000;
/// A process pause longer than this resets the latency estimates (milliseconds). This peer, and others too, may have been
/// suspended.
pub const PAUSE_MS: u64 = 1_000;
/// After a process pause longer than this (milliseconds), buffered input is discarded and all connections are reopened. By then
/// clients have timed out, other peers have declared this one dead, and buffered requests may be older than the dedup table's
/// entries.
pub const STALE_MS: u64 = 60_000;
/// Maximum fallback nodes queried per read. Hints are on the first live nodes of the preference list, and on later ones only if
/// more nodes were down during the write.
pub const READ_FALLBACKS_MAX: usize = 8;
/// How long after startup a peer uses no fallback nodes in place of owners that have yet to link with it (milliseconds). Longer
/// than the longest reconnect backoff.
pub(crate) const STARTUP_LINKS_MS: u64 = 2_000;
/// How long writes avoid an owner that used fallback nodes in place of owners that this peer reaches (milliseconds).
pub(crate) const CUT_OFF_OWNER_MS: u64 = 5_000;
/// Maximum versions listed by `why`. A longer list would be unreadable.
pub const WHY_VERSIONS_MAX: usize = 1_000;
/// Maximum dedup table entries per client session.
pub const DEDUP_SESSION_ENTRIES_MAX: usize = 1_024;
/// Lifetime of a dedup table entry (milliseconds). Well above any client timeout.
pub const DEDUP_TTL_MS: u64 = 5 * 60 * 1_000;
/// Maximum dedup table entries across all sessions. Bounds memory under a flood of sessions.
pub const DEDUP_ENTRIES_MAX: usize = 262_144;
/// The longest TTL (milliseconds): 8,000 years, because some requests have only 48 bits for an expiry time.
pub const TTL_MS_MAX: u64 = 8_000 * 365 * 24 * 3_600 * 1_000;
/// Replicas retain expired versions, hidden, for at least this long (milliseconds). What exceeds the settling time below is the
/// time in which pulls must repeat.
pub const EXPIRY_GRACE_MS: u64 = 90_000;
/// A change of expiry is not acknowledged if its replication takes longer (milliseconds).
pub(crate) const EXPIRY_CHANGE_MS_MAX: u64 = 10_000;
/// This long after an expiry, not even the peer with the slowest clock can still acknowledge its extension (milliseconds).
pub(crate) const EXPIRY_SETTLE_MS: u64 = CLOCK_AHEAD_MS_MAX + EXPIRY_CHANGE_MS_MAX;
/// The pulls that reclaiming needs are requested this long in advance (milliseconds). Replicas then drop a key at the same time,
/// instead of pulling its removal from each other.
pub(crate) const EXPIRY_PULL_LEAD_MS: u64 = 8_000;
/// A peer raises an alarm once reclaiming has waited this long for other owners (milliseconds).
pub(crate) const RECLAIM_ALARM_MS: u64 = 60_000;
/// Without a majority read, a coordinator compacts its amounts of a counter only once it has this many.
pub(crate) const AMOUNTS_KEPT: usize = 8;
/// The most amounts of a counter that are left uncompacted. Each loss of contact leaves some.
pub(crate) const AMOUNTS_KEPT_MAX: usize = 64;
/// After this long in contact, hints and pulls have brought a replica the deletes that it had missed (milliseconds).
pub(crate) const STEADY_CONTACT_MS: u64 = 60_000;
/// Expired keys reclaimed per batch of inputs. Well above [`INPUTS_PER_BATCH_MAX`], so that reclaiming outpaces writes.
pub const EXPIRED_PER_BATCH: usize = 256;
/// Conditions in the filter of a scan. Each parses its path of every document that is examined.
pub(crate) const FILTER_CONDITIONS_MAX: usize = 8;
/// The values of an `in` condition, and the paths that a scan may ask for.
pub(crate) const FILTER_OPERANDS_MAX: usize = 100;
/// The bytes of a string, or pairs of digits of a number, that an index holds, and that decide its place in an order.
pub(crate) const ORDERED_BYTES_MAX: usize = 128;
/// No term, and no bound of a range of terms, is longer.
pub(crate) const TERM_BYTES_MAX: usize = ORDERED_BYTES_MAX + 32;
/// The keys that an owner passes for one answer to a query, which bounds its step.
pub(crate) const QUERY_KEYS_MAX: usize = 4_096;
/// The values that a coordinator adds to one round of a query, likewise.
pub(crate) const QUERY_VALUES_MAX: usize = 256;
/// The indexes in use that one token may have on one prefix. Each changed key is read for all of them.
pub(crate) const INDEXES_PER_PREFIX_MAX: usize = 64;
/// A page of a filtered scan ends once it has examined this many keys, or values of this size (bytes).
pub(crate) const SCAN_EXAMINED_KEYS_MAX: usize = 10_000;
pub(crate) const SCAN_EXAMINED_BYTES_MAX: usize = 64 << 20;
/// Maximum keys per scan page.
pub const SCAN_PAGE_KEYS_MAX: usize = 1_000;

/// The bytes of keys at which a page of a scan ends, however few of the `limit` keys it has. Most keys are far shorter than that.
#[cfg(feature = "server")]
pub(crate) fn scan_page_bytes(limit: usize) -> usize {
    const KEY_BYTES: usize = 512;
    const KEYS_MIN: usize = 128;
    KEY_BYTES * limit.clamp(KEYS_MIN, SCAN_PAGE_KEYS_MAX)
}

/// The memory of such a page while it is made (bytes): the listings of two owners, and the result.
#[cfg(feature = "server")]
pub(crate) fn scan_working_bytes(limit: usize) -> usize {
    3 * scan_page_bytes(limit)
}

/// A remote wall clock further ahead than this (milliseconds) is reported and does not advance the hybrid logical clock.
pub const CLOCK_AHEAD_MS_MAX: u64 = 60_000;

/// Maximum frames handled from one connection before yielding to others.
pub const FRAMES_PER_BATCH_MAX: usize = 128;
/// Maximum messages and requests per input batch. Small enough that their data is still in the CPU cache when the batch is flushed.
pub const INPUTS_PER_BATCH_MAX: usize = 64;
/// Below this many inputs, a batch's fixed overhead exceeds the cost of its inputs.
pub const SMALL_BATCH_INPUTS: usize = 16;
/// Maximum bytes per socket read, for fairness between connections.
pub const SOCKET_READ_BYTES_MAX: usize = 128 << 10;

/// An argument of a Redis command with at least this many bytes nearly fills its buffer, so a database can keep it without a copy.
#[cfg(feature = "server")]
pub(crate) const OWN_BUFFER_BYTES_MIN: usize = 4 << 20;
/// Maximum body of a membership frame (bytes). The largest is a report that lists `MEMBERS_MAX` members five times.
pub const MEMBERSHIP_BODY_BYTES_MAX: usize = 4 << 20;
/// Maximum client frame size (bytes): the largest value, context and key, plus overhead.
pub const REQUEST_FRAME_BYTES_MAX: usize = VALUE_BYTES_MAX + CONTEXT_BYTES_MAX + (64 << 10);
/// Unwritten WAL bytes above which requests are rejected as `Overloaded`.
pub const LOG_PENDING_BYTES_MAX: usize = 64 << 20;
/// Maximum sync interval (milliseconds). A power loss must not cost more than a minute of writes.
pub const SYNC_INTERVAL_MS_MAX: u32 = 60_000;
/// On a full disk, unwritten WAL bytes above which writes from other peers are rejected. Buffering writes that cannot be stored
/// would not help their senders.
pub const LOG_PENDING_BYTES_FULL: usize = 4 << 20;
/// Requests slower than this are logged (milliseconds). A fifth of the deadline, long after a hedge should have helped.
pub const SLOW_REQUEST_MS_DEFAULT: u64 = 1_000;

/// A partition's index is unloaded after one to two times this idle period (milliseconds). After such a pause, the few milliseconds
/// needed to reload it are acceptable.
pub const UNLOAD_AFTER_MS: u64 = 10 * 60 * 1_000;
/// Partition indexes smaller than this are never unloaded (bytes). Even their total is not worth reclaiming.
pub const UNLOAD_BYTES_MIN: usize = 64 << 10;

/// Maximum size of a peer's hint records (bytes). Beyond it the peer rejects new hints, so writes depend on their owners. Fits
/// millions of small writes, or hours of an owner's downtime.
pub const HINT_BYTES_MAX: u64 = 1 << 30;
/// Maximum hinted keys per peer. Each uses about 400 bytes of memory.
pub const HINTS_MAX: usize = 1_000_000;
/// Pending hints older than this raise a warning (milliseconds). A normal restart takes far less.
pub const HINT_AGE_WARNING_MS: u64 = 60 * 60 * 1_000;
/// Maximum hints in flight per nearby target. Keeps the link and the WAL busy without crowding out requests.
pub const HINTS_IN_FLIGHT_MAX: usize = 256;
/// Maximum hint bytes in flight per target. A single hint may exceed it.
pub const HINT_BYTES_IN_FLIGHT_MAX: u64 = 4 << 20;
/// Timeout before an unacknowledged hint is resent (milliseconds). Above the latency of the slowest healthy disk.
pub const HINT_TIMEOUT_MS: u64 = 2_000;
/// Initial backoff after a hint is rejected or times out (milliseconds). Doubles on each failure.
pub const HINT_BACKOFF_MS_MIN: u64 = 100;
/// Maximum hint delivery backoff (milliseconds).
pub const HINT_BACKOFF_MS_MAX: u64 = 10_000;

/// Size of the first WAL segment (bytes). Later ones double up to `SEGMENT_BYTES_MAX`, so small stores stay small.
pub const SEGMENT_BYTES_MIN: u64 = 1 << 20;
/// An entry of several versions whose record has this size (bytes) is a *collection*: it is indexed in memory while in use, and its
/// changes are logged as deltas. A smaller one is rewritten faster than it could be indexed.
pub const COLLECTION_BYTES_MIN: usize = 4 << 10;
/// The most memory for indexed collections (bytes). It bounds what a shutdown writes back and what a restart after a crash reads.
pub const COLLECTION_CACHE_BYTES_MAX: usize = 128 << 20;
/// A collection gets its canonical hash once it has been unchanged for this long (milliseconds). Until then it may look different
/// from an equal replica.
pub const COLLECTION_REHASH_MS: u64 = 2_000;
/// Interval between the read repairs that partial reads start (milliseconds). Each reads a whole collection, and most differences
/// are only writes in flight.
pub const COLLECTION_REPAIR_MS: u64 = 1_000;
/// Minimum WAL bytes per full checkpoint cycle: about one second of replay at startup.
pub const CHECKPOINT_BYTES_MIN: u64 = 256 << 20;
/// WAL bytes written per checkpoint byte, so that checkpoints add a quarter to the WAL's disk writes.
pub const CHECKPOINT_LOG_RATIO: u64 = 4;
/// Approximate cap on WAL records per checkpoint cycle, which can lower that ratio to 1: one or two seconds of replay.
pub const CHECKPOINT_RECORDS_MAX: u64 = 3_000_000;
/// The manifest is updated after this many bytes of checkpoint files, which amortizes its syncs.
pub const CHECKPOINT_BATCH_BYTES: u64 = 8 << 20;
/// The manifest is also updated after this many checkpoint files.
pub const CHECKPOINT_BATCH_FILES: usize = 32;
/// Compaction starts when garbage exceeds the live bytes divided by this. Allowing less garbage increases write amplification.
pub const COMPACTION_GARBAGE_DIVISOR: u64 = 5;
/// Replaces [`COMPACTION_GARBAGE_DIVISOR`] in an idle store.
pub const COMPACTION_GARBAGE_DIVISOR_IDLE: u64 = 10;
/// Garbage that is always tolerated (bytes), so that small stores are not compacted.
pub const COMPACTION_BYTES_MIN: u64 = 64 << 20;
/// Extra compaction while idle stops once checkpoints and compaction have written this percentage of the WAL's bytes. Bounds write
/// amplification under small, frequent writes.
pub const IDLE_COMPACTION_PERCENT: u64 = 60;
/// Bytes per compaction step; a fraction of this under write load. The core spends about a millisecond per thousand small records.
pub const COMPACTION_STEP_BYTES: usize = 512 << 10;
/// Other background work also goes in steps of that size, for which a key counts as this many bytes. A step takes under a
/// millisecond.
pub(crate) const STEP_BYTES_PER_KEY: usize = 128;
/// Maximum segment size (bytes). Small enough to be compacted and reused soon, large enough to amortize a directory sync.
pub const SEGMENT_BYTES_MAX: u64 = 32 << 20;
/// Bytes per step when scanning segments and other files for corruption. Occupies a disk thread for a few milliseconds.
pub const SCRUB_STEP_BYTES: u64 = 1 << 20;
/// Target duration of a full scrub (milliseconds). Bit rot takes months, and a terabyte per week is two steps per second.
pub const SCRUB_ROUND_MS: u64 = 7 * 24 * 3_600 * 1_000;
/// Maximum pause between scrub steps (milliseconds). A small store is scrubbed in minutes at negligible cost.
pub const SCRUB_PAUSE_MS_MAX: u64 = 60_000;
/// Interval between WAL batches when acks do not wait for the disk (milliseconds), unless [`LAZY_BATCH_BYTES`] accumulate first.
/// Handing a batch to the WAL thread costs more than a request. A killed process loses the data not yet handed over.
pub const LAZY_BATCH_MS: u64 = 5;
/// A WAL batch of this many bytes is written immediately, since the handoff no longer dominates its cost.
pub const LAZY_BATCH_BYTES: usize = 256 << 10;
/// Disk space reserved for deletes and compaction is the store's size divided by this, plus two segments. The disk counts as full
/// when only the reserve is left. Deleting a 1,000-byte entry writes about 70 bytes.
pub const DISK_RESERVE_DIVISOR: u64 = 32;
/// On a full disk, deletes are accepted while the allocated WAL segments have this much space (bytes): the longest key plus
/// metadata.
pub const DELETE_RESERVE_BYTES: u64 = 8 << 10;
/// After this idle time (milliseconds) the WAL syncs an empty mark, which proves that its last batch was durable.
pub const IDLE_MARK_MS: u64 = 100;
/// Maximum WAL record size (bytes). Fits an entry merged from two maximum-size frames.
pub const RECORD_BYTES_MAX: usize = 64 << 20;
/// Threads that read cold records.
pub const DISK_THREADS: usize = 8;
/// Reads that each disk thread starts before waiting for the first. Disks are fastest with a deep queue, and a thread per read
/// would mostly be context switching.
pub const DISK_QUEUE_DEPTH: usize = 4;
/// Threads for background disk maintenance, one per kind of concurrent job. Kept low because their buffers are large and the
/// allocator caches some per thread.
pub const MAINTENANCE_THREADS: usize = 4;
/// Maximum open segment files per disk thread. Reopening one takes microseconds, and the total across threads must fit in
/// [`FILE_DESCRIPTORS_RESERVED`].
pub const SEGMENT_FILES_OPEN_MAX: usize = 10;

/// Duration of a full anti-entropy round (every partition with every other owner) on an idle peer (milliseconds). Differences
/// missed by hints and read repair are found within minutes at negligible cost.
pub const EXCHANGE_ROUND_MS: u64 = 60_000;
/// Pulls start in bursts at this interval (milliseconds), so that an idle peer does not wake for each one.
pub const EXCHANGE_BURST_MS: u64 = 1_000;
/// Maximum concurrent pulls per peer. Each holds a clock and its pending keys and prefixes.
pub const PULLS_MAX: usize = 32;
/// Maximum concurrent pulls while contexts make memory scarce. Until it ends, a pull holds a context for each key of its partition
/// that has changed. After a cache has turned over, that is about 2% of the memory with 256 partitions.
pub(crate) const COSTLY_PULLS_MAX: usize = 4;
/// Maximum finished pulls waiting to become durable. Applies backpressure when the disk is full or slow.
pub const PULLS_AWAITING_SYNC_MAX: usize = 1_000;
/// Maximum outstanding requests across all pulls. Over a long round trip, those with small responses count as a fraction.
pub const PULL_REQUESTS_MAX: usize = 8;
/// With this many operations in flight a peer counts as busy, and anti-entropy is limited to its share.
pub const PULL_THROTTLE_OPERATIONS: usize = 32;
/// Anti-entropy's share on a busy peer, in bytes received per second: about a quarter of a gigabit link.
pub const PULL_BYTES_PER_SECOND: u64 = 32 << 20;
/// The lowest `--repair-rate`. Reclaiming expired keys depends on pulls too.
pub(crate) const PULL_BYTES_PER_SECOND_MIN: u64 = 1 << 20;
/// Each requested key or prefix also uses up this much of the share (microseconds), which bounds the CPU time spent on small
/// values.
pub const PULL_PAUSE_US_PER_ITEM: u64 = 25;
/// A ring change backs off when responses slow down, by at most this much per key or prefix (microseconds), which leaves
/// each peer over 4,000 a second.
pub const TRANSFER_PAUSE_US_PER_ITEM_MAX: u64 = 200;
/// Timeout before a pull resends a request (milliseconds). Doubles on each attempt.
pub const PULL_TIMEOUT_MS: u64 = 2_000;
/// A pull fails after this many unanswered attempts at one request.
pub const PULL_TRIES_MAX: u32 = 3;
/// Base backoff for a partition and partner after a failed pull (milliseconds). Doubles per failure, up to one round.
pub const PULL_BACKOFF_MS: u64 = 500;
/// Maximum prefixes per Merkle walk request.
pub const WALK_PREFIXES_MAX: usize = 512;
/// Approximate maximum size of a Merkle walk response (bytes). Prefixes that do not fit are requested again.
pub const WALK_RESPONSE_BYTES: usize = 128 << 10;
/// A pull compares no more of a walk response once the differences take this much memory (bytes). A response is small because it
/// leaves out shared prefixes and the keys that only the puller has.
pub(crate) const WALK_DIFFERENCES_BYTES: usize = 128 << 10;
/// Maximum pending prefixes per pull. Trie depth and fan-out keep real differences below this, so only a faulty peer exceeds it.
pub const WALK_PREFIXES_OPEN_MAX: usize = 1 << 20;
/// Subtrees with at most this many keys may be listed instead of descended into. For larger ones, hashes are always smaller.
pub const WALK_LIST_KEYS_MAX: usize = 16;
/// Subtrees with at most this many keys, all missing on the remote side, are requested key by key.
pub const WALK_LOCAL_ONLY_KEYS_MAX: usize = 64;
/// Maximum keys per `FetchEntries` request to a nearby peer.
pub const FETCH_KEYS_MAX: usize = 128;
/// Approximate maximum size of a response to `FetchEntries` (bytes). One entry is always allowed.
pub const FETCH_RESPONSE_BYTES: usize = 1 << 20;
/// Replaces [`FETCH_RESPONSE_BYTES`] for a request of more than `FETCH_KEYS_MAX` keys, so that more of those fit the window of a
/// distant peer.
pub(crate) const WIDE_FETCH_RESPONSE_BYTES: usize = 256 << 10;
/// Approximate size of one page of explicit contexts (bytes).
pub const CONTEXT_PAGE_BYTES: usize = 256 << 10;
/// Maximum context snapshots held for pulling peers. Each copies one partition's explicit contexts.
pub const SNAPSHOTS_MAX: usize = 4;
/// Idle timeout of a context snapshot (milliseconds).
pub const SNAPSHOT_IDLE_TIMEOUT_MS: u64 = 15_000;
/// Maximum `FetchEntries` requests served concurrently. They may be waiting for the disk. Those with smaller responses count as a
/// fraction.
pub const FETCHES_SERVED_MAX: usize = 16;
/// Maximum keys tracked for refetching because they were written during a pull. Beyond it, the pull repeats its Merkle walk.
pub const REFETCH_KEYS_MAX: usize = 16_384;
/// Maximum decoded size of a front-coded list of keys or nibbles (bytes).
pub const FRONT_CODED_BYTES_MAX: usize = 4 << 20;
