//! Error messages for unsupported commands, with reasons and alternatives.

/// DIGEST, and the options IFDEQ and IFDNE.
pub(super) const DIGEST: &str = "ERR digests are not supported: compare the value itself with IFEQ or IFNE";
/// MSETEX.
pub(super) const MSETEX: &str = "ERR MSETEX is not supported: use MSET, MSETNX, or one SET with an expiry for each key";
/// SETRANGE.
pub(super) const SETRANGE: &str = "ERR SETRANGE is not supported: use APPEND, or GET the value and write it back with SET IFEQ";
/// Floating-point increments.
pub(super) const FLOAT: &str = "ERR not supported: counters are integers, because floating-point sums depend on their order. \
     Count in the smallest unit with INCRBY";
/// Transactions.
pub(super) const TRANSACTION: &str = "ERR transactions are not supported: commands on different keys take effect independently \
     on different peers. Send them as a plain pipeline (in many libraries: transaction=False), and make each of them safe to \
     repeat. Instead of WATCH, use SET IFEQ. Commands between MULTI and EXEC are not executed";
/// Scripts.
pub(super) const SCRIPT: &str = "ERR scripts are not supported: use single commands, such as SET IFEQ to compare and swap, and \
     DELEX IFEQ to release a lock";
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
pub(super) const SET: &str = "ERR not supported for sets: use SMEMBERS, SADD and SREM, and combine sets in the client";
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
pub(super) const BITS: &str = "ERR bit operations and LCS are not supported: GET the value and write it back with SET IFEQ, or \
     keep flags in a set (SADD)";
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
