//! One round: the clients, the faults, and the verdict.

use super::client::{Client, Environment};
use super::outcome::Failure;
use super::roster::{Instance, Placement, Roster, Route, Workload};
use super::s3::{Bucket, Outage};
use super::{Application, Applications, Task};
use crate::chaos::cluster::name;
use crate::chaos::nemesis::faults::{Kind, Step};
use crate::chaos::nemesis::injector::Injector;
use crate::chaos::nemesis::round_check::{converge, wait_for_links};
use crate::chaos::nemesis::{Summary, truncate_violations};
use crate::chaos::partition::fetch_ring;
use crate::chaos::proxy::Link;
use crate::chaos::ring::{self, Change};
use crate::chaos::wait_until;
use crate::oracle::Violation;
use crate::rng::SimRng;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

const THINK_TIME_MS: (u64, u64) = (5, 200);
/// A costly application's client also rests this many times as long as its step took.
const COSTLY_REST_FACTOR: u32 = 2;
const COSTLY_REST_MAX: Duration = Duration::from_secs(3);
/// Keeps clients of unavailable peers from filling the history with failures.
const BACKOFF: Duration = Duration::from_millis(200);
/// The share of successful steps after which a roaming client moves.
const ROAMING_SHARE: f64 = 0.2;
/// Long enough for the others to redial at their longest interval, so that the links return one by one.
const DOWNTIME: Duration = Duration::from_millis(2_500);
/// A cut lasts until each of its applications has this many more acknowledged writes, or for `CUT_DURATION_MAX`.
const WRITES_PER_CUT: u64 = 4;
const CUT_DURATION_MAX: Duration = Duration::from_secs(10);
/// Acknowledged writes that each application needs in a round.
const WRITES_MIN: u64 = 10;
/// Each workload needs an acknowledged write during faults for every such period that they last.
const FAULT_TIME_PER_WRITE: Duration = Duration::from_secs(10);

pub(super) struct Round {
    workloads: Vec<Workload>,
    bucket: Option<Arc<Bucket>>,
    roster: Roster,
    environment: Arc<Environment>,
    seed: u64,
    clients: JoinSet<()>,
    is_stopping: Arc<AtomicBool>,
    fault_time: Duration,
    outages: Vec<Outage>,
    log: Vec<String>,
}

impl Round {
    pub fn new(injector: &mut Injector<'_>, applications: &Applications) -> Round {
        let frontends = (0..injector.cluster.len()).map(|peer| injector.cluster.frontends(peer)).collect();
        Round {
            workloads: applications.workloads.clone(),
            bucket: applications.credentials.clone().map(|credentials| Arc::new(Bucket::new(credentials))),
            roster: Roster { instances: Vec::new(), targets: Vec::new() },
            environment: Arc::new(Environment::new(frontends)),
            seed: injector.rng.next_u64(),
            clients: JoinSet::new(),
            is_stopping: Arc::default(),
            fault_time: Duration::ZERO,
            outages: Vec::new(),
            log: Vec::new(),
        }
    }

    /// Injects the faults in random order. Every workload must resume after each.
    pub async fn run_faults(&mut self, injector: &mut Injector<'_>, faults: &[Kind]) -> Result<(), String> {
        self.start(injector).await?;
        let (mut faults, mut members) = (faults.to_vec(), injector.members());
        injector.rng.shuffle(&mut faults);
        injector.rng.shuffle(&mut members);
        for (index, kind) in faults.iter().copied().enumerate() {
            let earlier = faults[..index].iter().filter(|earlier| **earlier == kind).count();
            let target = self.roster.targets[(earlier + usize::from(kind == Kind::Pause)) % self.roster.targets.len()].clone();
            let victim = if kind == Kind::Term { members[earlier % members.len()] } else { target.owners[0] };
            let began = self.begin_fault();
            self.log.push(format!("{} {} at {:.1} s", kind.name(), name(victim), began.as_secs_f64()));
            match kind {
                Kind::Term => injector.restart_gracefully(victim, DOWNTIME).await?,
                Kind::Cuts => self.cut(injector, &target).await?,
                _ => injector.execute(&Step::Inject(kind, victim)).await?,
            }
            if kind != Kind::Cuts {
                self.outages.push(Outage { kind, peer: victim, time: began..self.environment.now() });
            }
            self.end_fault(injector, began).await?;
        }
        Ok(())
    }

    pub async fn run_change(&mut self, injector: &mut Injector<'_>, change: Change) -> Result<(), String> {
        self.start(injector).await?;
        let began = self.begin_fault();
        self.log.push(format!("{change:?} at {:.1} s", began.as_secs_f64()));
        let members = change.execute(injector, &[Kind::Term, Kind::Pause], &mut self.log).await?;
        ring::adopt_ring(injector, members[0]).await?;
        injector.cluster.clear_faults().await?;
        self.end_fault(injector, began).await
    }

