//! The kinds of ring changes, and the faults injected while each one runs.

use super::operator::{Operator, Outcome};
use super::{FOUNDERS, PEERS, REPLICAS, REPLICAS_RAISED};
use crate::chaos::cluster::name;
use crate::chaos::nemesis::faults::{Kind, Step};
use crate::chaos::nemesis::injector::Injector;
use crate::chaos::program::Launch;
use crate::chaos::wait_until;
use henge::unstable::membership::{Phase, RingConfig};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::sleep;

/// Added to every link, so that each phase lasts long enough for requests and faults to fall into it.
const LINK_DELAY: Duration = Duration::from_millis(10);
/// The faults during a change that loses no disk by itself. Losing two would exceed the guarantees.
const FAULTS_WITH_WIPE: &[Kind] = &[Kind::Kill, Kind::Cuts, Kind::Wipe];
const FAULTS: &[Kind] = &[Kind::Kill, Kind::Cuts];

/// A kind of ring change.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub enum Change {
    /// Up to three peers join.
    Join,
    /// Up to three members leave.
    Leave,
    /// A member gets another weight and zone.
    Set,
    /// A member dies, is removed, and later returns.
    Remove,
    /// A joiner is partitioned away, and the join is cancelled.
    Cancel,
    /// Two operators give different commands at once.
    Race,
    /// A joiner dies midway, is removed, and later returns.
    DeadJoiner,
    /// N rises from 3 to 4 or 5, sometimes after a cancelled attempt.
    RaiseReplicas,
    /// A raised N falls back to 3, sometimes after a cancelled attempt.
    LowerReplicas,
}

impl Change {
    pub(super) fn name(self) -> &'static str {
        ["join", "leave", "set", "remove", "cancel", "race", "dead-joiner", "raise-replicas", "lower-replicas"][self as usize]
    }

    pub(super) fn is_possible(self, injector: &Injector<'_>) -> bool {
        let replicas = injector.shared_history.ring_replicas();
        match self {
            Change::Set => true,
            Change::Leave | Change::Remove => injector.members().len() > replicas,
            Change::RaiseReplicas => replicas == REPLICAS && injector.members().len() > replicas,
            Change::LowerReplicas => replicas > REPLICAS,
            Change::Join | Change::Cancel | Change::Race | Change::DeadJoiner => injector.members().len() < injector.cluster.len(),
        }
    }

    /// Makes the change under its own faults and `extra_faults`, appends its steps to `log`, and returns the members afterwards.
    pub(in crate::chaos) async fn execute(
        self,
        injector: &mut Injector<'_>,
        extra_faults: &[Kind],
        log: &mut Vec<String>,
    ) -> Result<Vec<usize>, String> {
        let mut members = injector.members();
        injector.rng.shuffle(&mut members);
        injector.count(self.name());
        let spares = (0..injector.cluster.len()).filter(|peer| !members.contains(peer)).collect();
        let mut run = Execution {
            operator: Operator::at(injector, members[0]),
            replicas: injector.shared_history.ring_replicas(),
            injector,
            members,
            spares,
            leavers: Vec::new(),
            extra_faults,
            log,
        };
        run.delay_links();
        match self {
            Change::Join => run.join().await,
            Change::Leave => run.leave().await,
            Change::Set => run.set().await,
            Change::Remove => run.remove().await,
            Change::Cancel => run.cancel().await,
            Change::Race => run.race().await,
            Change::DeadJoiner => run.lose_joiner().await,
            Change::RaiseReplicas => run.set_replicas(run.members.len().min(REPLICAS_RAISED)).await,
            Change::LowerReplicas => run.set_replicas(REPLICAS).await,
        }?;
        run.check_members().await?;
        Ok(run.members)
    }
}

/// A change in progress.
struct Execution<'a, 'b> {
    injector: &'a mut Injector<'b>,
    /// Works at the first of `members`.
    operator: Operator,
    /// The members expected after the change. The first three are members before it too.
    members: Vec<usize>,
    /// The N expected after the change.
    replicas: usize,
    spares: Vec<usize>,
    leavers: Vec<usize>,
    extra_faults: &'a [Kind],
    log: &'a mut Vec<String>,
}

impl Execution<'_, '_> {
    async fn join(&mut self) -> Result<(), String> {
        // If only one owner of a partition changes, the other two hide most mistakes.
        let count = self.spares.len().min(PEERS - FOUNDERS);
        self.commit(self.join_command(count)).await?;
        self.members.extend(&self.spares[..count]);
        self.finish_under(FAULTS_WITH_WIPE).await.map(drop)
    }

