//! One request for changes. It delivers the announced keys, or else compares until there is something to tell.

use super::admit::open_cursor;
use super::delivery::Delivery;
use super::{Services, send};
use crate::abandonment::SharedRequester;
use crate::broken::{mutant, unless_mutant};
use crate::coordinator::feed::{Comparison, Cursor, Finding, Replicas};
use crate::limits::CURSOR_BYTES_MAX;
use crate::message::changes::{Answer, ChangesPage, ChangesReply, ChangesRequest, ChangesResult, FeedMessage, PartialReset};
use crate::message::{Failure, FailureKind, Found, OperationId};
use crate::peer::Origin;
use crate::peer::cluster::Cluster;
use crate::peer::cluster::health::Criterion;
use crate::peer::env::Cx;
use crate::peer::outgoing::FeedId;
use crate::ring::{MemberId, PartitionId};
use bytes::Bytes;

/// The least time between a consumer's comparisons of all partitions. Changes gather meanwhile.
const PACE_MS: u64 = 50;
/// A comparison checks this often whether its members are still responsive, and waits for them for at most that long.
const ANSWER_CHECK_MS: u64 = 50;
const ANSWER_MS_MAX: u64 = 2_000;
/// A call repeats inconclusive comparisons for this long, with pauses that grow to that.
const RETRY_MS_MAX: u64 = 2_000;
const RETRY_PAUSE_MS_MAX: u64 = 500;
/// The memory of a call that is not running, apart from its request's keys and cursor (bytes).
const CALL_BYTES: usize = 512;

#[derive(Debug)]
pub(super) struct FeedCall {
    pub id: FeedId,
    pub from: Origin,
    pub requester: Option<SharedRequester>,
    /// Its cursor advances with every comparison that has nothing to tell. Sealed, it takes a tenth of the memory.
    pub request: ChangesRequest,
    pub stage: Stage,
    /// All times of a call are monotonic, except for `as_of_ms`.
    pub arrived_ms: u64,
    wait_until_ms: u64,
    /// The time that a page with the request's cursor would have.
    as_of_ms: Option<u64>,
    has_compared: bool,
    /// True if something may have changed since the last questions were sent.
    is_noticed: bool,
    inconclusive_since_ms: Option<u64>,
}

#[derive(Debug)]
pub(super) enum Stage {
    /// Waits for its turn to run. `is_paced` is true if it has already paused.
    Queued {
        is_paced: bool,
    },
    /// Will be queued at this time.
    Paused {
        until_ms: u64,
    },
    /// Has nothing to tell, and waits for a notice.
    Waiting,
    Delivering(Box<Delivery>),
    Comparing(Box<Comparing>),
}

#[derive(Debug)]
pub(super) struct Comparing {
    comparison: Comparison,
    pub operation: OperationId,
    check_ms: u64,
    due_ms: u64,
}

/// `None` while the call goes on.
pub(super) type Ending = Option<ChangesResult>;

impl FeedCall {
    pub fn new(
        id: FeedId,
        from: Origin,
        requester: Option<SharedRequester>,
        request: ChangesRequest,
        monotonic_ms: u64,
    ) -> FeedCall {
        FeedCall {
            id,
            from,
            requester,
            stage: Stage::Queued { is_paced: false },
            arrived_ms: monotonic_ms,
            wait_until_ms: monotonic_ms + u64::from(request.wait_ms),
            request,
            as_of_ms: None,
            has_compared: false,
            is_noticed: false,
            inconclusive_since_ms: None,
        }
    }

    pub fn bytes(&self) -> usize {
        let ChangesRequest { subject, cursor, refresh, partition_of, .. } = &self.request;
        CALL_BYTES
            + subject.as_bytes().len()
            + cursor.len()
            + partition_of.as_ref().map_or(0, Bytes::len)
            + refresh.iter().map(|key| size_of::<Bytes>() + key.len()).sum::<usize>()
    }

    /// When [`FeedCall::on_timer`] is due.
    pub fn timer_ms(&self) -> Option<u64> {
        match &self.stage {
            Stage::Queued { .. } | Stage::Delivering(_) => None,
            Stage::Paused { until_ms } => Some(*until_ms),
            Stage::Waiting => Some(self.wait_until_ms),
            Stage::Comparing(comparing) => Some(comparing.check_ms),
        }
    }

