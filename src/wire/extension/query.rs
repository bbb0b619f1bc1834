//! The frames of queries.

use super::{ExtensionError, ExtensionKind, check_elements, decode, decode_body, encode, encode_body};
use crate::message::query::{Queried, Query, QueryMessage};
use crate::wire::{Frame, WireError};
use bytes::BytesMut;

pub(in crate::wire) fn encode_query(id: u64, query: &Query, out: &mut BytesMut) -> Result<(), WireError> {
    encode_body(ExtensionKind::Query, id, query, out)
}

/// Its limits are not validated.
pub(in crate::wire) fn decode_query(frame: &Frame) -> Result<Query, WireError> {
    check_elements(ExtensionKind::Query, frame).and_then(|()| decode_body(ExtensionKind::Query, frame)).map_err(malformed)
}

pub(in crate::wire) fn encode_queried(id: u64, queried: &Queried, out: &mut BytesMut) -> Result<(), WireError> {
    encode_body(ExtensionKind::Queried, id, queried, out)
}

pub(in crate::wire) fn decode_queried(frame: &Frame) -> Result<Queried, WireError> {
    decode_body(ExtensionKind::Queried, frame).map_err(malformed)
}

fn malformed(ExtensionError { kind, what }: ExtensionError) -> WireError {
    WireError::Malformed { kind: kind.into(), what }
}

/// Appends a message between a query's coordinator and an owner to a send buffer.
///
/// # Errors
/// `FrameTooLarge`; the buffer's contents are unchanged.
pub fn encode_query_message(message: &QueryMessage, out: &mut BytesMut) -> Result<(), WireError> {
    encode(ExtensionKind::QueryRound, 0, message, out)
}

/// Decodes such a message.
///
/// # Errors
/// If the frame has another kind, or is oversized or malformed. The caller must close the link.
pub fn decode_query_message(frame: &Frame) -> Result<QueryMessage, ExtensionError> {
    decode(ExtensionKind::QueryRound, frame)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::folders::Direction;
    use crate::message::query::{
        Candidate, FieldTest, IndexReport, IndexState, Lead, OwnerListing, Position, QueryAnswer, QueryAsk, Search, Sighting,
        Statistics, Verdict,
    };
    use crate::message::{OperationId, Quorum};
    use crate::vclock::Path;
    use crate::vclock::terms::{Ranks, TermRange};
    use crate::wire::extension::tests::assert_golden;

    #[test]
    fn the_frames_of_a_query_match_the_golden_file() {
        let position = Position { term: "t".into(), key: "p1".into() };
        let test = FieldTest { path: Path::parse("a").unwrap(), ranges: vec![TermRange::of_term(b"t")], is_negated: false };
        let search = Search {
            prefix: "p".into(),
            conditions: vec![test.clone()],
            order: Some(test),
            lead: Lead::Condition(0),
            after: position.clone(),
            direction: Direction::Reverse,
            limit: 2,
            effort: 3,
            token: 4,
        };
        let indexes = vec![
            IndexReport { state: IndexState::Ready, size: 0, ranks: Some(Ranks::default()) },
            IndexReport { state: IndexState::Building { percent_left: 5 }, size: 6, ranks: None },
        ];
        let statistics = Statistics { keys: 6, indexes, lacks_order: false };
        let end = Some(position.clone());

        let query = Query {
            search: search.clone(),
            r: Quorum::Default,
            deadline_ms: 9,
            wants_values: true,
            wants_context: false,
            last_writer_wins: false,
        };
        assert_golden(
            ExtensionKind::Query,
            &[query],
            |query, out| encode_query(7, query, out),
            |frame| Ok(decode_query(frame).unwrap()),
        );

        let candidates = vec![Candidate { position: position.clone(), is_match: true, found: None }];
        let queried = Queried { candidates, end: end.clone(), listed: 1, statistics: statistics.clone() };
        assert_golden(
            ExtensionKind::Queried,
            &[queried],
            |queried, out| encode_queried(7, queried, out),
            |frame| Ok(decode_queried(frame).unwrap()),
        );

        let operation = OperationId(1);
        let sightings = vec![Sighting { position, hash: 8, verdict: Verdict::Unsure }];
        let listing = OwnerListing { sightings, end, fingerprint: 8, statistics, is_news: true };
        let messages = [
            QueryMessage::Ask(QueryAsk { operation, search, partitions: vec![2], wall_ms: 5, fingerprint: Some(8) }),
            QueryMessage::Answer(operation, QueryAnswer::Listing(listing)),
            QueryMessage::Answer(operation, QueryAnswer::Same),
            QueryMessage::Answer(operation, QueryAnswer::Incomplete(vec![2])),
        ];
        assert_golden(ExtensionKind::QueryRound, &messages, encode_query_message, decode_query_message);
    }
}
