//! Encoding of gossip messages. The frame ID is the probe ID, or 0 if there is none.

use super::body_reader::BodyReader;
use super::body_writer::BodyWriter;
use super::contents::Contents;
use super::peer::MEMBER_BYTES;
use super::{Kind, WireError};
use crate::broken::unless_mutant;
use crate::limits::{ENDED_ACTORS_MAX, MEMBER_ADDRESS_BYTES_MAX, MEMBER_NAME_BYTES_MAX};
use crate::message::{Gossip, MemberRecord, MemberSummary, MemberUpdate, OperationId, Probe, Rank, RetiredActor};
use crate::vclock::{Actor, Generation};

/// Wire tags of the broadcast kinds.
const RECORD: u8 = 0;
const SUSPECT: u8 = 1;
const DEAD: u8 = 2;
/// Maximum encoded size of a `MemberSummary`.
const SUMMARY_BYTES: usize = 46;
/// Maximum size of a body, excluding its lists.
const FIXED_BYTES: usize = 48;

pub(super) fn is_gossip(kind: Kind) -> bool {
    use Kind::*;
    matches!(kind, Probe | ProbeAck | ProbeFor | ProbeMissed | Tell | Views | CatchUp)
}

pub(super) fn kind_and_id(message: &Gossip) -> (Kind, OperationId) {
    let (kind, number) = match message {
        Gossip::Probe(probe) => (Kind::Probe, probe.number),
        Gossip::ProbeAck(probe) => (Kind::ProbeAck, probe.number),
        Gossip::ProbeFor { number, .. } => (Kind::ProbeFor, *number),
        Gossip::ProbeMissed { number } => (Kind::ProbeMissed, *number),
        Gossip::Tell { .. } => (Kind::Tell, 0),
        Gossip::Compare { .. } => (Kind::Views, 0),
        Gossip::CatchUp { .. } => (Kind::CatchUp, 0),
    };
    (kind, OperationId(number))
}

/// Estimated body size.
pub(super) fn body_bytes(message: &Gossip) -> usize {
    let broadcast_bytes = |news: &[MemberUpdate]| news.iter().map(MemberUpdate::bytes).sum::<usize>();
    let variable_bytes = match message {
        Gossip::Probe(probe) | Gossip::ProbeAck(probe) => broadcast_bytes(&probe.news),
        Gossip::ProbeFor { news, .. } | Gossip::Tell { news } => broadcast_bytes(news),
        Gossip::ProbeMissed { .. } => 0,
        Gossip::Compare { standings } => standings.len() * SUMMARY_BYTES,
        Gossip::CatchUp { news, wanted } => broadcast_bytes(news) + wanted.len() * MEMBER_BYTES,
    };
    FIXED_BYTES + variable_bytes
}

pub(super) fn write(message: &Gossip, out: &mut BodyWriter<'_>) {
    match message {
        Gossip::Probe(probe) | Gossip::ProbeAck(probe) => {
            out.array(3);
            out.number(probe.wall_ms);
            out.number(probe.digest);
            out.list(&probe.news, write_broadcast);
        }
        Gossip::ProbeFor { number: _, target, news } => {
            out.array(2);
            out.member(*target);
            out.list(news, write_broadcast);
        }
        Gossip::ProbeMissed { number: _ } => out.array(0),
        Gossip::Tell { news } => {
            out.array(1);
            out.list(news, write_broadcast);
        }
        Gossip::Compare { standings } => {
            out.array(1);
            out.list(standings, |out, summary| {
                out.array(3);
                out.member(summary.member);
                write_rank(out, summary.record);
                out.option(summary.dead, write_rank);
            });
        }
        Gossip::CatchUp { news, wanted } => {
            out.array(2);
            out.list(news, write_broadcast);
            out.list(wanted, |out, member| out.member(*member));
        }
    }
}

/// Decodes a body. Its kind must satisfy `is_gossip`.
pub(super) fn read(number: u64, contents: &Contents<'_>) -> Result<Gossip, WireError> {
    Ok(match contents.kind {
        Kind::Probe => Gossip::Probe(contents.read_without_payload(3, |body| read_probe(number, body))?),
        Kind::ProbeAck => Gossip::ProbeAck(contents.read_without_payload(3, |body| read_probe(number, body))?),
        Kind::ProbeFor => contents.read_without_payload(2, |body| {
            Ok(Gossip::ProbeFor { number, target: body.member("target")?, news: read_broadcasts(body)? })
        })?,
        Kind::ProbeMissed => contents.read_without_payload(0, |_| Ok(Gossip::ProbeMissed { number }))?,
        Kind::Tell => contents.read_without_payload(1, |body| Ok(Gossip::Tell { news: read_broadcasts(body)? }))?,
        Kind::Views => contents.read_without_payload(1, |body| {
            Ok(Gossip::Compare { standings: body.list("standings", MEMBER_BYTES + 6, read_summary)? })
        })?,
        Kind::CatchUp => contents.read_without_payload(2, |body| {
            let news = read_broadcasts(body)?;
            Ok(Gossip::CatchUp { news, wanted: body.list("wanted", MEMBER_BYTES, |body| body.member("wanted"))? })
        })?,
        kind => unreachable!("{kind:?} is not a gossip message kind"),
    })
}

