//! The Redis commands, from their arguments to their responses. `docs/use/redis.md` lists them, and how they differ from Redis.
//!
//! Each layer imports only those before it, which `tests/layers.rs` checks:
//!
//! 1. The files of this directory: arguments, responses, the backend, and inquiries of other peers.
//! 2. `execution`: a `Database` reads keys and commits operations. Only its methods differ between the two ports.
//! 3. `commands`: one function for each command.
//! 4. `table`: one row for each command, with its arity, keys and handler.
//! 5. `script`: the Lua engine, which runs the table's commands on a copy of their keys.
//! 6. `sequencer`: the serial databases, which belong to no connection.
//! 7. `session`: one connection, with its queue and its blocks.

mod allowance;
mod arguments;
mod backend;
mod error;
mod feature;
pub mod glob;
mod grants;
mod inquiry;
pub mod json_path;
mod monitor;
mod receipt;
mod reply_budget;
mod response;
mod serial_advice;
mod text;
mod unsupported;

mod commands;
mod execution;
pub mod script;
mod sequencer;
mod session;
mod table;

pub use allowance::Allowance;
pub(crate) use allowance::ScriptUsage;
pub(crate) use arguments::parse_integer;
pub use backend::{Authority, Authorizer, RedisBackend, Uploaded};
pub(crate) use commands::channels::SWITCH_MASTER;
pub use commands::hyperloglog::count_sketch;
pub(crate) use error::ErrorCode;
pub use error::ErrorReply;
pub(crate) use execution::channels::{shard_channel, shard_name};
pub(crate) use execution::keys::INDEX_BYTES_PER_KEY;
pub use execution::listener::Policy;
pub use execution::quorums::Quorums;
pub(crate) use execution::values::{SHARDED_VALUE_BYTES_MAX, to_item};
pub use feature::{Feature, ParseFeatureError};
pub(crate) use grants::MemoryGauge;
pub use inquiry::message::reencode_inquiry;
pub(crate) use inquiry::message::{Answer, Question};
pub use receipt::Receipt;
pub(crate) use reply_budget::{ReplyBudget, ReplyCharge, UNRESERVED_BYTES_MAX, cover};
pub(crate) use response::syntax_error;
pub use response::{CommandFuture, CommandResult, Response};
pub use script::Engine;
pub(crate) use script::Global;
pub(crate) use sequencer::browse::{DatabaseView, ValueReader};
pub(crate) use sequencer::{ALARM_PERCENT, Admitted, Append, DatabaseUsage, Import, Pushed, SerialUsage, bytes_to_reserve};
pub use sequencer::{
    ClientHandle, Invalidation, Invalidations, MaxmemoryPolicy, MeasuredMemory, SerialDatabases, SerialEviction, SerialSettings,
    notice_channel,
};
pub use session::answers::Clients;
pub(crate) use session::dispatch::dispatch_found;
pub use session::dispatch::{Connection, Session, Step, dispatch};
pub use session::key_access::{KeyAccess, Usage};
pub use session::plain::{Plain, Run, Runner};
pub use session::queue::Queue;
pub use session::shared::Shared;
pub(crate) use session::turn::Turn;
pub(crate) use table::command::Command;
pub use table::command::{Args, Local};