    async fn leave(&mut self) -> Result<(), String> {
        self.leavers = self.members.split_off(FOUNDERS.max(self.replicas).min(self.members.len() - 1));
        let names: Vec<String> = self.leavers.iter().copied().map(name).collect();
        self.commit(format!("leave {}", names.join(" "))).await?;
        self.finish_under(FAULTS_WITH_WIPE).await.map(drop)
    }

    async fn set(&mut self) -> Result<(), String> {
        let (command, zone) = self.set_command();
        self.commit(command).await?;
        let config = self.finish_under(FAULTS_WITH_WIPE).await?;
        if has_zone(&config, &zone) { Ok(()) } else { Err(format!("no member has moved to {zone}")) }
    }

    async fn set_replicas(&mut self, replicas: usize) -> Result<(), String> {
        let command = format!("set --replicas {replicas}");
        self.commit(command.clone()).await?;
        if self.injector.rng.chance(0.3) {
            let phase = *self.injector.rng.pick(&Phase::ALL[..=Phase::Copy as usize]);
            self.wait_for_phase(phase, "cancel".to_string()).await?;
            if self.operator.attempt("cancel").await? == Outcome::Committed {
                self.check_members().await?;
                self.commit(command).await?;
            } else {
                self.injector.count("cancels too late");
            }
        }
        self.replicas = replicas;
        self.finish_under(FAULTS_WITH_WIPE).await.map(drop)
    }

    async fn remove(&mut self) -> Result<(), String> {
        let dead = self.members.pop().ok_or("no member is left")?;
        self.evict(dead).await
    }

    async fn cancel(&mut self) -> Result<(), String> {
        self.commit(self.join_command(1)).await?;
        let phase = *self.injector.rng.pick(&Phase::ALL[..=Phase::Copy as usize]);
        self.wait_for_phase(phase, "isolate the joiner and cancel".to_string()).await?;
        self.isolate(&self.spares[..1]).await?;
        let outcome = self.operator.attempt("cancel").await?;
        if outcome != Outcome::Committed {
            if self.operator.config().await?.phase().is_some_and(|phase| phase <= Phase::Copy) {
                return Err(format!("cannot cancel: {outcome:?}"));
            }
            self.injector.count("cancels too late");
            self.members.push(self.spares[0]);
        }
        self.injector.cluster.link_faults().heal();
        self.finish_under(FAULTS).await.map(drop)
    }

    async fn race(&mut self) -> Result<(), String> {
        let (join, (set, zone)) = (self.join_command(1), self.set_command());
        let rival = Operator::at(self.injector, self.members[1]);
        let (joined, moved) = tokio::try_join!(self.operator.attempt(&join), rival.attempt(&set))?;
        self.log.push(format!("{join}: {joined:?}, {set}: {moved:?}"));
        self.finish_under(FAULTS).await?;
        rival.wait_for_end().await?;
        let config = self.operator.wait_for_end().await?;
        let (has_joined, has_moved) = (config.members.len() > self.members.len(), has_zone(&config, &zone));
        self.members.extend(has_joined.then_some(self.spares[0]));
        match (has_joined || has_moved) && joined.agrees_with(has_joined) && moved.agrees_with(has_moved) {
            true => Ok(()),
            false => Err(format!("wrong outcome of two commands: join took effect: {has_joined}, set took effect: {has_moved}")),
        }
    }

    async fn lose_joiner(&mut self) -> Result<(), String> {
        self.commit(self.join_command(1)).await?;
        let phase = *self.injector.rng.pick(&Phase::ALL);
        self.wait_for_phase(phase, "kill the joiner".to_string()).await?;
        self.evict(self.spares[0]).await
    }

    /// Kills and removes a peer, and restarts it once its replicas are rebuilt.
    async fn evict(&mut self, peer: usize) -> Result<(), String> {
        self.injector.cluster.kill(peer);
        self.injector.allowances.disks_lost = true;
        for member in &self.members {
            Operator::at(self.injector, *member).wait_until_down(&name(peer)).await?;
        }
        self.commit(format!("remove {}", name(peer))).await?;
        self.finish_under(FAULTS).await?;
        self.injector.cluster.spawn(self.injector.program, peer, &Launch::Plain)
    }

    fn join_command(&self, count: usize) -> String {
        let addresses: Vec<&str> = self.spares[..count].iter().map(|peer| self.injector.cluster.advertised(*peer)).collect();
        format!("join {}", addresses.join(" "))
    }

    /// A `set` command, and the unique zone by which its effect can be recognized.
    fn set_command(&mut self) -> (String, String) {
        let rng = &mut self.injector.rng;
        let zone = format!("zone-{:x}", rng.next_u64());
        (format!("set {} --weight {} --zone {zone}", name(*rng.pick(&self.members)), rng.between(2, 4)), zone)
    }

    async fn commit(&mut self, command: String) -> Result<(), String> {
        self.operator.commit(&command).await?;
        self.log.push(command);
        Ok(())
    }

