//! Nemesis fault kinds and the schedule of each round.

use crate::chaos::capabilities::Machine;
use crate::chaos::proxy::Way;
use crate::dice::Dice;
use henge::message::SyncMode;
use std::collections::BTreeMap;
use std::time::Duration;

/// A kind of fault.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Kind {
    /// Kills a peer with SIGKILL and restarts it.
    Kill,
    /// Pauses a peer with SIGSTOP, then resumes it with SIGCONT.
    Pause,
    /// Kills a peer repeatedly during startup.
    Restarts,
    /// Cuts some links between peers.
    Cuts,
    /// Drops all packets between one peer and the others, in short bursts.
    Loss,
    /// Delays some links or stops reading from them.
    Slow,
    /// Breaks connections, possibly in the middle of a frame.
    Reset,
    /// Replays bytes captured from one connection on a new one.
    Replay,
    /// Cuts power to one, two or all peers.
    Power,
    /// Fails one sync on one peer.
    Fsync,
    /// Slows syncs on one peer or all, then cuts power to all.
    SlowDisk,
    /// Fills a peer's disk temporarily.
    Full,
    /// Deletes a peer's data directory.
    Wipe,
    /// Restores a stale copy of a peer's data directory.
    Old,
    /// Skews a peer's wall clock by up to ten years.
    Clock,
}

/// All fault kinds, by name.
pub const KINDS: [(&str, Kind); 15] = [
    ("kill", Kind::Kill),
    ("pause", Kind::Pause),
    ("restarts", Kind::Restarts),
    ("cuts", Kind::Cuts),
    ("loss", Kind::Loss),
    ("slow", Kind::Slow),
    ("reset", Kind::Reset),
    ("replay", Kind::Replay),
    ("power", Kind::Power),
    ("fsync", Kind::Fsync),
    ("slow-disk", Kind::SlowDisk),
    ("full", Kind::Full),
    ("wipe", Kind::Wipe),
    ("old", Kind::Old),
    ("clock", Kind::Clock),
];

impl Kind {
    /// The kind's name in `KINDS`.
    pub fn name(self) -> &'static str {
        KINDS.iter().find(|(_, kind)| *kind == self).map_or("", |(name, _)| name)
    }

    /// Looks up a kind by name.
    ///
    /// # Errors
    /// The name is unknown. The message lists the valid names.
    pub fn named(name: &str) -> Result<Kind, String> {
        let found = KINDS.iter().find(|(known, _)| *known == name).map(|(_, kind)| *kind);
        found.ok_or_else(|| format!("there are {}", KINDS.map(|(name, _)| name).join(", ")))
    }

    /// Faults that lose or compromise a disk, or need a peer to themselves. A round has at most one, because durability holds only
    /// while fewer than W disks are lost between repairs.
    fn is_heavy(self) -> bool {
        matches!(self, Kind::Fsync | Kind::SlowDisk | Kind::Full | Kind::Wipe | Kind::Old | Kind::Clock)
    }

    fn is_of_network(self) -> bool {
        matches!(self, Kind::Cuts | Kind::Slow)
    }

    /// Selection weight among faults that are neither heavy nor network faults.
    fn weight(self) -> u32 {
        match self {
            Kind::Kill => 12,
            Kind::Power => 3,
            Kind::Restarts => 2,
            _ => 1,
        }
    }

    /// Why this fault is unavailable, or `None` if it can be used.
    fn is_missing(self, machine: &Machine, sync: SyncMode, replicas: u8) -> Option<String> {
        let crashes = !matches!(self, Kind::Pause | Kind::Cuts | Kind::Loss | Kind::Slow | Kind::Reset | Kind::Replay);
        if sync != SyncMode::Always && crashes {
            return Some("a crash may lose what was acknowledged before its sync: only --sync always promises more".to_string());
        }
        if replicas < 3 && matches!(self, Kind::Wipe | Kind::Old) {
            return Some("a disk may be lost only where there are three replicas or more".to_string());
        }
        match self {
            Kind::Power | Kind::Full => machine.disks.clone().err(),
            Kind::Fsync | Kind::SlowDisk => machine.tracing.clone().err(),
            Kind::Clock => machine.faketime.clone().err(),
            Kind::Loss => machine.namespaces.clone().err(),
            _ => None,
        }
    }
}

