//! Peer links: one duplex connection per pair of members. The member with the smaller ID dials. The other dials too after a delay,
//! because the first may not have its current address.

use super::connection::Connection;
use super::driver::{Driver, SharedDriver};
use super::handshake::{self, Credentials, DialError, Established};
use super::legacy::with_default_port;
use super::link_input::LinkInput;
use super::names::DisplayNames;
use super::snapshots;
use crate::base::backoff::REDIAL;
use crate::limits;
use crate::link::{DecodeError, Decoded, Decoder};
use crate::peer::{Event, NodeIdentity, PeerMessage};
use crate::ring::MemberId;
use crate::vclock::Generation;
use crate::wire::{
    ExtensionError, ExtensionKind, PeerTooOld, RefusalCode, WireError, decode_frontend_addresses, decode_token_sync,
};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::{Duration, Instant};

/// A link's task yields after this many bytes. Frames, and the responses in them, take memory without a charge until the next flush.
const TURN_BYTES_MAX: usize = 2 * limits::SOCKET_READ_BYTES_MAX;

/// Serves a link until it closes or is replaced.
pub(super) async fn serve_link(driver: SharedDriver, other: NodeIdentity, established: Established) {
    let Established { reader, connection, protocol } = established;
    let member = other.member;
    let Some(link_id) = driver.borrow_mut().add_link(&other, protocol, connection.clone()) else { return connection.close() };
    let link = Link { member, generation: other.generation, link_id };
    connection.keep_buffer_between_bursts();

    let mut decoder = Decoder::default();
    let mut input = LinkInput::new(reader);
    let mut turn_bytes = 0;
    while !connection.is_closed() {
        driver.borrow().apply_zone_delay(member, &mut input);
        match submit_frames(&driver, &mut input, &mut decoder, &connection, link, &mut turn_bytes) {
            Ok(true) => {
                turn_bytes = 0;
                tokio::task::yield_now().await;
            }
            Ok(false) => {
                if !input.read(&connection).await {
                    break;
                }
            }
            Err(reason) => {
                tracing::warn!(%member, %reason, "closed a link");
                break;
            }
        }
    }

    driver.borrow_mut().remove_link(member, link_id);
    connection.close();
}

/// Identifies a link and the process at its other end.
#[derive(Clone, Copy)]
struct Link {
    member: MemberId,
    generation: Generation,
    link_id: u64,
}

