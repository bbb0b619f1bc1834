//! Limits of the server process: connections, buffers, file descriptors and memory.

/// A link whose member does not keep up is closed at this many unsent bytes, or at an eighth of `--memory`.
pub const LINK_QUEUE_BYTES_MAX: usize = 64 << 20;
/// A member keeps up with a long queue while it takes this many bytes of it within each [`LINK_PACE_MS`].
pub(crate) const LINK_PACE_BYTES: u64 = 1 << 20;
pub(crate) const LINK_PACE_MS: u64 = 1_000;
/// Bulk frames cross a link in fragments of this size (bytes), and the kernel holds about as much unsent data. Other frames wait
/// for both, which takes 5 ms at 100 Mbit/s.
pub(crate) const FRAGMENT_BYTES: usize = 32 << 10;
/// On a saturated link, bulk frames still get one part in this many.
pub(crate) const BULK_SHARE_DIVISOR: usize = 8;
/// Maximum client connections per peer.
pub const CLIENT_CONNECTIONS_MAX: usize = 4_096;
/// Maximum connections for each of the HTTP and RESP frontends. Browsers and connection pools hold many, mostly idle.
pub const GATEWAY_CONNECTIONS_MAX: usize = 2_048;
/// Maximum frontend threads: several times as many as one core thread can keep busy.
pub(crate) const FRONTEND_THREADS_MAX: u8 = 16;
/// The memory limit that the default requires for each frontend thread (bytes). After large values, a thread's heap keeps about
/// 10 MiB, which must fit the headroom of an eighth.
pub(crate) const MEMORY_BYTES_PER_FRONTEND_THREAD: u64 = 256 << 20;
/// Requests that the core takes from one frontend thread before it serves its links and the other threads.
pub(crate) const PORT_REQUESTS_PER_TURN: usize = 1_024;
/// The WAL and the sockets are written after this many full batches, even if more input is ready. Fewer would cost more syncs.
pub(crate) const FULL_BATCHES_PER_WRITE: usize = 2;
/// A batch runs once its messages may end this many operations, so that their responses stay in the CPU cache.
pub(crate) const RESPONSES_PER_BATCH_MAX: usize = 128;
/// Messages up to this size (bytes) share a frame on a link, and at most `INPUTS_PER_BATCH_MAX` of them.
pub(crate) const BATCHED_MESSAGE_BYTES_MAX: usize = 2 << 10;
/// Handshake timeout (milliseconds).
pub const HELLO_DEADLINE_MS: u64 = 5_000;
/// When closing a connection, input is read and discarded for this long (milliseconds). A few round trips let a client that is
/// still sending read the final response, which gives the reason.
pub const LINGER_MS: u64 = 1_000;
/// Maximum bytes discarded during a lingering close. Fits several maximum-size requests, and bounds the wasted work.
pub const LINGER_BYTES_MAX: usize = 64 << 20;
/// Connect timeout, including the handshake (milliseconds). Far above a round trip, but short enough for interactive use.
pub const CONNECT_TIMEOUT_MS: u64 = 2_000;
/// Initial reconnect backoff (milliseconds). Doubles on each failure.
pub const REDIAL_MS_MIN: u64 = 50;
/// Maximum reconnect backoff (milliseconds). Finds a recovered peer quickly at negligible cost.
pub const REDIAL_MS_MAX: u64 = 1_000;
/// The member with the larger id dials only after the link has been down this long (milliseconds). By then the other has made its
/// attempts, possibly to a stale address.
pub const REVERSE_DIAL_DELAY_MS: u64 = 3_000;
/// Timeout from a frame's first byte to its last (milliseconds). Partial frames hold memory.
pub const FRAME_DEADLINE_MS: u64 = 30_000;
/// A Redis connection may hold this much however full the buffers are (bytes).
pub const PARTIAL_FRAME_BYTES_EXEMPT: usize = 64 << 10;
/// A request or response up to this size fits the memory that each connection has anyway, and needs no charge (bytes).
pub(crate) const FREE_BUFFER_BYTES_MAX: usize = 8 << 10;
/// Buffers up to this size have classes of their own in the ledger, so that they never wait behind large ones (bytes).
pub(crate) const SMALL_BUFFER_BYTES_MAX: usize = 128 << 10;
/// A request takes this multiple of its size until it is answered: once as it has arrived, and once as the entry that is stored.
pub(crate) const REQUEST_COPIES: usize = 2;
/// The longest wait for buffers (milliseconds). Readers that have paused are disconnected within half of it.
pub(crate) const BUFFER_WAIT_MS_MAX: u64 = 2 * DRAIN_DEADLINE_MS;
/// A client that pauses for this long in a request, or in a Redis reply above the budget, is disconnected if others wait for its
/// memory (milliseconds). Above a retransmission or a pause for garbage collection, and below the timeouts of those that wait.
pub(crate) const STALL_MS: u64 = 2_000;
/// A client that has been sending a request for this long is disconnected like one that pauses (milliseconds).
pub(crate) const SLOW_SENDER_MS: u64 = 5_000;
/// File descriptors reserved for the WAL and the process itself, out of the system limit.
pub const FILE_DESCRIPTORS_RESERVED: u64 = 256;
/// In-flight requests per client connection above which reading pauses. Fits deep pipelines.
pub const CLIENT_IN_FLIGHT_MAX: usize = 1_024;
/// Unsent bytes per client connection above which reading pauses until they drain.
pub const CLIENT_PAUSE_BYTES: usize = 4 << 20;
/// A read is large from this cost on, which is about its bytes, or a quarter of them for a plain value. A full pipeline of smaller
/// ones fits the buffers of its connection.
pub(crate) const LARGE_READ_COST_MIN: usize = 32 << 10;
/// From this cost on, a read reserves the memory of its reply.
pub(crate) const RESERVED_READ_COST_MIN: usize = FREE_BUFFER_BYTES_MAX / REPLY_BYTES_PER_COST;
/// The large replies for which a connection reads ahead (bytes). Without that, each would cost a round trip between peers.
pub(crate) const REPLY_WINDOW_BYTES: usize = 8 << 20;
/// The large replies to forwarded reads take up to 1/n of the memory limit on an owner's links, and as much while they wait for the
/// rest of their calls. With the default limit, that is a full window for each of four links.
pub(crate) const FORWARDED_REPLY_SHARE: usize = 32;
/// The memory of a large reply, as a multiple of the cost of its read.
pub(crate) const REPLY_BYTES_PER_COST: usize = 4;
/// A connection with pending output and no write progress for this long is closed (milliseconds).
pub const DRAIN_DEADLINE_MS: u64 = 10_000;
/// Default memory limit of a peer process (bytes). Fits about ten million keys, and a few peers fit on a laptop. It is fixed
/// instead of a fraction of RAM because the machine may be shared. A cgroup limit lowers it.
pub const MEMORY_BYTES_DEFAULT: u64 = 1 << 30;
/// Share of a cgroup's memory limit that the default may take (percent). The page cache and socket buffers count against the same limit.
pub const MEMORY_PERCENT_OF_CGROUP: u64 = 75;
/// Minimum configurable memory limit (bytes). Fits the process plus a maximum-size frame and record.
pub const MEMORY_BYTES_MIN: u64 = 128 << 20;
/// Below this memory limit, the headroom does not cover the allocator's defaults (bytes).
#[cfg(feature = "server")]
pub(crate) const SMALL_MEMORY_BYTES: usize = 512 << 20;
/// Approximate memory use with no keys or connections (bytes): code, stacks and initial buffers.
pub const MEMORY_BYTES_BASELINE: usize = 24 << 20;
/// Further memory that a peer with a cache sets aside (bytes). Such a peer is always full, so it has no cached records to give up for
/// the buffers of eviction, repair and checkpoints, which the allocator keeps for a second after they are freed.
pub(crate) const MEMORY_BYTES_FOR_EVICTION: usize = 24 << 20;
/// Input that one side may send during a TLS handshake (bytes). Fits a post-quantum key share and a long certificate chain.
pub const TLS_HANDSHAKE_BYTES_MAX: usize = 32 << 10;
/// Maximum size of a PEM file (bytes). Fits a system's bundle of CAs several times.
pub const PEM_FILE_BYTES_MAX: u64 = 4 << 20;
/// Interval at which a peer reads its TLS files (milliseconds). It installs a replacement when two reads in a row have found it.
pub const TLS_FILE_POLL_MS: u64 = 2_000;
/// Maximum body of a frame with credentials, or with one token record (bytes). Fits the largest record twice.
pub const CREDENTIAL_BODY_BYTES_MAX: usize = 4 << 10;
/// Live tokens per cluster. The whole table travels in one message, also after both sides of a network partition have filled it.
pub const TOKENS_MAX: usize = 1_000;
/// Maximum length of a token's name (bytes).
pub const TOKEN_NAME_BYTES_MAX: usize = 64;
/// Key prefixes per token. Each request is checked against all of them.
pub const TOKEN_PREFIXES_MAX: usize = 12;
/// Maximum length of a token's key prefix (bytes).
pub const TOKEN_PREFIX_BYTES_MAX: usize = 128;
/// How long a token change waits for linked members to store it (milliseconds). Below the client's default timeout.
pub const TOKEN_CHANGE_DEADLINE_MS: u64 = 3_000;
/// A connection stays open this long after its token is revoked (milliseconds). Its requests are denied meanwhile, so that the client
/// learns the reason.
pub const REVOKED_CLOSE_MS: u64 = 5_000;
