//! Peer links: one duplex connection per pair of members. The member with the smaller ID dials. The other dials too after a delay,
//! because the first may not have its current address.

use super::connection::Connection;
use super::driver::{Core, SharedCore};
use super::handshake::{self, Credentials, DialError, Greeted};
use super::reader::FrameReader;
use crate::limits;
use crate::peer::Introduction;
use crate::ring::MemberId;
use crate::vclock::Start;
use crate::wire::{RefusalCode, decode_message};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

/// Serves a link until it closes or is replaced.
pub(super) async fn serve_link(core: SharedCore, other: Introduction, greeted: Greeted) {
    let Greeted { mut reader, connection } = greeted;
    let (member, start) = (other.member, other.start);
    let Some(number) = core.borrow_mut().add_link(&other, connection.clone()) else { return connection.close() };
    while !connection.is_closed() {
        match take_turn(&core, &mut reader, &connection, (member, start), number) {
            Ok(true) => tokio::task::yield_now().await,
            Ok(false) => {
                if !reader.read(&connection).await {
                    break;
                }
            }
            Err(reason) => {
                tracing::warn!(%member, %reason, "closed a link");
                break;
            }
        }
    }
    core.borrow_mut().remove_link(member, number);
    connection.close();
}

/// Submits buffered messages, up to one connection's share of a batch. Returns true if there may be more.
fn take_turn(
    core: &SharedCore,
    reader: &mut FrameReader,
    connection: &Connection,
    (member, start): (MemberId, Start),
    number: u64,
) -> Result<bool, String> {
    let mut core = core.borrow_mut();
    for _ in 0..limits::FRAMES_PER_TURN_MAX {
        if !core.is_link(member, number) {
            return Err("replaced by another link to the same member".to_string());
        }
        let Some(frame) = reader.take().map_err(|error| error.to_string())? else { return Ok(false) };
        if let Some(refused) = handshake::refusal(&frame) {
            if refused.code == RefusalCode::OldStart {
                core.signals.halt_copy(handshake::said_by(&connection.address, &refused));
            }
            return Err(refused.message);
        }
        let message = decode_message(&frame).map_err(|error| error.to_string())?;
        core.message(member, start, message);
    }
    Ok(true)
}

/// Spawns a task to maintain the link to each other member. Never returns.
pub(super) async fn keep_links(core: SharedCore, own: Credentials) {
    let mut kept = BTreeSet::new();
    let signals = core.borrow().signals.clone();
    loop {
        let members: Vec<MemberId> = core.borrow().peer.founders().iter().map(|founder| founder.member).collect();
        let me = core.borrow().peer.introduction().member;
        for member in members.into_iter().filter(|member| *member != me) {
            if kept.insert(member) {
                tokio::task::spawn_local(keep_link(core.clone(), me, member, own.clone()));
            }
        }
        signals.members.notified().await;
    }
}

/// Redials a member with exponential backoff whenever it has no link.
async fn keep_link(core: SharedCore, me: MemberId, member: MemberId, own: Credentials) {
    let mut wait_ms = limits::REDIAL_MS_MIN;
    let mut search = Search { member, said: BTreeMap::new(), met: BTreeMap::new(), rounds: 0 };
    loop {
        let begun = Instant::now();
        wait_for_no_link(&core, member).await;
        if me > member {
            // Let the other member dial first: simultaneous dials would replace each other's link.
            tokio::time::sleep(Duration::from_millis(limits::REDIAL_OUT_OF_TURN_MS)).await;
        }
        if !core.borrow().has_link(member) {
            search.go_round(&core, &own).await;
        }
        if begun.elapsed() >= Duration::from_millis(limits::REDIAL_MS_MAX) && search.said.is_empty() {
            // The link was stable, so the member will probably be back soon.
            wait_ms = limits::REDIAL_MS_MIN;
        }
        let jitter = rand::random::<u64>() % (wait_ms / 2 + 1);
        tokio::time::sleep(Duration::from_millis(wait_ms + jitter)).await;
        wait_ms = (wait_ms * 2).min(limits::REDIAL_MS_MAX);
    }
}

/// Dial state for one member.
struct Search {
    member: MemberId,
    /// The last failure logged for each address, to suppress repeats.
    said: BTreeMap<String, String>,
    /// Other members found at the dialled addresses, with their generations.
    met: BTreeMap<String, (MemberId, Start)>,
    /// Dial rounds so far.
    rounds: usize,
}

