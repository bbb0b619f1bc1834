//! Golden bytes and size limits.

use super::*;
use crate::consensus::ConsensusMessage;
use crate::consensus::ticket::{Sender, Ticket};
use crate::consensus::{
    Batch, Delta, FailedProposal, Heads, KeyState, PeekRequest, PeekResponse, Proposal, ReadRequest, ReadResponse, TentativeReply,
};
use crate::limits::{REQUEST_FRAME_BYTES_MAX, ROUND_BYTES_MAX, TRANSACTION_BYTES_MAX, TRANSACTION_ELEMENTS_MAX};
use crate::membership::paxos::{Acceptor, Ballot};
use crate::message::lock::LockNeed;
use crate::message::operation::{
    Action, Conditional, Edit, Field, JsonWrite, Operation, OperationError, Outcome, Returns, ScoreOptions,
};
use crate::message::*;
use crate::ring::MemberId;
use crate::vclock::sorted::Score;
use crate::vclock::{Actor, Dot, Dots, Generation, Size};
use crate::wire::extension::tests::{assert_golden, frame, selection};
use crate::wire::{decode_rounds, encode_rounds};
use bytes::Bytes;

const BALLOT: Ballot = Ballot { round: 2, actor: Actor(6) };

fn etag() -> ETag {
    "000102030405060708090a0b0c0d0e0f".parse().unwrap()
}

fn failure() -> Failure {
    Failure { kind: FailureKind::Overloaded, message: "busy".into(), retry_after_ms: 50, reason: None }
}

fn outcome() -> TransactionOutcome {
    let (member, dots) = (MemberId(1), Dots::from(&[Dot { actor: Actor(6), counter: 8 }]));
    let values = vec![
        Value::Bytes("v".into()),
        Value::Typed(Typed::new("a/b", b"v").unwrap()),
        Value::Counter("1".into()),
        Value::Set(Members::new(["m"])),
    ];
    let found = Found {
        value: Some(Value::Json("{}".into())),
        conflicts: vec![Conflict { path: "p".into(), values }],
        hidden: 1,
        context: "c".into(),
        answered: 3,
        agreed: 2,
        dots: dots.clone(),
        stood_in: 0,
        expiry_ms: 9,
    };
    let receipt = Receipt {
        coordinator: Attempt { member, generation: Generation(4) },
        acks: [SyncMode::Always, SyncMode::Interval(5), SyncMode::Never].into_iter().map(|sync| Ack { member, sync }).collect(),
        dots,
        covered: Dots::new(),
        context: "c".into(),
        stood_in: Vec::new(),
    };
    let result = KeyResult {
        previous_etag: Some(etag()),
        previous: Some(found),
        etag: None,
        receipt: Some(receipt),
        number: Some(-1),
        outcome: None,
        previous_digest: None,
    };
    TransactionOutcome { results: vec![result], failed_condition: None, fencing_token: 11, is_abridged: false }
}

fn all_writes() -> TransactionRequest {
    let name = || Bytes::from("n");
    let field = || Box::new(Field { name: name(), value: "1".into() });
    let path = || crate::vclock::Path::parse("p").unwrap();
    let operations = [
        Operation::Put(name(), Expiry::Never),
        Operation::Delete,
        Operation::ExpireAfter(9),
        Operation::ExpireAt { at_ms: 9, is_past: true },
        Operation::Persist,
        Conditional::new([Condition::Absent], Action::Put(name(), Expiry::After(9)), Returns::Status).into(),
        Conditional::new([], Action::Delete, Returns::Previous).on_string().into(),
        Conditional::new([], Action::Expire(Expiry::Never), Returns::Flag).into(),
        Operation::Add(-1),
        Operation::AddFloat("1".into()),
        Operation::Append(name()),
        Operation::AddMembers([name()].into()),
        Operation::RemoveMembers([name()].into()),
        Operation::SetFields([(name(), "1".into())].into()),
        Operation::CreateField(field()),
        Operation::AddToField(name(), -1),
        Operation::AddFloatToField(field()),
        Operation::RemoveFields([name()].into()),
        Operation::SetScores([(name(), Score::default())].into()),
        Operation::SetScoresIf(ScoreOptions { only_new: true, ..ScoreOptions::default() }, vec![(name(), Score::default())]),
        Operation::RemoveScores([name()].into()),
        Operation::SetJson(Box::new(JsonWrite {
            path: path(),
            is_element: false,
            json: "1".into(),
            may_create: true,
            may_replace: false,
        })),
        Operation::DeleteJson(path()),
        Operation::AddToValue(-1),
        Operation::AddAtPath("p".into(), -1),
        Operation::AppendToValue(name()),
    ];
    let others = [
        Edit { change: Change::Members(vec![(path(), "1".into())]), expiry: Expiry::Keep }.into(),
        StepWrite::PutWithContext(Body::Bytes(name()), Expiry::Never, "c".into()),
        StepWrite::Restore("s".into(), RestoreMode::Keep),
        StepWrite::Evict,
    ];
    let writes = operations.into_iter().map(StepWrite::from).chain(others);
    TransactionRequest::new(writes.map(|write| KeyStep::writing("k".into()).then(write))).with_detail(Detail::Outcome)
}

