//! The messages for journals: tentative replies and peeks.

use super::proposals::{read_outcome, write_outcome};
use super::read_ballot;
use crate::consensus::{PeekRequest, PeekResponse, TentativeReply};
use crate::message::OperationId;
use crate::wire::WireError;
use crate::wire::body_reader::BodyReader;
use crate::wire::body_writer::BodyWriter;

pub(super) fn write_tentative(reply: &TentativeReply, out: &mut BodyWriter<'_>) {
    out.array(4);
    out.number(reply.partition);
    out.number(reply.epoch);
    reply.ballot.write(out);
    write_outcome(reply.id, &reply.outcome, out);
}

pub(super) fn read_tentative(body: &mut BodyReader<'_>) -> Result<TentativeReply, WireError> {
    body.array("tentative reply", 4, |body| {
        let partition = body.number("partition")?;
        let epoch = body.number("epoch")?;
        let ballot = read_ballot(body)?;
        let (id, outcome) = read_outcome(body)?;
        Ok(TentativeReply { partition, epoch, ballot, id, outcome })
    })
}

pub(super) fn write_peek(request: &PeekRequest, out: &mut BodyWriter<'_>) {
    out.array(4);
    out.number(request.partition);
    out.number(request.epoch);
    out.number(request.id.0);
    out.bytes(&request.key);
}

pub(super) fn read_peek(body: &mut BodyReader<'_>) -> Result<PeekRequest, WireError> {
    body.array("peek", 4, |body| {
        Ok(PeekRequest {
            partition: body.number("partition")?,
            epoch: body.number("epoch")?,
            id: OperationId(body.number("operation")?),
            key: body.bytes("key")?,
        })
    })
}

pub(super) fn write_peek_result(response: &PeekResponse, out: &mut BodyWriter<'_>) {
    out.array(4);
    out.number(response.id.0);
    out.flag(response.is_voter);
    out.option(response.ballot, |out, ballot| ballot.write(out));
    out.option(response.head.as_ref(), |out, head| out.bytes(head));
}

pub(super) fn read_peek_result(body: &mut BodyReader<'_>) -> Result<PeekResponse, WireError> {
    body.array("peek result", 4, |body| {
        Ok(PeekResponse {
            id: OperationId(body.number("operation")?),
            is_voter: body.flag("voter")?,
            ballot: body.option(read_ballot)?,
            head: body.option(|body| body.bytes("head"))?,
        })
    })
}
