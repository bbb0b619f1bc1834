//! Decides when to propose: for an operator's command, and to end a phase.

use super::RingControl;
use crate::membership::{AdminReply, Agent, Command, Consent, PlanError, Proposal, RingConfig};
use crate::peer::cluster::Cluster;
use crate::peer::{Now, Origin};
use crate::ring::Change;
use rand::RngExt;

/// After this long without a decision, a command's outcome is unknown.
const COMMAND_TIMEOUT_MS: u64 = 8_000;
/// Voters take turns at this interval, so that they rarely preempt each other.
const TURN_MS: u64 = 400;

/// A command that is being proposed.
#[derive(Debug)]
pub(super) struct PendingCommand {
    /// `None` if this peer has issued it.
    client: Option<Origin>,
    /// The epoch for which it was planned.
    epoch: u64,
    config: RingConfig,
    is_forced: bool,
    deadline_ms: u64,
}

/// Why a change of the ring cannot be proposed.
#[derive(Debug, thiserror::Error)]
pub(in crate::peer) enum Obstacle {
    #[error("{name} {reason}: use another peer")]
    Unwritable { name: String, reason: Unwritable },
    #[error(transparent)]
    Plan(#[from] PlanError),
    #[error("cancelling would remove {name}: send the command to an established member")]
    RemovesProposer { name: String },
    #[error("{name} is up: use `henge cluster leave`, or stop it first")]
    MemberUp { name: String },
    #[error("{name} is down, and this needs every remaining member: start it, or remove it")]
    MemberDown { name: String },
    #[error("{name} runs a version without protocol {protocol}: upgrade every peer first")]
    MemberOutdated { name: String, protocol: u16 },
    #[error("a majority of the members is up: use `henge cluster remove`")]
    MajorityUp,
    #[error(
        "no majority of the members can vote: start more of them or, if they are lost for good, run `henge cluster \
         recover --force`"
    )]
    NoMajority,
}

/// Why a peer must not change its ring state.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(in crate::peer) enum Unwritable {
    #[error("is stopping")]
    Stopping,
    #[error("was paused")]
    Paused,
    #[error("is no longer a member")]
    Removed,
    #[error("has a full disk")]
    DiskFull,
    #[error("belongs to no cluster yet")]
    NotFormed,
}

impl RingControl {
    /// Validates a command and starts its proposal, or replies at once.
    pub fn on_proposal(&mut self, now: Now, cluster: &Cluster, formed: &Change, client: Origin, proposal: &Proposal) {
        let Some(agent) = &self.agent else { return };
        if proposal.epoch != agent.config().epoch || self.command.is_some() {
            self.reply(client, AdminReply::Conflict);
            return;
        }

        if let Err(reason) = self.start_command(now, cluster, formed, Some(client), proposal) {
            self.reply(client, AdminReply::Refused(reason.to_string()));
        }
    }

    /// Proposes to raise the cluster's protocol, unless a proposal is in progress.
    pub fn start_upgrade(&mut self, now: Now, cluster: &Cluster, formed: &Change, protocol: u16) -> Result<(), Obstacle> {
        let epoch = cluster.topology().map_or(0, |topology| topology.config().epoch);
        if self.command.is_some() || self.agent.as_ref().is_none_or(|agent| agent.config().epoch != epoch) {
            return Ok(());
        }

        let proposal = Proposal { epoch, command: Command::Upgrade(protocol), consent: Consent::default() };
        self.start_command(now, cluster, formed, None, &proposal)
    }

    fn start_command(
        &mut self,
        now: Now,
        cluster: &Cluster,
        formed: &Change,
        client: Option<Origin>,
        Proposal { epoch, command, consent }: &Proposal,
    ) -> Result<(), Obstacle> {
        let Some(agent) = &mut self.agent else { return Ok(()) };
        let Some(topology) = cluster.topology() else { return Ok(()) };

        let config = topology.plan(formed, command, *consent)?.config().clone();
        check_members(agent, cluster, command, &config)?;

        let is_forced = matches!(command, Command::Recover(_));
        let deadline_ms = now.monotonic_ms + COMMAND_TIMEOUT_MS;
        agent.propose(config.clone(), is_forced);
        self.command = Some(PendingCommand { client, epoch: *epoch, config, is_forced, deadline_ms });
        self.poll_ms = Some(now.monotonic_ms);
        Ok(())
    }

