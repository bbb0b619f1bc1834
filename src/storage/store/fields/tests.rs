use crate::limits::{INDEXES_PER_PREFIX_MAX, QUERY_KEYS_MAX, STEP_BYTES_PER_KEY};
use crate::message::folders::Direction;
use crate::message::query::{FieldTest, IndexState, Lead, OwnerListing, Position, QueryAnswer, QueryAsk, Search, Verdict};
use crate::message::{INTERNAL_PREFIX, OperationId};
use crate::ring::PartitionId;
use crate::storage::Harness;
use crate::vclock::terms::{Scalar, TermRange};
use crate::vclock::version::{Life, Version};
use crate::vclock::{Entry, ExpiresAt, Kind, Path, Timestamp, pack};
use bytes::Bytes;

const MINUTE_MS: u64 = 60_000;

fn key(number: u32) -> Bytes {
    format!("p:{number:05}").into()
}

/// Makes `{"x": value}` the value of a key.
fn put(harness: &mut Harness, key: Bytes, value: impl ToString) {
    let partition = PartitionId(u16::from(key[key.len() - 1] % 4));
    let version = Version {
        dot: harness.store.issue_dots(partition, 1),
        path: Path::parse("x").unwrap(),
        kind: Kind::Scalar,
        value: value.to_string().into(),
        time: Timestamp(1),
        expires_at: ExpiresAt::NEVER,
        life: Life::OWN,
        whole: Default::default(),
    };
    let entry = pack(&Entry::new(vec![version], harness.store.clock(partition).clone()));
    harness.with_reads(|store| store.apply(partition, &key, &entry, None)).unwrap();
}

/// Key `n` has the value `n` modulo 10.
fn with_keys(count: u32) -> Harness {
    let mut harness = Harness::new(1);
    (0..count).for_each(|number| put(&mut harness, key(number), number % 10));
    harness.run_until_idle();
    harness
}

/// The search for the keys whose field is at least `low` and less than `high`.
fn between(path: &str, low: u32, high: u32) -> Search {
    let term = |number: u32| Scalar::of(&number.to_string()).unwrap().term();
    let range =
        if high == low + 1 { TermRange::of_term(&term(low)) } else { TermRange { low: term(low).into(), high: term(high).into() } };
    Search {
        prefix: "p:".into(),
        conditions: vec![FieldTest { path: Path::parse(path).unwrap(), ranges: vec![range], is_negated: false }],
        order: None,
        lead: Lead::Condition(0),
        after: Position::default(),
        direction: Direction::Forward,
        limit: 1_000,
        effort: QUERY_KEYS_MAX as u32,
        token: 1,
    }
}

/// `None` if the answer is deferred.
fn ask(harness: &mut Harness, search: &Search) -> Option<OwnerListing> {
    let ask =
        QueryAsk { operation: OperationId(1), search: search.clone(), partitions: (0..4).collect(), wall_ms: 1, fingerprint: None };
    harness.load();
    let QueryAnswer::Listing(listing) = harness.store.answer_query(&ask, 0..4, harness.ms)? else { panic!("expected a listing") };
    Some(listing)
}

/// Runs the work on the indexes to its end, and returns the number of its steps.
fn finish_steps(harness: &mut Harness) -> usize {
    for steps in 0.. {
        for (name, partition, key) in harness.store.field_indexes_mut().take_cold_keys() {
            harness.with_reads(|store| store.index_key(&name, partition, &key)).unwrap();
            harness.store.field_indexes_mut().end_read();
        }
        let Some(due_ms) = harness.store.field_indexes().next_step(harness.ms) else { return steps };
        harness.ms = due_ms;
        harness.store.advance_indexes(due_ms);
    }
    unreachable!()
}

fn settled(harness: &mut Harness, search: &Search) -> OwnerListing {
    ask(harness, search);
    finish_steps(harness);
    ask(harness, search).expect("the index is current or refused")
}

fn state(harness: &mut Harness, search: &Search) -> IndexState {
    settled(harness, search).statistics.state().unwrap()
}

/// The keys of all answers, each of which must be a sure match.
fn matches(harness: &mut Harness, mut search: Search) -> Vec<Bytes> {
    let mut keys = Vec::new();
    loop {
        let OwnerListing { sightings, end, .. } = settled(harness, &search);
        assert!(sightings.iter().all(|sighting| sighting.verdict == Verdict::Yes));
        keys.extend(sightings.into_iter().map(|sighting| sighting.position.key));
        let Some(end) = end else { return keys };
        search.after = end;
    }
}

#[test]
fn every_kind_of_lead_lists_its_keys_in_both_directions() {
    // The widest range has too many postings to be sorted.
    let count = QUERY_KEYS_MAX as u32 + 1_000;
    let mut harness = with_keys(count);
    for (low, high, lead) in
        [(3, 4, Lead::Condition(0)), (3, 6, Lead::Condition(0)), (1, 10, Lead::Condition(0)), (3, 6, Lead::Order)]
    {
        let mut numbers = Vec::from_iter((0..count).filter(|number| (low..high).contains(&(number % 10))));
        let mut search = Search { limit: 400, lead, ..between("x", low, high) };
        if lead == Lead::Order {
            search.order = search.conditions.pop();
            numbers.sort_by_key(|number| number % 10);
        }

        assert_eq!(matches(&mut harness, search.clone()), Vec::from_iter(numbers.iter().copied().map(key)));
        search.direction = Direction::Reverse;
        assert_eq!(matches(&mut harness, search), Vec::from_iter(numbers.into_iter().rev().map(key)));
    }
}

