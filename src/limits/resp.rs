//! Limits of the Redis (RESP) frontend.

/// Maximum command size in bytes. Commands are buffered whole. Also the longest string that a command returns.
pub const RESP_COMMAND_BYTES_MAX: usize = 16 << 20;
/// Maximum arguments per command. Each has about 100 bytes of overhead while the command is in flight.
pub const RESP_ARGS_MAX: usize = 131_072;
/// Maximum length of an inline command, in bytes. Also the size limit of any command before authentication.
pub const RESP_LINE_BYTES_MAX: usize = 64 << 10;
/// Maximum arguments per command before authentication: enough for `HELLO`, with some margin.
pub const RESP_ARGS_BEFORE_AUTH_MAX: usize = 10;
/// Maximum argument size before authentication, in bytes, to bound the memory of unauthenticated clients.
pub const RESP_ARG_BYTES_BEFORE_AUTH_MAX: usize = 16 << 10;
/// Authentication timeout in milliseconds. Keeps unauthenticated clients from exhausting connection slots, but leaves time to type
/// a token.
pub const RESP_AUTH_DEADLINE_MS: u64 = 60_000;
/// Maximum running or waiting commands per connection within one site, sized for deep pipelines. A multi-key command is weighted by
/// its key count.
pub const RESP_IN_FLIGHT_MAX: usize = 128;
/// Maximum requests in the coordinator from all of a peer's RESP connections; the rest wait in the frontend. More concurrency adds
/// no throughput, and on a busy machine some requests would miss their deadline, which starts when the coordinator receives them.
pub const RESP_REQUESTS_MAX: usize = 2_048;
/// Frontend threads divide [`RESP_REQUESTS_MAX`], but each gets this many, so that one stalled pipeline cannot block a thread.
pub(crate) const RESP_THREAD_REQUESTS_MIN: usize = 4 * RESP_IN_FLIGHT_MAX;
/// Limit on a connection's in-flight commands and projected responses, in bytes. One command is always admitted.
pub const RESP_IN_FLIGHT_BYTES_MAX: usize = 16 << 20;
/// Concurrent requests per multi-key command (MGET, MSET, DEL …): enough to keep three disks busy without starving other clients.
pub const RESP_CONCURRENT_KEYS: usize = 64;
/// Maximum size of an MGET or KEYS response, in bytes. Responses are buffered whole.
pub const RESP_RESPONSE_BYTES_MAX: usize = 64 << 20;
/// The most that the buffer budget of a Redis port can be, whatever `--memory` (bytes).
pub(crate) const RESP_BUDGET_BYTES_MAX: usize = 512 << 20;
/// Maximum length of a glob pattern, in bytes. Fits the longest key with every byte escaped.
pub(crate) const RESP_PATTERN_BYTES_MAX: usize = 4 * super::KEY_BYTES_MAX;
/// The table of LCS has a bit for each pair of bytes. This many take 16 MiB and a few milliseconds. Redis has as many by default.
pub(crate) const RESP_LCS_CELLS_MAX: usize = 1 << 27;
/// Bytes of values that one command of a MULTI block may read, counting repeated keys and paths each time. It runs without yielding.
pub(crate) const RESP_STAGED_READ_BYTES_MAX: usize = RESP_RESPONSE_BYTES_MAX;
/// Bytes of replies from CLIENT, COMMAND, CONFIG and INFO in one MULTI block. Each is far larger than its command, and they run
/// without yielding.
pub(crate) const RESP_BLOCK_INFO_BYTES_MAX: usize = 1 << 20;
/// Attempts of a command that writes only if the value is as it read it, such as APPEND on a large object.
pub const RESP_SWAP_ATTEMPTS_MAX: usize = 16;
/// Writes to one key that wait together are merged up to about this many bytes, which keeps the result far below any other limit.
pub(crate) const RESP_COMBINED_BYTES_MAX: usize = 128 << 10;
/// Maximum memory of the commands between MULTI and EXEC, in bytes. Fits a command of the maximum size, or about 80,000 short ones.
pub const RESP_BLOCK_BYTES_MAX: usize = 32 << 20;
/// Maximum watched keys per connection. Each takes one operation of a transaction.
pub const RESP_WATCHED_KEYS_MAX: usize = super::TRANSACTION_OPERATIONS_MAX;
/// Attempts of EXEC on keys that other clients keep changing. With the pauses in between, they take about three seconds.
pub const RESP_EXEC_ATTEMPTS_MAX: u32 = 64;
/// The longest random pause between those attempts, in milliseconds.
pub const RESP_EXEC_PAUSE_MS_MAX: u64 = 100;
/// HSCAN and SSCAN raise COUNT so as to finish in about this many pages, because each page reads the whole collection.
pub const RESP_MEMBER_PAGES_MAX: usize = 128;
/// Maximum SCAN cursors per peer; the least recently used are evicted. Each holds a key.
pub const RESP_CURSORS_MAX: usize = 4_096;
/// DBSIZE counts up to this many keys, which takes only about ten scan pages, and estimates beyond that.
pub const RESP_COUNTED_KEYS_MAX: usize = 10_000;
/// Largest oversized argument that is skipped with an error response, in bytes. Redis accepts no more, so a larger length is a
/// protocol error.
pub const RESP_DISCARD_ARG_BYTES_MAX: usize = 512 << 20;
/// Maximum arguments in an oversized command that is skipped with an error response. A larger count is a protocol error.
pub const RESP_DISCARD_ARGS_MAX: usize = 16 << 20;
/// The longest script, in bytes. Compiling it cannot be interrupted.
pub(crate) const RESP_SCRIPT_BYTES_MAX: usize = 128 << 10;
/// Memory of a peer's cached scripts, in bytes.
pub(crate) const RESP_SCRIPT_CACHE_BYTES_MAX: usize = 8 << 20;
/// The default and the least of `--script-memory`, in bytes.
pub(crate) const RESP_SCRIPT_MEMORY_DEFAULT: usize = 64 << 20;
/// Memory of the large objects that a block with scripts compares, in bytes.
pub(crate) const RESP_SCRIPT_VALUE_BYTES_MAX: usize = RESP_COMMAND_BYTES_MAX;
/// The default of `--script-time`, in milliseconds. Redis begins to refuse other clients after the same time.
pub(crate) const RESP_SCRIPT_RUN_MS_DEFAULT: u64 = 5_000;
/// The time beyond `--script-time` for each key by which a script or block shrinks a serial database, in microseconds. That is
/// several times what BullMQ needs to remove a job on a slow processor.
pub(crate) const RESP_SCRIPT_MICROS_PER_DELETE: u64 = 250;
/// The longest wait of scripts for a thread, in milliseconds.
pub(crate) const RESP_SCRIPT_WAIT_MS_MAX: u64 = 2_000;
/// Scripts are abandoned after this long on a thread, in milliseconds. Heavy ones get three times `--script-time`, if that is more.
pub(crate) const RESP_SCRIPT_STUCK_MS: u64 = 2_000;
/// The most threads of the light lane, if the peer has the memory. The allocator keeps up to about 10 MiB for each.
pub(crate) const RESP_LIGHT_SCRIPT_THREADS_MAX: usize = 8;
/// The most threads of the heavy lane, if the peer has the memory and the cores.
pub(crate) const RESP_HEAVY_SCRIPT_THREADS_MAX: usize = 16;
/// The processor time of a block in the light lane, in milliseconds. A heavy one wastes this much.
pub(crate) const RESP_LIGHT_SCRIPT_RUN_MS_MAX: u64 = 10;
/// Memory of an interpreter in the light lane, in bytes. It fits no table of over 16,384 keys, whose rehash could take seconds.
pub(crate) const RESP_LIGHT_SCRIPT_MEMORY_MAX: usize = 3 << 19;
/// The results of a block in the light lane, in bytes. As much as a GET may return without streaming.
pub(crate) const RESP_LIGHT_SCRIPT_RESULT_BYTES_MAX: usize = 1 << 20;
/// The bytes of a block's results in the light lane while the buffers of clients are full, so that locks and rate limiters still
/// run there.
pub(crate) const RESP_LIGHT_SCRIPT_RESULT_BYTES_MIN: usize = 4 << 10;
/// A longer script is first compiled in the heavy lane (bytes).
pub(crate) const RESP_LIGHT_SCRIPT_BYTES_MAX: usize = 16 << 10;
/// The steps of one pattern search in the light lane: a few milliseconds.
pub(crate) const RESP_LIGHT_SCRIPT_PATTERN_STEPS_MAX: usize = 256 << 10;
/// The steps of one pattern search for each millisecond of `--script-time`. A search cannot be interrupted.
pub(crate) const RESP_SCRIPT_PATTERN_STEPS_PER_MS: usize = 14_000;
/// The deepest nesting of a script's result.
pub(crate) const RESP_SCRIPT_DEPTH_MAX: usize = 128;
/// A script's error or status is cut to this many bytes.
pub(crate) const RESP_SCRIPT_LINE_BYTES_MAX: usize = 4 << 10;