    /// Starts a round if one is needed and it is this peer's turn.
    pub fn propose_if_due(&mut self, now: Now, cluster: &Cluster) {
        let Some(agent) = &mut self.agent else { return };
        let due = match &self.command {
            _ if agent.is_proposing() => None,
            Some(command) => (command.epoch == agent.config().epoch).then(|| (command.config.clone(), command.is_forced)),
            None => agent.due_proposal().filter(|_| agent.has_quorum()).map(|config| (config, false)),
        };
        let Some((config, is_forced)) = due else {
            self.propose_ms = None;
            return;
        };

        let propose_ms = *self.propose_ms.get_or_insert_with(|| {
            let rank = agent.config().voters().range(..cluster.me()).filter(|voter| cluster.is_live(**voter)).count() as u64;
            // Back off further with each contested round, in case a round takes longer than a turn.
            let backoff_ms = TURN_MS * agent.rounds_seen().min(16);
            now.monotonic_ms + rank.min(4) * TURN_MS + self.rng.random_range(backoff_ms / 2..=backoff_ms)
        });

        if now.monotonic_ms >= propose_ms {
            self.propose_ms = None;
            agent.propose(config, is_forced);
        }
    }

    /// Replies to the pending command once its epoch has ended or its time is up.
    pub(super) fn settle_command(&mut self, now: Now) {
        let Some(agent) = &mut self.agent else { return };
        let epoch = agent.config().epoch;
        let Some(command) = self.command.take_if(|command| command.epoch != epoch || now.monotonic_ms >= command.deadline_ms)
        else {
            return;
        };

        let reply = match epoch - command.epoch {
            _ if *agent.config() == command.config => AdminReply::Committed(epoch),
            1 => AdminReply::Conflict,
            _ => AdminReply::Unknown(
                "the command was not confirmed in time and may still take effect: see `henge cluster status`".into(),
            ),
        };

        agent.withdraw();
        if let Some(client) = command.client {
            self.reply(client, reply);
        }
    }
}

/// Refuses a command that the members' reachability or versions rule out.
fn check_members(agent: &Agent, cluster: &Cluster, command: &Command, next: &RingConfig) -> Result<(), Obstacle> {
    if !next.is_participant(cluster.me()) && *command == Command::Cancel {
        // This peer would stop before it could resend a lost decision.
        return Err(Obstacle::RemovesProposer { name: cluster.config().name.clone() });
    }

    let needs_all = !matches!(command, Command::Remove(_) | Command::Cancel);
    for member in agent.config().participants() {
        let name = cluster.name_of(member);
        let is_live = cluster.is_live(member);
        if is_live && matches!(command, Command::Remove(lost) | Command::Recover(lost) if lost.contains(&member)) {
            return Err(Obstacle::MemberUp { name });
        }
        let is_upgraded = matches!(command, Command::Upgrade(protocol) if cluster.last_protocol(member) >= Some(*protocol));
        if !is_live && needs_all && !is_upgraded && next.is_participant(member) {
            return Err(Obstacle::MemberDown { name });
        }
        if is_live && cluster.protocol_of(member) < Some(next.protocol) {
            return Err(Obstacle::MemberOutdated { name, protocol: next.protocol });
        }
    }

    let voters = agent.config().voters();
    // A live voter that has not yet reported its status in this epoch is assumed to be able to vote.
    let may_vote = |voter| cluster.is_live(voter) && agent.status_of(voter).is_none_or(|status| status.can_vote);
    let has_majority = voters.iter().filter(|voter| may_vote(**voter)).count() > voters.len() / 2;
    match (command, has_majority) {
        (Command::Recover(_), true) => Err(Obstacle::MajorityUp),
        (Command::Recover(_), false) | (_, true) => Ok(()),
        (_, false) => Err(Obstacle::NoMajority),
    }
}