fn all_outcomes() -> TransactionOutcome {
    use OperationError::*;
    let outcomes = [
        Outcome::Stored,
        Outcome::Unmet,
        Outcome::Flag(true),
        Outcome::Number(-1),
        Outcome::Text("1".into()),
        Outcome::Score(Score::default()),
    ];
    let of_integers = [Overflow, NotAnInteger, FieldNotAnInteger];
    let of_floats = [NotAFloat, FieldNotAFloat, InfiniteAmount, InfiniteSum, NotAScore];
    let errors = [WrongType, MissingRoot, MissingElement].into_iter().chain(of_integers).chain(of_floats);

    let results = outcomes.into_iter().map(Ok).chain(errors.map(Err));
    TransactionOutcome {
        results: results.map(|result| KeyResult { outcome: Some(result), ..KeyResult::default() }).collect(),
        ..outcome()
    }
}

fn batch(entry: Bytes) -> Batch {
    Batch::default().followed_by(BALLOT, 11, vec![Delta { key: "k".into(), entry }])
}

#[test]
fn transactions_match_the_golden_file() {
    let conditions = vec![
        Condition::Absent,
        Condition::Present,
        Condition::Matches(vec![etag()]),
        Condition::NoneMatches(Vec::new()),
        Condition::Equals("v".into()),
        Condition::Differs("v".into()),
        Condition::NotASet,
        Condition::NotACounter,
        Condition::ExpiresBefore(Expiry::Never),
        Condition::ExpiresAfter(Expiry::At(9)),
        Condition::Persistent,
    ];
    let mutations = [
        Mutation::Put(Body::Bytes("v".into()), Expiry::Never),
        Mutation::Put(Body::Json("1".into()), Expiry::After(9)),
        Mutation::Put(Body::Typed(Typed::new("a/b", b"v").unwrap()), Expiry::Keep),
        Mutation::Delete("p".into()),
        Mutation::Set("p".into(), "1".into(), Expiry::Never),
        Mutation::Merge("{}".into(), Expiry::Never),
        Mutation::Expire(Expiry::At(9)),
        Mutation::Append("v".into()),
        Mutation::Add(-1),
    ];
    let samples = [
        Transaction {
            operations: vec![KeyOperation { conditions, ..KeyOperation::new("k").at("p").returning_value() }],
            deadline_ms: 100,
        },
        Transaction::new(mutations.map(|mutation| KeyOperation::new("k").then(mutation))),
        Transaction::new([
            KeyOperation::new("k").when(Condition::HasType(ValueType::Map)).then(Mutation::AddToField("p".into(), -1)),
            KeyOperation::new("k").then(Mutation::Elements("p".into(), vec!["a".into()], vec!["r".into()], Expiry::Keep)),
        ]),
    ];
    assert_golden(ExtensionKind::Transaction, &samples, |sample, out| encode_transaction(7, sample, out), decode_transaction);
}

#[test]
fn a_json_addition_keeps_its_encoding() {
    let encoded = rmp_serde::to_vec(&Operation::AddToJson("p".into(), -1)).unwrap();
    assert_eq!(encoded, b"\x81\xa9AddToJson\x92\xa1p\xff");

    let amendment = StepWrite::from(Mutation::AppendElements("p".into(), "[1]".into(), None));
    assert_eq!(rmp_serde::to_vec(&amendment).unwrap(), b"\x81\xa9Operation\x81\xa5Amend\x93\xa1p\x81\xa6Append\xc4\x03[1]\xc0");
}