/// Why this peer closes a link.
#[derive(Debug, thiserror::Error)]
enum LinkError {
    #[error("replaced by another link to the same member")]
    Replaced,
    #[error("{message}")]
    Refused { message: String },
    #[error(transparent)]
    Wire(#[from] WireError),
    #[error(transparent)]
    Extension(#[from] ExtensionError),
    #[error(transparent)]
    Decode(#[from] DecodeError),
}

/// Submits buffered messages, up to one connection's share of a batch. Returns true if there may be more. `turn_bytes`
/// counts the frames since the task last yielded.
fn submit_frames(
    driver: &SharedDriver,
    input: &mut LinkInput,
    decoder: &mut Decoder,
    connection: &Connection,
    link: Link,
    turn_bytes: &mut usize,
) -> Result<bool, LinkError> {
    let Link { member, generation, link_id } = link;
    let mut driver = driver.borrow_mut();
    let mut messages = 0;
    while messages < limits::FRAMES_PER_BATCH_MAX {
        messages += 1;
        if !driver.is_current_link(member, link_id) {
            return Err(LinkError::Replaced);
        }
        if connection.is_closed() {
            return Ok(false);
        }

        let Some(frame) = input.next_frame()? else { return Ok(false) };
        let Some(frame) = decoder.reassemble(frame)? else { continue };

        if let Some(refused) = handshake::refusal(&frame) {
            if refused.code == RefusalCode::StaleGeneration {
                driver.signals.halt_stale(handshake::describe_refusal(&connection.address, &refused));
            }
            return Err(LinkError::Refused { message: refused.message });
        }

        // Addresses and tokens are the state of the driver, and never reach the peer.
        if frame.kind() == ExtensionKind::HttpAddress as u8 {
            driver.on_addresses(member, decode_frontend_addresses(&frame)?);
        } else if frame.kind() == ExtensionKind::TokenSync as u8 {
            driver.on_token_sync(member, &decode_token_sync(&frame)?);
        } else {
            match decoder.decode(&frame)? {
                Decoded::Batch(batch) => {
                    // An earlier message may make the peer notice a long pause, and close its links.
                    for message in batch.take_while(|_| !connection.is_closed()) {
                        driver.on_link_message(member, generation, message?);
                        messages += 1;
                    }
                }
                Decoded::Message(message @ PeerMessage::Control(_)) => {
                    driver.step_alone(Event::Message { from: member, generation, message });
                }
                Decoded::Message(message) => {
                    if let PeerMessage::Consensus(rounds) = &message {
                        messages += rounds.len().saturating_sub(1);
                    }
                    driver.on_link_message(member, generation, message);
                }
            }
        }

        *turn_bytes += frame.bytes().len();
        if *turn_bytes > TURN_BYTES_MAX {
            break;
        }
    }
    Ok(true)
}

/// Spawns a task to maintain the link to each other member. Never returns.
pub(super) async fn maintain_links(driver: SharedDriver, credentials: Credentials) {
    let maintained = Rc::new(RefCell::new(BTreeSet::new()));
    let signals = driver.borrow().signals.clone();
    loop {
        let members: Vec<MemberId> = driver.borrow().peer.members().iter().map(|founder| founder.member).collect();
        for member in members {
            if driver.borrow().wants_link(member) && maintained.borrow_mut().insert(member) {
                let driver = driver.clone();
                let credentials = credentials.clone();
                let maintained = maintained.clone();
                tokio::task::spawn_local(async move {
                    maintain_link(driver, member, credentials).await;
                    maintained.borrow_mut().remove(&member);
                });
            }
        }
        signals.members.notified().await;
    }
}

/// Redials a member with exponential backoff whenever it has no link, until it or this peer leaves the cluster.
async fn maintain_link(driver: SharedDriver, member: MemberId, credentials: Credentials) {
    let me = driver.borrow().peer.store().member();
    let signals = driver.borrow().signals.clone();
    let mut is_first_round = true;
    let mut last_hurried: Option<Instant> = None;
    let mut pauses = 0;
    let mut dialer = Dialer { member, last_errors: BTreeMap::new(), occupants: BTreeMap::new(), rounds: 0 };

    while driver.borrow().wants_link(member) {
        let started = Instant::now();
        wait_for_no_link(&driver, member).await;

        // Let the member with the smaller ID dial first: simultaneous dials would replace each other's link.
        let defers = me > member;
        let own_turn = Instant::now() + Duration::from_millis(limits::REVERSE_DIAL_DELAY_MS);
        // A joiner cannot link before it is introduced, and nobody dials a peer that was removed while it was down.
        let is_changing = driver.borrow().peer.topology().is_some_and(|topology| topology.config().phase().is_some());
        if (std::mem::take(&mut is_first_round) && defers) || is_changing {
            introduce(&driver, member, &credentials).await;
        }
        // Each outage gets the whole delay. The rest of an earlier one could end just as a restarted member dials.
        if defers && is_linked_by(own_turn, &driver, member).await {
            continue;
        }

        if driver.borrow().wants_link(member) && !driver.borrow().has_link(member) {
            dialer.dial_round(&driver, &credentials).await;
        }

        if started.elapsed() >= Duration::from_millis(limits::REDIAL_MS_MAX) && dialer.last_errors.is_empty() {
            // The link was stable, so the member will probably be back soon.
            pauses = 0;
        }
        let backoff_ms = REDIAL.pause_ms(pauses);
        let jitter = rand::random::<u64>() % (backoff_ms / 2 + 1);
        // A member that has just restarted introduces itself, and cannot coordinate until it is dialled. Introductions are
        // anonymous, so they cut the backoff short only now and then.
        let may_hurry = last_hurried.is_none_or(|at| at.elapsed() >= Duration::from_millis(limits::REDIAL_MS_MAX));
        tokio::select! {
            () = tokio::time::sleep(Duration::from_millis(backoff_ms + jitter)) => {}
            () = signals.introduced.notified(), if may_hurry => last_hurried = Some(Instant::now()),
        }
        pauses = pauses.saturating_add(1);
    }
}

/// Waits for a link to a member. False if there is none at the deadline.
async fn is_linked_by(deadline: Instant, driver: &SharedDriver, member: MemberId) -> bool {
    while !driver.borrow().has_link(member) && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(limits::REDIAL_MS_MIN)).await;
    }
    driver.borrow().has_link(member)
}

/// Exchanges ring snapshots with a member at its likeliest address.
async fn introduce(driver: &SharedDriver, member: MemberId, credentials: &Credentials) {
    let address = {
        let driver = driver.borrow();
        let Some(recorded) = driver.peer.address_of(member) else { return };
        if !driver.wants_link(member) {
            return;
        }
        with_default_port(recorded, &driver.peer.identity().address)
    };
    snapshots::exchange(driver, &address, credentials).await;
}

/// Dial state for one member.
struct Dialer {
    member: MemberId,
    /// The last failure logged for each address, to suppress repeats.
    last_errors: BTreeMap<String, String>,
    /// Other members found at the dialled addresses, with their generations.
    occupants: BTreeMap<String, (MemberId, Generation)>,
    /// Dial rounds so far.
    rounds: usize,
}

impl Dialer {
    /// Dials the member's candidate addresses in order until it is linked, then serves that link until it closes.
    async fn dial_round(&mut self, driver: &SharedDriver, credentials: &Credentials) {
        for (index, candidate) in self.candidates(driver).into_iter().enumerate() {
            if driver.borrow().has_link(self.member) || !driver.borrow().wants_link(self.member) {
                return;
            }
            if let Some(occupant) = self.occupant_name(&driver.borrow(), &candidate) {
                self.log_failure(
                    index,
                    &candidate,
                    format!("{occupant} now has this address; start the missing peer at any address"),
                );
                continue;
            }

            let address = with_default_port(&candidate, &driver.borrow().peer.identity().address);
            // Any address but the member's current one may be an alias of a member that is already linked.
            if index > 0 {
                match handshake::identify(&address, credentials).await {
                    Ok(other) if driver.borrow().link_generation(other.member) == Some(other.generation) => {
                        self.occupants.insert(candidate, (other.member, other.generation));
                        continue;
                    }
                    Ok(_) => {}
                    Err(reason) => {
                        self.log_failure(index, &candidate, reason.to_string());
                        continue;
                    }
                }
            }

            match handshake::dial(driver, &address, credentials).await {
                Ok((other, established)) if other.member == self.member => {
                    self.last_errors.clear();
                    return serve_link(driver.clone(), other, established).await;
                }
                // A different member answered. Keep the link: its gossip may have the target's address.
                Ok((other, established)) => {
                    self.log_failure(
                        index,
                        &candidate,
                        format!("{} now has this address; start the missing peer at any address", other.name),
                    );
                    self.occupants.insert(candidate, (other.member, other.generation));
                    tokio::task::spawn_local(serve_link(driver.clone(), other, established));
                }
                Err(DialError::StaleDataDir(reason)) => return driver.borrow().signals.halt_stale(reason),
                Err(DialError::Refused(reason)) => {
                    snapshots::exchange(driver, &address, credentials).await;
                    if driver.borrow().wants_link(self.member) {
                        self.log_failure(index, &candidate, reason.to_string());
                    }
                }
                Err(DialError::TooOld) => {
                    let name = DisplayNames::new(driver.borrow().peer.members()).name_of(self.member);
                    self.log_failure(index, &candidate, PeerTooOld(&name).to_string());
                }
                Err(DialError::Failed(reason)) => self.log_failure(index, &candidate, reason.to_string()),
            }
        }
    }

