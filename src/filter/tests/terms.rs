//! The laws between a filter and the terms that indexes hold, on random versions of one document.

use super::*;
use crate::message::query::FieldTest;
use crate::vclock::terms::{FieldTerms, Rank};
use crate::vclock::version::{Life, Version};
use crate::vclock::{Actor, Dot, DotSet, Entry, ExpiresAt, Kind, Timestamp, Whole, render};
use rand::rngs::ChaCha8Rng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

const CASES: usize = 20_000;
const PATHS: [&str; 7] = ["", "a", "a", "a", "a.b", "a.0", "c"];

fn scalar(random: &mut ChaCha8Rng) -> String {
    let long = |end: &str| format!(r#""{}{end}""#, "b".repeat(130));
    let short = ["null", "true", "-1.5", "0", "1", "2", "1e200", r#""0""#, r#""b""#].map(String::from);
    [&short[..], &[long("x"), long("y")]].concat().choose(random).unwrap().clone()
}

fn version(random: &mut ChaCha8Rng, counter: u64) -> Version {
    let mut path = Path::parse(PATHS.choose(random).unwrap()).unwrap();
    let (kind, value) = match random.random_range(0..9) {
        0 => (Kind::Array, format!(r#"[{},{{"b":1}}]"#, scalar(random)).into_bytes()),
        1 => (Kind::EmptyMap, Vec::new()),
        2 => (Kind::Amount, 1_i64.to_le_bytes().into()),
        3 if path.is_root() => (Kind::Bytes, b"{}".into()),
        4 => {
            path = path.push(["0", "b"].choose(random).unwrap()).unwrap();
            (Kind::Element, Vec::new())
        }
        _ => (Kind::Scalar, scalar(random).into_bytes()),
    };

    let dot = |counter| Dot { actor: Actor(1), counter };
    let wholes = [Whole::NONE, Whole::new(&Path::ROOT, dot(1), Timestamp(1)), Whole::new(&Path::ROOT, dot(2), Timestamp(1))];
    let is_part = kind == Kind::EmptyMap || (!path.is_root() && matches!(kind, Kind::Scalar | Kind::Array));
    let whole = if is_part { *wholes.choose(random).unwrap() } else { Whole::NONE };
    let time = Timestamp(counter + 1);
    Version { dot: dot(counter), path, kind, value: value.into(), time, expires_at: ExpiresAt::NEVER, life: Life::OWN, whole }
}

fn random_filter(random: &mut ChaCha8Rng) -> Filter {
    let mut filter = Filter::default();
    for _ in 0..random.random_range(0..3) {
        let path = PATHS.choose(random).unwrap();
        let condition = match *["=", "!=", "<", "<=", ">", ">=", "has", "in", "exists", "missing"].choose(random).unwrap() {
            word @ ("exists" | "missing") => format!("{path} {word}"),
            "in" => format!("{path} in [{},{}]", scalar(random), scalar(random)),
            operator => format!("{path} {operator} {}", scalar(random)),
        };
        // A bound on null or a boolean is refused.
        _ = filter.parse(&condition);
    }
    if random.random_bool(0.3) {
        filter.order_by(Path::parse(PATHS.choose(random).unwrap()).unwrap());
    }
    filter
}

/// The term of the order in a read of the entry, if that matches.
fn read(filter: &Filter, entry: &Entry, random: &mut ChaCha8Rng) -> Option<Vec<u8>> {
    let rendered = render(entry, &Path::ROOT, 0, random.random_bool(0.3))?;
    let direction = *[Direction::Forward, Direction::Reverse].choose(random).unwrap();
    filter.term_if_matching(&Found { value: rendered.value, conflicts: rendered.conflicts, ..found("", 0) }, direction)
}

fn meets(test: &FieldTest, field: &FieldTerms) -> bool {
    test.has_term_among(field.terms.iter().map(Vec::as_slice)) != test.is_negated
}

#[test]
fn exact_terms_decide_as_the_filter_does() {
    let random = &mut ChaCha8Rng::seed_from_u64(1);
    let mut decided = [0; 2];
    for _ in 0..CASES {
        let entry =
            Entry::new(Vec::from_iter((0..random.random_range(1..4)).map(|counter| version(random, counter))), DotSet::new());
        let filter = random_filter(random);
        let (conditions, order) = filter.to_tests();
        let fields = Vec::from_iter(conditions.iter().chain(&order).map(|test| (test, FieldTerms::of(&entry, &test.path))));

        let expected = read(&filter, &entry, random);
        if fields.iter().any(|(test, field)| field.is_exact && !meets(test, field)) {
            assert_eq!(expected, None, "{filter:?} {entry:?}");
            decided[0] += 1;
        } else if fields.iter().all(|(_, field)| field.is_exact) {
            let term = order.as_ref().map_or_else(Vec::new, |order| FieldTerms::of(&entry, &order.path).terms.remove(0));
            assert_eq!(expected, Some(term), "{filter:?} {entry:?}");
            decided[1] += usize::from(!filter.is_empty());
        }
    }
    assert!(decided.iter().all(|count| *count > CASES / 50), "{decided:?}");
}

#[test]
fn every_lead_lists_a_matching_merge_at_one_of_its_parts() {
    let random = &mut ChaCha8Rng::seed_from_u64(2);
    let mut matches = 0;
    for _ in 0..CASES {
        let versions = Vec::from_iter((0..random.random_range(1..6)).map(|counter| version(random, counter)));
        let (one, other): (Vec<_>, Vec<_>) = versions.iter().cloned().partition(|_| random.random());
        let parts = [one, other].map(|part| Entry::new(part, DotSet::new()));
        // Either part may have deleted versions of the other.
        let merged = Entry::new(Vec::from_iter(versions.into_iter().filter(|_| random.random_bool(0.8))), DotSet::new());

        let filter = random_filter(random);
        let Some(term) = read(&filter, &merged, random).filter(|_| !filter.is_empty()) else { continue };
        matches += 1;

        let is_listed = |test: &FieldTest, is_wanted: &dyn Fn(&[u8]) -> bool| {
            let mut terms = parts.iter().flat_map(|part| FieldTerms::of(part, &test.path).terms);
            terms.any(|term| term == [Rank::Unknown as u8] || (is_wanted(&term) && test.has_term_among([&term[..]].into_iter())))
        };
        let (conditions, order) = filter.to_tests();
        assert!(conditions.iter().all(|test| test.is_negated || is_listed(test, &|_| true)), "{filter:?} {parts:?} {merged:?}");
        assert!(order.is_none_or(|test| is_listed(&test, &|listed| listed == term)), "{filter:?} {parts:?} {merged:?}");
    }
    assert!(matches > CASES / 50, "{matches}");
}