#[test]
fn restores_keep_their_encoding() {
    let modes = [RestoreMode::Keep, RestoreMode::Replace, RestoreMode::Add];
    let restores = modes.map(|mode| KeyOperation::new("k").then(Mutation::Restore("s".into(), mode)));
    let transaction = Transaction::new([KeyOperation::new("k").when(Condition::DigestDiffers(1))].into_iter().chain(restores));
    let encoded = frame(|out| encode_transaction(7, &transaction, out));
    let expected: &[&[u8]] = &[
        b"\x91\x92\x94\x96\xc4\x01k\xa0\x91\x81\xadDigestDiffers\xc4\x10\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x01\xc0\xc2\xc2",
        b"\x96\xc4\x01k\xa0\x90\x81\xa7Restore\x92\xc4\x01s\xa4Keep\xc2\xc2",
        b"\x96\xc4\x01k\xa0\x90\x81\xa7Restore\x92\xc4\x01s\xa7Replace\xc2\xc2",
        b"\x96\xc4\x01k\xa0\x90\x81\xa7Restore\x92\xc4\x01s\xa3Add\xc2\xc2\x00",
    ];
    assert_eq!((encoded.body(), decode_transaction(&encoded)), (&expected.concat()[..], Ok(transaction)));
}

#[test]
fn replies_match_the_golden_file() {
    let unmet =
        TransactionOutcome { results: vec![KeyResult::default()], failed_condition: Some(1), fencing_token: 0, is_abridged: false };
    let samples = [Ok(outcome()), Ok(unmet), Err(failure())];
    assert_golden(
        ExtensionKind::TransactionReply,
        &samples,
        |reply, out| encode_transaction_reply(7, reply, out),
        decode_transaction_reply,
    );
}

/// All messages but those for journals.
fn consensus_messages() -> Vec<ConsensusMessage> {
    let (id, partition, ballot, batch, is_voter) = (OperationId(7), 3, BALLOT, batch("e".into()), true);
    let mut votes = Acceptor::NEW;
    votes.accept(ballot, batch.clone());
    let sender = Sender { actor: BALLOT.actor, generation: crate::vclock::Generation(2) };
    let mut ticket = Ticket { sender, number: 1, is_retry: true, closed: Default::default() };
    ticket.closed.insert(0);
    let with_receipts = Batch { receipts: "r".into(), ..Batch::default() };
    let read_result = |states| ConsensusMessage::ReadResult(ReadResponse { partition, id, is_voter, states });
    vec![
        ConsensusMessage::Propose(Proposal {
            id,
            transaction: Transaction::new([KeyOperation::new("k")]).into(),
            ticket: None,
            lock: None,
        }),
        ConsensusMessage::Forwarded { id, outcome: outcome() },
        ConsensusMessage::Failed(FailedProposal { id, error: failure(), is_declined: true }),
        ConsensusMessage::Prepare { partition, ballot },
        ConsensusMessage::Promise { partition, votes, is_voter },
        ConsensusMessage::Accept { partition, ballot, batch },
        ConsensusMessage::Accepted { partition, ballot, is_voter },
        ConsensusMessage::Rejected { partition, promised: ballot },
        ConsensusMessage::Settle { partition, ballot },
        ConsensusMessage::Read(ReadRequest { partition, id, ballot, keys: vec![("k".into(), Some(5))], adds_data: true }),
        read_result(Ok(vec![KeyState { hash: 5, entry: "e".into() }])),
        read_result(Err("full".into())),
        ConsensusMessage::Survey { partition, id, epoch: 8 },
        ConsensusMessage::SurveyResult { partition, id, votes: Acceptor::NEW },
        ConsensusMessage::ReadParts(
            ReadRequest { partition, id, ballot, keys: vec![("k".into(), Some(5)), ("l".into(), None)], adds_data: true },
            vec![Some(selection()), None],
        ),
        ConsensusMessage::ReadPartsResult(
            ReadResponse { partition, id, is_voter, states: Ok(vec![KeyState { hash: 5, entry: "e".into() }]) },
            vec![Size { leaves: 8, bytes: 9 }],
        ),
        ConsensusMessage::Idle { partition, ticket: ticket.clone() },
        ConsensusMessage::Moved { id },
        ConsensusMessage::Propose(Proposal {
            id,
            transaction: TransactionRequest::new([]).with_detail(Detail::Values),
            ticket: Some(ticket.clone()),
            lock: Some(LockNeed::Order),
        }),
        ConsensusMessage::Contended { id },
        ConsensusMessage::Accept { partition, ballot, batch: with_receipts },
        ConsensusMessage::Propose(Proposal { id, transaction: all_writes(), ticket: Some(ticket), lock: Some(LockNeed::Order) }),
        ConsensusMessage::Forwarded { id, outcome: all_outcomes() },
    ]
}