/// Splits `wanted` into available faults and skipped ones, with reasons.
pub fn available(wanted: &[Kind], machine: &Machine, sync: SyncMode, replicas: u8) -> (Vec<Kind>, BTreeMap<&'static str, String>) {
    let missing = |kind: &Kind| kind.is_missing(machine, sync, replicas);
    let skipped = wanted.iter().filter_map(|kind| Some((kind.name(), missing(kind)?))).collect();
    (wanted.iter().copied().filter(|kind| missing(kind).is_none()).collect(), skipped)
}

/// One nemesis action.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Step {
    /// Applies a fault to a peer.
    Hit(Kind, usize),
    /// Cuts power to these peers simultaneously.
    PowerOff(Vec<usize>),
    /// Cuts these links.
    Cut(Vec<Way>),
    /// Adds latency to these links.
    Slow(Vec<Way>, Duration),
    /// Stops reading from these links.
    Stop(Vec<Way>),
    /// Clears all network faults.
    Calm,
    /// Sleeps.
    Rest(Duration),
}

/// Generates each round's fault schedule.
pub struct Plan {
    light: Vec<Kind>,
    network: Vec<Kind>,
    heavy: Vec<Kind>,
    /// Shuffled kinds still to be drawn before any repeats.
    deck: Vec<Kind>,
    peers: usize,
    /// Schedules only cluster-wide power cuts.
    pub only_blackouts: bool,
}

/// Maximum light faults per round.
const HITS_MAX: u64 = 14;
const HITS_MIN: u64 = 8;
/// One cut in this many is a long one.
const LONG_CUTS: u64 = 6;

impl Plan {
    /// A generator of these fault kinds for a cluster of `peers` peers.
    pub fn new(kinds: &[Kind], peers: usize) -> Plan {
        let those = |is_one: fn(&Kind) -> bool| kinds.iter().copied().filter(is_one).collect::<Vec<_>>();
        let light = those(|kind| !kind.is_heavy() && !kind.is_of_network());
        let (network, heavy) = (those(|kind| kind.is_of_network()), those(|kind| kind.is_heavy()));
        Plan { light, network, heavy, deck: Vec::new(), peers, only_blackouts: false }
    }

    /// Generates the next round's steps.
    pub fn draw(&mut self, dice: &mut Dice) -> Vec<Step> {
        if self.only_blackouts {
            return vec![Step::Rest(Duration::from_millis(1_500)), Step::PowerOff((0..self.peers).collect())];
        }
        let mut steps = Vec::new();
        let weights: Vec<u32> = self.light.iter().map(|kind| kind.weight()).collect();
        for number in 0..dice.between(HITS_MIN, HITS_MAX) {
            if self.light.is_empty() {
                steps.push(Step::Rest(Duration::from_millis(300)));
                continue;
            }
            // Drawing from the deck first makes even a short run exercise every kind.
            let kind = match self.turn(number, &self.light.clone(), dice) {
                Some(kind) => kind,
                None => self.light[dice.weighted(&weights)],
            };
            steps.push(self.hit(kind, dice));
        }
        let heavies = self.heavy.clone();
        if let Some(kind) = self.turn(0, &heavies, dice) {
            steps.insert(dice.below(steps.len() as u64 + 1) as usize, self.hit(kind, dice));
        }
        if let Some(kind) = self.turn(0, &self.network.clone(), dice) {
            let from = dice.below(steps.len() as u64) as usize;
            let to = dice.between(from as u64 + 1, (from as u64 + 4).min(steps.len() as u64)) as usize;
            steps.insert(to, Step::Calm);
            // Some cuts last long enough for failure detection and fallback nodes to take effect.
            let is_long = kind == Kind::Cuts && dice.below(LONG_CUTS) == 0;
            let so_long = if is_long { dice.between(5_000, 15_000) } else { dice.spread(50, 2_500) };
            steps.insert(from, Step::Rest(Duration::from_millis(so_long)));
            steps.insert(from, self.weather(kind, dice));
        }
        steps
    }