fn read_probe(number: u64, body: &mut BodyReader<'_>) -> Result<Probe, WireError> {
    Ok(Probe { number, wall_ms: body.number("wall clock")?, digest: body.number("digest")?, news: read_broadcasts(body)? })
}

fn write_rank(out: &mut BodyWriter<'_>, rank: Rank) {
    out.array(3);
    out.number(rank.actors);
    out.number(rank.generation.0);
    out.number(rank.incarnation);
}

fn read_rank(body: &mut BodyReader<'_>) -> Result<Rank, WireError> {
    let extra = body.fields("rank", 3)?;
    let rank =
        Rank { actors: body.number("rank")?, generation: Generation(body.number("rank")?), incarnation: body.number("rank")? };
    body.skip(extra)?;
    Ok(rank)
}

fn read_summary(body: &mut BodyReader<'_>) -> Result<MemberSummary, WireError> {
    let extra = body.fields("standing", 3)?;
    let summary = MemberSummary { member: body.member("standing")?, record: read_rank(body)?, dead: body.option(read_rank)? };
    body.skip(extra)?;
    Ok(summary)
}

fn write_broadcast(out: &mut BodyWriter<'_>, news: &MemberUpdate) {
    match news {
        MemberUpdate::Record(record) => {
            out.array(10);
            out.number(RECORD);
            out.member(record.member);
            out.number(record.actor.0);
            out.list(&record.retired_actors, |out, ended| {
                out.array(2);
                out.number(ended.actor.0);
                out.number(ended.last.0);
            });
            out.number(record.generation.0);
            out.number(record.nonce);
            out.number(unless_mutant!(IncarnationUnsent, record.incarnation, 0));
            out.text(&record.name);
            out.text(&record.address);
            out.number(record.incomplete);
        }
        MemberUpdate::Suspect { member, rank, from } => {
            out.array(4);
            out.number(SUSPECT);
            out.member(*member);
            write_rank(out, *rank);
            out.member(*from);
        }
        MemberUpdate::Dead { member, rank } => {
            out.array(3);
            out.number(DEAD);
            out.member(*member);
            write_rank(out, *rank);
        }
    }
}

fn read_broadcasts(body: &mut BodyReader<'_>) -> Result<Vec<MemberUpdate>, WireError> {
    // Every broadcast is larger than this, so the decoded list takes at most a small multiple of the frame's size.
    body.list("news", MEMBER_BYTES, read_broadcast)
}

fn read_broadcast(body: &mut BodyReader<'_>) -> Result<MemberUpdate, WireError> {
    // The required field count depends on the tag that follows the array length.
    let more = body.fields("news", 3)?;
    let kind = body.number("news")?;
    let member = body.member("news")?;

    let known = match kind {
        RECORD => 10,
        SUSPECT => 4,
        DEAD => 3,
        _ => return Err(body.malformed("news", "expected 0, 1 or 2")),
    };
    let extra = (more + 3u32).checked_sub(known).ok_or_else(|| body.malformed("news", "too few fields"))?;

    let news = match kind {
        RECORD => MemberUpdate::Record(Box::new(read_record(member, body)?)),
        SUSPECT => MemberUpdate::Suspect { member, rank: read_rank(body)?, from: body.member("suspecting member")? },
        _ => MemberUpdate::Dead { member, rank: read_rank(body)? },
    };
    body.skip(extra)?;
    Ok(news)
}

fn read_record(member: crate::ring::MemberId, body: &mut BodyReader<'_>) -> Result<MemberRecord, WireError> {
    let record = MemberRecord {
        member,
        actor: Actor(body.number("actor")?),
        retired_actors: body.list("ended actors", 3, |body| {
            let extra = body.fields("ended actor", 2)?;
            let ended = RetiredActor { actor: Actor(body.number("ended actor")?), last: Generation(body.number("ended actor")?) };
            body.skip(extra)?;
            Ok(ended)
        })?,
        generation: Generation(body.number("start")?),
        nonce: body.number("nonce")?,
        incarnation: body.number("incarnation")?,
        name: body.text("name")?,
        address: body.text("address")?,
        incomplete: body.number("incomplete")?,
    };

    let too_long = record.retired_actors.len() > ENDED_ACTORS_MAX
        || record.name.len() > MEMBER_NAME_BYTES_MAX
        || record.address.len() > MEMBER_ADDRESS_BYTES_MAX;
    if too_long {
        Err(body.malformed("record", "its name, its address or its retired actors are over their limits"))
    } else {
        Ok(record)
    }
}
