//! The stored ring state, and the topology that a peer derives from it.

use super::super::{Outcome, Probe, Target, outcome_class};
use super::{frames, msgpack, no_fix_up};
use henge::message::{ClusterId, MemberId, MemberInfo};
use henge::unstable::membership::{Agent, Command, RingConfig, RingState, Topology};
use henge::unstable::ring::Change;
use henge::unstable::vclock::Actor;

pub(super) fn targets() -> Vec<Target> {
    vec![Target {
        name: "ring-state",
        seeds,
        dictionary: frames::DICTIONARY,
        fix_up: no_fix_up,
        mutate_structure: msgpack::mutate_structure,
        check,
        // Serde reserves up to 1 MiB for a list, whatever the input's length.
        memory_max: |bytes| (1 << 20) + frames::list_memory_max(bytes),
    }]
}

fn members(ids: &[u128]) -> Vec<MemberInfo> {
    let founder = |id: &u128| MemberInfo {
        member: MemberId(*id),
        name: format!("p{id}"),
        address: format!("h:{id}"),
        zone: String::new(),
        weight: 1,
    };
    ids.iter().map(founder).collect()
}

fn formed() -> Change {
    Change::Formed {
        cluster: ClusterId(9),
        secret: [5; 16],
        partitions: 4,
        replicas: 2,
        placement_rule: 1,
        founders: members(&[1, 2, 3]),
    }
}

/// Every phase of a replacement, a removal and a change of N, each with a promise.
fn seeds() -> Vec<Vec<u8>> {
    let commands =
        [Command::Reshape(members(&[1, 2, 4])), Command::Remove([MemberId(3)].into()), Command::Replicate(members(&[1, 2, 3]), 3)];
    let phases = |command| std::iter::successors(RingConfig::initial(&formed()).after(command).ok(), RingConfig::advanced);
    let state = |config: RingConfig| {
        let mut agent = Agent::new(MemberId(1), Actor(7), RingState::new(config.clone(), Some(Actor(7))));
        agent.propose(config, false);
        agent.state().encode()
    };
    commands.iter().flat_map(phases).map(state).collect()
}

fn check(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let Some(state) = probe.decode(|| RingState::decode(input)) else { return Ok(Outcome::Rejected(0)) };
    if RingState::decode(&state.encode()).as_ref() != Some(&state) {
        return Err(format!("{state:?} does not round-trip"));
    }
    // Not measured: the limits on members and weights bound its memory, not the input's length.
    let topology = match Topology::new(&formed(), state.config().clone(), None) {
        Ok(topology) => topology,
        Err(error) => return Ok(Outcome::Rejected(outcome_class(&error.to_string(), &[]))),
    };
    if !topology.routes().iter().all(|route| !route.owners().is_empty() && route.writers().all(|writer| route.is_holder(writer))) {
        return Err(format!("{state:?} has a partition without owners, or writes to a member without a replica"));
    }
    Ok(Outcome::Accepted(outcome_class(&format!("{:?}", state.config().phase()), &[state.config().participants().count()])))
}
