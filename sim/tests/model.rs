//! The quick model-checking cases. `cargo sim model` runs all of them.

use henge::unstable::consensus::Batch;
use henge::unstable::membership::paxos::Ballot;
use henge::unstable::vclock::Actor;

#[test]
fn quick_models_hold() {
    for case in sim::model::cases().into_iter().filter(|case| case.is_quick) {
        case.run().unwrap_or_else(|failure| panic!("{}: {failure}", case.name));
    }
}

/// The models have too few proposers to overflow a batch's history. This covers every order of six batches from five.
#[test]
fn a_truncated_history_is_never_wrong() {
    let mut forgotten = 0;
    for order in 0..5_u64.pow(6) {
        let ballots = (0..6_u32).map(|at| Ballot { round: (2 * at).into(), actor: Actor(order / 5_u64.pow(at) % 5) });
        let batch = ballots.clone().fold(Batch::default(), |batch, ballot| batch.followed_by(ballot, 0, Vec::new()));
        for last in (0..5).filter_map(|actor| ballots.clone().rfind(|ballot| ballot.actor == Actor(actor))) {
            assert_ne!(batch.includes(last), Some(false), "{batch:?} {last:?}");
            assert_ne!(batch.includes(last.next()), Some(true), "{batch:?} {last:?}");
            forgotten += u32::from(batch.includes(last).is_none());
        }
    }
    assert!(forgotten > 0);
}