#[test]
fn a_cursor_outside_the_prefix_is_before_or_behind_all_keys() {
    let mut harness = with_keys(10);
    for (after, direction, expected) in
        [("a", Direction::Forward, 1), ("z", Direction::Forward, 0), ("p", Direction::Reverse, 0), ("q", Direction::Reverse, 1)]
    {
        let search = Search { after: Position::of_key(after.into()), direction, ..between("x", 3, 4) };
        assert_eq!(matches(&mut harness, search).len(), expected, "{after}");
    }
}

#[test]
fn an_index_follows_writes_without_a_walk_and_repairs_itself_after_a_drop() {
    let mut harness = with_keys(40);
    let search = Search { prefix: Bytes::new(), ..between("x", 3, 4) };
    put(&mut harness, [&INTERNAL_PREFIX[..], b"3"].concat().into(), 3);
    assert_eq!(matches(&mut harness, search.clone()), [3, 13, 23, 33].map(key));

    put(&mut harness, key(13), 4);
    put(&mut harness, key(14), 3);
    assert_eq!(ask(&mut harness, &search).unwrap().statistics.state(), Some(IndexState::Ready));
    assert_eq!(finish_steps(&mut harness), 0);

    // This reports no key.
    harness.store.reset_partition(PartitionId(u16::from(b'3' % 4)));
    assert!(ask(&mut harness, &search).is_none());
    assert_eq!(matches(&mut harness, search), [key(14)]);
}

#[test]
fn an_idle_index_costs_a_write_nothing_and_a_walk_revives_it() {
    let mut harness = with_keys(10);
    let search = between("x", 3, 4);
    settled(&mut harness, &search);
    harness.ms += 61 * MINUTE_MS;
    harness.store.advance_indexes(harness.ms);

    let bytes = harness.store.field_indexes().bytes();
    (10..100).for_each(|number| put(&mut harness, key(number), 3));
    assert_eq!((harness.store.field_indexes().bytes(), finish_steps(&mut harness)), (bytes, 0));
    assert_eq!(matches(&mut harness, search).len(), 91);
}

#[test]
fn a_token_with_many_paths_loses_its_newest_indexes_and_another_token_none() {
    let mut harness = with_keys(200);
    let of_other = |path| Search { token: 2, ..between(path, 3, 4) };
    assert_eq!(state(&mut harness, &of_other("x")), IndexState::Ready);
    let bytes_max = 6 * harness.store.field_indexes().bytes();
    harness.store.field_indexes_mut().set_bytes_max(bytes_max);

    let numbered = |number: usize| between(&format!("path{number}"), 3, 4);
    let states = Vec::from_iter((0..20).map(|number| {
        harness.ms += 1;
        state(&mut harness, &numbered(number))
    }));
    assert!(states.is_sorted() && states[3] == IndexState::Ready && states[19] == IndexState::Refused, "{states:?}");
    assert!(harness.store.field_indexes().has_refusal(harness.ms));

    for search in [of_other("x"), of_other("y"), numbered(0)] {
        assert_eq!(state(&mut harness, &search), IndexState::Ready);
    }
    assert!(harness.store.field_indexes().bytes() <= bytes_max);

    // By then the others are no longer in use.
    harness.ms += 11 * MINUTE_MS;
    assert_eq!(state(&mut harness, &numbered(19)), IndexState::Ready);
    harness.store.field_indexes_mut().set_bytes_max(0);
    assert_eq!(harness.store.field_indexes().bytes(), 0);
}

#[test]
fn a_token_has_a_limited_number_of_indexes_on_one_prefix() {
    let mut harness = with_keys(1);
    let states =
        Vec::from_iter((0..=INDEXES_PER_PREFIX_MAX).map(|number| state(&mut harness, &between(&format!("p{number}"), 3, 4))));
    assert_eq!(states.iter().position(|state| *state == IndexState::Refused), Some(INDEXES_PER_PREFIX_MAX));
    let refused = between(&format!("p{INDEXES_PER_PREFIX_MAX}"), 3, 4);
    assert_eq!(state(&mut harness, &Search { token: 2, ..refused }), IndexState::Ready);
}

#[test]
fn small_indexes_of_many_paths_or_long_logs_do_not_displace_the_large_index_of_another_token() {
    let long_key = |number: u32| Bytes::from(format!("q:{}{number}", "k".repeat(1_000)));
    for has_many_paths in [true, false] {
        let mut harness = with_keys(4_000);
        let large = Search { token: 2, ..between("x", 3, 4) };
        settled(&mut harness, &large);
        let bytes = harness.store.field_indexes().bytes();
        harness.store.field_indexes_mut().set_bytes_max(bytes + bytes / 2);

        for number in 0..if has_many_paths { 60 } else { 1 } {
            settled(&mut harness, &Search { prefix: "q:".into(), ..between(&format!("path{number}"), 3, 4) });
        }
        if !has_many_paths {
            (0..1_000).for_each(|number| put(&mut harness, long_key(number % 4), number));
            harness.store.field_indexes_mut().make_room();
        }
        assert!(harness.store.field_indexes().has_refusal(harness.ms));
        assert_eq!(state(&mut harness, &large), IndexState::Ready);
    }
}

#[test]
fn each_large_record_takes_a_step_of_its_own() {
    let mut harness = with_keys(1);
    let search = between("x", 3, 4);
    settled(&mut harness, &search);
    let text = format!("\"{}\"", "t".repeat(harness.store.steps.keys * STEP_BYTES_PER_KEY));
    (1..5).for_each(|number| put(&mut harness, key(number), &text));
    put(&mut harness, key(5), 3);

    assert!(ask(&mut harness, &search).is_none());
    assert_eq!(finish_steps(&mut harness), 4);
    assert_eq!(matches(&mut harness, search), [key(5)]);
}
