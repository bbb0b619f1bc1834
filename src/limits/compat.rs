//! Deprecated aliases of renamed items.

#[doc(hidden)]
#[deprecated = "renamed to `COUNTER_COMPACTIONS_MAX`"]
pub const FOLDS_MAX: usize = super::COUNTER_COMPACTIONS_MAX;

#[doc(hidden)]
#[deprecated = "renamed to `TOTAL_WEIGHT_MAX`"]
pub const WEIGHTS_TOGETHER_MAX: u32 = super::TOTAL_WEIGHT_MAX;

#[doc(hidden)]
#[deprecated = "renamed to `ORPHANED_ACTORS_MAX`"]
pub const STRANGERS_MAX: usize = super::ORPHANED_ACTORS_MAX;

#[doc(hidden)]
#[deprecated = "renamed to `BROADCAST_BYTES_MAX`"]
pub const NEWS_BYTES_MAX: usize = super::BROADCAST_BYTES_MAX;

#[doc(hidden)]
#[deprecated = "renamed to `RETRY_AFTER_MS`"]
pub const RETRY_HINT_MS: u32 = super::RETRY_AFTER_MS;

#[doc(hidden)]
#[deprecated = "renamed to `RESEND_PERCENT`"]
pub const ASKED_AGAIN_PERCENT: u32 = super::RESEND_PERCENT;

#[doc(hidden)]
#[deprecated = "renamed to `RESEND_BURST`"]
pub const ASKED_AGAIN_BURST: u32 = super::RESEND_BURST;

#[doc(hidden)]
#[deprecated = "renamed to `DIGEST_READ_IDLE_MS`"]
pub const REST_MS: u64 = super::DIGEST_READ_IDLE_MS;

#[doc(hidden)]
#[deprecated = "renamed to `SLOW_PROBE_INTERVAL_MS`"]
pub const SLOW_TRY_MS: u64 = super::SLOW_PROBE_INTERVAL_MS;

#[doc(hidden)]
#[deprecated = "renamed to `READ_FALLBACKS_MAX`"]
pub const READ_STAND_INS_MAX: usize = super::READ_FALLBACKS_MAX;

#[doc(hidden)]
#[deprecated = "renamed to `DEDUP_SESSION_ENTRIES_MAX`"]
pub const RETRY_NUMBERS_MAX: usize = super::DEDUP_SESSION_ENTRIES_MAX;

#[doc(hidden)]
#[deprecated = "renamed to `DEDUP_TTL_MS`"]
pub const RETRY_MEMORY_MS: u64 = super::DEDUP_TTL_MS;

#[doc(hidden)]
#[deprecated = "renamed to `DEDUP_ENTRIES_MAX`"]
pub const RETRY_MEMORY_MAX: usize = super::DEDUP_ENTRIES_MAX;

#[doc(hidden)]
#[deprecated = "renamed to `EXPIRY_GRACE_MS`"]
pub const EXPIRED_KEPT_MS: u64 = super::EXPIRY_GRACE_MS;

#[doc(hidden)]
#[deprecated = "renamed to `EXPIRED_PER_BATCH`"]
pub const EXPIRED_PER_TURN: usize = super::EXPIRED_PER_BATCH;

#[doc(hidden)]
#[deprecated = "renamed to `FRAMES_PER_BATCH_MAX`"]
pub const FRAMES_PER_TURN_MAX: usize = super::FRAMES_PER_BATCH_MAX;

#[doc(hidden)]
#[deprecated = "renamed to `INPUTS_PER_BATCH_MAX`"]
pub const INPUTS_PER_TURN_MAX: usize = super::INPUTS_PER_BATCH_MAX;

#[doc(hidden)]
#[deprecated = "renamed to `SMALL_BATCH_INPUTS`"]
pub const INPUTS_WORTH_A_TURN: usize = super::SMALL_BATCH_INPUTS;

#[doc(hidden)]
#[deprecated = "renamed to `SOCKET_READ_BYTES_MAX`"]
pub const READ_BYTES_PER_TURN: usize = super::SOCKET_READ_BYTES_MAX;