/// The messages for journals, and batches with heads in the encodings by hand and by serde.
fn journal_messages() -> Vec<ConsensusMessage> {
    let id = OperationId(7);
    let partition = 3;
    let outcome = TransactionOutcome { results: Vec::new(), failed_condition: None, fencing_token: 11, is_abridged: false };
    let with_heads = Batch { heads: Heads(vec![Delta { key: "h".into(), entry: "v".into() }]), ..batch("e".into()) };
    let mut votes = Acceptor::NEW;
    votes.accept(BALLOT, with_heads.clone());

    vec![
        ConsensusMessage::Tentative(TentativeReply { partition, epoch: 8, ballot: BALLOT, id, outcome }),
        ConsensusMessage::Peek(PeekRequest { partition, epoch: 8, id, key: "h".into() }),
        ConsensusMessage::PeekResult(PeekResponse { id, is_voter: true, ballot: Some(BALLOT), head: Some("v".into()) }),
        ConsensusMessage::PeekResult(PeekResponse { id, is_voter: false, ballot: None, head: None }),
        ConsensusMessage::Accept { partition, ballot: BALLOT, batch: with_heads.clone() },
        ConsensusMessage::Accept { partition, ballot: BALLOT, batch: Batch { receipts: "r".into(), ..with_heads } },
        ConsensusMessage::Promise { partition, votes, is_voter: true },
    ]
}

#[test]
fn rounds_match_the_golden_file() {
    let samples = consensus_messages();
    let frames = Vec::from_iter(samples.chunks(2).chain(journal_messages().chunks(1)).map(<[_]>::to_vec));
    let encode = |messages: &Vec<_>, out: &mut BytesMut| encode_rounds(messages, out).map(drop);
    assert_golden(ExtensionKind::Rounds, &frames, encode, |frame| Ok(decode_rounds(frame).unwrap()));
}

#[test]
fn a_large_message_ends_its_frame_of_rounds() {
    let accept = |bytes| ConsensusMessage::Accept { partition: 0, ballot: BALLOT, batch: batch(vec![255; bytes].into()) };
    let messages = [accept(1), accept(ROUND_BYTES_MAX), accept(ROUND_BYTES_MAX)];
    let encoded = frame(|out| encode_rounds(&messages, out).map(|count| assert_eq!(count, 2)));
    assert!(decode_rounds(&encoded).unwrap() == messages[..2]);
}

#[test]
fn the_largest_transaction_and_batch_fit_their_frames() {
    let transaction = Transaction::new([KeyOperation::new("k").when(Condition::Equals(vec![255; TRANSACTION_BYTES_MAX].into()))]);
    let encoded = frame(|out| encode_transaction(0, &transaction, out));
    assert!(encoded.bytes().len() <= REQUEST_FRAME_BYTES_MAX && decode_transaction(&encoded) == Ok(transaction));
    let accept = ConsensusMessage::Accept { partition: 0, ballot: BALLOT, batch: batch(vec![255; ROUND_BYTES_MAX].into()) };
    let messages = [accept];
    assert!(decode_rounds(&frame(|out| encode_rounds(&messages, out).map(drop))).unwrap() == messages);
}

#[test]
fn a_transaction_of_too_many_elements_is_refused() {
    let operation =
        KeyOperation { conditions: vec![Condition::Absent; TRANSACTION_ELEMENTS_MAX as usize / 2], ..KeyOperation::new("k") };
    let decode =
        |count| decode_transaction(&frame(|out| encode_transaction(0, &Transaction::new(vec![operation.clone(); count]), out)));
    assert!(decode(1).is_ok());
    assert!(decode(2).is_err_and(|error| error.to_string().contains("more than 65536 elements")));
}
