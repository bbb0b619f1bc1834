//! Commands, phases and votes. Interleavings between peers are covered by the model checker in `sim/src/model`.

use super::paxos::{Acceptor, Ballot, Round, Step};
use super::*;
use crate::ring::{Change, ClusterId, MemberId, MemberInfo};
use crate::vclock::Actor;
use rand::rngs::ChaCha8Rng;
use rand::{Rng, SeedableRng};
use std::collections::BTreeSet;

const ANY_RISK: Consent = Consent { fewer_replicas: true, data_loss: true };

fn ids<T: FromIterator<MemberId>>(letters: &str) -> T {
    letters.bytes().map(|letter| MemberId(letter.into())).collect()
}

fn layout(letters: &str) -> Vec<MemberInfo> {
    let founder = |name: char| MemberInfo {
        member: MemberId(name.into()),
        name: name.into(),
        address: format!("{name}:1"),
        zone: String::new(),
        weight: 1,
    };
    letters.chars().map(founder).collect()
}

fn formed(letters: &str) -> Change {
    let founders = layout(letters);
    Change::Formed { cluster: ClusterId(1), secret: [0; 16], partitions: 4, replicas: 3, placement_rule: 1, founders }
}

fn stable(letters: &str) -> RingConfig {
    RingConfig::initial(&formed(letters))
}

fn phases(config: RingConfig) -> impl Iterator<Item = RingConfig> {
    std::iter::successors(Some(config), RingConfig::advanced).take(2 * Phase::ALL.len() + 1)
}

fn changing(old: &str, target: &str, phase: Phase) -> RingConfig {
    phases(stable(old).after(&Command::Reshape(layout(target))).unwrap()).find(|config| config.phase() == Some(phase)).unwrap()
}

#[test]
fn a_change_can_be_cancelled_until_the_switch() {
    for phase in Phase::ALL {
        let members = changing("ABC", "ABD", phase).after(&Command::Cancel).map(|config| phases(config).last().unwrap().members);
        assert_eq!(members, if phase < Phase::Switch { Ok(layout("ABC")) } else { Err(PlanError::TooLateToCancel(phase)) });
    }
}

fn plan(config: RingConfig, command: &Command, consent: Consent) -> Result<Topology, PlanError> {
    Topology::new(&formed("A"), config, None).unwrap().plan(&formed("A"), command, consent)
}

/// A change from the formation's N of 3, on five members.
fn replicating(replicas: u8, phase: Phase) -> RingConfig {
    let started = plan(stable("ABCDE"), &Command::Replicate(layout("ABCDE"), replicas), Consent::default()).unwrap();
    phases(started.config().clone()).find(|config| config.phase() == Some(phase)).unwrap()
}

fn ended(config: &RingConfig) -> RingConfig {
    phases(config.clone()).last().unwrap()
}

#[test]
fn reads_move_to_the_new_n_at_the_switch() {
    let mut topology = Topology::new(&formed("A"), stable("ABCDE"), None).unwrap();
    for config in phases(replicating(5, Phase::Announce)) {
        let owners = if config.phase().is_none_or(|phase| phase >= Phase::Switch) { 5 } else { 3 };
        topology = Topology::new(&formed("A"), config, Some(&topology)).unwrap();
        assert!(topology.routes().iter().all(|route| route.owners().len() == owners && route.target().len() == 5));
        assert_eq!(topology.config().protocol, legacy::PROTOCOL_REPLICAS);
    }
}

#[test]
fn commands_during_and_after_a_change_of_n_end_with_the_right_one() {
    let (remove, recover) = (Command::Remove(ids("E")), Command::Recover(ids("CDE")));
    for (config, command, expected) in [
        (replicating(5, Phase::Announce), Command::Cancel, None),
        (replicating(2, Phase::Copy), Command::Cancel, None),
        (replicating(5, Phase::Copy), remove.clone(), Some(5)),
        (replicating(5, Phase::Drain), remove.clone(), Some(5)),
        (replicating(5, Phase::Copy), recover.clone(), None),
        (replicating(5, Phase::Switch), recover, Some(5)),
        (replicating(1, Phase::Release), Command::Remove(ids("DE")), None),
        (ended(&replicating(2, Phase::Announce)), remove, Some(2)),
        (ended(&replicating(2, Phase::Announce)), Command::Reshape(layout("ABF")), Some(2)),
        (ended(&replicating(2, Phase::Announce)), Command::Replicate(layout("ABCDE"), 3), None),
    ] {
        let next = plan(config.clone(), &command, ANY_RISK).unwrap();
        assert_eq!(ended(next.config()).replicas, expected, "{command:?} in {config:?}");
    }
}

#[test]
fn only_a_raise_beyond_the_members_needs_consent() {
    let replicate = |config, replicas, consent| plan(config, &Command::Replicate(layout("ABC"), replicas), consent);
    assert_eq!(replicate(stable("ABC"), 5, Consent::default()).err(), Some(PlanError::FewerReplicas { members: 3, replicas: 5 }));
    let raised = replicate(stable("ABC"), 5, ANY_RISK).unwrap();
    assert!(raised.routes().iter().all(|route| !route.is_moving()));
    assert!(replicate(ended(raised.config()), 4, Consent::default()).is_ok());
}

#[test]
fn each_n_has_one_form_and_needs_protocol_5() {
    for (replicas, protocol, is_valid) in [(2, 5, true), (2, 4, false), (3, 5, false), (0, 5, false), (8, 5, false)] {
        let config = RingConfig { replicas: Some(replicas), protocol, ..stable("ABC") };
        assert_eq!(Topology::new(&formed("A"), config, None).is_ok(), is_valid, "N = {replicas}, protocol {protocol}");
    }
}