    /// Runs a queued call.
    pub fn run(&mut self, cx: &mut Cx<'_>, services: &mut Services<'_>) -> Ending {
        let opened = services.requests.check_feed(cx, services.replica);
        let mut cursor = match opened.and_then(|()| open_cursor(cx.cluster, &services.cursor_key(), &self.request)) {
            Ok(cursor) => cursor,
            Err(failure) => return Some(Err(failure)),
        };
        self.as_of_ms = cursor.as_of_ms();

        if self.request.takes_partial_resets
            && let partitions = cursor.restart_lost()
            && !partitions.is_empty()
        {
            let reset = PartialReset { partitions, partition_count: cx.cluster.partition_count() as u16 };
            return Some(Ok(ChangesReply::PartialReset {
                reset,
                cursor: services.cursor_key().seal(&cursor, &self.request.subject),
            }));
        }
        if matches!(self.stage, Stage::Queued { is_paced: true }) {
            return self.compare(cx, cursor);
        }
        self.stage = Stage::Delivering(Box::new(Delivery::new(cx.cluster, cursor, self.request.limit, cx.now.monotonic_ms)));
        self.deliver(cx, services)
    }

    /// Starts the reads that are due, and goes on after the last.
    pub fn deliver(&mut self, cx: &mut Cx<'_>, services: &mut Services<'_>) -> Ending {
        let Stage::Delivering(delivery) = &mut self.stage else { return None };
        while let Some(key) = delivery.next_read(cx.cluster, services.replica, cx.now.monotonic_ms) {
            services.requests.read_for_feed(cx, services.replica, self.id, key, &self.request);
        }
        if delivery.is_reading() {
            return None;
        }

        let Stage::Delivering(delivery) = std::mem::replace(&mut self.stage, Stage::Waiting) else { return None };
        let Delivery { cursor, events, .. } = *delivery;
        if !events.is_empty() {
            return self.respond(cx, services, cursor, events);
        }

        let since_ms = cursor.paced_from_ms().map_or(PACE_MS, |compared_ms| cx.now.wall_ms.abs_diff(compared_ms));
        if since_ms < PACE_MS {
            self.stage = Stage::Paused { until_ms: cx.now.monotonic_ms + PACE_MS - since_ms };
            return None;
        }
        self.compare(cx, cursor)
    }

    fn compare(&mut self, cx: &mut Cx<'_>, cursor: Cursor) -> Ending {
        let comparison = Comparison::new(cursor, cx.now.wall_ms, &self.request, |partition| replicas_of(cx.cluster, partition));
        let operation = cx.next_operation_id();
        for (member, question) in comparison.questions(operation, &self.request, !self.has_compared) {
            send(cx, member, FeedMessage::Question(question));
        }

        self.has_compared = true;
        self.is_noticed = false;
        let [check_ms, due_ms] = [ANSWER_CHECK_MS, ANSWER_MS_MAX].map(|ms| cx.now.monotonic_ms + ms);
        self.stage = Stage::Comparing(Box::new(Comparing { comparison, operation, check_ms, due_ms }));
        None
    }

    pub fn on_answer(&mut self, cx: &mut Cx<'_>, services: &mut Services<'_>, from: MemberId, answer: Answer) -> Ending {
        let Stage::Comparing(comparing) = &mut self.stage else { return None };
        comparing.comparison.on_answer(from, answer);
        self.conclude_if_due(cx, services)
    }

    /// Something may have changed.
    pub fn on_notice(&mut self) {
        self.is_noticed = true;
        if matches!(self.stage, Stage::Waiting) {
            self.stage = Stage::Queued { is_paced: false };
        }
    }

    pub fn on_timer(&mut self, cx: &mut Cx<'_>, services: &mut Services<'_>) -> Ending {
        match &mut self.stage {
            Stage::Queued { .. } | Stage::Delivering(_) => None,
            Stage::Paused { .. } => {
                self.stage = Stage::Queued { is_paced: true };
                None
            }
            Stage::Waiting => self.end_early(cx),
            Stage::Comparing(comparing) => {
                comparing.check_ms = cx.now.monotonic_ms + ANSWER_CHECK_MS;
                self.conclude_if_due(cx, services)
            }
        }
    }

    /// Responds with no events and the cursor so far, which is always right. The consumer's next request takes over.
    pub fn end_early(&self, cx: &Cx<'_>) -> Ending {
        Some(Ok(self.page(cx, self.request.cursor.clone(), Vec::new())))
    }

