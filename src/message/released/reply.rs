//! Plain replies as those of native clients. The result of a query of members travels as a last conflict, at an invalid path.

use super::part::{COUNT_PATH, RANKS_PATH};
use crate::base::msgpack;
use crate::message::{Conflict, Found, FoundMembers, KeySnapshot, PlainReply, Reply, Value};
use crate::vclock::{Cardinality, Dots, ExpiresAt, MemberReport};
use bytes::{Buf, BufMut, Bytes};

impl From<PlainReply> for Reply {
    #[inline]
    fn from(reply: PlainReply) -> Reply {
        match reply {
            PlainReply::Found(found) => Reply::Found(found),
            PlainReply::Members(members) => Reply::Found(encode_members(*members)),
            PlainReply::Diverged { answered } => Reply::Found(encode_diverged(answered)),
            PlainReply::Written(receipt) => Reply::Written(receipt),
            PlainReply::Missing(missing) => Reply::Missing(missing),
            PlainReply::Listed(listed) => Reply::Listed(listed),
            PlainReply::Explained(explained) => Reply::Explained(explained),
            PlainReply::Ring(ring) => Reply::Ring(ring),
            PlainReply::Status(status) => Reply::Status(status),
            PlainReply::Description(description) => Reply::Description(description),
            PlainReply::Failed(failure) => Reply::Failed(failure.into()),
            PlainReply::Formed => Reply::Formed,
        }
    }
}

impl From<Reply> for PlainReply {
    #[inline]
    fn from(reply: Reply) -> PlainReply {
        match reply {
            Reply::Found(found) => decode_found(found),
            Reply::Written(receipt) => PlainReply::Written(receipt),
            Reply::Missing(missing) => PlainReply::Missing(missing),
            Reply::Listed(listed) => PlainReply::Listed(listed),
            Reply::Explained(explained) => PlainReply::Explained(explained),
            Reply::Ring(ring) => PlainReply::Ring(ring),
            Reply::Status(status) => PlainReply::Status(status),
            Reply::Description(description) => PlainReply::Description(description),
            Reply::Failed(failure) => PlainReply::Failed(failure.into()),
            Reply::Formed => PlainReply::Formed,
        }
    }
}

fn encode_members(FoundMembers { mut sample, report }: FoundMembers) -> Found {
    sample.conflicts.push(match report {
        MemberReport::Page(Cardinality { members, has_only_strings, page_end }) => {
            let mut encoded = Vec::new();
            encoded.put_u32(members);
            encoded.put_u8(has_only_strings.into());
            encoded.put_u64(page_end);
            conflict(COUNT_PATH, encoded)
        }
        MemberReport::Ranks(ranked) => conflict(RANKS_PATH, msgpack::encode(&ranked)),
    });
    sample
}

fn encode_diverged(answered: u8) -> Found {
    Found {
        value: None,
        conflicts: vec![conflict(RANKS_PATH, Vec::new())],
        hidden: 0,
        context: Bytes::new(),
        answered,
        agreed: 1,
        dots: Dots::new(),
        stood_in: 0,
        expiry_ms: ExpiresAt::NEVER.to_stored(),
    }
}

fn conflict(path: &str, encoded: Vec<u8>) -> Conflict {
    Conflict { path: path.into(), values: vec![Value::Bytes(encoded.into())] }
}

#[inline]
fn decode_found(mut found: Found) -> PlainReply {
    let Some(last) = found.conflicts.pop_if(|last| last.path == COUNT_PATH || last.path == RANKS_PATH) else {
        return PlainReply::Found(found);
    };

    match decode_report(&last) {
        Some(report) => PlainReply::Members(Box::new(FoundMembers { sample: found, report })),
        None => PlainReply::Diverged { answered: found.answered },
    }
}

fn decode_report(conflict: &Conflict) -> Option<MemberReport> {
    let [Value::Bytes(encoded)] = &conflict.values[..] else { return None };
    if conflict.path == RANKS_PATH {
        return msgpack::decode(encoded).ok().map(MemberReport::Ranks);
    }

    let mut rest = &encoded[..];
    Some(MemberReport::Page(Cardinality {
        members: rest.try_get_u32().ok()?,
        has_only_strings: rest.try_get_u8().ok()? != 0,
        page_end: rest.try_get_u64().ok()?,
    }))
}

impl PlainReply {
    /// Tells the reader of a snapshot whether its coordinator has other clients. A snapshot hides no siblings, so that count is
    /// free.
    pub(crate) fn reporting_clients(mut self, has_clients: bool) -> PlainReply {
        if let PlainReply::Found(found) = &mut self {
            found.hidden = has_clients.into();
        }
        self
    }
}

impl Found {
    /// True for the reply to a snapshot read, the only one without dots, if the key has attributes.
    pub(crate) fn is_snapshot_with_attributes(&self) -> bool {
        let Some(Value::Bytes(packed)) = self.value.as_ref().filter(|_| self.dots.is_empty()) else { return false };
        KeySnapshot::decode(packed).is_ok_and(|snapshot| snapshot.has_attributes())
    }

    /// See [`PlainReply::reporting_clients`].
    pub(crate) fn reports_clients(&self) -> bool {
        self.hidden != 0
    }
}