/// How long a listener whose W is a number above 1 relies on the number of replicas that it has looked up (milliseconds).
pub(crate) const RESP_REPLICAS_CACHE_MS: u64 = 1_000;

/// Maximum bytes in a Sentinel master name. A connection keeps it outside the buffer budget.
pub(crate) const SENTINEL_NAME_BYTES_MAX: usize = 256;

/// Interval at which a peer that has had Sentinel clients or a PING checks its readiness and its links. A peer with a serial
/// port always reviews its rank as often.
pub(crate) const SENTINEL_CHECK_MS: u64 = 250;

/// Consecutive failed checks after which a peer closes its Redis connections. A link that is redialled at once must not cause that.
pub(crate) const SENTINEL_FAILED_CHECKS: u32 = 4;

/// Maximum bytes in a channel's name, which may be matched against every pattern.
pub(crate) const CHANNEL_BYTES_MAX: usize = 1 << 10;

/// Maximum bytes in a pattern of channels. A peer matches each message against it, in a time that grows with its length.
pub(crate) const CHANNEL_PATTERN_BYTES_MAX: usize = 512;

/// Maximum memory of one listener's subscriptions, in bytes. Every other peer stores their distinct names too.
pub(crate) const SUBSCRIPTIONS_BYTES_MAX: usize = 64 << 20;

