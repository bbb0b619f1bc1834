//! Limits of the HTTP frontend.

/// Maximum size of a request head, in bytes. Fits a fully percent-encoded key, a causal context and browser headers.
pub const HTTP_HEAD_BYTES_MAX: usize = 128 << 10;
/// Maximum causal context length in a response header, in characters. aiohttp and Apache reject a line of more than 8,190
/// bytes, and Node.js a head of more than 16 KiB. Longer contexts are available from `/batch/get`.
pub const HTTP_CONTEXT_CHARS_MAX: usize = 8_000;
/// Timeout for the next complete request head, in milliseconds. Client pools keep idle connections about this long, and a slow
/// sender costs no more than an idle one.
pub const HTTP_HEAD_DEADLINE_MS: u64 = 60_000;
/// Timeout for a buffered request body, in milliseconds from the end of the head. Partial bodies hold memory.
pub const HTTP_BODY_DEADLINE_MS: u64 = 30_000;
/// Maximum entries per batch.
pub const BATCH_ENTRIES_MAX: usize = 1_000;
/// Maximum size of a batch request body, in bytes. Fits several maximum-size values.
pub const BATCH_BYTES_MAX: usize = 8 << 20;
/// Approximate size limit of a `/batch/get` response, in bytes. Keys that do not fit must be requested again.
pub const BATCH_RESPONSE_BYTES_MAX: usize = 16 << 20;
/// Concurrent requests per batch: enough to keep a peer busy without filling its queues.
pub const BATCH_IN_FLIGHT_MAX: usize = 64;
/// Minimum time for which `/overview` reuses a survey, in milliseconds. Just below the console's polling interval, so that a single
/// viewer gets a new one each time.
pub const SURVEY_AGE_MS_MIN: u64 = 900;
/// Time for which a survey is reused, per member, in milliseconds. Keeps a peer to 60 status requests per second in any cluster.
pub const SURVEY_AGE_MS_PER_MEMBER: u64 = 17;
/// How long a survey waits for responses before it uses a member's previous one, in milliseconds.
pub const SURVEY_WAIT_MS: u64 = 750;
/// Timeout of a survey's request, including the dial, after which the member is shown as down, in milliseconds.
pub const SURVEY_TIMEOUT_MS: u64 = 3_000;
/// Time without viewers after which a survey's connections are closed, in milliseconds.
pub const SURVEY_IDLE_MS: u64 = 10_000;