#[doc(hidden)]
#[deprecated = "renamed to `HINT_TIMEOUT_MS`"]
pub const HINT_ANSWER_MS: u64 = super::HINT_TIMEOUT_MS;

#[doc(hidden)]
#[deprecated = "renamed to `HINT_BACKOFF_MS_MIN`"]
pub const HINT_REST_MS_MIN: u64 = super::HINT_BACKOFF_MS_MIN;

#[doc(hidden)]
#[deprecated = "renamed to `HINT_BACKOFF_MS_MAX`"]
pub const HINT_REST_MS_MAX: u64 = super::HINT_BACKOFF_MS_MAX;

#[doc(hidden)]
#[deprecated = "renamed to `CHECKPOINT_LOG_RATIO`"]
pub const CHECKPOINT_LOG_PER_IMAGE: u64 = super::CHECKPOINT_LOG_RATIO;

#[doc(hidden)]
#[deprecated = "renamed to `CHECKPOINT_BATCH_FILES`"]
pub const CHECKPOINT_BATCH_IMAGES: usize = super::CHECKPOINT_BATCH_FILES;

#[doc(hidden)]
#[deprecated = "renamed to `COMPACTION_GARBAGE_DIVISOR`"]
pub const COMPACTION_GARBAGE_SHARE: u64 = super::COMPACTION_GARBAGE_DIVISOR;

#[doc(hidden)]
#[deprecated = "renamed to `COMPACTION_GARBAGE_DIVISOR_IDLE`"]
pub const COMPACTION_GARBAGE_SHARE_AT_REST: u64 = super::COMPACTION_GARBAGE_DIVISOR_IDLE;

#[doc(hidden)]
#[deprecated = "renamed to `IDLE_COMPACTION_PERCENT`"]
pub const TIDYING_PERCENT: u64 = super::IDLE_COMPACTION_PERCENT;

#[doc(hidden)]
#[deprecated = "renamed to `COMPACTION_STEP_BYTES`"]
pub const COMPACTION_PIECE_BYTES: usize = super::COMPACTION_STEP_BYTES;

#[doc(hidden)]
#[deprecated = "renamed to `SCRUB_STEP_BYTES`"]
pub const SURVEY_BYTES: u64 = super::SCRUB_STEP_BYTES;

#[doc(hidden)]
#[deprecated = "renamed to `DISK_RESERVE_DIVISOR`"]
pub const ROOM_KEPT_SHARE: u64 = super::DISK_RESERVE_DIVISOR;

#[doc(hidden)]
#[deprecated = "renamed to `DELETE_RESERVE_BYTES`"]
pub const REMOVAL_BYTES: u64 = super::DELETE_RESERVE_BYTES;

#[doc(hidden)]
#[deprecated = "renamed to `DISK_QUEUE_DEPTH`"]
pub const READS_BEGUN_MAX: usize = super::DISK_QUEUE_DEPTH;

#[doc(hidden)]
#[deprecated = "renamed to `MAINTENANCE_THREADS`"]
pub const UPKEEP_THREADS: usize = super::MAINTENANCE_THREADS;

#[doc(hidden)]
#[deprecated = "renamed to `EXCHANGE_ROUND_MS`"]
pub const COMPARE_ROUND_MS: u64 = super::EXCHANGE_ROUND_MS;

#[doc(hidden)]
#[deprecated = "renamed to `EXCHANGE_BURST_MS`"]
pub const COMPARE_BURST_MS: u64 = super::EXCHANGE_BURST_MS;

#[doc(hidden)]
#[deprecated = "renamed to `PULLS_AWAITING_SYNC_MAX`"]
pub const PULLS_SETTLING_MAX: usize = super::PULLS_AWAITING_SYNC_MAX;

#[doc(hidden)]
#[deprecated = "renamed to `PULL_REQUESTS_MAX`"]
pub const PULL_QUESTIONS_MAX: usize = super::PULL_REQUESTS_MAX;

#[doc(hidden)]
#[deprecated = "renamed to `PULL_THROTTLE_OPERATIONS`"]
pub const PULL_YIELDS_FROM_OPERATIONS: usize = super::PULL_THROTTLE_OPERATIONS;

