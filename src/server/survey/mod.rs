//! Collects the status of every member for the console, which can reach only the peer that served it.
//!
//! One task answers all requests from a shared survey, so the load on the cluster does not depend on the number of viewers. Without
//! viewers it holds no connection and no timer.

mod census;
mod probe;

pub(crate) use census::KeyCounts;

use super::driver::SharedDriver;
use super::handshake::Credentials;
use super::readiness::Readiness;
use super::task::spawn_boxed;
use crate::activity::{Counters, Report, SPAN_MS_MAX};
use crate::auth::SecurityReport;
use crate::limits::{SURVEY_AGE_MS_MIN, SURVEY_AGE_MS_PER_MEMBER, SURVEY_IDLE_MS, SURVEY_WAIT_MS};
use crate::membership::{RingReport, RoundTrips, SharedOptions, Topology};
use crate::message::Status;
use crate::ops::redis::SerialUsage;
use crate::ring::MemberId;
use crate::system::wall_ms;
use bytes::Bytes;
use probe::Probe;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout};

/// The state of the cluster at one time.
#[derive(Debug)]
pub(crate) struct Survey {
    /// When it was taken, in Unix milliseconds.
    pub(crate) wall_ms: u64,
    /// This peer's view of the membership.
    pub(crate) report: RingReport,
    /// The owners of the partitions; `None` outside a cluster.
    pub(crate) topology: Option<Topology>,
    /// The status of this peer and of each other participant, or why it is missing.
    pub(crate) statuses: BTreeMap<MemberId, Result<Status, String>>,
    /// The abilities of each member that has given its status.
    pub(crate) readiness: BTreeMap<MemberId, Readiness>,
    /// The round trips of each member that has given its status.
    pub(crate) round_trips: BTreeMap<MemberId, RoundTrips>,
    /// The options of the same members that must be equal.
    pub(crate) options: BTreeMap<MemberId, SharedOptions>,
    /// The counters of the same members.
    pub(crate) counters: BTreeMap<MemberId, Counters>,
    /// The members' activity, while a viewer asks for it.
    pub(crate) activity: BTreeMap<MemberId, Report>,
    /// The warnings of their frontends.
    pub(crate) warnings: BTreeMap<MemberId, Vec<String>>,
    /// This peer's request latencies since startup: each bucket's upper bound in seconds, and its count.
    pub(crate) latency: Vec<(f64, u64)>,
    /// This peer's security settings.
    pub(crate) security: SecurityReport,
    /// This peer's copies of the serial databases; `None` without a serial port.
    pub(crate) serial: Option<Arc<SerialUsage>>,
    /// The response body without and with the text of alarms. The first viewer renders it for all.
    pub(crate) rendered: [OnceLock<Bytes>; 2],
}

/// Requests that wait for a survey. Each belongs to a frontend connection, which bounds their number.
#[derive(Default)]
pub(super) struct SurveyRequests {
    waiting: RefCell<Vec<oneshot::Sender<Arc<Survey>>>>,
    arrived: Notify,
    /// When a request last asked for the members' activity.
    activity_asked_at: Cell<Option<Instant>>,
    /// The requests that wait for key counts.
    counting: RefCell<Vec<oneshot::Sender<KeyCounts>>>,
    count_arrived: Notify,
}

impl SurveyRequests {
    pub(super) fn push(&self, responder: oneshot::Sender<Arc<Survey>>) {
        self.waiting.borrow_mut().push(responder);
        self.arrived.notify_one();
    }

    pub(super) fn push_with_activity(&self, responder: oneshot::Sender<Arc<Survey>>) {
        self.activity_asked_at.set(Some(Instant::now()));
        self.push(responder);
    }

    fn wants_activity(&self) -> bool {
        self.activity_asked_at.get().is_some_and(|asked_at| asked_at.elapsed() < Duration::from_millis(SPAN_MS_MAX))
    }

    pub(super) fn push_count(&self, responder: oneshot::Sender<KeyCounts>) {
        self.counting.borrow_mut().push(responder);
        self.count_arrived.notify_one();
    }
}

