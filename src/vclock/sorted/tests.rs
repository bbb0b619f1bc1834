use super::*;
use crate::vclock::version::{Life, Version};
use crate::vclock::{Actor, Dot, DotSet, Entry, ExpiresAt, IndexedEntry, Kind, Path, Timestamp, element_name, is_leaf_text, pack};
use bytes::Bytes;
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;

fn score(number: impl Into<f64>) -> Score {
    Score::new(number.into()).unwrap()
}

#[test]
fn every_score_survives_both_of_its_spellings() {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let edges = [0.0, -0.0, 0.1, f64::MAX, f64::MIN, 5e-324, f64::INFINITY, f64::NEG_INFINITY];
    for score in edges.into_iter().chain((0..2_000).map(|_| f64::from_bits(rng.random()))).filter_map(Score::new) {
        assert_eq!(Score::from_json(score.to_json().as_bytes()), Some(score));
        assert!(is_leaf_text(Kind::Scalar, score.to_json().as_bytes(), &Path::ROOT), "{score}");
        assert_eq!(score.to_string().parse(), Ok(score.get()));
    }

    assert_eq!([0.1, -3.0, 1e20, 1.5e-7].map(|number| score(number).to_string()), ["0.1", "-3", "1e+20", "1.5e-7"]);
    for other in ["1", "1.5", "1e0", "1E0", "1E+00", "1e-0", "1e999", "\"1E-0\"", "[1E-0]"] {
        assert_eq!(Score::from_json(other.as_bytes()), None, "{other}");
    }
}

fn random_query(rng: &mut ChaCha8Rng) -> RankQuery {
    let span = match rng.random_range(0..3) {
        0 => Span::Ranks(rng.random_range(-90..90), rng.random_range(-90..90)),
        1 => Span::Between(
            Boundary::BeforeScore(score(rng.random_range(-1..20))),
            Boundary::AfterScore(score(rng.random_range(-1..20))),
        ),
        _ => Span::Member(vec![rng.random()].into()),
    };
    RankQuery { is_reversed: rng.random(), offset: rng.random_range(0..3), limit: rng.random_range(0..30), ..RankQuery::of(span) }
}

/// The members of the span with their ranks, by a linear search.
fn by_definition(mut members: Vec<Scored>, query: &RankQuery) -> Vec<(i64, Scored)> {
    members.sort();
    if query.is_reversed {
        members.reverse();
    }

    let len = members.len() as i64;
    let absolute = |rank: i64| if rank < 0 { rank + len } else { rank };
    let is_included = |(rank, member): &(i64, Scored)| match &query.span {
        Span::Ranks(first, last) => (absolute(*first)..=absolute(*last)).contains(rank),
        Span::Between(Boundary::BeforeScore(low), Boundary::AfterScore(high)) => (*low..=*high).contains(&member.score),
        Span::Member(name) => member.name == name,
        other => unreachable!("{other:?}"),
    };
    (0..).zip(members).filter(is_included).collect()
}

#[test]
fn an_index_ranks_the_newest_score_of_each_member_after_every_change() {
    for seed in 0..30 {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut counter = 0;
        let mut write = |rng: &mut ChaCha8Rng| {
            counter += 1;
            let member = Scored { score: score(rng.random_range(0..18)), name: Bytes::from(vec![rng.random()]) };
            let version = Version {
                dot: Dot { actor: Actor(1), counter },
                path: Path::ROOT.push(&element_name(&member.name)).unwrap(),
                kind: Kind::Scalar,
                value: member.score.to_json().into(),
                time: Timestamp(rng.random_range(0..50)),
                expires_at: ExpiresAt::NEVER,
                life: Life::OWN,
                whole: Default::default(),
            };
            (version, member)
        };
        let versions = |writes: &[(Version, Scored)]| Vec::from_iter(writes.iter().map(|(version, _)| version.clone()));

        let mut live = Vec::from_iter((0..60).map(|_| write(&mut rng)));
        let base = Entry::new(versions(&live), DotSet::new());
        let mut indexed = IndexedEntry::new(pack(&base), &base).unwrap();

        for _ in 0..12 {
            let share = rng.random_range(0.0..1.0);
            let removed = Vec::from_iter(live.extract_if(.., |_| rng.random_bool(share)));
            let added = Vec::from_iter((0..rng.random_range(2..80)).map(|_| write(&mut rng)));
            indexed.change(&versions(&removed), &versions(&added));

            live.extend(added);
            live.sort_by_key(|(version, _)| (version.time, version.dot));
            let newest = BTreeMap::from_iter(live.iter().map(|(_, member)| (&member.name, member.clone())));

            for query in (0..10).map(|_| random_query(&mut rng)) {
                let (ranked, _) = indexed.ranks(&query).unwrap();
                let expected = by_definition(newest.values().cloned().collect(), &query);

                assert_eq!(ranked.count as usize, expected.len(), "{query:?}");
                assert!(expected.first().is_none_or(|(rank, _)| *rank == i64::from(ranked.rank)), "{query:?}");
                let returned = expected.into_iter().skip(query.offset as usize).take(query.limit as usize);
                assert_eq!(ranked.members, Vec::from_iter(returned.map(|(_, member)| member)), "{query:?}");
            }
        }
    }
}

#[test]
fn an_escaped_number_is_no_score_and_keeps_its_value_and_spelling() {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    for _ in 0..2_000 {
        let mut pick = |choices: &[&'static str]| choices[rng.random_range(0..choices.len())];
        let exponent =
            [pick(&["E", "e"]), pick(&["-", "+", ""]), pick(&["", "0", "00"]), pick(&["0", "5", "999", "9990"])].concat();
        let number = Bytes::from(format!("{}{exponent}", pick(&["1", "-2.5"])));

        let escaped = escape_scores(number.clone());
        assert_eq!(Score::from_json(&escaped), None);
        assert_eq!(Score::from_number(&escaped), Score::from_number(&number));

        let [number, escaped] = [&number, &escaped].map(|json| str::from_utf8(json).unwrap());
        let document = |value: &str| Bytes::from(format!(r#"{{"\"{number}":[{value},"\\",{value}]}}"#));
        assert_eq!(escape_scores(document(number)), document(escaped));
        assert_eq!(unescape_scores(document(escaped)), document(number));
    }
}
