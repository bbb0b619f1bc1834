//! A local frontend's request for locks, and the choice of its servers.

use crate::broken::{mutant, unless_mutant};
use crate::limits::KEY_BYTES_MAX;
use crate::membership::Phase;
use crate::message::Request;
use crate::message::heartbeat::Stage;
use crate::message::journal_key::is_journal_head;
use crate::message::lock::{LockMode, LockName};
use crate::peer::Origin;
use crate::peer::cluster::Cluster;
use crate::peer::cluster::health::{Criterion, Health};
use crate::peer::outgoing::UpdateId;
use crate::peer::request::operation::ReplyTo;
use crate::ring::{MemberId, PartitionId};
use bytes::Bytes;
use siphasher::sip::SipHasher13;
use smallvec::SmallVec;

/// A request for locks, until it is released.
#[derive(Debug)]
pub(super) struct Claim {
    pub names: SmallVec<LockName, 1>,
    pub mode: LockMode,
    pub partition: PartitionId,
    /// True for the head of a journal, whose lock only gives each writer its turn.
    pub is_for_turn: bool,
    /// The [bridge](Health::bridge) among the servers, if there is one.
    pub bridge: Option<MemberId>,
    /// Sorted by id, and asked one after the other, so that two claims cannot wait for each other.
    pub servers: SmallVec<MemberId, 2>,
    /// The servers whose loss leaves the claim ordered: a bridge, and those of the future layout alone before the switch of a ring
    /// change. Until then every peer also asks the current ones, and a cancelled change may evict the future ones.
    pub optional_servers: Vec<MemberId>,
    /// The version of the members' stages by which the servers were chosen.
    pub stages: u64,
    /// The number of servers that have been asked.
    pub asked: usize,
    /// The number of grants still awaited from the last server that was asked.
    pub missing_grants: usize,
    /// Another owner, and its digest of the key from the time of the grant or later.
    pub digest: Option<(MemberId, u64)>,
    /// True once it has sent a digest query.
    pub has_queried: bool,
    /// The ping of the batch in which the claim began.
    pub cohort: u64,
    /// The tick at which the claim began, its queue last moved, or its locks were last renewed.
    pub since_tick: u64,
    /// For how much longer its locks are renewed while it holds them (milliseconds).
    pub work_ms_left: u32,
    /// False once a fault may have let another peer write at the same time.
    pub is_ordered: bool,
    /// False if its command is ordered even then.
    pub is_counted: bool,
    /// The call, until it continues.
    pub waiting: Option<PendingCall>,
}

/// The call that continues once a claim has its locks.
#[derive(Debug)]
pub(super) enum PendingCall {
    /// A frontend's request for locks, which it releases itself.
    Locked(Origin),
    /// A transaction that this peer proposes or forwards.
    Transaction,
    /// An update at this peer, with its key if it begins with a read.
    Update(UpdateId, Option<Bytes>),
    /// Another peer's SET.
    Handover(ReplyTo, Box<Request>),
}

impl Claim {
    #[inline]
    pub fn new(health: Health<'_>, keys: &[Bytes], mode: LockMode, cohort: u64, since_tick: u64) -> Claim {
        let cluster = health.cluster;
        let hasher = SipHasher13::new_with_key(cluster.placement().map_or(&[0; 16], |placement| placement.secret()));
        let mut names = SmallVec::<LockName, 1>::new();
        for key in keys {
            names.push(LockName(hasher.hash(key)));
        }
        if names.len() > 1 {
            names.sort_unstable();
            names.dedup();
        }
        mutant!(LockFirstKeyOnly, names.truncate(1));

        let partition = keys.first().map_or(PartitionId(0), |key| cluster.partition_of(key));
        let mut claim = Claim {
            names,
            mode,
            partition,
            is_for_turn: keys.first().is_some_and(|key| is_journal_head(key)),
            bridge: None,
            servers: SmallVec::new(),
            optional_servers: Vec::new(),
            stages: 0,
            asked: 0,
            missing_grants: 0,
            digest: None,
            has_queried: false,
            cohort,
            since_tick,
            work_ms_left: 0,
            is_ordered: true,
            is_counted: true,
            waiting: None,
        };
        claim.choose_servers(health);
        claim
    }

    /// Requires: no server has been asked.
    #[inline]
    pub fn choose_servers(&mut self, health: Health<'_>) {
        let cluster = health.cluster;
        self.servers.clear();
        self.optional_servers.clear();
        self.stages = cluster.stages.version();
        self.is_ordered = true;

        for owners in layouts(cluster, self.partition).into_iter().flatten().filter(|_| !self.names.is_empty()) {
            let is_future = !self.servers.is_empty() && cluster.phase() < Some(Phase::Switch);
            let servers = servers_among(health, owners);
            if !is_future {
                let has_majority = || owners.is_empty() || 2 * cluster.count_live(owners) > owners.len();
                self.is_ordered &= are_regular(cluster, owners, &servers) && has_majority();
            }

            for server in servers {
                if !self.servers.contains(&server) {
                    self.servers.push(server);
                    if is_future {
                        self.optional_servers.push(server);
                    }
                }
            }
        }

        // The regular servers stay, since peers find the bridge at different times.
        self.bridge = unless_mutant!(LockIgnoresBridge, health.bridge(cluster.owners_of(self.partition)), None);
        if let Some(bridge) = self.bridge
            && !self.names.is_empty()
            && !self.servers.contains(&bridge)
        {
            self.servers.push(bridge);
            self.optional_servers.push(bridge);
        }
        self.servers.sort_unstable();
    }