    /// Waits for the phase in which `fault` is due, and records the phase that it actually falls into.
    async fn wait_for_phase(&mut self, phase: Phase, fault: String) -> Result<(), String> {
        let phase = self.operator.wait_for_phase(phase).await?.phase();
        self.injector.count(if phase.is_some() { "faults during a change" } else { "faults after a change" });
        self.log.push(format!("{fault} ({})", phase.map_or("ended", Phase::name)));
        Ok(())
    }

    /// Injects each fault in a random phase, and waits for the end of the change.
    async fn finish_under(&mut self, faults: &[Kind]) -> Result<RingConfig, String> {
        let faults = faults.iter().chain(self.extra_faults);
        let mut schedule: Vec<(Phase, Kind)> = faults.map(|kind| (*self.injector.rng.pick(&Phase::ALL), *kind)).collect();
        schedule.sort_by_key(|(phase, _)| *phase);
        for (phase, kind) in schedule {
            // A leaver may exit at any time, which only a kill and a cut allow for.
            let mut victims: Vec<usize> = self
                .members
                .iter()
                .chain(self.leavers.iter().filter(|_| matches!(kind, Kind::Kill | Kind::Cuts)))
                .copied()
                .collect();
            self.injector.rng.shuffle(&mut victims);
            victims.truncate(if kind == Kind::Cuts { self.injector.rng.between(1, 2) as usize } else { 1 });
            let names: Vec<String> = victims.iter().copied().map(name).collect();
            self.wait_for_phase(phase, format!("{} {}", kind.name(), names.join("+"))).await?;
            let duration = Duration::from_millis(self.injector.rng.log_uniform(100, 3_000));
            match kind {
                Kind::Wipe => self.wipe(victims[0]).await?,
                Kind::Cuts => self.partition(&victims, duration).await?,
                Kind::Kill => self.restart(victims[0], duration).await?,
                _ => self.injector.execute(&Step::Inject(kind, victims[0])).await?,
            }
        }
        self.operator.wait_for_end().await
    }

    async fn wipe(&mut self, peer: usize) -> Result<(), String> {
        self.injector.wipe(peer, self.members[usize::from(peer == self.members[0])]).await?;
        // The injector has cleared all network faults.
        self.delay_links();
        Ok(())
    }

    async fn partition(&mut self, side: &[usize], duration: Duration) -> Result<(), String> {
        self.injector.count(Kind::Cuts.name());
        self.isolate(side).await?;
        sleep(duration).await;
        self.injector.cluster.link_faults().heal();
        Ok(())
    }

    async fn restart(&mut self, peer: usize, downtime: Duration) -> Result<(), String> {
        self.injector.count(Kind::Kill.name());
        self.injector.cluster.kill(peer);
        sleep(downtime).await;
        let started = self.injector.cluster.start(self.injector.program, peer).await;
        // A leaver exits if the change has ended meanwhile. If it exits for another reason, the change stalls.
        if self.leavers.contains(&peer) { Ok(()) } else { started }
    }

    async fn isolate(&self, side: &[usize]) -> Result<(), String> {
        let cluster = &self.injector.cluster;
        let links: Vec<_> = cluster.links().filter(|link| side.contains(&link.from) != side.contains(&link.to)).collect();
        cluster.cut(&links).await
    }

    fn delay_links(&self) {
        let cluster = &self.injector.cluster;
        cluster.links().for_each(|link| cluster.link_faults().delay(link, LINK_DELAY));
    }

    /// Checks that every member has the expected members and N, and that every other peer stops or has never joined.
    async fn check_members(&mut self) -> Result<(), String> {
        let expected: BTreeSet<String> = self.members.iter().copied().map(name).collect();
        for peer in &self.members {
            let config = Operator::at(self.injector, *peer).wait_for_end().await?;
            let replicas = config.replicas.map_or(REPLICAS, usize::from);
            if replicas != self.replicas {
                return Err(format!("{} has N = {replicas} instead of {}", name(*peer), self.replicas));
            }
            let found: BTreeSet<String> = config.members.into_iter().map(|member| member.name).collect();
            if found != expected {
                return Err(format!("{} has the members {found:?} instead of {expected:?}", name(*peer)));
            }
        }
        let cluster = &mut self.injector.cluster;
        for peer in (0..cluster.len()).filter(|peer| !self.members.contains(peer)) {
            wait_until(&format!("{} to stop after its removal", name(peer)), async || {
                (!cluster.is_running(peer) || cluster.status(peer).await?.member.cluster.is_none()).then_some(())
            })
            .await?;
        }
        Ok(())
    }
}

fn has_zone(config: &RingConfig, zone: &str) -> bool {
    config.members.iter().any(|member| member.zone == zone)
}
