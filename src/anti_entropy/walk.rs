//! The Merkle walk: descends two 16-way tries wherever their hashes differ.
//!
//! Both tries may change during the walk. Each key is compared with a remote state no older than the start of the pull, which is
//! all that a pull requires.

use crate::broken::mutant;
use crate::limits::{KEY_BYTES_MAX, WALK_LIST_KEYS_MAX, WALK_LOCAL_ONLY_KEYS_MAX, WALK_PREFIXES_MAX, WALK_RESPONSE_BYTES};
use crate::message::{Prefix, Step};
use crate::ring::PartitionId;
use crate::storage::Store;
use crate::storage::trie::Nibbles;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// The differences found so far.
#[derive(Default, Debug)]
pub(super) struct Differences {
    /// Sub-trees that differ.
    pub subtrees: Vec<Nibbles>,
    /// Keys that differ.
    pub keys: BTreeSet<Bytes>,
}

impl Differences {
    /// The approximate memory of the differences, in bytes.
    pub(super) fn bytes(&self) -> usize {
        const ITEM_BYTES: usize = 64;

        let keys = self.keys.iter().map(Bytes::len);
        let subtrees = self.subtrees.iter().map(|prefix| prefix.len() / 2);
        keys.chain(subtrees).map(|bytes| bytes + ITEM_BYTES).sum()
    }
}

/// A response that no valid trie could produce.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the remote peer reported keys that are outside the requested prefix or too long")]
pub(super) struct InvalidResponse;

/// Approximate cost of the further walk step that listing the keys avoids (bytes).
const STEP_SAVED_BYTES: usize = 40;

/// Responding side: describes the subtrees under as many leading `prefixes` as fit in a response. Returns `None` for a malformed
/// prefix.
pub(super) fn respond(store: &Store, partition: PartitionId, prefixes: &[Prefix]) -> Option<Vec<Step>> {
    let mut steps = Vec::new();
    let mut bytes = 0;
    for prefix in prefixes.iter().take(WALK_PREFIXES_MAX) {
        let step = describe_subtree(store, partition, &Nibbles::from_parts(&prefix.bytes, prefix.odd)?);
        bytes += step.approx_bytes();
        if bytes > WALK_RESPONSE_BYTES && !steps.is_empty() {
            break;
        }
        steps.push(step);
    }
    Some(steps)
}

fn describe_subtree(store: &Store, partition: PartitionId, prefix: &Nibbles) -> Step {
    let Some(node) = store.common_below(partition, prefix) else { return Step::Keys(Vec::new()) };
    let prefix_bytes = prefix.len() / 2;
    let children = store.children(partition, &node);
    let hashes: Vec<(u8, u64)> = (0..16)
        .zip(&children.branches)
        .filter(|(_, branch)| branch.count > 0)
        .map(|(nibble, branch)| (nibble, branch.sum))
        .collect();
    let extension = unpack_nibbles(&node).split_off(prefix.len());
    let hashes = Step::Sums { beyond: extension, own: children.own, sums: hashes };
    match store.list_below(partition, prefix, WALK_LIST_KEYS_MAX) {
        Some(keys) => {
            let keys = Step::Keys(keys.into_iter().map(|(key, hash)| (Bytes::from(key).slice(prefix_bytes..), hash)).collect());
            if keys.approx_bytes() <= hashes.approx_bytes() + STEP_SAVED_BYTES { keys } else { hashes }
        }
        None => hashes,
    }
}

/// Requesting side: compares the remote subtree under `prefix` with the local one.
pub(super) fn compare(
    store: &Store,
    partition: PartitionId,
    prefix: &Nibbles,
    remote: &Step,
    diff: &mut Differences,
) -> Result<(), InvalidResponse> {
    match remote {
        Step::Sums { beyond: extension, own: own_hash, sums: hashes } => {
            compare_hashes(store, partition, prefix, (extension, *own_hash, hashes), diff)
        }
        Step::Keys(keys) => compare_keys(store, partition, prefix, keys, diff),
    }
}