/// Answers the driver's survey requests.
pub(super) async fn serve_surveys(driver: SharedDriver, credentials: Credentials) {
    spawn_boxed(census::serve_counts(driver.clone(), credentials.clone()));

    let requests: Rc<SurveyRequests> = driver.borrow().surveys.clone();
    loop {
        requests.arrived.notified().await;
        let mut surveyor = Surveyor { driver: &driver, credentials: &credentials, probes: BTreeMap::new(), cached: None };
        loop {
            let survey = surveyor.current().await;
            for responder in requests.waiting.take() {
                // A caller may have stopped waiting.
                let _ = responder.send(survey.clone());
            }
            if timeout(Duration::from_millis(SURVEY_IDLE_MS), requests.arrived.notified()).await.is_err() {
                break;
            }
        }
    }
}

/// The connections and the latest survey, kept while there are viewers.
struct Surveyor<'a> {
    driver: &'a SharedDriver,
    credentials: &'a Credentials,
    /// Keyed by address too, so that a member that has moved gets a new probe.
    probes: BTreeMap<(MemberId, String), Probe>,
    /// The survey and when it expires.
    cached: Option<(Arc<Survey>, Instant)>,
}

impl Surveyor<'_> {
    async fn current(&mut self) -> Arc<Survey> {
        let now = Instant::now();
        if let Some((survey, _)) = self.cached.as_ref().filter(|(_, expiry)| now < *expiry) {
            return survey.clone();
        }
        let survey = Arc::new(self.take().await);
        let age_ms = SURVEY_AGE_MS_MIN.max(survey.statuses.len() as u64 * SURVEY_AGE_MS_PER_MEMBER);
        self.cached = Some((survey.clone(), now + Duration::from_millis(age_ms)));
        survey
    }

    async fn take(&mut self) -> Survey {
        let report = self.driver.borrow().peer.ring_report();
        let topology = self.driver.borrow().peer.topology().cloned();

        let wants_activity = self.driver.borrow().surveys.wants_activity();
        let mut known = std::mem::take(&mut self.probes);
        for other in report.members.iter().map(|seen| &seen.member).filter(|member| member.member != report.me.member) {
            let key = (other.member, other.address.clone());
            let mut probe = known.remove(&key).unwrap_or_default();
            probe.ask(other, self.credentials, wants_activity);
            self.probes.insert(key, probe);
        }

        let deadline = Instant::now() + Duration::from_millis(SURVEY_WAIT_MS);
        let mut statuses = BTreeMap::new();
        let mut readiness = BTreeMap::new();
        let mut round_trips = BTreeMap::new();
        let mut options = BTreeMap::new();
        let mut counters = BTreeMap::new();
        let mut activity = BTreeMap::new();
        let mut warnings = BTreeMap::new();
        for ((member, _), probe) in &mut self.probes {
            let response = probe.latest(deadline).await;
            if let Ok(response) = &response {
                readiness.insert(*member, Readiness::new(&response.status, response.impairments, topology.as_ref()));
                round_trips.insert(*member, response.round_trips.clone());
                options.insert(*member, response.options.clone());
                warnings.insert(*member, response.warnings.clone());
                counters.insert(*member, response.counters.clone());
                activity.extend(response.activity.clone().map(|reported| (*member, reported)));
            }
            statuses.insert(*member, response.map(|response| response.status));
        }

        let driver = self.driver.borrow();
        statuses.insert(report.me.member, Ok(driver.peer.status(driver.clock.now())));
        readiness.insert(report.me.member, driver.readiness());
        round_trips.insert(report.me.member, driver.peer.round_trips());
        options.insert(report.me.member, driver.reported_options());
        counters.insert(report.me.member, driver.counters());
        warnings.insert(report.me.member, driver.warnings());
        activity.extend(wants_activity.then(|| (report.me.member, driver.frontends.monitor().report(SPAN_MS_MAX))));

        let latency = driver.request_metrics.data_latency();
        Survey {
            wall_ms: wall_ms(),
            report,
            topology,
            statuses,
            readiness,
            round_trips,
            options,
            counters,
            activity,
            warnings,
            latency,
            security: driver.access.report(),
            serial: driver.frontends.serial_usage().cloned(),
            rendered: Default::default(),
        }
    }
}