impl Search {
    /// Dials the member's candidate addresses in order until it is linked, then serves that link until it closes.
    async fn go_round(&mut self, core: &SharedCore, own: &Credentials) {
        for (at, place) in self.places(core).into_iter().enumerate() {
            if core.borrow().has_link(self.member) {
                return;
            }
            if let Some(holder) = self.holder_of(&core.borrow(), &place) {
                self.say_once(at, &place, format!("{holder} now has this address; start the missing peer at any address"));
                continue;
            }
            let address = with_default_port(&place, &core.borrow().peer.introduction().address);
            // Any address but the member's current one may be an alias of a member that is already linked.
            if at > 0 {
                match handshake::identify(&address, own).await {
                    Ok(other) if core.borrow().link_start(other.member) == Some(other.start) => {
                        self.met.insert(place, (other.member, other.start));
                        continue;
                    }
                    Ok(_) => {}
                    Err(reason) => {
                        self.say_once(at, &place, reason);
                        continue;
                    }
                }
            }
            match handshake::dial(core, &address, own).await {
                Ok((other, greeted)) if other.member == self.member => {
                    self.said.clear();
                    return serve_link(core.clone(), other, greeted).await;
                }
                // A different member answered. Keep the link: its gossip may have the target's address.
                Ok((other, greeted)) => {
                    self.say_once(
                        at,
                        &place,
                        format!("{} now has this address; start the missing peer at any address", other.name),
                    );
                    self.met.insert(place, (other.member, other.start));
                    tokio::task::spawn_local(serve_link(core.clone(), other, greeted));
                }
                Err(DialError::WeAreACopy(reason)) => return core.borrow().signals.halt_copy(reason),
                Err(DialError::Failed(reason)) => self.say_once(at, &place, reason),
            }
        }
    }

    /// This round's candidates: the member's own addresses, plus one (in rotation) of the cluster's other known addresses that no
    /// linked member occupies. Two halves of a cluster that have both moved thus reconnect once any peer is at any member's former
    /// address.
    fn places(&mut self, core: &SharedCore) -> Vec<String> {
        let core = core.borrow();
        let mut places: Vec<String> = core.peer.places_of(self.member).into_iter().map(str::to_owned).collect();
        let all = core.peer.places();
        self.said.retain(|place, _| all.contains(&place.as_str()));
        self.met.retain(|place, _| all.contains(&place.as_str()));
        let is_strange = |place: &&str| !places.iter().any(|own| own == place) && self.holder_of(&core, place).is_none();
        let strange: Vec<&str> = all.into_iter().filter(is_strange).collect();
        places.extend(strange.get(self.rounds % strange.len().max(1)).map(|place| place.to_string()));
        self.rounds = self.rounds.wrapping_add(1);
        places
    }

    /// The name of a linked member that advertises `place` or was found there. Dialling it would keep replacing its link.
    fn holder_of(&self, core: &Core, place: &str) -> Option<String> {
        let met = self.met.get(place).filter(|(other, start)| core.link_start(*other) == Some(*start)).map(|(other, _)| *other);
        let is_there = |other: MemberId| core.has_link(other) && (met == Some(other) || core.peer.address_of(other) == Some(place));
        core.peer.founders().iter().find(|founder| is_there(founder.member)).map(|founder| founder.name.clone())
    }

    /// Logs a dial failure unless it repeats the last one for that address. Only the first candidate, the expected address, gets a
    /// warning.
    fn say_once(&mut self, at: usize, place: &str, reason: String) {
        if self.said.get(place) == Some(&reason) {
            return;
        }
        match at {
            0 => tracing::warn!(member = %self.member, address = %place, %reason, "no link"),
            _ => tracing::debug!(member = %self.member, address = %place, %reason, "member not found at this address either"),
        }
        self.said.insert(place.to_string(), reason);
    }
}

/// Completes a recorded address that has no port with the port of `own_address`. Version 0.1.0 formed clusters with such addresses,
/// and peers on separate hosts usually share a port.
fn with_default_port(recorded: &str, own_address: &str) -> String {
    let port_of = |address: &str| address.rsplit_once(':')?.1.parse::<u16>().ok();
    match (recorded.parse::<IpAddr>(), port_of(own_address)) {
        (Ok(ip), Some(port)) => SocketAddr::new(ip, port).to_string(),
        (Err(_), Some(port)) if port_of(recorded).is_none() => format!("{recorded}:{port}"),
        _ => recorded.to_string(),
    }
}

async fn wait_for_no_link(core: &SharedCore, member: MemberId) {
    let signals = core.borrow().signals.clone();
    while core.borrow().has_link(member) {
        signals.link_down.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use super::with_default_port;

    #[test]
    fn only_an_address_without_a_port_gets_the_default() {
        for (recorded, dialled) in [
            ("db", "db:7"),
            ("10.0.0.1", "10.0.0.1:7"),
            ("::1", "[::1]:7"),
            ("[::1]", "[::1]:7"),
            ("db:0", "db:0"),
            ("[::1]:9", "[::1]:9"),
        ] {
            assert_eq!(with_default_port(recorded, "self:7"), dialled);
        }
    }
}