    /// Stops the clients and checks their histories, unless the round has already failed.
    pub async fn finish(
        mut self,
        injector: &mut Injector<'_>,
        result: Result<(), String>,
        summary: &mut Summary,
    ) -> Result<(), String> {
        let healed_at = Instant::now();
        summary.last_round = format!("{:.1} s of {}", self.environment.now().as_secs_f64(), self.log.join(", "));
        let mut violations = Vec::new();
        let checked = async {
            result?;
            self.check(injector, &mut violations).await
        };
        let mut problems = Vec::from_iter(checked.await.err());
        self.clients.shutdown().await;
        for instance in &self.roster.instances {
            let tally = instance.tally.lock();
            violations.extend(tally.unexpected.iter().map(|reply| instance.violation(reply)));
            summary.issued += tally.writes;
            summary.acked += tally.acknowledged;
            summary.unknown += tally.unknown;
            summary.reads_issued += tally.reads;
            summary.reads_answered += tally.reads_answered;
            summary.reads += tally.reads_answered;
        }
        let counts: Vec<String> =
            self.writes_during_faults().iter().map(|(workload, count)| format!("{} {count}", workload.name())).collect();
        summary.last_round += &format!("; acknowledged during faults: {}", counts.join(", "));
        if let Some(bucket) = &self.bucket {
            summary.last_round += &format!("; {}", bucket.traffic.lock().report(&self.outages));
        }
        summary.longest_healing = summary.longest_healing.max(healed_at.elapsed());
        summary.rounds += 1;
        problems.extend(truncate_violations(&violations));
        problems.extend(injector.cluster.crashes());
        if problems.is_empty() {
            return Ok(());
        }
        let histories =
            self.roster.instances.iter().map(|instance| format!("{}\n{}\n", instance.describe(), instance.application.history()));
        // Best effort.
        let _ = std::fs::write(injector.cluster.dir().join("applications.txt"), histories.collect::<String>());
        Err(problems.join("\n"))
    }

    async fn start(&mut self, injector: &mut Injector<'_>) -> Result<(), String> {
        let members = injector.members();
        let ring = fetch_ring(injector.cluster.client_address(members[0])).await?;
        self.roster = Roster::new(&ring, &members, &self.workloads, self.bucket.as_ref(), &mut injector.rng);
        self.environment.members.lock().clone_from(&members);
        wait_for_links(injector).await?;
        for instance in &self.roster.instances {
            self.run_once(instance, members[0], |application, client| application.prepare(client)).await?;
        }
        self.environment.set_calm(true);
        for instance in &self.roster.instances {
            for (index, route) in instance.routes.iter().copied().enumerate() {
                let peer = if let Route::Pinned(peer) = route { peer } else { instance.placement.owners[1] };
                let rng = SimRng::new(self.seed, self.clients.len() as u64);
                let client = Client::new(index, peer, rng, self.environment.clone(), instance.tally.clone());
                self.clients.spawn(run_client(instance.application.clone(), client, route, self.is_stopping.clone()));
            }
        }
        self.wait_for_workloads(injector).await
    }

    fn begin_fault(&self) -> Duration {
        self.environment.set_calm(false);
        self.environment.now()
    }

    async fn end_fault(&mut self, injector: &Injector<'_>, began: Duration) -> Result<(), String> {
        wait_for_links(injector).await?;
        *self.environment.members.lock() = injector.members();
        self.environment.set_calm(true);
        self.fault_time += self.environment.now() - began;
        self.wait_for_workloads(injector).await
    }

    /// Cuts the first owner off from the other owners. It still gets requests from the non-owners, which also reach a majority.
    async fn cut(&self, injector: &mut Injector<'_>, target: &Placement) -> Result<(), String> {
        let outbound = target.owners[1..].iter().map(|owner| Link { from: target.owners[0], to: *owner });
        injector.execute(&Step::Cut(outbound.flat_map(|link| [link, link.reverse()]).collect())).await?;
        // Peers notice a broken connection at once, but a stalled one only after seconds.
        injector.cluster.link_faults().reset();
        let aimed = self.roster.instances.iter().filter(|instance| instance.placement == *target);
        let _ = timeout(CUT_DURATION_MAX, self.wait_for_writes(aimed, WRITES_PER_CUT)).await;
        injector.cluster.link_faults().heal();
        Ok(())
    }

