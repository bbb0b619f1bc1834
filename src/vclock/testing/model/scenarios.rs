//! Scripted races that random runs rarely hit. The first two matter because an owner may drop its replica after the pull, and with
//! it the only record of the delete.

use super::faults::Sealing;
use super::store::range;
use super::*;

const KEY: u8 = 0;
const NO_TARGETS: BTreeSet<usize> = BTreeSet::new();

/// Owners 0 and 1, and a write issued by a third peer.
fn owners_and_write(mutant: Option<Mutant>) -> (World, Entry) {
    let mut world = World::empty(0, mutant, 3);
    world.peers[..2].iter_mut().for_each(|peer| (peer.owner, peer.complete) = (true, true));
    let dot = world.peers[2].next_dot();
    (world, Entry::new(vec![version_of(dot, 0, 1)], [dot].into_iter().collect()))
}

fn delete(entry: &Entry) -> Entry {
    Entry::new(Vec::new(), entry.context().clone())
}

/// During a pull from 0, peer 1 receives a late duplicate of a write that 0 has deleted.
pub(in crate::vclock) fn late_arrival(mutant: Option<Mutant>) -> Option<String> {
    let (mut world, entry) = owners_and_write(mutant);
    world.peers[0].apply(KEY, &entry, &NO_TARGETS);
    world.peers[0].apply(KEY, &delete(&entry), &NO_TARGETS);
    let mut pull = world.new_pull(1, 0);
    pull.compare_all_keys(&mut world);
    world.peers[1].apply(KEY, &entry, &NO_TARGETS);
    pull.finish(&mut world);
    (!world.peers[1].store.live(KEY).is_empty()).then(|| "RESURRECTED by a late arrival".into())
}

/// Peer 0 deletes a write that exists only as a hint. Peer 1 pulls from 0, then receives the hint.
pub(in crate::vclock) fn delete_before_write(mutant: Option<Mutant>) -> Option<String> {
    let (mut world, entry) = owners_and_write(mutant);
    world.peers[2].apply(KEY, &entry, &NO_TARGETS);
    world.peers[0].apply(KEY, &delete(&entry), &NO_TARGETS);
    world.new_pull(1, 0).run(&mut world);
    let hint = world.peers[2].view(KEY);
    world.peers[1].apply(KEY, &hint, &NO_TARGETS);
    (!world.peers[1].store.live(KEY).is_empty()).then(|| "RESURRECTED by a hint after the delete was pulled".into())
}

/// Peer 0 overwrites a fully replicated value and loses power before syncing. Peer 2 seals that generation; then the write reaches
/// 1.
pub(in crate::vclock) fn write_from_fenced_generation(mutant: Option<Mutant>) -> Option<String> {
    let (mut world, entry) = owners_and_write(mutant);
    (world.peers[2].owner, world.peers[2].complete) = (true, true);
    for peer in &mut world.peers {
        peer.apply(KEY, &entry, &NO_TARGETS);
        peer.sync();
    }
    let dot = world.peers[0].next_dot();
    let (actor, mut superseded) = (dot.actor, entry.context().clone());
    superseded.union_with(&range(actor, dot.counter, dot.counter));
    let overwrite = Entry::new(vec![version_of(dot, 0, 2)], superseded);
    world.peers[0].restart(false, 1_000);
    world.sealing = Some(Sealing::new(actor, 1, 2, world.peers[2].store.id, vec![0, 1, 2]));
    seal_gaps(&mut world);
    assert_eq!(world.gaps_sealed, 1);
    world.new_pull(1, 2).run(&mut world);
    world.receive(&Message { to: 1, key: KEY, entry: overwrite, as_owner: true, hint_targets: NO_TARGETS, origin: (actor, 0) });
    world.peers[1].store.live(KEY).is_empty().then(|| "LOST an acked write to a late write from a fenced generation".into())
}

/// Peer 2 coordinates a write as a fallback node and keeps the hint across a restart. Peer 0 tries to seal that generation.
pub(in crate::vclock) fn hint_from_fenced_generation(mutant: Option<Mutant>) -> Option<String> {
    let (mut world, entry) = owners_and_write(mutant);
    world.peers[2].apply(KEY, &entry, &[0, 1].into());
    world.peers[2].restart(true, 1_000);
    world.sealing = Some(Sealing::new(world.peers[2].actor, 1, 0, world.peers[0].store.id, vec![0, 1, 2]));
    seal_gaps(&mut world);
    let hint = world.peers[2].view(KEY);
    world.peers[0].apply(KEY, &hint, &NO_TARGETS);
    world.new_pull(1, 0).run(&mut world);
    world.peers[1].store.live(KEY).is_empty().then(|| "LOST an acked write that a fallback node held".into())
}

/// Runs a sealing attempt and its pulls to completion.
fn seal_gaps(world: &mut World) {
    while world.sealing.is_some() {
        world.seal_gaps();
        while let Some(pull) = world.active_pulls.pop() {
            while !world.step_pull(pull) {}
        }
    }
}