    /// The mode in which to ask a server. Turns queue only at a bridge: if another server let them pass one by one, the end of the
    /// cut that lacks that server would get every second turn.
    #[inline]
    pub fn mode_at(&self, server: MemberId) -> LockMode {
        let queues_elsewhere = self.is_for_turn && self.bridge.is_some_and(|bridge| bridge != server);
        if unless_mutant!(TurnsQueueTwice, queues_elsewhere, false) { LockMode::Shared } else { self.mode }
    }

    /// The server whose grants the claim waits for.
    #[inline]
    pub fn pending_server(&self) -> Option<MemberId> {
        (self.missing_grants > 0).then(|| self.servers[self.asked - 1])
    }

    /// The claim's only server, if that is the regular one and in another site, and the ring is stable.
    #[inline]
    pub fn distant_server(&self, cluster: &Cluster) -> Option<MemberId> {
        let [server] = self.servers[..] else { return None };
        let is_distant = cluster.distance(server).is_other_site();
        if !is_distant || !self.is_ordered || cluster.phase().is_some() {
            return None;
        }
        Some(server)
    }

    /// The key of the waiting read, if two owners are a majority for it.
    #[inline]
    pub fn key_to_confirm(&self, cluster: &Cluster) -> Option<&Bytes> {
        let Some(PendingCall::Update(_, Some(key))) = &self.waiting else { return None };
        let two_are_majority = cluster.owners_of(self.partition).len() <= 3;
        if !two_are_majority || key.len() > KEY_BYTES_MAX {
            return None;
        }
        Some(key)
    }

    /// The [key to confirm](Self::key_to_confirm), if the server is one of the two owners of its majority, and this peer or its
    /// delegate the other.
    #[inline]
    pub fn digest_key(&self, cluster: &Cluster) -> Option<Bytes> {
        let key = self.key_to_confirm(cluster)?;
        let [server] = self.servers[..] else { return None };

        let may_delegate = || cluster.distance(server).takes_longer_than(cluster.distance(cluster.me()));
        let is_pair = server != cluster.me() && (cluster.is_owner(self.partition) || may_delegate());
        is_pair.then(|| key.clone())
    }
}

/// The owners that serve a partition's locks. A ring change can move the first owner even if the partition stays. Peers are at
/// most one phase apart, so any two have one of these layouts in common.
#[inline]
fn layouts(cluster: &Cluster, partition: PartitionId) -> [Option<&[MemberId]>; 2] {
    let route = cluster.route(partition);
    mutant!(LockOneLayout, return [Some(route.owners()), None]);
    match cluster.phase() {
        None | Some(Phase::Announce | Phase::Prepare) => [Some(route.old()), None],
        Some(Phase::DualWrite | Phase::Copy | Phase::Switch) => [Some(route.old()), Some(route.target())],
        Some(Phase::Release | Phase::Drain) => [None, Some(route.target())],
    }
}

/// True if no owner was skipped for a failure. Peers notice one at different times, so they may not agree on another server.
#[inline]
fn are_regular(cluster: &Cluster, owners: &[MemberId], servers: &[MemberId]) -> bool {
    let has_handed_over = |owner| {
        let stage = cluster.stages.of(owner);
        mutant!(SlowPeersCrashOrdered, return stage.has_no_locks());
        // Unlike a relieved owner, one that has stepped back has not said that it will go.
        stage == Stage::Relieved || (stage == Stage::SteppedBack && cluster.is_live(owner))
    };
    let mut regular = owners.iter().filter(|owner| !has_handed_over(**owner));
    if servers.first() != regular.next().or(owners.first()) {
        return false;
    }

    // A successor that is silent may have missed the first owner's return, and lock at itself alone.
    mutant!(SkippedSuccessorOrdered, return true);
    servers.iter().skip(1).all(|server| Some(server) == regular.next())
}

/// The first responsive owner that has not handed over its locks and, unless it serves them alone, its successors. Latency must play
/// no part, since peers would disagree about it.
#[inline]
pub(super) fn servers_among(health: Health<'_>, owners: &[MemberId]) -> SmallVec<MemberId, 2> {
    let cluster = health.cluster;
    mutant!(
        LockAtNearestOwner,
        if owners.contains(&cluster.me()) {
            return [cluster.me()].into_iter().collect();
        }
    );
    let can_serve = |owner: &MemberId| is_worth_waiting_for(health, *owner, Criterion::Responsive);

    let mut servers = SmallVec::new();
    for owner in owners.iter().copied().filter(can_serve) {
        let stage = cluster.stages.of(owner);
        let has_no_locks = unless_mutant!(SlowPeerServesLocks, stage.has_no_locks(), stage == Stage::Relieved);
        if !has_no_locks {
            servers.push(owner);
            mutant!(LockAtOneStage, break);
        }
        if stage == Stage::Serving {
            break;
        }
    }

    // An owner without a successor serves for as long as it runs.
    if servers.is_empty() {
        servers.extend(owners.iter().copied().find(can_serve));
    }
    servers
}

/// True if a lock or its holder is worth waiting for at this member.
#[inline]
pub(super) fn is_worth_waiting_for(health: Health<'_>, member: MemberId, criterion: Criterion) -> bool {
    mutant!(LockWaitsForSilent, return health.cluster.is_live(member));
    health.meets(member, criterion)
}