    /// The applications that have a client at a member. A ring change may have removed a counter's only peer.
    fn served(&self, injector: &Injector<'_>) -> impl Iterator<Item = &Instance> + use<'_> {
        let members = injector.members();
        let is_served = move |route: &Route| !matches!(route, Route::Pinned(peer) if !members.contains(peer));
        self.roster.instances.iter().filter(move |instance| instance.routes.iter().any(&is_served))
    }

    /// Waits until each workload has another acknowledged write.
    async fn wait_for_workloads(&self, injector: &Injector<'_>) -> Result<(), String> {
        let mut workloads: BTreeMap<Workload, Vec<(&Instance, u64)>> = BTreeMap::new();
        for instance in self.served(injector) {
            workloads.entry(instance.workload).or_default().push((instance, instance.tally.lock().acknowledged));
        }
        for instances in workloads.values() {
            let has_written = || instances.iter().any(|(instance, before)| instance.tally.lock().acknowledged > *before);
            let result = wait_until("another acknowledged write", async || has_written().then_some(())).await;
            result.map_err(|error| instances[0].0.explain(&error))?;
        }
        Ok(())
    }

    /// Waits until each of these has `count` more acknowledged writes.
    async fn wait_for_writes(&self, instances: impl Iterator<Item = &Instance>, count: u64) -> Result<(), String> {
        wait_for_totals(instances.map(|instance| (instance, instance.tally.lock().acknowledged + count)).collect()).await
    }

    async fn check(&mut self, injector: &Injector<'_>, violations: &mut Vec<Violation>) -> Result<(), String> {
        self.wait_for_writes(self.served(injector), 1).await?;
        wait_for_totals(self.served(injector).map(|instance| (instance, WRITES_MIN)).collect()).await?;
        self.is_stopping.store(true, Ordering::Relaxed);
        while let Some(ended) = self.clients.join_next().await {
            ended.map_err(|error| format!("a client failed: {error}"))?;
        }
        // Plain reads must be current, and the next round may lose a disk.
        converge(injector).await?;
        for instance in &self.roster.instances {
            let found = self.run_once(instance, injector.members()[0], |application, client| application.check(client)).await?;
            violations.extend(found.iter().map(|violation| instance.violation(violation)));
        }
        let needed = self.fault_time.as_secs() / FAULT_TIME_PER_WRITE.as_secs();
        match self.writes_during_faults().into_iter().find(|(_, count)| *count < needed) {
            Some((workload, count)) => Err(format!("too little was tested: {} had {count} writes during faults", workload.name())),
            None => Ok(()),
        }
    }

    fn writes_during_faults(&self) -> BTreeMap<Workload, u64> {
        let mut counts = BTreeMap::new();
        for instance in &self.roster.instances {
            *counts.entry(instance.workload).or_default() += instance.tally.lock().acknowledged_during_faults;
        }
        counts
    }

    /// Runs a task at `peer` of a healthy cluster, where it must succeed.
    async fn run_once<T>(
        &self,
        instance: &Instance,
        peer: usize,
        task: impl for<'a> Fn(&'a dyn Application, &'a mut Client) -> Task<'a, T>,
    ) -> Result<T, String> {
        let mut client = Client::new(0, peer, SimRng::new(self.seed, 0), self.environment.clone(), instance.tally.clone());
        task(&*instance.application, &mut client).await.map_err(|failure| match failure {
            Failure::Unexpected(reply) => format!("VIOLATED {}", instance.violation(&format!("unexpected reply: {reply}"))),
            failure => format!("{}: a healthy cluster failed a request: {failure:?}", instance.describe()),
        })
    }
}

impl Instance {
    fn describe(&self) -> String {
        let owners: Vec<String> = self.placement.owners.iter().copied().map(name).collect();
        format!("{} (owners {})", self.key, owners.join(", "))
    }

    fn violation(&self, what: &str) -> Violation {
        Violation::new(self.workload.name(), format!("{}: {what}", self.describe()))
    }

    fn explain(&self, error: &str) -> String {
        format!("{}: {error}; last failure: {:?}", self.describe(), self.tally.lock().last_failure)
    }
}

async fn run_client(application: Arc<dyn Application>, mut client: Client, route: Route, is_stopping: Arc<AtomicBool>) {
    while !is_stopping.load(Ordering::Relaxed) {
        let began = Instant::now();
        let result = application.step(&mut client).await;
        if application.is_costly() {
            sleep((began.elapsed() * COSTLY_REST_FACTOR).min(COSTLY_REST_MAX)).await;
        }
        let moves = matches!(route, Route::Roaming) && (result.is_err() || client.rng.chance(ROAMING_SHARE));
        if let Err(failure) = result {
            client.recover(failure);
            sleep(BACKOFF).await;
        }
        if moves {
            client.roam();
        }
        sleep(Duration::from_millis(client.rng.between(THINK_TIME_MS.0, THINK_TIME_MS.1))).await;
    }
}

/// Waits until each application has that many acknowledged writes.
async fn wait_for_totals(totals: Vec<(&Instance, u64)>) -> Result<(), String> {
    for (instance, total) in totals {
        let is_reached = async || (instance.tally.lock().acknowledged >= total).then_some(());
        wait_until(&format!("{total} acknowledged writes"), is_reached).await.map_err(|error| instance.explain(&error))?;
    }
    Ok(())
}
