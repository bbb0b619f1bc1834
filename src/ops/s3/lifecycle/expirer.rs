//! Finds the buckets whose pass is due, and runs those passes that no other peer does.

use super::{Lifecycle, PageReport, Pass, checked_time, day_of};
use crate::broken::mutant;
use crate::limits::s3::{LIFECYCLE_TAKEOVER_MS, PAGE_ENTRIES_MAX};
use crate::message::{ETag, Reply, Request, ViewState};
use crate::object::ObjectBackend;
use crate::ops::Runtime;
use crate::ops::s3::{Buckets, Code, Configuration, Error, ListQuery, S3Backend};
use crate::ring::MemberId;
use crate::vclock::Generation;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// The interval at which new work, and the progress of other peers, is noticed.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a failure. Long enough to detect an impaired peer.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// The [`Survey`] is checked after one to two of these, so that peers list the buckets neither together nor during their start.
const SURVEY_INTERVAL: Duration = Duration::from_secs(60);

/// One peer's part in the lifecycle passes.
pub struct Expirer<B> {
    backend: B,
    buckets: Rc<Buckets>,
    id: u32,
    /// The buckets whose pass may be incomplete.
    agenda: BTreeMap<String, Watch>,
    /// When all buckets were last put on the agenda.
    surveyed: Option<Survey>,
}

/// The state whose change can leave a pass without a peer to run it.
#[derive(PartialEq)]
struct Survey {
    day: u64,
    /// The other members that are not dead. One that stops may be the only one that knows of a pass.
    members: Vec<(MemberId, Generation)>,
}

/// The state of a bucket on the agenda. Its times are monotonic.
#[derive(Default)]
struct Watch {
    next_step_at: Duration,
    /// The version of its configuration, and when that was first read.
    version: Option<ETag>,
    changed_at: Duration,
}

enum Step {
    Advanced(PageReport),
    /// Another peer is running the pass, or deleting the bucket.
    Waiting,
    Done,
}

impl<B: S3Backend> Expirer<B> {
    /// The backend needs all rights.
    pub fn new(backend: B) -> Expirer<B> {
        let id = backend.object_layer().random() as u32;
        Expirer { backend, buckets: Rc::default(), id, agenda: BTreeMap::new(), surveyed: None }
    }

    /// Never returns. `take_due` gives the buckets in which requests have seen [`Lifecycle::needs_pass`] since its last call.
    pub async fn run(mut self, mut take_due: impl FnMut() -> BTreeSet<String>, report: impl Fn(&str, &PageReport)) {
        let mut survey_at = self.next_survey_at();
        loop {
            if self.now() >= survey_at {
                // After a failure, the next one lists the buckets again.
                _ = self.survey().await;
                survey_at = self.next_survey_at();
            }
            for name in take_due() {
                self.agenda.entry(name).or_default();
            }

            self.step_all(&report).await;
            if self.agenda.values().all(|watch| watch.next_step_at > self.now()) {
                self.backend.runtime().sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Puts all buckets on the agenda, each day and when the members change. More listings would keep idle partitions in memory.
    async fn survey(&mut self) -> Result<(), Error> {
        mutant!(LifecycleRunsOnce, return Ok(()));
        let Reply::Status(status) = self.backend.call(Request::Status).await else { return Ok(()) };
        let running = status.gossip.others.iter().filter(|view| view.state != ViewState::Dead);
        let mut members = Vec::from_iter(running.map(|view| (view.member, view.generation)));
        mutant!(LifecycleIgnoresDeaths, members.clear());

        let survey = Some(Survey { day: day_of(self.backend.runtime().wall_ms()), members });
        if self.surveyed == survey {
            return Ok(());
        }

        let mut query = ListQuery { limit: PAGE_ENTRIES_MAX, ..ListQuery::default() };
        loop {
            let page = self.buckets.list(&self.backend, &query).await?;
            for (name, _) in &page.entries {
                self.agenda.entry(String::from_utf8_lossy(name).into_owned()).or_default();
            }
            let Some(next) = page.next else { break };
            query.after = next;
        }

        self.surveyed = survey;
        Ok(())
    }

    /// Takes one step in each bucket, so that a large one does not hold up the others.
    async fn step_all(&mut self, report: &impl Fn(&str, &PageReport)) {
        for (name, mut watch) in std::mem::take(&mut self.agenda) {
            if self.now() >= watch.next_step_at {
                let pause = match self.step(&name, &mut watch).await {
                    Ok(Step::Advanced(page)) => {
                        report(&name, &page);
                        if page.failure.is_some() { RETRY_DELAY } else { Duration::ZERO }
                    }
                    Ok(Step::Waiting) => POLL_INTERVAL,
                    // The bucket's key may have been deleted, or overwritten through another frontend.
                    Ok(Step::Done) | Err(Error { code: Code::NoSuchBucket | Code::InvalidRequest, .. }) => continue,
                    Err(error) => {
                        report(&name, &PageReport { failure: Some(error), ..PageReport::default() });
                        RETRY_DELAY
                    }
                };
                watch.next_step_at = self.now() + pause;
            }
            self.agenda.insert(name, watch);
        }
    }

    /// Claims a bucket's pass, or runs one page of it.
    async fn step(&self, name: &str, watch: &mut Watch) -> Result<Step, Error> {
        let (bucket, version) = self.buckets.open_versioned(self.backend.clone(), name).await?;
        let configuration = bucket.configuration();
        let Some(lifecycle) = &configuration.lifecycle else { return Ok(Step::Done) };

        let wall_ms = checked_time(&self.backend)?.unix_ms();
        if !lifecycle.needs_pass(wall_ms) {
            return Ok(Step::Done);
        }

        // A write of the configuration would also make a deletion of the bucket fail.
        let is_busy = configuration.is_deleting || lifecycle.pass.runner.is_some_and(|runner| runner != self.id);
        if is_busy && !watch.has_stalled(version, self.now()) {
            return Ok(Step::Waiting);
        }

        let runner = Some(self.id);
        let (pass, report) = match lifecycle.pass.runner {
            None => (Pass { runner, day: day_of(wall_ms), ..Pass::default() }, PageReport::default()),
            Some(id) if id != self.id => (Pass { runner, ..lifecycle.pass.clone() }, PageReport::default()),
            Some(_) => bucket.expire_page(lifecycle).await?,
        };

        // If a client or another peer has changed the configuration meanwhile, the next step starts from theirs.
        let lifecycle = Some(Lifecycle { pass, ..lifecycle.clone() });
        bucket.swap_configuration(version, &Configuration { lifecycle, is_deleting: false, ..configuration.clone() }).await?;
        Ok(Step::Advanced(report))
    }

    fn next_survey_at(&self) -> Duration {
        self.now() + SURVEY_INTERVAL.mul_f64(1.0 + self.backend.runtime().random_fraction())
    }

    fn now(&self) -> Duration {
        self.backend.runtime().monotonic()
    }
}

impl Watch {
    /// Records the current version. True if it has lasted so long that its writer has probably stopped.
    fn has_stalled(&mut self, version: ETag, now: Duration) -> bool {
        mutant!(LifecyclePassStolen, return true);
        mutant!(LifecyclePassOrphaned, return false);
        if self.version.replace(version) != Some(version) {
            self.changed_at = now;
        }
        now >= self.changed_at + Duration::from_millis(LIFECYCLE_TAKEOVER_MS)
    }
}
