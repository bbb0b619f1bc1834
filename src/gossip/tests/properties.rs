//! Property tests: merging into a view is order-independent, idempotent and monotonic.

use crate::gossip::testing::record;
use crate::gossip::{MemberState, View};
use crate::message::{MemberRecord, Rank, RetiredActor};
use crate::ring::MemberId;
use crate::vclock::{Actor, Generation};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};

const MEMBERS: u128 = 3;

/// An update about a member.
#[derive(Clone, Debug)]
enum Update {
    Record(MemberRecord),
    Claim(u128, MemberState, Rank),
}

fn any_update() -> impl Strategy<Value = Update> {
    let rank = (0..2_u16, 0..3_u32, 0..3_u32).prop_map(|(actors, generation, incarnation)| Rank {
        actors,
        generation: Generation(generation),
        incarnation,
    });
    let state = prop_oneof![Just(MemberState::Alive), Just(MemberState::Suspect), Just(MemberState::Dead)];
    (1..=MEMBERS, rank, state, 0..3_u8).prop_map(|(member, rank, state, kind)| match kind {
        0 => Update::Claim(member, state, rank),
        _ => {
            let ended =
                (0..rank.actors).map(|actor| RetiredActor { actor: Actor(u64::from(actor)), last: Generation(1) }).collect();
            // Two processes with the same identity may publish different records at one rank.
            let address = format!("twin {kind}");
            Update::Record(MemberRecord { retired_actors: ended, address, ..record(member, rank.generation.0, rank.incarnation) })
        }
    })
}

fn new_view() -> View {
    let mut view = View::default();
    (1..=MEMBERS).for_each(|member| view.insert(MemberId(member), 0));
    view
}

fn merge(view: &mut View, update: &Update) {
    match update {
        Update::Record(record) => drop(view.merge_record(record, 1)),
        Update::Claim(member, state, rank) => drop(view.merge_claim(MemberId(*member), *state, *rank, 1)),
    }
}

type Snapshot = Vec<(Option<(MemberState, Rank)>, Option<MemberRecord>)>;

fn snapshot(view: &View) -> Snapshot {
    let member = |id| (view.state(MemberId(id)), view.record(MemberId(id)).cloned());
    (1..=MEMBERS).map(member).collect()
}

fn run<S: Strategy>(strategy: &S, property: impl Fn(S::Value) -> Result<(), TestCaseError>) {
    let config = Config { cases: 400, failure_persistence: None, ..Config::default() };
    let mut runner = TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha));
    runner.run(strategy, property).expect("the property holds");
}

#[test]
fn views_and_digests_converge_despite_reordering_and_duplicates() {
    let orders = vec(any_update(), 0..12).prop_flat_map(|updates| (Just(updates.clone()), Just(updates).prop_shuffle()));
    run(&orders, |(one, other)| {
        let (mut a, mut b) = (new_view(), new_view());
        one.iter().for_each(|update| merge(&mut a, update));
        other.iter().chain(&one).for_each(|update| merge(&mut b, update));
        prop_assert_eq!(snapshot(&a), snapshot(&b));
        prop_assert_eq!(a.digest(), b.digest());
        Ok(())
    });
}

#[test]
fn merging_is_monotonic_and_idempotent() {
    run(&vec(any_update(), 0..20), |updates| {
        let mut view = new_view();
        for update in &updates {
            let before = (snapshot(&view), view.digest());
            merge(&mut view, update);
            let after = snapshot(&view);
            for ((old_state, old_record), (new_state, new_record)) in before.0.iter().zip(&after) {
                let order = |state: &Option<(MemberState, Rank)>| state.map(|(state, rank)| (rank, state));
                prop_assert!(order(new_state) >= order(old_state));
                prop_assert!(
                    new_record == old_record
                        || old_record.as_ref().is_none_or(|old| new_record.as_ref().is_some_and(|new| new.supersedes(old)))
                );
                prop_assert!(
                    new_state.map(|state| state.1) >= new_record.as_ref().map(MemberRecord::rank),
                    "a state is not older than its record"
                );
            }
            let again = {
                merge(&mut view, update);
                snapshot(&view)
            };
            prop_assert_eq!(again, after, "merging is idempotent");
        }
        Ok(())
    });
}

#[test]
fn digest_reflects_records_and_deaths_but_not_suspicions() {
    run(&(vec(any_update(), 0..6), vec(any_update(), 0..6)), |(one, other)| {
        let (mut a, mut b) = (new_view(), new_view());
        one.iter().for_each(|update| merge(&mut a, update));
        other.iter().for_each(|update| merge(&mut b, update));
        let digest_input = |view: &View| {
            let dead = |(state, rank)| (state == MemberState::Dead).then_some(rank);
            // Records are compared by rank only. Duplicate processes, whose records differ at one rank, are rejected elsewhere.
            let member = |(state, record): (Option<(MemberState, Rank)>, Option<MemberRecord>)| {
                (state.and_then(dead), record.map(|record| record.rank()))
            };
            snapshot(view).into_iter().map(member).collect::<Vec<_>>()
        };
        prop_assert_eq!(a.digest() == b.digest(), digest_input(&a) == digest_input(&b));
        Ok(())
    });
}
