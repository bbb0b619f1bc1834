//! Limits of the server process: connections, buffers, file descriptors and memory.

/// Bytes a link to a peer may hold unsent before its messages are dropped: a stuck peer must not take our memory.
pub const LINK_QUEUE_BYTES_MAX: usize = 64 << 20;
/// Client connections of one peer.
pub const CLIENT_CONNECTIONS_MAX: usize = 4_096;
/// Connections of each further door (HTTP, RESP). Browsers and pools of applications hold many, mostly idle.
pub const GATEWAY_CONNECTIONS_MAX: usize = 2_048;
/// A connection that has not said hello after this long is closed (milliseconds).
pub const HELLO_DEADLINE_MS: u64 = 5_000;
/// A connection that we end is still read from, and what comes thrown away, for this long (milliseconds): some round trips, so that who is in the middle
/// of sending gets to read the last answer, and tells why.
pub const LINGER_MS: u64 = 1_000;
/// No more than this is thrown away then (bytes): some of the largest requests. Who sends more would only keep us busy.
pub const LINGER_BYTES_MAX: usize = 64 << 20;
/// How long a dial may take, hello included (milliseconds): far above any round trip, below a person's patience.
pub const CONNECT_TIMEOUT_MS: u64 = 2_000;
/// A link that broke is dialled again after about this long, doubling (milliseconds).
pub const REDIAL_MS_MIN: u64 = 50;
/// A peer that is away is dialled about this often (milliseconds): it is met soon after it is back, and costs next to nothing.
pub const REDIAL_MS_MAX: u64 = 1_000;
/// The member with the larger id dials only after there has been no link for this long (milliseconds): the smaller has had its tries by then, and
/// perhaps does not know where the other is now.
pub const REDIAL_OUT_OF_TURN_MS: u64 = 3_000;
/// A frame has to be complete this long after its first byte (milliseconds): unfinished ones hold memory.
pub const FRAME_DEADLINE_MS: u64 = 30_000;
/// A client's unfinished frame below this size (bytes) is always read on; all connections together stay below 256 MiB by it.
pub const UNFINISHED_BYTES_SMALL: usize = 64 << 10;
/// Unfinished frames of all clients together (bytes): above it, larger ones wait until others are complete, or given up.
pub const UNFINISHED_BYTES_MAX: usize = 256 << 20;
/// Unsent answers of all clients together (bytes): above it, nobody is read from who has any.
pub const UNSENT_BYTES_MAX: usize = 512 << 20;
/// File handles kept for the log and for what the process itself needs, out of those that the system allows.
pub const HANDLES_RESERVED: u64 = 256;
/// Requests of one client connection that may be under way; it is not read from while it has more. Deep pipelines fit.
pub const CLIENT_IN_FLIGHT_MAX: usize = 1_024;
/// A client connection with more unsent bytes than this is not read from until they have gone.
pub const CLIENT_PAUSE_BYTES: usize = 4 << 20;
/// A connection whose other side takes no byte for this long, while there are some for it, is closed (milliseconds).
pub const DRAIN_DEADLINE_MS: u64 = 10_000;
/// Memory that the process of a peer may take unless it is told otherwise (bytes): some ten million keys fit, and a handful of peers on somebody's
/// laptop do, too. A fixed size and no share of the machine: others live there. A cgroup limit lowers it.
pub const MEMORY_BYTES_DEFAULT: u64 = 1 << 30;
/// Share of a cgroup's memory limit that the default may take (percent). The page cache and socket buffers count against the same limit.
pub const MEMORY_PERCENT_OF_CGROUP: u64 = 75;
/// The least that a peer can be told (bytes): a frame and a record of the largest kind fit beside the process itself.
pub const MEMORY_BYTES_MIN: u64 = 128 << 20;
/// What a process takes with no key and no connection, about (bytes): its code, its stacks, the first buffers.
pub const MEMORY_BYTES_OF_PROCESS: usize = 24 << 20;
