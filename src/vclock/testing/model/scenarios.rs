//! Scripted races that random runs rarely hit. The first two matter because an owner may drop its replica after the pull, and with
//! it the only record of the delete.

use super::faults::Closing;
use super::store::range;
use super::*;

const KEY: u8 = 0;
const NOBODY: BTreeSet<usize> = BTreeSet::new();

/// Owners 0 and 1, and a write issued by a third peer.
fn owners_and_write(broken: Option<Rule>) -> (World, Entry) {
    let mut world = World::empty(0, broken, 3);
    world.peers[..2].iter_mut().for_each(|peer| (peer.owner, peer.complete) = (true, true));
    let dot = world.peers[2].mint();
    (world, Entry::new(vec![version_of(dot, 0, 1)], [dot].into_iter().collect()))
}

fn delete(entry: &Entry) -> Entry {
    Entry::new(Vec::new(), entry.context().clone())
}

/// During a pull from 0, peer 1 receives a late duplicate of a write that 0 has deleted.
pub(in crate::vclock) fn late_arrival(broken: Option<Rule>) -> Option<String> {
    let (mut world, entry) = owners_and_write(broken);
    world.peers[0].take(KEY, &entry, &NOBODY);
    world.peers[0].take(KEY, &delete(&entry), &NOBODY);
    let mut pull = world.new_pull(1, 0);
    pull.every_key(&mut world);
    world.peers[1].take(KEY, &entry, &NOBODY);
    pull.finish(&mut world);
    (!world.peers[1].store.live(KEY).is_empty()).then(|| "RESURRECTED by a late arrival".into())
}

/// Peer 0 deletes a write that exists only as a hint. Peer 1 pulls from 0, then receives the hint.
pub(in crate::vclock) fn delete_before_write(broken: Option<Rule>) -> Option<String> {
    let (mut world, entry) = owners_and_write(broken);
    world.peers[2].take(KEY, &entry, &NOBODY);
    world.peers[0].take(KEY, &delete(&entry), &NOBODY);
    world.new_pull(1, 0).whole(&mut world);
    let hint = world.peers[2].view(KEY);
    world.peers[1].take(KEY, &hint, &NOBODY);
    (!world.peers[1].store.live(KEY).is_empty()).then(|| "RESURRECTED by a hint after the delete was pulled".into())
}

/// Peer 0 overwrites a fully replicated value and loses power before syncing. Peer 2 seals that generation; then the write reaches
/// 1.
pub(in crate::vclock) fn write_of_an_ended_start(broken: Option<Rule>) -> Option<String> {
    let (mut world, entry) = owners_and_write(broken);
    (world.peers[2].owner, world.peers[2].complete) = (true, true);
    for peer in &mut world.peers {
        peer.take(KEY, &entry, &NOBODY);
        peer.save();
    }
    let dot = world.peers[0].mint();
    let (actor, mut cover) = (dot.actor, entry.context().clone());
    cover.union_with(&range(actor, dot.counter, dot.counter));
    let over = Entry::new(vec![version_of(dot, 0, 2)], cover);
    world.peers[0].begin(false, 1_000);
    world.closing = Some(Closing::new(actor, 1, 2, world.peers[2].store.id, vec![0, 1, 2]));
    close(&mut world);
    assert_eq!(world.closed, 1);
    world.new_pull(1, 2).whole(&mut world);
    world.arrive(&Message { to: 1, key: KEY, entry: over, as_owner: true, owed: NOBODY, origin: (actor, 0) });
    world.peers[1].store.live(KEY).is_empty().then(|| "LOST an acked write to a late write from a fenced generation".into())
}

/// Peer 2 coordinates a write as a fallback node and keeps the hint across a restart. Peer 0 tries to seal that generation.
pub(in crate::vclock) fn hint_of_an_ended_start(broken: Option<Rule>) -> Option<String> {
    let (mut world, entry) = owners_and_write(broken);
    world.peers[2].take(KEY, &entry, &[0, 1].into());
    world.peers[2].begin(true, 1_000);
    world.closing = Some(Closing::new(world.peers[2].actor, 1, 0, world.peers[0].store.id, vec![0, 1, 2]));
    close(&mut world);
    let hint = world.peers[2].view(KEY);
    world.peers[0].take(KEY, &hint, &NOBODY);
    world.new_pull(1, 0).whole(&mut world);
    world.peers[1].store.live(KEY).is_empty().then(|| "LOST an acked write that a fallback node held".into())
}

/// Runs a sealing attempt and its pulls to completion.
fn close(world: &mut World) {
    while world.closing.is_some() {
        world.close();
        while let Some(pull) = world.under_way.pop() {
            while !world.step_pull(pull) {}
        }
    }
}
