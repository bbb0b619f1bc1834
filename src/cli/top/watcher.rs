//! Polls one member for its activity.

use crate::activity::{Counters, Report};
use crate::cli::Exit;
use crate::cli::cluster::survey::unexpected_reply;
use crate::client::{Admin, Connector};
use crate::membership::{AdminReply, AdminRequest, RingReport, Snapshot};
use crate::ring::{Change, MemberInfo};
use crate::server::names::describe_stranger;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// A frozen peer delays each poll by this much. The others must not stop sampling meanwhile.
const POLL_TIMEOUT: Duration = Duration::from_millis(2_500);

pub(super) struct Watcher {
    pub name: String,
    member: MemberInfo,
    /// `None` after a failure.
    admin: Option<Admin>,
    failure: Option<Exit>,
    /// The time and the counters of the last poll, unless that has failed.
    last: Option<(Instant, Counters)>,
    /// Oldest first.
    spans: VecDeque<Span>,
}

/// The time between two polls.
struct Span {
    counters_before: Counters,
    report: Report,
}

/// How long requests and log writes have taken at a peer, if it has had any.
#[derive(Clone, Copy, Default)]
pub(super) struct Delays {
    pub p99_ms: Option<f64>,
    pub sync_ms: Option<f64>,
}

impl Watcher {
    pub fn new(name: String, member: MemberInfo) -> Watcher {
        Watcher { name, member, admin: None, failure: None, last: None, spans: VecDeque::new() }
    }

    pub fn watches(&self, member: &MemberInfo) -> bool {
        self.member.member == member.member && self.member.address == member.address
    }

    /// Keeps the last `kept_polls`, or else the sum of all. Returns the member's view of the ring.
    pub async fn poll(&mut self, connector: &Connector, kept_polls: Option<usize>) -> Option<RingReport> {
        let late = Exit::new(Exit::UNAVAILABLE, format!("{} does not respond", self.member.address));
        let result = timeout(POLL_TIMEOUT, self.fetch(connector)).await.unwrap_or(Err(late));

        match kept_polls {
            Some(count) => drop(self.spans.drain(..self.spans.len().saturating_sub(count))),
            None => self.merge_spans(),
        }

        match result {
            Ok(view) => {
                self.failure = None;
                Some(view)
            }
            Err(failure) => {
                self.failure = Some(failure);
                self.admin = None;
                self.last = None;
                // A long sample keeps what it has. A live view must not show that as current once the peer is back.
                self.spans.retain(|_| kept_polls.is_none());
                None
            }
        }
    }

    async fn fetch(&mut self, connector: &Connector) -> Result<RingReport, Exit> {
        let address = &self.member.address;
        let admin = match &mut self.admin {
            Some(admin) => admin,
            empty => empty.insert(Admin::connect_with(address, connector).await?),
        };

        let now = Instant::now();
        let span_ms = self.last.as_ref().map_or(0, |(polled_at, _)| (now - *polled_at).as_millis() as u64);
        let report = match admin.request(AdminRequest::Activity(span_ms)).await? {
            AdminReply::Activity(report) => *report,
            other => return Err(unexpected_reply(address, other)),
        };
        let counters = match admin.request(AdminRequest::Counters).await? {
            AdminReply::Counters(counters) => counters,
            other => return Err(unexpected_reply(address, other)),
        };
        let view = match admin.request(AdminRequest::Inspect).await? {
            AdminReply::Report(view) if view.me.member == self.member.member => *view,
            AdminReply::Report(view) => {
                let cluster = view.ring.map(|Snapshot { formed: Change::Formed { cluster, .. }, .. }| cluster);
                return Err(Exit::new(Exit::UNAVAILABLE, describe_stranger(&self.member, cluster)));
            }
            other => return Err(unexpected_reply(address, other)),
        };

        let counters_before = self.last.replace((now, counters.clone())).map_or(counters, |(_, before)| before);
        self.spans.push_back(Span { counters_before, report });
        Ok(view)
    }

    fn merge_spans(&mut self) {
        let merged = self.spans.drain(..).reduce(|sum, next| Span { report: sum.report.followed_by(next.report), ..sum });
        self.spans.extend(merged);
    }

    /// Why it has nothing to show.
    pub fn failure(&self) -> Option<&Exit> {
        self.failure.as_ref().filter(|_| self.spans.iter().all(|span| span.report.elapsed_ms == 0))
    }

    /// The report of all spans, or why there is none.
    pub fn report(&self) -> Result<Report, String> {
        match self.failure() {
            Some(failure) => Err(failure.message.clone().unwrap_or_default()),
            None => Ok(self.spans.iter().map(|span| span.report.clone()).fold(Report::default(), Report::followed_by)),
        }
    }

    pub fn delays(&self) -> Delays {
        let Some((Span { counters_before, .. }, (_, counters))) = self.spans.front().zip(self.last.as_ref()) else {
            return Delays::default();
        };
        Delays { p99_ms: counters.latency_ms_since(counters_before, 0.99), sync_ms: counters.sync_ms_since(counters_before) }
    }
}