#[test]
fn joiners_vote_from_the_switch() {
    assert_eq!(changing("A", "ABC", Phase::Copy).voters(), ids("A"));
    assert_eq!(changing("A", "ABC", Phase::Switch).voters(), ids("ABC"));
}

#[test]
fn bad_commands_are_refused() {
    let remove = |letters| Command::Remove(ids(letters));
    for (config, command, error) in [
        (stable("ABC"), Command::Reshape(layout("CBA")), PlanError::Unchanged),
        (stable("ABC"), Command::Replicate(layout("CBA"), 3), PlanError::Unchanged),
        (replicating(5, Phase::Copy), Command::Replicate(layout("ABCDE"), 3), PlanError::Busy(Phase::Copy)),
        (stable("ABC"), Command::Cancel, PlanError::NothingToCancel),
        (stable("ABC"), remove("D"), PlanError::NotAMember(MemberId(b'D'.into()))),
        (stable("ABC"), remove("ABC"), PlanError::NoMemberLeft),
        (stable("ABC"), remove("C"), PlanError::FewerReplicas { members: 2, replicas: 3 }),
        (stable("ABC").after(&remove("C")).unwrap(), Command::Cancel, PlanError::RemovalIsFinal),
        (
            RingConfig { protocol: PROTOCOL, ..changing("A", "AB", Phase::Copy) },
            Command::Upgrade(PROTOCOL + 1),
            PlanError::Busy(Phase::Copy),
        ),
        (changing("A", "AB", Phase::Prepare), remove("B"), PlanError::CancelFirst),
        (changing("ABC", "CDE", Phase::Copy), remove("AB"), PlanError::DataLoss(4)),
    ] {
        let topology = Topology::new(&formed("A"), config, None).unwrap();
        assert_eq!(topology.plan(&formed("A"), &command, Consent::default()).err(), Some(error), "{command:?}");
    }
}

#[test]
fn an_awaited_upgrade_changes_only_the_protocol_in_every_phase() {
    for phase in Phase::ALL {
        let config = changing("ABC", "ABD", phase);
        let expected = RingConfig { epoch: config.epoch + 1, protocol: PROTOCOL_MIN, ..config.clone() };
        let topology = Topology::new(&formed("ABC"), config, None).unwrap();
        let next = topology.plan(&formed("ABC"), &Command::Upgrade(PROTOCOL_MIN), Consent::default()).unwrap();
        assert_eq!(*next.config(), expected);
    }
}

#[test]
fn reordered_owners_move_no_data() {
    assert!(!Route::new(Some(Phase::Copy), ids("ABC"), ids("CAB")).is_moving());
}

#[test]
fn a_round_adopts_the_latest_accepted_value() {
    let ballot = |round| Ballot { round, actor: Actor(1) };
    let mut round = Round::new(ballot(3), 3);
    let steps = [2, 2, 1].map(|value| {
        let mut votes = Acceptor::default();
        votes.accept(ballot(value), value);
        votes.promise(ballot(3));
        votes.accept(ballot(2), 0);
        round.on_vote(MemberId(value.into()), &votes, |voters| voters.len() == 2)
    });
    assert_eq!(steps, [Step::Wait, Step::Wait, Step::Accept(2)]);
}

#[test]
fn votes_survive_encoding_but_not_a_new_actor() {
    let me = MemberId(b'A'.into());
    let mut agent = Agent::new(me, Actor(1), RingState::new(stable("AB"), Some(Actor(1))));
    agent.propose(changing("AB", "A", Phase::Announce), false);
    let bytes = agent.state().encode();
    assert_eq!(RingState::decode(&bytes).as_ref(), Some(agent.state()));
    assert_eq!(RingState::decode(&bytes[..bytes.len() - 1]), None);
    let rebuilt = Agent::new(me, Actor(2), agent.state().clone());
    assert!(!rebuilt.is_current() && !rebuilt.status_of(me).unwrap().can_vote);
}

#[test]
fn random_commands_keep_the_configuration_valid_and_end_stable() {
    let (formed, mut accepted) = (formed("ABCD"), BTreeSet::new());
    for seed in 0..60 {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut topology = Topology::new(&formed, stable("ABCD"), None).unwrap();
        for _ in 0..40 {
            let kind = rng.next_u32() % 11;
            let mut pick = |percent| "ABCDEF".chars().filter(|_| rng.next_u32() % 100 < percent).collect::<String>();
            let plan = |command| topology.plan(&formed, &command, ANY_RISK).ok();
            let next = match kind {
                0 | 1 => plan(Command::Reshape(layout(&pick(60)))),
                2 => plan(Command::Remove(ids(&pick(20)))),
                3 => plan(Command::Recover(ids(&pick(30)))),
                4 => plan(Command::Cancel),
                5 => plan(Command::Replicate(layout(&pick(80)), 1 + (seed % 5) as u8)),
                _ => topology.config().advanced().map(|config| Topology::new(&formed, config, Some(&topology)).unwrap()),
            };
            let Some(next) = next else { continue };
            assert!(next.config().epoch > topology.config().epoch, "seed {seed}");
            for config in phases(next.config().clone()) {
                assert!(!config.voters().is_empty(), "seed {seed}");
                assert!(topology.config().evicted.iter().all(|member| !config.is_participant(*member)), "seed {seed}");
            }
            let last = phases(next.config().clone()).last().unwrap();
            assert!(last.phase().is_none() && last.evicted.is_empty(), "seed {seed}: {last:?}");
            accepted.insert(kind);
            topology = next;
        }
    }
    assert_eq!(accepted.len(), 11, "every kind of step must succeed at least once");
}
