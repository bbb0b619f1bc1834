//! Error messages for unsupported commands, with reasons and alternatives.

/// The commands that only the serial port has, on the sharded port.
pub(super) const SERIAL_ONLY: &str = "not supported on this port: lists, streams, blocking pops, SORT, TTLs of hash fields and \
     functions need the serial port (--resp-serial)";
/// The commands of RedisJSON on the serial port.
pub(super) const JSON_IN_SERIAL: &str = "serial databases have no JSON documents: use the port of --resp";
/// FLUSHALL in a block or script on the serial port.
pub(super) const FLUSHALL_IN_BLOCK: &str = "a block or script stays in one database: use FLUSHDB, or send FLUSHALL on its own";
/// The script commands, unless they are allowed.
pub(super) const SCRIPT: &str =
    "scripts are disabled: start the peer without --resp-no-scripts, or use the serial port (--resp-serial)";
/// INFO, COMMAND and PUBSUB in a script.
pub(super) const INFO_IN_SCRIPT: &str = "INFO, COMMAND and PUBSUB are not supported in a script: run them outside of it";
/// The other commands of RedisJSON.
pub(super) const JSON: &str = "not supported for documents: use JSON.GET, JSON.SET and JSON.DEL, with WATCH if needed";
/// FLUSHALL and FLUSHDB, unless they are allowed.
pub(super) const FLUSH: &str = "flushing is disabled, because it deletes every key of the cluster and is not atomic: start the \
     peer with --resp-allow flush, or find keys with SCAN and DEL them";
/// SWAPDB.
pub(super) const DATABASE: &str = "SWAPDB is not supported: let the clients SELECT the other database instead";
/// SELECT in a block or script.
pub(super) const SELECT_IN_BLOCK: &str = "a block or script stays in one database: send SELECT before it";
/// Server administration.
pub(super) const SERVER: &str =
    "not supported: every peer keeps its own log at all times. See `henge status` and docs/operate/deploy.md on how to run one";
/// Valkey's COMMANDLOG.
pub(super) const COMMANDLOG: &str = "COMMANDLOG is not supported: use SLOWLOG, which has this peer's slow commands";
/// The protocol of Redis Cluster.
pub(super) const CLUSTER: &str =
    "This instance has cluster support disabled: connect to any peer as to a single Redis, it finds the keys";
/// MOVE.
pub(super) const MOVE: &str = "keys cannot move between databases: DUMP the key, and RESTORE it in the other one";
/// MIGRATE.
pub(super) const MIGRATE: &str = "MIGRATE is not supported: use DUMP and RESTORE, or `henge export --format resp`";