/// A subscriber is disconnected when this many bytes of messages wait for it. Redis's default hard limit is the same.
pub(crate) const SUBSCRIBER_BACKLOG_BYTES_MAX: usize = 32 << 20;

/// The messages for all subscribers of a peer may take this many bytes, however small the peer. The largest message must fit.
pub(crate) const MAILBOXES_BYTES_MIN: usize = RESP_COMMAND_BYTES_MAX + CHANNEL_WINDOW_BYTES as usize;

/// A message of at least this many bytes is sent to its subscribers from one copy. That takes a system call of its own for each.
pub(crate) const SHARED_PAYLOAD_BYTES_MIN: usize = 16 << 10;

/// Publishers wait while a responsive member has yet to acknowledge this many bytes of messages, which delay all else on its link.
pub(crate) const CHANNEL_WINDOW_BYTES: u64 = 1 << 20;

/// An unresponsive member gets no further messages beyond this many bytes. More could overflow its link, which would close it.
pub(crate) const CHANNEL_UNACKNOWLEDGED_BYTES_MAX: u64 = 8 << 20;

/// Maximum bytes of messages that wait for the commit of a block or script. They reach their subscribers all at once.
pub(crate) const RESP_STAGED_MESSAGE_BYTES_MAX: usize = SUBSCRIBER_BACKLOG_BYTES_MAX;

/// The most data in one entry of a serial database's journal (bytes). A consensus round of this size delays others only briefly.
pub(crate) const SERIAL_FRAGMENT_BYTES: usize = 256 << 10;

/// The changes of one command, block or script in a serial database may have this size (bytes), however little memory is free.
pub(crate) const SERIAL_EFFECT_BYTES_MAX: usize = 64 << 20;

/// A journal gets no snapshot for less than this many bytes of entries, which a peer replays in well under a second.
pub(crate) const SERIAL_SNAPSHOT_BYTES_MIN: u64 = 4 << 20;

/// How long a journal keeps what a snapshot has replaced (milliseconds). A peer or a backup must read a snapshot within this time.
pub(crate) const SERIAL_RETENTION_MS: u64 = 60_000;

/// A pop is undone if its delivery is not confirmed within this time (milliseconds). It outlasts the timeout of the pop's commit.
pub(crate) const SERIAL_HOLD_MS: u64 = 2 * super::REQUEST_DEADLINE_MS;

/// A key of a serial database (bytes). The journal repeats it in each change.
pub(crate) const SERIAL_KEY_BYTES_MAX: usize = 16 << 10;

/// The values that one SORT may compare, and those that it may return. Each takes about 100 bytes, and holds up the database for
/// about a microsecond.
pub(crate) const SERIAL_SORT_VALUES_MAX: usize = 500_000;

/// The keys that the BY and GET patterns of one SORT may read. Each holds up a large database for about five microseconds.
pub(crate) const SERIAL_SORT_KEYS_MAX: usize = 200_000;

/// The time that a worker has to record a popped job. Its pop stays unconfirmed, and a stopping peer keeps serving it.
pub(crate) const SERIAL_HANDOVER: std::time::Duration = std::time::Duration::from_secs(2);

/// Replies and messages of this size end a batch of a serial database. They also pause a connection's requests, until it has
/// encoded or published them.
pub(crate) const SERIAL_REPLY_BYTES_MAX: usize = 2 << 20;