    /// This round's candidates: the member's own addresses, plus one (in rotation) of the cluster's other known addresses that no
    /// linked member occupies. Two halves of a cluster that have both moved thus reconnect once any peer is at any member's former
    /// address.
    fn candidates(&mut self, driver: &SharedDriver) -> Vec<String> {
        let driver = driver.borrow();
        let mut candidates: Vec<String> = driver.peer.addresses_of(self.member).into_iter().map(str::to_owned).collect();
        let all = driver.peer.known_addresses();
        self.last_errors.retain(|candidate, _| all.contains(&candidate.as_str()));
        self.occupants.retain(|candidate, _| all.contains(&candidate.as_str()));
        let is_unclaimed = |candidate: &&str| {
            !candidates.iter().any(|known| known == candidate) && self.occupant_name(&driver, candidate).is_none()
        };
        let unclaimed: Vec<&str> = all.into_iter().filter(is_unclaimed).collect();
        candidates.extend(unclaimed.get(self.rounds % unclaimed.len().max(1)).map(|candidate| candidate.to_string()));
        self.rounds = self.rounds.wrapping_add(1);
        candidates
    }

    /// The name of a linked member that advertises `candidate` or was found there. Dialling it would keep replacing its link.
    fn occupant_name(&self, driver: &Driver, candidate: &str) -> Option<String> {
        let occupants = self
            .occupants
            .get(candidate)
            .filter(|(other, generation)| driver.link_generation(*other) == Some(*generation))
            .map(|(other, _)| *other);
        let is_occupant = |other: MemberId| {
            driver.has_link(other) && (occupants == Some(other) || driver.peer.address_of(other) == Some(candidate))
        };
        driver.peer.members().iter().find(|founder| is_occupant(founder.member)).map(|founder| founder.name.clone())
    }

    /// Logs a dial failure unless it repeats the last one for that address. Only the first candidate, the expected address, gets a
    /// warning.
    fn log_failure(&mut self, index: usize, candidate: &str, reason: String) {
        if self.last_errors.get(candidate) == Some(&reason) {
            return;
        }
        match index {
            0 => tracing::warn!(member = %self.member, address = %candidate, %reason, "no link"),
            _ => tracing::debug!(member = %self.member, address = %candidate, %reason, "member not found at this address either"),
        }
        self.last_errors.insert(candidate.to_string(), reason);
    }
}

async fn wait_for_no_link(driver: &SharedDriver, member: MemberId) {
    let signals = driver.borrow().signals.clone();
    while driver.borrow().has_link(member) {
        signals.link_down.notified().await;
    }
}