#[doc(hidden)]
#[deprecated = "renamed to `PULL_TIMEOUT_MS`"]
pub const PULL_ANSWER_MS: u64 = super::PULL_TIMEOUT_MS;

#[doc(hidden)]
#[deprecated = "renamed to `WALK_RESPONSE_BYTES`"]
pub const WALK_ANSWER_BYTES: usize = super::WALK_RESPONSE_BYTES;

#[doc(hidden)]
#[deprecated = "renamed to `WALK_LOCAL_ONLY_KEYS_MAX`"]
pub const WALK_ALONE_KEYS_MAX: usize = super::WALK_LOCAL_ONLY_KEYS_MAX;

#[doc(hidden)]
#[deprecated = "renamed to `FETCH_RESPONSE_BYTES`"]
pub const FETCH_ANSWER_BYTES: usize = super::FETCH_RESPONSE_BYTES;

#[doc(hidden)]
#[deprecated = "renamed to `SNAPSHOT_IDLE_TIMEOUT_MS`"]
pub const SNAPSHOT_KEPT_MS: u64 = super::SNAPSHOT_IDLE_TIMEOUT_MS;

#[doc(hidden)]
#[deprecated = "renamed to `FETCHES_SERVED_MAX`"]
pub const ANSWERS_MAX: usize = super::FETCHES_SERVED_MAX;

#[doc(hidden)]
#[deprecated = "renamed to `REFETCH_KEYS_MAX`"]
pub const LATE_KEYS_MAX: usize = super::REFETCH_KEYS_MAX;

#[doc(hidden)]
#[deprecated = "renamed to `BATCH_RESPONSE_BYTES_MAX`"]
pub const BATCH_ANSWER_BYTES_MAX: usize = super::BATCH_RESPONSE_BYTES_MAX;

#[doc(hidden)]
#[deprecated = "renamed to `RESP_ARGS_MAX`"]
pub const RESP_WORDS_MAX: usize = super::RESP_ARGS_MAX;

#[doc(hidden)]
#[deprecated = "renamed to `RESP_ARGS_BEFORE_AUTH_MAX`"]
pub const RESP_WORDS_BEFORE_AUTH_MAX: usize = super::RESP_ARGS_BEFORE_AUTH_MAX;

#[doc(hidden)]
#[deprecated = "renamed to `RESP_ARG_BYTES_BEFORE_AUTH_MAX`"]
pub const RESP_WORD_BYTES_BEFORE_AUTH_MAX: usize = super::RESP_ARG_BYTES_BEFORE_AUTH_MAX;

#[doc(hidden)]
#[deprecated = "renamed to `RESP_CONCURRENT_KEYS`"]
pub const RESP_KEYS_AT_ONCE: usize = super::RESP_CONCURRENT_KEYS;

#[doc(hidden)]
#[deprecated = "renamed to `RESP_RESPONSE_BYTES_MAX`"]
pub const RESP_ANSWER_BYTES_MAX: usize = super::RESP_RESPONSE_BYTES_MAX;

#[doc(hidden)]
#[deprecated = "renamed to `REVERSE_DIAL_DELAY_MS`"]
pub const REDIAL_OUT_OF_TURN_MS: u64 = super::REVERSE_DIAL_DELAY_MS;

#[doc(hidden)]
#[deprecated = "renamed to `PARTIAL_FRAME_BYTES_EXEMPT`"]
pub const UNFINISHED_BYTES_SMALL: usize = super::PARTIAL_FRAME_BYTES_EXEMPT;

#[doc(hidden)]
#[deprecated = "renamed to `PARTIAL_FRAMES_BYTES_MAX`"]
pub const UNFINISHED_BYTES_MAX: usize = super::PARTIAL_FRAMES_BYTES_MAX;

#[doc(hidden)]
#[deprecated = "renamed to `FILE_DESCRIPTORS_RESERVED`"]
pub const HANDLES_RESERVED: u64 = super::FILE_DESCRIPTORS_RESERVED;

#[doc(hidden)]
#[deprecated = "renamed to `MEMORY_BYTES_BASELINE`"]
pub const MEMORY_BYTES_OF_PROCESS: usize = super::MEMORY_BYTES_BASELINE;
