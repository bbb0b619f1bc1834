//! A forwarded transaction and its outcome. The enums, which may grow, use serde and travel by name.

use super::ITEM_BYTES_MIN;
use crate::consensus::ticket::{Closed, Sender};
use crate::consensus::{ConsensusMessage, Proposal, Ticket};
use crate::message::lock::LockNeed;
use crate::message::{Detail, KeyResult, KeyStep, OperationId, Part, TransactionOutcome, TransactionRequest};
use crate::vclock::{Actor, Generation};
use crate::wire::WireError;
use crate::wire::body_reader::BodyReader;
use crate::wire::body_writer::BodyWriter;
use crate::wire::positional::{read_field, write_field};

/// Each value with its number in a frame. The detail 2 is retired.
const DETAILS: [(u8, Detail); 3] = [(0, Detail::Full), (1, Detail::Values), (3, Detail::Outcome)];
const LOCKS: [(u8, Option<LockNeed>); 3] = [(0, None), (1, Some(LockNeed::Order)), (2, Some(LockNeed::Progress))];

pub(super) fn write_proposal(Proposal { id, transaction, ticket, lock }: &Proposal, out: &mut BodyWriter<'_>) {
    out.array(6);
    out.number(id.0);
    out.option(ticket.as_ref(), write_ticket);
    write_choice(out, &LOCKS, lock);

    out.list(&transaction.steps, write_step);
    out.number(transaction.deadline_ms);
    write_choice(out, &DETAILS, &transaction.detail);
}

pub(super) fn read_proposal(body: &mut BodyReader<'_>) -> Result<ConsensusMessage, WireError> {
    body.array("proposal", 6, |body| {
        Ok(ConsensusMessage::Propose(Proposal {
            id: OperationId(body.number("operation")?),
            ticket: body.option(|body| body.array("ticket", 5, read_ticket))?,
            lock: read_choice(body, &LOCKS, "lock")?,
            transaction: TransactionRequest {
                steps: body.list("steps", ITEM_BYTES_MIN, |body| body.array("step", 6, read_step))?,
                deadline_ms: body.number("timeout")?,
                detail: read_choice(body, &DETAILS, "detail")?,
                accepts_abridged: false,
                is_peek: false,
            },
        }))
    })
}

fn write_choice<T: PartialEq>(out: &mut BodyWriter<'_>, choices: &[(u8, T)], chosen: &T) {
    let (number, _) = choices.iter().find(|(_, choice)| choice == chosen).expect("every value is listed");
    out.number(*number);
}

fn read_choice<T: Copy>(body: &mut BodyReader<'_>, choices: &[(u8, T)], field: &str) -> Result<T, WireError> {
    let chosen: u8 = body.number(field)?;
    let (_, choice) = choices.iter().find(|(number, _)| *number == chosen).ok_or_else(|| body.malformed(field, "unknown value"))?;
    Ok(*choice)
}

fn write_ticket(out: &mut BodyWriter<'_>, ticket: &Ticket) {
    out.array(5);
    out.number(ticket.sender.actor.0);
    out.number(ticket.sender.generation.0);
    out.number(ticket.number);
    out.flag(ticket.is_retry);
    ticket.closed.write(out);
}

fn read_ticket(body: &mut BodyReader<'_>) -> Result<Ticket, WireError> {
    let read_range = |body: &mut BodyReader<'_>| Ok(body.number("first")?..body.number("end")?);
    Ok(Ticket {
        sender: Sender { actor: Actor(body.number("actor")?), generation: Generation(body.number("generation")?) },
        number: body.number("number")?,
        is_retry: body.flag("retry")?,
        closed: Closed(body.small_list("answered", ITEM_BYTES_MIN, |body| body.array("range", 2, read_range))?),
    })
}

fn write_step(out: &mut BodyWriter<'_>, step: &KeyStep) {
    out.array(6);
    out.bytes(&step.key);
    out.option(Some(&step.part).filter(|part| **part != Part::SUMMARY), write_field);
    out.list(&step.conditions, |out, condition| write_field(out, condition));
    out.option(step.write.as_ref(), write_field);
    out.flag(step.wants_value);
    out.flag(step.last_writer_wins);
}

fn read_step(body: &mut BodyReader<'_>) -> Result<KeyStep, WireError> {
    Ok(KeyStep {
        // It may wait long for its lock, and would keep the whole receive buffer meanwhile.
        key: body.copied_bytes("key")?,
        part: read_optional(body, "part")?.unwrap_or(Part::SUMMARY),
        conditions: body.list("conditions", 1, |body| read_field(body, "condition"))?,
        write: read_optional(body, "write")?,
        wants_value: body.flag("wants value")?,
        last_writer_wins: body.flag("last writer wins")?,
    })
}

pub(super) fn write_outcome(id: OperationId, outcome: &TransactionOutcome, out: &mut BodyWriter<'_>) {
    out.array(5);
    out.number(id.0);
    out.list(&outcome.results, write_result);
    out.option(outcome.failed_condition, BodyWriter::number);
    out.number(outcome.fencing_token);
    out.flag(outcome.is_abridged);
}

pub(super) fn read_outcome(body: &mut BodyReader<'_>) -> Result<(OperationId, TransactionOutcome), WireError> {
    body.array("outcome", 5, |body| {
        let id = OperationId(body.number("operation")?);
        let outcome = TransactionOutcome {
            results: body.list("results", ITEM_BYTES_MIN, |body| body.array("result", 7, read_result))?,
            failed_condition: body.option(|body| body.number("failed condition"))?,
            fencing_token: body.number("fencing token")?,
            is_abridged: body.flag("abridged")?,
        };
        Ok((id, outcome))
    })
}

fn write_result(out: &mut BodyWriter<'_>, result: &KeyResult) {
    out.array(7);
    out.option(result.previous_etag.as_ref(), write_field);
    out.option(result.previous.as_ref(), write_field);
    out.option(result.etag.as_ref(), write_field);
    out.option(result.receipt.as_ref(), write_field);
    out.option(result.number, BodyWriter::signed);
    out.option(result.outcome.as_ref(), write_field);
    out.option(result.previous_digest, BodyWriter::number);
}

fn read_result(body: &mut BodyReader<'_>) -> Result<KeyResult, WireError> {
    Ok(KeyResult {
        previous_etag: read_optional(body, "previous tag")?,
        previous: read_optional(body, "previous value")?,
        etag: read_optional(body, "tag")?,
        receipt: read_optional(body, "receipt")?,
        number: body.option(|body| body.signed("number"))?,
        outcome: read_optional(body, "outcome")?,
        previous_digest: body.option(|body| body.number("digest"))?,
    })
}

#[inline]
fn read_optional<T: serde::de::DeserializeOwned>(body: &mut BodyReader<'_>, field: &str) -> Result<Option<T>, WireError> {
    body.option(|body| read_field(body, field))
}