    fn conclude_if_due(&mut self, cx: &mut Cx<'_>, services: &mut Services<'_>) -> Ending {
        let Stage::Comparing(comparing) = &self.stage else { return None };
        let expects_answers = comparing.comparison.awaited().any(|member| cx.health().meets(member, Criterion::Responsive));
        if expects_answers && cx.now.monotonic_ms < comparing.due_ms && !comparing.comparison.is_decided() {
            return None;
        }

        let Stage::Comparing(comparing) = std::mem::replace(&mut self.stage, Stage::Waiting) else { return None };
        let (mut cursor, finding) = comparing.comparison.conclude();
        let has_refreshed = self.refresh(cx, &mut cursor);
        let has_caught_up = self.as_of_ms.is_none() && cursor.as_of_ms().is_some();
        match finding {
            Finding::Gone(partition) => {
                tracing::info!(partition = partition.0, "no owner can continue a consumer's cursor, so it must start again");
                if self.request.takes_partial_resets {
                    self.respond(cx, services, cursor, Vec::new())
                } else {
                    Some(Ok(ChangesReply::Gone))
                }
            }
            _ if finding == Finding::News || has_caught_up || has_refreshed => self.respond(cx, services, cursor, Vec::new()),
            Finding::Nothing if cursor.as_of_ms().is_some() => {
                self.wait(cx, services, &cursor);
                None
            }
            _ => self.retry(cx, services, cursor, finding),
        }
    }

    fn wait(&mut self, cx: &Cx<'_>, services: &Services<'_>, cursor: &Cursor) {
        self.request.cursor = services.cursor_key().seal(cursor, &self.request.subject);
        self.as_of_ms = cursor.as_of_ms();
        self.inconclusive_since_ms = None;

        let may_be_stale = unless_mutant!(EarlyNoticeLost, self.is_noticed && cx.now.monotonic_ms < self.wait_until_ms, false);
        self.stage = if may_be_stale { Stage::Queued { is_paced: false } } else { Stage::Waiting };
    }

    /// An answer at once would bring the consumer straight back, for the same result.
    fn retry(&mut self, cx: &Cx<'_>, services: &Services<'_>, cursor: Cursor, finding: Finding) -> Ending {
        let now_ms = cx.now.monotonic_ms;
        let elapsed_ms = now_ms - *self.inconclusive_since_ms.get_or_insert(now_ms);
        if elapsed_ms >= RETRY_MS_MAX {
            let Finding::NoMajority(partition) = finding else { return self.respond(cx, services, cursor, Vec::new()) };
            let message = format!("no majority of the owners of partition {} has answered; try again", partition.0);
            return Some(Err(Failure::new(FailureKind::Unavailable, message)));
        }

        // Keys are delivered only in reply to a cursor that the consumer has.
        if finding != Finding::Repeats {
            self.request.cursor = services.cursor_key().seal(&cursor, &self.request.subject);
        }
        self.stage = Stage::Paused { until_ms: now_ms + elapsed_ms.clamp(PACE_MS, RETRY_PAUSE_MS_MAX) };
        None
    }

    /// Announces the keys to refresh. True if any of them was not announced yet.
    ///
    /// Only a comparison does this. If deliveries did too, keys that keep expiring would put off the next comparison for good.
    fn refresh(&self, cx: &Cx<'_>, cursor: &mut Cursor) -> bool {
        cursor.refresh(self.request.refresh.iter().map(|key| (cx.cluster.partition_of(key), key)))
    }

    fn respond(&mut self, cx: &Cx<'_>, services: &Services<'_>, cursor: Cursor, events: Vec<(Bytes, Option<Found>)>) -> Ending {
        let sealed = services.cursor_key().seal(&cursor, &self.request.subject);
        if sealed.len() > CURSOR_BYTES_MAX {
            tracing::info!("a consumer's cursor has too many pending keys, so it must start again");
            return Some(Ok(ChangesReply::Gone));
        }
        self.as_of_ms = cursor.as_of_ms();
        Some(Ok(self.page(cx, sealed, events)))
    }

    fn page(&self, cx: &Cx<'_>, cursor: Bytes, events: Vec<(Bytes, Option<Found>)>) -> ChangesReply {
        ChangesReply::Page(ChangesPage { events, cursor, as_of_ms: self.as_of_ms, time_ms: cx.now.wall_ms })
    }
}

/// One join can replace all owners of a partition. The future ones must log its changes before then, and the former ones may be
/// the only ones that know the cursor afterwards.
fn replicas_of(cluster: &Cluster, partition: PartitionId) -> Replicas {
    let route = cluster.route(partition);
    let live = route.writers().filter(|member| cluster.is_live(*member));
    let (owners, others) = live.partition(|member| route.owners().contains(member));
    let mut replicas = Replicas { owners, others, majority: route.owners().len() / 2 + 1 };
    mutant!(FutureOwnersUnasked, replicas.others.clear());
    replicas
}
