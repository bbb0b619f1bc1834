//! Error messages for commands that a leaderless store cannot support, with reasons and alternatives.

/// The error for an unsupported Redis `SET` option. `option` must be upper-case.
pub(super) fn set_option(option: &[u8]) -> Option<&'static str> {
    match option {
        b"NX" => Some(NX),
        b"XX" => Some(XX),
        b"GET" => Some(SET_GET),
        b"IFEQ" | b"IFNE" | b"IFDEQ" | b"IFDNE" => Some(IF_EQUAL),
        _ => None,
    }
}

const NX: &str = "ERR SET … NX is not supported: peers accept writes independently, so two clients could both succeed. For a \
     lock use a service that elects a leader; otherwise use plain SET, or INCR for a count";
const XX: &str = "ERR SET … XX is not supported: no single peer can check atomically that a key exists. Use EXISTS, then SET";
const SET_GET: &str = "ERR SET … GET is not supported: two clients could both receive the same old value. Use GET, then SET";
const IF_EQUAL: &str = "ERR SET with a condition on the value is not supported: no single peer orders concurrent writes. Use \
     henge's native protocol, which keeps concurrent writes as siblings";
/// Conditional expiry.
pub(super) const EXPIRE_CONDITION: &str = "ERR NX, XX, GT and LT are not supported: no single peer can check the current expiry \
     atomically. Read it with TTL, then set it";
/// GETEX with options.
pub(super) const GETEX: &str =
    "ERR GETEX with options is not supported: a read cannot set an expiry atomically. Use GET, then EXPIRE or PERSIST";
/// SETNX, MSETNX, MSETEX.
pub(super) const SETNX: &str = "ERR not supported: peers accept writes independently, so two clients could both succeed. For a \
     lock use a service that elects a leader; otherwise use SET or MSET";
/// Atomic read-modify-write commands.
pub(super) const READ_AND_WRITE: &str = "ERR not supported: atomic read-modify-write requires a leader. Read with GET, then \
     write with SET or DEL; for a count use INCRBY, for a collection SADD and SREM";
/// Floating-point increments.
pub(super) const FLOAT: &str = "ERR not supported: counters are integers, because floating-point sums depend on their order. \
     Count in the smallest unit with INCRBY";
/// Transactions.
pub(super) const TRANSACTION: &str = "ERR transactions are not supported: commands on different keys take effect independently \
     on different peers. Send them as a plain pipeline (in many libraries: transaction=False), and make each of them safe to \
     repeat. Commands between MULTI and EXEC are not executed";
/// Scripts.
pub(super) const SCRIPT: &str = "ERR scripts are not supported: no single peer has exclusive access to the keys while a script \
     runs. Use single commands; for a count INCRBY, for a collection SADD and SREM";
/// Lists and streams, including blocking commands.
pub(super) const LIST: &str = "ERR lists and streams are not supported: concurrent appends on different peers have no defined \
     order. Use a set (SADD), or one key for each item and SCAN";
/// Hashes.
pub(super) const HASH: &str = "ERR hashes are not supported over RESP: use one key for each field (`name:field`, listed by SCAN \
     MATCH name:*), or a document, whose paths can be updated with `henge patch` or over HTTP";
/// Sorted sets and geospatial indexes.
pub(super) const SORTED: &str = "ERR sorted sets are not supported: use a set (SADD) and sort what SMEMBERS returns, or keys that are named in the order \
                                 you want (SCAN returns keys in order)";
/// Unsupported set operations.
pub(super) const SET: &str = "ERR not supported for sets: the command requires atomic read-modify-write or a multi-key snapshot. \
     Use SMEMBERS, SADD and SREM, and combine sets in the client";
/// Pub/sub.
pub(super) const CHANNEL: &str =
    "ERR publish and subscribe are not supported: henge replicates only stored data. Use a message broker";
/// Renaming and copying.
pub(super) const RENAME: &str = "ERR not supported: two keys may be on different peers and cannot change atomically. GET the \
     value, SET it under the other name, then DEL the first";
/// FLUSHALL and FLUSHDB.
pub(super) const FLUSH: &str = "ERR not supported: other peers may accept writes concurrently, so a flush cannot be atomic. Find \
     keys with SCAN and DEL them, or start with empty data directories";
/// Other databases.
pub(super) const DATABASE: &str = "ERR there is one database, 0: prefix your keys instead";
/// Bit and partial-string operations.
pub(super) const BITS: &str = "ERR not supported: a partial string update could be lost to a concurrent write. Use one key for \
     each flag, or a set (SADD) of those that are set";
/// Waiting for replicas.
pub(super) const WAIT: &str =
    "ERR WAIT is not supported: each write has been acknowledged by a majority of its replicas before the reply is sent";
/// Server administration.
pub(super) const SERVER: &str =
    "ERR not supported: every peer keeps its own log at all times. See `henge status` and docs/operations.md for how to run one";
/// The protocol of Redis Cluster.
pub(super) const CLUSTER: &str =
    "ERR This instance has cluster support disabled: connect to any peer as to a single Redis, it finds the keys";
/// MONITOR.
pub(super) const MONITOR: &str = "ERR not supported: no peer sees the commands of all others. See `henge status`";
/// Other value types.
pub(super) const KIND: &str =
    "ERR this data type is not supported: use strings, counters or sets, or write a document with `henge put` or over HTTP";
/// RANDOMKEY.
pub(super) const RANDOM: &str = "ERR not supported: no peer holds all keys. Use SCAN";
/// Commands that use Redis's serialization format.
pub(super) const DUMP: &str = "ERR not supported: henge does not use the Redis serialization format. Use GET and SET";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_set_options_have_an_unsupported_error() {
        for option in [&b"NX"[..], b"XX", b"GET", b"IFEQ"] {
            let reason = set_option(option).unwrap();
            assert!(reason.starts_with("ERR ") && reason.contains("not supported"), "{reason}");
        }
        assert_eq!(set_option(b"WHAT"), None);
    }
}
