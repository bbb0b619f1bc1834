//! OBJECT.

use crate::evaluate::parse_integer;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::response::{CommandResult, Response, wrong_arity};
use crate::serial::Value;
use bytes::Bytes;

// The default limits of the compact encodings in Redis.
const EMBEDDED_BYTES_MAX: usize = 44;
const INTSET_MEMBERS_MAX: usize = 512;
const PACKED_FIELDS_MAX: usize = 512;
const PACKED_MEMBERS_MAX: usize = 128;
const PACKED_STRING_BYTES_MAX: usize = 64;
const PACKED_LIST_BYTES_MAX: usize = 8 << 10;
/// The least that a packed list takes for an element, besides its data.
const PACKED_ELEMENT_BYTES: usize = 2;

const HELP: [&str; 5] = [
    "OBJECT <subcommand> <key> describes the value of a key:",
    "ENCODING: the encoding that Redis would choose for it by default.",
    "REFCOUNT: always 1.",
    "IDLETIME: an error, since the cluster keeps no time of last access.",
    "FREQ: an error, since the cluster keeps no access frequency.",
];

/// `OBJECT ENCODING | REFCOUNT | IDLETIME | FREQ key`, and `OBJECT HELP`.
pub(crate) async fn object(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let subcommand = args[1].to_ascii_lowercase();

    // Redis too refuses either IDLETIME or FREQ, depending on its policy of eviction, so its clients expect these errors.
    let (key, reply) = match (&subcommand[..], &args[2..]) {
        (b"help", []) => return Ok(Response::Array(HELP.map(Response::Simple).into())),
        (b"encoding", [key]) => {
            return Ok(db.read_any(key).await?.map_or(Response::Null, |value| Response::bulk(encoding(&value))));
        }
        (b"refcount", [key]) => (key, Ok(Response::Integer(1))),
        (b"idletime", [key]) => (key, Err(Response::invalid("Each peer sees only its own clients' reads, idle time not tracked"))),
        (b"freq", [key]) => (key, Err(Response::invalid("An LFU maxmemory policy is not selected, access frequency not tracked"))),
        _ => return Err(usage_error(&args[1])),
    };
    if db.exists(key).await? { reply } else { Ok(Response::Null) }
}

fn usage_error(subcommand: &[u8]) -> Response {
    let name = subcommand[..subcommand.len().min(128)].escape_ascii().to_string();
    match name.to_lowercase().as_str() {
        known @ ("help" | "encoding" | "refcount" | "idletime" | "freq") => wrong_arity(&format!("object|{known}")),
        _ => Response::invalid(format!("unknown subcommand '{name}'. Try OBJECT HELP.")),
    }
}

/// The encoding in which Redis would load the value. Clients know only these names, and use them to tell small values from large.
fn encoding(value: &Value) -> &'static str {
    let is_short = |string: &Bytes| string.len() <= PACKED_STRING_BYTES_MAX;
    let is_packed = match value {
        Value::String(string) if parse_integer(string).is_some() => return "int",
        Value::Set(set) if set.len() <= INTSET_MEMBERS_MAX && set.iter().all(|(name, ())| parse_integer(&name).is_some()) => {
            return "intset";
        }
        Value::String(string) => return if string.len() <= EMBEDDED_BYTES_MAX { "embstr" } else { "raw" },
        Value::Stream(_) => return "stream",
        Value::Hash(hash) => {
            hash.len() <= PACKED_FIELDS_MAX && hash.iter().all(|(name, value)| is_short(&name) && is_short(&value))
        }
        Value::Set(set) => set.len() <= PACKED_MEMBERS_MAX && set.iter().all(|(name, ())| is_short(&name)),
        Value::SortedSet(set) => set.ranking.len() <= PACKED_MEMBERS_MAX && set.ranking.iter().all(|member| is_short(&member.name)),
        Value::List(list) => {
            let take = |room: usize, element: Bytes| room.checked_sub(PACKED_ELEMENT_BYTES + element.len());
            list.iter().try_fold(PACKED_LIST_BYTES_MAX, take).is_some()
        }
    };

    match value {
        _ if is_packed => "listpack",
        Value::List(_) => "quicklist",
        Value::SortedSet(_) => "skiplist",
        _ => "hashtable",
    }
}
