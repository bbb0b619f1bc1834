use crate::message::operation::Operation;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::response::{CommandResult, Response};
use bytes::Bytes;

pub(crate) fn geoadd(_: &[Bytes]) -> Result<Operation, Response> {
    Err(Response::error("not implemented"))
}

pub(crate) fn radius_destination(_: &[Bytes]) -> Option<usize> {
    None
}

pub(crate) fn member_radius_destination(_: &[Bytes]) -> Option<usize> {
    None
}

pub(crate) async fn geodist(_: &Database<impl RedisBackend>, _: &[Bytes]) -> CommandResult {
    Err(Response::error("not implemented"))
}

pub(crate) async fn geohash(_: &Database<impl RedisBackend>, _: &[Bytes]) -> CommandResult {
    Err(Response::error("not implemented"))
}

pub(crate) async fn geopos(_: &Database<impl RedisBackend>, _: &[Bytes]) -> CommandResult {
    Err(Response::error("not implemented"))
}

pub(crate) async fn georadius(_: &Database<impl RedisBackend>, _: &[Bytes]) -> CommandResult {
    Err(Response::error("not implemented"))
}

pub(crate) async fn georadius_ro(_: &Database<impl RedisBackend>, _: &[Bytes]) -> CommandResult {
    Err(Response::error("not implemented"))
}

pub(crate) async fn georadiusbymember(_: &Database<impl RedisBackend>, _: &[Bytes]) -> CommandResult {
    Err(Response::error("not implemented"))
}

pub(crate) async fn georadiusbymember_ro(_: &Database<impl RedisBackend>, _: &[Bytes]) -> CommandResult {
    Err(Response::error("not implemented"))
}

pub(crate) async fn geosearch(_: &Database<impl RedisBackend>, _: &[Bytes]) -> CommandResult {
    Err(Response::error("not implemented"))
}

pub(crate) async fn geosearchstore(_: &Database<impl RedisBackend>, _: &[Bytes]) -> CommandResult {
    Err(Response::error("not implemented"))
}
