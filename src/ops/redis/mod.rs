//! The Redis commands, from their arguments to their responses. `docs/use/redis.md` lists them, and how they differ from Redis.
//!
//! `dispatch` runs a command for a `Connection`, and a `Queue` orders a connection's commands by their keys. The handlers
//! reach the keys only through a `Database`, so the same ones run directly, under a WATCH and inside a MULTI block.
//! Every write holds a `lock` on its key: a plain one through `update`, a transaction through `Database::transact`. Only a
//! listener with small `quorums` writes without locks.

mod access;
mod arguments;
mod atomic;
mod backend;
mod channels;
mod combine;
mod command;
mod counters;
mod cursors;
mod database;
mod dispatch;
mod expiry;
mod failures;
mod feature;
mod flush;
pub mod glob;
mod hashes;
mod json;
pub mod json_path;
mod keys;
mod listener;
mod lock;
mod member_scan;
mod multi;
mod objects;
mod older_proposer;
mod operation;
mod plain;
mod property;
mod queue;
mod quorums;
mod rename;
mod response;
mod scan;
pub mod script;
mod select;
mod sets;
mod shared;
mod sorted_sets;
mod string_options;
mod strings;
mod table;
mod text;
mod turn;
mod unsupported;
mod update;
mod whole_reads;

pub(crate) use arguments::parse_integer;
pub use backend::{Authorizer, RedisBackend, Uploaded};
pub(crate) use channels::SWITCH_MASTER;
pub(crate) use command::Command;
pub use command::{Args, Local};
pub use dispatch::{Connection, Session, Step, dispatch};
pub use feature::{Feature, ParseFeatureError};
pub use listener::Policy;
pub use plain::{Plain, Run, Runner};
pub use queue::{KeyAccess, Queue};
pub use quorums::Quorums;
pub(crate) use response::syntax_error;
pub use response::{CommandFuture, CommandResult, Response};
pub(crate) use shared::Global;
pub use shared::Shared;
pub(crate) use turn::Turn;
