//! Nemesis fault kinds and the schedule of each round.

use crate::chaos::capabilities::Capabilities;
use crate::chaos::proxy::Link;
use crate::rng::SimRng;
use henge::message::SyncMode;
use std::collections::BTreeMap;
use std::time::Duration;

/// A kind of fault.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Kind {
    /// Kills a peer with SIGKILL and restarts it.
    Kill,
    /// Stops a peer gracefully with SIGTERM and restarts it.
    Term,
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
    StaleRestore,
    /// Skews a peer's wall clock by up to ten years.
    Clock,
}

/// All fault kinds, by name.
pub const KINDS: [(&str, Kind); 16] = [
    ("kill", Kind::Kill),
    ("term", Kind::Term),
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
    ("old", Kind::StaleRestore),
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
        found.ok_or_else(|| format!("expected one of {}", KINDS.map(|(name, _)| name).join(", ")))
    }

    /// Faults that lose or compromise a disk, or need a peer to themselves. A round has at most one, because durability holds only
    /// while fewer than W disks are lost between repairs.
    fn is_heavy(self) -> bool {
        matches!(self, Kind::Fsync | Kind::SlowDisk | Kind::Full | Kind::Wipe | Kind::StaleRestore | Kind::Clock)
    }

    fn is_network(self) -> bool {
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
    fn unavailable_reason(self, capabilities: &Capabilities, sync: SyncMode, replicas: u8) -> Option<String> {
        let crashes = !matches!(self, Kind::Term | Kind::Pause | Kind::Cuts | Kind::Loss | Kind::Slow | Kind::Reset | Kind::Replay);
        if sync != SyncMode::Always && crashes {
            return Some("requires --sync always: in other modes a crash may lose acknowledged writes".to_string());
        }
        if replicas < 3 && matches!(self, Kind::Wipe | Kind::StaleRestore) {
            return Some("losing a disk requires at least three replicas".to_string());
        }
        match self {
            Kind::Power | Kind::Full => capabilities.disks.clone().err(),
            Kind::Fsync | Kind::SlowDisk => capabilities.tracing.clone().err(),
            Kind::Clock => capabilities.faketime.clone().err(),
            Kind::Loss => capabilities.namespaces.clone().err(),
            _ => None,
        }
    }
}

/// Splits `wanted` into available faults and skipped ones, with reasons.
pub fn available(
    wanted: &[Kind],
    capabilities: &Capabilities,
    sync: SyncMode,
    replicas: u8,
) -> (Vec<Kind>, BTreeMap<&'static str, String>) {
    let missing = |kind: &Kind| kind.unavailable_reason(capabilities, sync, replicas);
    let skipped = wanted.iter().filter_map(|kind| Some((kind.name(), missing(kind)?))).collect();
    (wanted.iter().copied().filter(|kind| missing(kind).is_none()).collect(), skipped)
}

/// One nemesis action.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Step {
    /// Applies a fault to a peer.
    Inject(Kind, usize),
    /// Cuts power to these peers simultaneously.
    PowerOff(Vec<usize>),
    /// Cuts these links.
    Cut(Vec<Link>),
    /// Adds latency to these links.
    Slow(Vec<Link>, Duration),
    /// Stops reading from these links.
    Stop(Vec<Link>),
    /// Clears all network faults.
    ClearFaults,
    /// Sleeps.
    Sleep(Duration),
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
    pub only_full_power_cuts: bool,
}

/// Maximum light faults per round.
const LIGHT_FAULTS_MAX: u64 = 14;
const LIGHT_FAULTS_MIN: u64 = 8;
/// One cut in this many is a long one.
const LONG_CUTS: u64 = 6;

impl Plan {
    /// A generator of these fault kinds for a cluster of `peers` peers.
    pub fn new(kinds: &[Kind], peers: usize) -> Plan {
        let matching = |predicate: fn(&Kind) -> bool| kinds.iter().copied().filter(predicate).collect::<Vec<_>>();
        let light = matching(|kind| !kind.is_heavy() && !kind.is_network());
        let (network, heavy) = (matching(|kind| kind.is_network()), matching(|kind| kind.is_heavy()));
        Plan { light, network, heavy, deck: Vec::new(), peers, only_full_power_cuts: false }
    }

    /// Generates the next round's steps.
    pub fn draw(&mut self, rng: &mut SimRng) -> Vec<Step> {
        if self.only_full_power_cuts {
            return vec![Step::Sleep(Duration::from_millis(1_500)), Step::PowerOff((0..self.peers).collect())];
        }
        let mut steps = Vec::new();
        let weights: Vec<u32> = self.light.iter().map(|kind| kind.weight()).collect();
        for number in 0..rng.between(LIGHT_FAULTS_MIN, LIGHT_FAULTS_MAX) {
            if self.light.is_empty() {
                steps.push(Step::Sleep(Duration::from_millis(300)));
                continue;
            }
            // Drawing from the deck first makes even a short run exercise every kind.
            let kind = match self.draw_from_deck(number, &self.light.clone(), rng) {
                Some(kind) => kind,
                None => self.light[rng.weighted(&weights)],
            };
            steps.push(self.peer_fault(kind, rng));
        }
        let heavy = self.heavy.clone();
        if let Some(kind) = self.draw_from_deck(0, &heavy, rng) {
            steps.insert(rng.below(steps.len() as u64 + 1) as usize, self.peer_fault(kind, rng));
        }
        if let Some(kind) = self.draw_from_deck(0, &self.network.clone(), rng) {
            let from = rng.below(steps.len() as u64) as usize;
            let to = rng.between(from as u64 + 1, (from as u64 + 4).min(steps.len() as u64)) as usize;
            steps.insert(to, Step::ClearFaults);
            // Some cuts last long enough for failure detection and fallback nodes to take effect.
            let is_long = kind == Kind::Cuts && rng.below(LONG_CUTS) == 0;
            let duration_ms = if is_long { rng.between(5_000, 15_000) } else { rng.log_uniform(50, 2_500) };
            steps.insert(from, Step::Sleep(Duration::from_millis(duration_ms)));
            steps.insert(from, self.network_fault(kind, rng));
        }
        steps
    }

