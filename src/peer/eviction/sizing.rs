//! Keeps only as many victims as the disk needs. They may be far larger than the average key, above all with large objects.

use super::search::Victim;
use crate::peer::env::Cx;
use crate::peer::replica::Replica;
use std::ops::Range;

/// A step reads at most this many keys.
const READS_MAX: usize = 128;
/// Larger records are not read, since manifests are small.
const MANIFEST_RECORD_BYTES_MAX: u64 = 16 << 10;

#[derive(Debug)]
pub(super) struct Sizing {
    /// Soonest first.
    victims: Vec<Victim>,
    /// The victims that are being read. Those before them free `freed_bytes`.
    window: Range<usize>,
    freed_bytes: u64,
}

impl Sizing {
    pub fn new(mut victims: Vec<Victim>) -> Sizing {
        victims.sort_unstable();
        Sizing { victims, window: 0..0, freed_bytes: 0 }
    }

    /// Takes a step. The last returns the victims that suffice.
    pub fn advance(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, needed_bytes: u64) -> Option<Vec<Victim>> {
        if self.victims[self.window.clone()].iter().any(|victim| replica.is_held(&(victim.partition, victim.key.clone()))) {
            return None;
        }

        let object_sizes = std::mem::take(&mut replica.object_sizes);
        for at in self.window.clone() {
            let victim = &self.victims[at];
            self.freed_bytes += victim.record_bytes(replica.store()).unwrap_or(0) + object_sizes.get(&victim.key).unwrap_or(&0);
            if self.freed_bytes >= needed_bytes {
                self.victims.truncate(at + 1);
                break;
            }
        }
        if self.window.end >= self.victims.len() {
            return Some(std::mem::take(&mut self.victims));
        }

        self.read_next_window(cx, replica);
        None
    }

    fn read_next_window(&mut self, cx: &mut Cx<'_>, replica: &mut Replica) {
        self.window.start = self.window.end;
        let mut reads = 0;
        while reads < READS_MAX
            && let Some(victim) = self.victims.get(self.window.end)
        {
            self.window.end += 1;
            let store = replica.store();
            if store.may_have_objects(victim.partition) && victim.record_bytes(store) <= Some(MANIFEST_RECORD_BYTES_MAX) {
                replica.measure_objects(cx, victim.partition, victim.key.clone());
                reads += 1;
            }
        }
    }
}
