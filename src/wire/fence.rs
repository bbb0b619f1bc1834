//! Encoding of fence and orphaned-actor messages.

use super::positional;
use crate::message::{ActorAsk, ActorDenial, FenceAsk, FencePromise, OperationId};
use crate::ring::MemberId;
use crate::vclock::{Actor, Generation};
use bytes::BytesMut;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
pub(super) struct FenceAskBody {
    actor: Actor,
    member: MemberId,
    below: Generation,
}

#[derive(Serialize, Deserialize)]
pub(super) struct FencePromiseBody {
    actor: Actor,
    below: Generation,
    hinted: Vec<u16>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct ActorBody {
    actor: Actor,
}

pub(super) fn write_request(request: &FenceAsk, out: &mut BytesMut) {
    positional::write(out, &FenceAskBody { actor: request.actor, member: request.member, below: request.below });
}

pub(super) fn write_promise(promise: &FencePromise, out: &mut BytesMut) {
    let FencePromise { operation: _, actor, below, hinted } = promise;
    positional::write(out, &FencePromiseBody { actor: *actor, below: *below, hinted: hinted.clone() });
}

pub(super) fn write_actor(actor: Actor, out: &mut BytesMut) {
    positional::write(out, &ActorBody { actor });
}

impl ActorBody {
    pub(super) fn into_request(self) -> ActorAsk {
        ActorAsk { actor: self.actor }
    }

    pub(super) fn into_denial(self) -> ActorDenial {
        ActorDenial { actor: self.actor }
    }
}

impl FenceAskBody {
    pub(super) fn with_operation(self, operation: OperationId) -> FenceAsk {
        FenceAsk { operation, actor: self.actor, member: self.member, below: self.below }
    }
}

impl FencePromiseBody {
    pub(super) fn with_operation(self, operation: OperationId) -> FencePromise {
        FencePromise { operation, actor: self.actor, below: self.below, hinted: self.hinted }
    }
}