    /// Draws one of `candidates` from the deck. Returns `None` after a round's first two faults, leaving the choice to the weights.
    fn draw_from_deck(&mut self, number: u64, candidates: &[Kind], rng: &mut SimRng) -> Option<Kind> {
        if candidates.is_empty() || number >= 2 {
            return None;
        }
        if !self.deck.iter().any(|kind| candidates.contains(kind)) {
            let mut unshuffled = candidates.to_vec();
            while !unshuffled.is_empty() {
                self.deck.push(unshuffled.swap_remove(rng.below(unshuffled.len() as u64) as usize));
            }
        }
        let at = self.deck.iter().position(|kind| candidates.contains(kind))?;
        Some(self.deck.remove(at))
    }

    fn peer_fault(&self, kind: Kind, rng: &mut SimRng) -> Step {
        let peer = rng.below(self.peers as u64) as usize;
        if kind != Kind::Power {
            return Step::Inject(kind, peer);
        }
        let mut all: Vec<usize> = (0..self.peers).collect();
        all.rotate_left(peer);
        all.truncate([1, 2, self.peers][rng.weighted(&[4, 1, 1])]);
        Step::PowerOff(all)
    }

    fn network_fault(&self, kind: Kind, rng: &mut SimRng) -> Step {
        let one = rng.below(self.peers as u64) as usize;
        let another = (one + 1 + rng.below(self.peers as u64 - 1) as usize) % self.peers;
        let split = rng.between(1, self.peers as u64 / 2) as usize;
        let all = (0..self.peers).flat_map(|from| (0..self.peers).map(move |to| Link { from, to }));
        let all: Vec<Link> = all.filter(|link| link.from != link.to).collect();
        let shape = rng.below(5);
        let is_affected = |link: &&Link| match shape {
            // In order: a two-sided split; one peer's outbound links; its inbound links; one pair in both directions; one pair in
            // one direction.
            0 => (link.from < split) != (link.to < split),
            1 => link.from == one,
            2 => link.to == one,
            3 => (link.from, link.to) == (one, another) || (link.to, link.from) == (one, another),
            _ => (link.from, link.to) == (one, another),
        };
        let links: Vec<Link> = all.iter().filter(is_affected).copied().collect();
        match kind {
            Kind::Cuts => Step::Cut(links),
            _ if rng.chance(0.3) => Step::Stop(links),
            _ => Step::Slow(links, Duration::from_millis(rng.log_uniform(10, 1_500))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn capabilities() -> Capabilities {
        let unsupported = || Err("unsupported".to_string());
        Capabilities {
            disks: unsupported(),
            tracing: unsupported(),
            faketime: Err("unsupported".to_string()),
            namespaces: unsupported(),
        }
    }

    #[test]
    fn available_faults_depend_on_the_host_and_sync_mode() {
        let all = KINDS.map(|(_, kind)| kind);
        let (kinds, skipped) = available(&all, &capabilities(), SyncMode::Always, 3);
        assert_eq!(skipped.keys().copied().collect::<Vec<_>>(), ["clock", "fsync", "full", "loss", "power", "slow-disk"]);
        assert_eq!(kinds.len(), KINDS.len() - 6);
        let (kinds, _) = available(&all, &capabilities(), SyncMode::Never, 3);
        assert_eq!(kinds, [Kind::Term, Kind::Pause, Kind::Cuts, Kind::Slow, Kind::Reset, Kind::Replay]);
    }

    #[test]
    fn every_kind_is_scheduled_with_one_heavy_fault_per_round() {
        let all = KINDS.map(|(_, kind)| kind);
        let (mut plan, mut rng) = (Plan::new(&all, 5), SimRng::new(1, 0));
        let rounds: Vec<Vec<Step>> = (0..6).map(|_| plan.draw(&mut rng)).collect();
        for (name, kind) in KINDS.iter().filter(|(_, kind)| !kind.is_network() && *kind != Kind::Power) {
            assert!(rounds.iter().flatten().any(|step| matches!(step, Step::Inject(injected, _) if injected == kind)), "{name}");
        }
        for steps in &rounds {
            assert_eq!(steps.iter().filter(|step| matches!(step, Step::Inject(kind, _) if kind.is_heavy())).count(), 1);
            let network_fault = |step: &Step| matches!(step, Step::Cut(_) | Step::Slow(..) | Step::Stop(_));
            let start = steps.iter().position(network_fault).expect("every round has a network fault");
            assert!(steps[start..].contains(&Step::ClearFaults));
        }
        assert!(rounds.iter().flatten().any(|step| matches!(step, Step::PowerOff(_))));
        let (mut again, mut rng) = (Plan::new(&all, 5), SimRng::new(1, 0));
        assert_eq!(rounds[0], again.draw(&mut rng), "the seed determines the schedule");
    }
}
