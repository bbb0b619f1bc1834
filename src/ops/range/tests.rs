use super::*;
use crate::message::query::{Candidate, IndexReport, Lead, Queried, Statistics};
use crate::message::{Reply, Request, Value};
use crate::ops::testing::{MockBackend, backend, found, listed, run};
use crate::vclock::Path;

fn range_of(conditions: &[&str], order: Option<&str>) -> Range {
    let mut range = Range::of(Scan { deadline_ms: 1_000, ..Scan::of(Bytes::new()) });
    conditions.iter().for_each(|condition| range.filter.parse(condition).unwrap());
    order.into_iter().for_each(|path| range.filter.order_by(Path::parse(path).unwrap()));
    range
}

/// A round that has listed this many keys, of which none matches. Each index is ready, and has its size.
fn fruitless(listed: u32, end: Option<&'static str>, sizes: &[u64]) -> Queried {
    let indexes = sizes.iter().map(|size| IndexReport { state: IndexState::Ready, size: *size, ranks: None }).collect();
    let end = end.map(|key| Position { term: "t".into(), key: key.into() });
    Queried { candidates: Vec::new(), end, listed, statistics: Statistics { keys: 1_000_000, indexes, lacks_order: false } }
}

fn without_order(state: IndexState) -> Queried {
    let indexes = vec![IndexReport { state, size: 1_000_000, ranks: None }];
    Queried { statistics: Statistics { keys: 1_000_000, indexes, lacks_order: true }, ..Queried::default() }
}

fn answering(rounds: impl IntoIterator<Item = Queried>) -> MockBackend {
    backend(rounds.into_iter().map(|round| Reply::Queried(Box::new(round))), [])
}

fn leads(backend: &MockBackend) -> Vec<Lead> {
    let lead = |request| if let Request::Query(query) = request { query.search.lead } else { unreachable!() };
    backend.requests.take().into_iter().map(lead).collect()
}

#[test]
fn a_page_ends_after_half_of_its_timeout() {
    let unsure = |number: u32| Candidate { position: Position::of_key(number.to_string().into()), is_match: false, found: None };
    let backend = answering([Queried { candidates: (10..50).map(unsure).collect(), ..Queried::default() }]);
    backend.replies.borrow_mut().extend((10..50).map(|_| Reply::Found(found("1", 0))));
    backend.latency.set(Duration::from_millis(100));

    let page = run(range_of(&[], None).page(&backend)).unwrap();
    assert_eq!((page.matches.len(), page.next.map(|next| next.after)), (16, Some("25".into())));
}

#[test]
fn a_count_reports_its_position_after_half_of_its_timeout() {
    let backend = backend([listed(&["a", "b"]), listed(&["c"])], []);
    backend.latency.set(Duration::from_millis(300));

    let counted = run(range_of(&[], None).count(&backend)).unwrap();
    assert_eq!((counted.count, counted.next.map(|next| next.after)), (3, Some("c".into())));
}

#[test]
fn a_page_begins_with_an_equality_and_continues_with_the_rarest_condition() {
    let backend = answering([fruitless(256, Some("a"), &[0, 7, 900]), fruitless(7, None, &[0, 7, 900])]);
    run(range_of(&["x missing", "y>1", "z=1"], None).page(&backend)).unwrap();
    assert_eq!(leads(&backend), [Lead::Condition(2), Lead::Condition(1)]);
}

#[test]
fn an_order_gathers_once_it_has_listed_as_many_keys_as_a_condition_has() {
    let sizes = [500, 1_000_000];
    let backend = answering([fruitless(300, Some("a"), &sizes), fruitless(300, Some("b"), &sizes), fruitless(500, None, &sizes)]);
    let page = run(range_of(&["x=1"], Some("y")).page(&backend)).unwrap();
    assert_eq!((leads(&backend), page.effort.listed), (vec![Lead::Order, Lead::Order, Lead::Condition(0)], 1_100));
}

#[test]
fn an_order_waits_for_a_large_index_and_names_its_progress() {
    let building =
        || answering((0..20).map(|_| without_order(IndexState::Building { percent_left: 70 })).chain([Queried::default()]));
    assert!(run(range_of(&[], Some("y")).page(&building())).is_ok());

    let failure = run(Range { patience: Duration::ZERO, ..range_of(&[], Some("y")) }.page(&building())).unwrap_err();
    assert!(failure.kind == FailureKind::Unavailable && failure.message.contains("30%"), "{failure:?}");
}

#[test]
fn an_order_that_runs_out_of_time_without_its_index_names_the_memory() {
    let unfinished = Queried { end: Some(Position::of_key("a".into())), ..without_order(IndexState::Refused) };
    let backend = answering([without_order(IndexState::Refused), unfinished]);
    backend.latency.set(Duration::from_millis(1_000));

    let failure = run(range_of(&[], Some("y")).page(&backend)).unwrap_err();
    assert!(failure.kind == FailureKind::BadRequest && failure.message.contains("--memory"), "{failure:?}");
}

fn sure_match(found: Option<Found>) -> Queried {
    let candidate = Candidate { position: Position::of_key("k".into()), is_match: true, found: found.map(Box::new) };
    Queried { candidates: vec![candidate], ..Queried::default() }
}

#[test]
fn a_session_reads_each_value_itself() {
    let backend = answering([sure_match(Some(found(r#"{"x":1}"#, 0)))]);
    backend.replies.borrow_mut().extend([Reply::Found(found(r#"{"x":2}"#, 0))]);
    let mut range = range_of(&["x=1"], None);
    range.read.session = "context".into();
    assert!(run(range.page(&backend)).unwrap().matches.is_empty());
}

#[test]
fn a_page_with_a_match_has_no_note() {
    let mut round = sure_match(Some(found("{}", 0)));
    let bytes = Found { value: Some(Value::Bytes("text".into())), ..found("{}", 0) };
    round.candidates.push(Candidate { position: Position::of_key("l".into()), is_match: false, found: Some(Box::new(bytes)) });

    let range = range_of(&["deleted missing"], None);
    let page = run(range.page(&answering([round]))).unwrap();
    assert_eq!((page.matches.len(), page.effort.diagnosis.note(&range.filter, false)), (1, None));
}