fn compare_hashes(
    store: &Store,
    partition: PartitionId,
    prefix: &Nibbles,
    (extension, own_hash, hashes): (&[u8], Option<u64>, &[(u8, u64)]),
    diff: &mut Differences,
) -> Result<(), InvalidResponse> {
    if prefix.len() + extension.len() > 2 * KEY_BYTES_MAX || extension.iter().any(|nibble| *nibble > 15) {
        return Err(InvalidResponse);
    }
    let mut node = prefix.clone();
    extension.iter().for_each(|nibble| node.push(*nibble));
    if !extension.is_empty() {
        diff_outside_subtree(store, partition, prefix, extension, &node, diff);
    }
    let local = store.children(partition, &node);
    if own_hash != local.own {
        let (key, odd) = node.to_parts();
        if odd {
            return Err(InvalidResponse);
        }
        diff.keys.insert(key.into());
    }
    let remote: BTreeMap<u8, u64> = hashes.iter().copied().collect();
    for (nibble, local) in (0..16).zip(local.branches) {
        match remote.get(&nibble) {
            None if local.count == 0 => {}
            None => diff_local_only(store, partition, node.with(nibble), diff),
            Some(hash) if local.count > 0 && local.sum == *hash => {}
            Some(_) => diff.subtrees.push(node.with(nibble)),
        }
    }
    Ok(())
}

/// Finds local keys under `prefix` but outside `node`. The partner lacks them, since all its keys under `prefix` are under `node`.
fn diff_outside_subtree(
    store: &Store,
    partition: PartitionId,
    prefix: &Nibbles,
    extension: &[u8],
    node: &Nibbles,
    diff: &mut Differences,
) {
    match store.common_below(partition, prefix) {
        None => return,
        Some(local) if local.len() >= node.len() && node.is_prefix_of(&local.to_parts().0) => return,
        Some(_) => {}
    }
    let mut ancestor = prefix.clone();
    for nibble in extension {
        let local = store.children(partition, &ancestor);
        if local.own.is_some() {
            diff.keys.insert(ancestor.to_parts().0.into());
        }
        for (other, branch) in (0..16).zip(local.branches) {
            if other != *nibble && branch.count > 0 {
                diff_local_only(store, partition, ancestor.with(other), diff);
            }
        }
        ancestor.push(*nibble);
    }
}

/// Handles a subtree that exists only locally: requests its keys if they are few, and descends otherwise.
fn diff_local_only(store: &Store, partition: PartitionId, prefix: Nibbles, diff: &mut Differences) {
    match store.list_below(partition, &prefix, WALK_LOCAL_ONLY_KEYS_MAX) {
        Some(keys) => diff.keys.extend(keys.into_iter().map(|(key, _)| Bytes::from(key))),
        None => diff.subtrees.push(prefix),
    }
}

fn compare_keys(
    store: &Store,
    partition: PartitionId,
    prefix: &Nibbles,
    remote: &[(Bytes, u64)],
    diff: &mut Differences,
) -> Result<(), InvalidResponse> {
    let (mut prefix_bytes, odd) = prefix.to_parts();
    if odd {
        prefix_bytes.pop();
    }
    let mut remote_keys: BTreeMap<Vec<u8>, u64> = BTreeMap::new();
    for (rest, hash) in remote {
        let key = [&prefix_bytes[..], rest].concat();
        if key.is_empty() || key.len() > KEY_BYTES_MAX || !prefix.is_prefix_of(&key) {
            return Err(InvalidResponse);
        }
        remote_keys.insert(key, *hash);
    }
    let mut listed = remote_keys.iter();
    mutant!(WalkSkips, _ = (remote_keys.len() > 1).then(|| listed.next_back()));
    for (key, hash) in listed {
        if store.state_hash(partition, key) != *hash {
            diff.keys.insert(key.clone().into());
        }
    }
    match store.list_below(partition, prefix, WALK_LOCAL_ONLY_KEYS_MAX + remote.len()) {
        Some(local) => {
            mutant!(WalkOneWay, return Ok(()));
            let local_only = local.into_iter().filter(|(key, _)| !remote_keys.contains_key(key));
            diff.keys.extend(local_only.map(|(key, _)| Bytes::from(key)));
        }
        None => {
            // Too many local-only keys to list, so descend into each branch.
            let node = store.common_below(partition, prefix).unwrap_or_else(|| prefix.clone());
            let local = store.children(partition, &node);
            let (key, _) = node.to_parts();
            if local.own.is_some() && !remote_keys.contains_key(&key) {
                diff.keys.insert(key.into());
            }
            let branches = (0..16).zip(local.branches).filter(|(_, branch)| branch.count > 0);
            diff.subtrees.extend(branches.map(|(nibble, _)| node.with(nibble)));
        }
    }
    Ok(())
}

/// Converts a prefix to its wire form.
pub(super) fn to_wire_prefix(nibbles: &Nibbles) -> Prefix {
    let (bytes, odd) = nibbles.to_parts();
    Prefix { bytes, odd }
}

fn unpack_nibbles(nibbles: &Nibbles) -> Vec<u8> {
    let (bytes, odd) = nibbles.to_parts();
    let mut unpacked: Vec<u8> = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]).collect();
    if odd {
        unpacked.pop();
    }
    unpacked
}
