//! The zones of a cluster: how far apart they are, and whether it survives the loss of each. `henge status` and the console both
//! show this.

mod loss;
#[cfg(test)]
mod tests;

use super::text::plural;
use crate::membership::{RoundTrips, Topology};
use crate::ring::MemberId;
use loss::Loss;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// A list of round trips to more zones than this shows only the nearest and the farthest.
const LISTED_ZONES_MAX: usize = 4;

/// The zones of a cluster that has several, in natural order: zone-2 before zone-10.
#[derive(Debug)]
pub(crate) struct Zones {
    zones: Vec<Zone>,
    positions: BTreeMap<MemberId, usize>,
    partitions: usize,
}

#[derive(Serialize, Debug)]
pub(crate) struct Zone {
    pub(crate) name: String,
    pub(crate) members: usize,
    pub(crate) up: usize,
    /// To each other zone with which a link has been measured, nearest first.
    round_trips: Vec<ZoneRoundTrip>,
    /// True if `loss` is empty.
    survives_loss: bool,
    /// The state of the cluster without this zone, and without the members that are down already.
    loss: Loss,
}

#[derive(Serialize, Debug)]
struct ZoneRoundTrip {
    zone: String,
    /// The median over the links between the two zones, as measured at either end.
    ms: u64,
}

impl Zones {
    /// `up` has the members that respond, with their round trips. Returns `None` if all members are in one zone.
    pub(crate) fn of(topology: &Topology, up: &BTreeMap<MemberId, &RoundTrips>) -> Option<Zones> {
        let config = topology.config();
        let members = || config.all_members().filter(|member| config.is_participant(member.member));
        let names: BTreeSet<(usize, &str)> = members().map(|member| (member.zone.len(), member.zone.as_str())).collect();
        if names.len() < 2 {
            return None;
        }

        let names: Vec<&str> = names.into_iter().map(|(_, name)| name).collect();
        let position_of = |zone: &str| names.iter().position(|name| *name == zone);
        let positions: BTreeMap<_, _> = members().filter_map(|member| Some((member.member, position_of(&member.zone)?))).collect();
        let mut running = positions.clone();
        running.retain(|member, _| up.contains_key(member));

        let medians = median_round_trips(&positions, up);
        let zone = |(position, loss): (usize, Loss)| {
            let count = |members: &BTreeMap<MemberId, usize>| members.values().filter(|zone| **zone == position).count();
            let measured = medians.range((position, 0)..(position + 1, 0));
            let mut round_trips: Vec<_> =
                measured.map(|((_, other), ms)| ZoneRoundTrip { zone: names[*other].to_string(), ms: *ms }).collect();
            round_trips.sort_by_key(|round_trip| round_trip.ms);

            let name = names[position].to_string();
            let survives_loss = loss == Loss::default();
            Zone { name, members: count(&positions), up: count(&running), round_trips, survives_loss, loss }
        };
        let zones = loss::by_zone(topology, &running, names.len()).into_iter().enumerate().map(zone).collect();
        Some(Zones { zones, positions, partitions: topology.routes().len() })
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Zone> {
        self.zones.iter()
    }

    pub(crate) fn zone_of(&self, member: MemberId) -> Option<&Zone> {
        self.positions.get(&member).map(|position| &self.zones[*position])
    }

    /// Describes all zones in one clause.
    pub(crate) fn summary(&self) -> String {
        let vital: Vec<&Zone> = self.iter().filter(|zone| !zone.survives_loss).collect();
        let verdict = match vital[..] {
            [] => "survives the loss of any one zone".to_string(),
            _ if vital.len() == self.zones.len() => "does not survive the loss of any of its zones".to_string(),
            _ if vital.len() > LISTED_ZONES_MAX => {
                format!("does not survive the loss of any of {} of its {} zones", vital.len(), self.zones.len())
            }
            _ => format!("does not survive the loss of {}", vital.iter().map(|zone| zone.label()).collect::<Vec<_>>().join(" or ")),
        };

        let down: usize = self.iter().map(|zone| zone.members - zone.up).sum();
        if down == 0 {
            return format!("the cluster {verdict}");
        }
        format!("with {} down, the cluster {verdict}", plural(down, "peer"))
    }

    /// Whether the cluster survives the loss of a zone, and otherwise what it loses.
    pub(crate) fn verdict(&self, zone: &Zone) -> String {
        let Loss { partitions_without_majority: minority, partitions_without_replica: none, stops_ring_changes } = zone.loss;
        let effects = [
            (minority > 0).then(|| format!("majority lost in {minority} of {}", plural(self.partitions, "partition"))),
            (none > 0).then(|| format!("all replicas lost in {none}")),
            stops_ring_changes.then(|| "ring changes stop".to_string()),
        ];
        let effects: Vec<String> = effects.into_iter().flatten().collect();

        match zone.up {
            _ if !effects.is_empty() => format!("no: {}", effects.join(", ")),
            0 => "yes, it is down".to_string(),
            _ => "yes".to_string(),
        }
    }
}

impl Zone {
    pub(crate) fn label(&self) -> String {
        label(&self.name)
    }

    pub(crate) fn round_trips_text(&self) -> String {
        let text = |ZoneRoundTrip { zone, ms }: &ZoneRoundTrip| match ms {
            0 => format!("<1 ms to {}", label(zone)),
            _ => format!("{ms} ms to {}", label(zone)),
        };
        match &self.round_trips[..] {
            [] => "not measured".to_string(),
            [nearest, others @ .., farthest] if self.round_trips.len() > LISTED_ZONES_MAX => {
                format!("{}, {} more, {}", text(nearest), others.len(), text(farthest))
            }
            all => all.iter().map(text).collect::<Vec<_>>().join(", "),
        }
    }
}

/// A zone's name for use in a sentence. It is quoted and escaped if it could be mistaken for other words, or hide or reorder them.
fn label(name: &str) -> String {
    let is_plain = !name.is_empty() && name.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_./".contains(letter));
    if is_plain { name.to_string() } else { format!("{name:?}") }
}

/// The round trip for each ordered pair of different zones. The median ignores a single member with a bad link.
fn median_round_trips(
    positions: &BTreeMap<MemberId, usize>,
    up: &BTreeMap<MemberId, &RoundTrips>,
) -> BTreeMap<(usize, usize), u64> {
    let mut samples: BTreeMap<(usize, usize), Vec<u64>> = BTreeMap::new();
    for (from, round_trips) in up {
        for (to, ms) in round_trips.iter().filter(|(to, _)| up.contains_key(to)) {
            if let Some((&from, &to)) = positions.get(from).zip(positions.get(to)).filter(|(from, to)| from != to) {
                samples.entry((from, to)).or_default().push(*ms);
                samples.entry((to, from)).or_default().push(*ms);
            }
        }
    }

    let median = |mut samples: Vec<u64>| {
        samples.sort_unstable();
        samples[(samples.len() - 1) / 2]
    };
    samples.into_iter().map(|(pair, samples)| (pair, median(samples))).collect()
}
