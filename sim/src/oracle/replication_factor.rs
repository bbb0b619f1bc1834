//! Ring oracle, for N: it changes only on request, and reads see the new value only from a switch on.

use super::Violation;
use henge::unstable::membership::{Command, Phase, Topology};

/// N in the old and the target layout.
fn factors(topology: &Topology) -> [u8; 2] {
    [topology.old(), topology.target()].map(|placement| placement.configured_replicas())
}

/// Checks that a command that starts a change aims at the N that it names, or else at the current one.
pub fn check_plan(current: &Topology, command: &Command, planned: &Topology) -> Option<Violation> {
    let [now, _] = factors(current);
    let expected = match command {
        _ if current.config().phase().is_some() => return None,
        Command::Replicate(_, replicas) => [now, *replicas],
        _ => [now, now],
    };
    let found = factors(planned);
    (found != expected).then(|| Violation::new("ring", format!("a command plans N = {found:?} instead of {expected:?}")))
}

/// Checks the topologies of two consecutive epochs.
pub fn check_step(previous: &Topology, next: &Topology) -> Option<Violation> {
    let (before, [old, target]) = (factors(previous), factors(next));
    let keeps_reads = previous.serving().configured_replicas() == next.serving().configured_replicas();
    let is_planned = previous.config().phase().is_none() || old == target || [[old, target], [target, old]].contains(&before);
    let is_valid = is_planned && (keeps_reads || next.config().phase() == Some(Phase::Switch));
    let (epoch, phase) = (next.config().epoch, next.config().phase());
    (!is_valid).then(|| Violation::new("ring", format!("epoch {epoch} ({phase:?}) has N = {:?} after {before:?}", [old, target])))
}
