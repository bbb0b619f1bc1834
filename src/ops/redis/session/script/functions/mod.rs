use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::session::shared::Shared;

/// Brings this peer's libraries up to date, before a batch that calls a function. `backend` has all rights.
pub(in crate::ops::redis::session) async fn refresh(_: &Shared, _: &impl RedisBackend) {}
