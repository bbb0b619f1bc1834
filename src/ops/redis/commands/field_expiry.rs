use crate::ops::redis::execution::workspace::Workspace;
use crate::ops::redis::response::{CommandResult, Response};
use bytes::Bytes;

pub(crate) fn hexpire(_: &mut Workspace, _: &[Bytes]) -> CommandResult {
    Err(Response::error("not implemented"))
}

pub(crate) fn hexpireat(_: &mut Workspace, _: &[Bytes]) -> CommandResult {
    Err(Response::error("not implemented"))
}

pub(crate) fn hpexpire(_: &mut Workspace, _: &[Bytes]) -> CommandResult {
    Err(Response::error("not implemented"))
}

pub(crate) fn hpexpireat(_: &mut Workspace, _: &[Bytes]) -> CommandResult {
    Err(Response::error("not implemented"))
}

pub(crate) fn hexpiretime(_: &mut Workspace, _: &[Bytes]) -> CommandResult {
    Err(Response::error("not implemented"))
}

pub(crate) fn hpexpiretime(_: &mut Workspace, _: &[Bytes]) -> CommandResult {
    Err(Response::error("not implemented"))
}

pub(crate) fn httl(_: &mut Workspace, _: &[Bytes]) -> CommandResult {
    Err(Response::error("not implemented"))
}

pub(crate) fn hpttl(_: &mut Workspace, _: &[Bytes]) -> CommandResult {
    Err(Response::error("not implemented"))
}

pub(crate) fn hpersist(_: &mut Workspace, _: &[Bytes]) -> CommandResult {
    Err(Response::error("not implemented"))
}

pub(crate) fn hgetdel(_: &mut Workspace, _: &[Bytes]) -> CommandResult {
    Err(Response::error("not implemented"))
}

pub(crate) fn hgetex(_: &mut Workspace, _: &[Bytes]) -> CommandResult {
    Err(Response::error("not implemented"))
}

pub(crate) fn hsetex(_: &mut Workspace, _: &[Bytes]) -> CommandResult {
    Err(Response::error("not implemented"))
}