    /// Draws one of `of` from the deck. Returns `None` after a round's first two faults, leaving the choice to the weights.
    fn turn(&mut self, number: u64, of: &[Kind], dice: &mut Dice) -> Option<Kind> {
        if of.is_empty() || number >= 2 {
            return None;
        }
        if !self.deck.iter().any(|kind| of.contains(kind)) {
            let mut anew = of.to_vec();
            while !anew.is_empty() {
                self.deck.push(anew.swap_remove(dice.below(anew.len() as u64) as usize));
            }
        }
        let at = self.deck.iter().position(|kind| of.contains(kind))?;
        Some(self.deck.remove(at))
    }

    fn hit(&self, kind: Kind, dice: &mut Dice) -> Step {
        let peer = dice.below(self.peers as u64) as usize;
        if kind != Kind::Power {
            return Step::Hit(kind, peer);
        }
        let mut all: Vec<usize> = (0..self.peers).collect();
        all.rotate_left(peer);
        all.truncate([1, 2, self.peers][dice.weighted(&[4, 1, 1])]);
        Step::PowerOff(all)
    }

    fn weather(&self, kind: Kind, dice: &mut Dice) -> Step {
        let one = dice.below(self.peers as u64) as usize;
        let another = (one + 1 + dice.below(self.peers as u64 - 1) as usize) % self.peers;
        let split = dice.between(1, self.peers as u64 / 2) as usize;
        let all = (0..self.peers).flat_map(|from| (0..self.peers).map(move |to| Way { from, to }));
        let all: Vec<Way> = all.filter(|way| way.from != way.to).collect();
        let shape = dice.below(5);
        let is_meant = |way: &&Way| match shape {
            // In order: a two-sided split; one peer's outbound links; its inbound links; one pair in both directions; one pair in
            // one direction.
            0 => (way.from < split) != (way.to < split),
            1 => way.from == one,
            2 => way.to == one,
            3 => (way.from, way.to) == (one, another) || (way.to, way.from) == (one, another),
            _ => (way.from, way.to) == (one, another),
        };
        let ways: Vec<Way> = all.iter().filter(is_meant).copied().collect();
        match kind {
            Kind::Cuts => Step::Cut(ways),
            _ if dice.chance(0.3) => Step::Stop(ways),
            _ => Step::Slow(ways, Duration::from_millis(dice.spread(10, 1_500))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn machine() -> Machine {
        let no = || Err("not here".to_string());
        Machine { disks: no(), tracing: no(), faketime: Err("not here".to_string()), namespaces: no() }
    }

    #[test]
    fn available_faults_depend_on_the_host_and_sync_mode() {
        let all = KINDS.map(|(_, kind)| kind);
        let (kinds, skipped) = available(&all, &machine(), SyncMode::Always, 3);
        assert_eq!(skipped.keys().copied().collect::<Vec<_>>(), ["clock", "fsync", "full", "loss", "power", "slow-disk"]);
        assert_eq!(kinds.len(), KINDS.len() - 6);
        let (kinds, _) = available(&all, &machine(), SyncMode::Never, 3);
        assert_eq!(kinds, [Kind::Pause, Kind::Cuts, Kind::Slow, Kind::Reset, Kind::Replay]);
    }

    #[test]
    fn every_kind_is_scheduled_with_one_heavy_fault_per_round() {
        let all = KINDS.map(|(_, kind)| kind);
        let (mut plan, mut dice) = (Plan::new(&all, 5), Dice::of(1, 0));
        let rounds: Vec<Vec<Step>> = (0..6).map(|_| plan.draw(&mut dice)).collect();
        for (name, kind) in KINDS.iter().filter(|(_, kind)| !kind.is_of_network() && *kind != Kind::Power) {
            assert!(rounds.iter().flatten().any(|step| matches!(step, Step::Hit(hit, _) if hit == kind)), "{name}");
        }
        for steps in &rounds {
            assert_eq!(steps.iter().filter(|step| matches!(step, Step::Hit(kind, _) if kind.is_heavy())).count(), 1);
            let weather = |step: &Step| matches!(step, Step::Cut(_) | Step::Slow(..) | Step::Stop(_));
            let begins = steps.iter().position(weather).expect("the network is in trouble, too");
            assert!(steps[begins..].contains(&Step::Calm));
        }
        assert!(rounds.iter().flatten().any(|step| matches!(step, Step::PowerOff(_))));
        let (mut again, mut dice) = (Plan::new(&all, 5), Dice::of(1, 0));
        assert_eq!(rounds[0], again.draw(&mut dice), "one seed is one plan");
    }
}
