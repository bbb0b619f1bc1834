//! Status requests to one member, over a client connection that is reused.

use crate::activity::{Counters, Report, SPAN_MS_MAX};
use crate::limits::SURVEY_TIMEOUT_MS;
use crate::membership::{AdminReply, AdminRequest, Impairments, RoundTrips, SharedOptions};
use crate::message::{Reply, Request, Status};
use crate::ring::{ClusterId, MemberInfo};
use crate::server::handshake::{ConnectError, Credentials, Established, dial_as_client};
use crate::server::names::describe_stranger;
use crate::server::round_trip::RoundTripError;
use crate::wire::{WireError, decode_admin_reply, decode_reply, encode_admin_request, encode_request};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

/// A member's report.
#[derive(Clone)]
pub(super) struct Response {
    pub(super) status: Status,
    pub(super) impairments: Impairments,
    pub(super) round_trips: RoundTrips,
    pub(super) options: SharedOptions,
    pub(super) counters: Counters,
    /// `None` unless it was asked for.
    pub(super) activity: Option<Report>,
    pub(super) warnings: Vec<String>,
}

/// Why a member gave no status.
#[derive(Debug, thiserror::Error)]
enum ProbeError {
    #[error("no response within {} s", SURVEY_TIMEOUT_MS / 1_000)]
    TimedOut,
    #[error("{}", describe_stranger(.expected, *.cluster))]
    Stranger { expected: Box<MemberInfo>, cluster: Option<ClusterId> },
    #[error("{message}")]
    Failed { message: String },
    #[error("unexpected response to a status request")]
    UnexpectedResponse,
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error(transparent)]
    RoundTrip(#[from] RoundTripError),
    #[error(transparent)]
    Wire(#[from] WireError),
}

const STATUS_ID: u64 = 0;
/// The requests that accompany each one for the status.
const ADMIN_REQUESTS: [AdminRequest; 5] =
    [AdminRequest::Inspect, AdminRequest::RoundTrips, AdminRequest::Options, AdminRequest::Counters, AdminRequest::Warnings];

/// One member's connection and latest response. Dropping it cancels the request and closes the connection.
#[derive(Default)]
pub(super) struct Probe {
    /// The connection, between requests.
    idle: Option<Established>,
    /// At most one request, which may outlast the survey that started it.
    in_flight: JoinSet<Result<(Response, Established), ProbeError>>,
    /// The latest response, or the text that the console shows in its place.
    latest: Option<Result<Response, String>>,
    /// False for a member that failed or was late last time. Waiting for it again would delay every survey.
    is_prompt: bool,
}

impl Probe {
    /// Starts a request, unless one is in flight.
    pub(super) fn ask(&mut self, member: &MemberInfo, credentials: &Credentials, wants_activity: bool) {
        self.collect();
        self.is_prompt = self.in_flight.is_empty() && !matches!(self.latest, Some(Err(_)));
        if self.in_flight.is_empty() {
            let request = fetch_status(self.idle.take(), member.clone(), credentials.clone(), wants_activity);
            self.in_flight.spawn_local(async {
                timeout(Duration::from_millis(SURVEY_TIMEOUT_MS), request).await.map_err(|_| ProbeError::TimedOut)?
            });
        }
    }

    /// The response to the request in flight if it arrives by `deadline`, otherwise the one before.
    pub(super) async fn latest(&mut self, deadline: Instant) -> Result<Response, String> {
        if self.is_prompt
            && let Ok(Some(Ok(result))) = timeout_at(deadline, self.in_flight.join_next()).await
        {
            self.record(result);
        }
        self.collect();
        self.latest.clone().unwrap_or_else(|| Err("no response yet".into()))
    }

    fn collect(&mut self) {
        if let Some(Ok(result)) = self.in_flight.try_join_next() {
            self.record(result);
        }
    }

    fn record(&mut self, result: Result<(Response, Established), ProbeError>) {
        self.latest = Some(match result {
            Ok((response, connection)) => {
                self.idle = Some(connection);
                Ok(response)
            }
            Err(error) => Err(error.to_string()),
        });
    }
}

async fn fetch_status(
    idle: Option<Established>,
    member: MemberInfo,
    credentials: Credentials,
    wants_activity: bool,
) -> Result<(Response, Established), ProbeError> {
    // A member that has restarted since the last request has closed the connection, but is not down.
    if let Some(connection) = idle
        && let Ok(response) = request_status(connection, wants_activity).await
    {
        return Ok(response);
    }

    let (remote, connection) = dial_as_client(&member.address, &credentials).await?;
    if remote.member != member.member {
        return Err(ProbeError::Stranger { expected: Box::new(member), cluster: remote.cluster });
    }
    request_status(connection, wants_activity).await
}

/// Sends all requests at once, since the member may be far away.
async fn request_status(mut established: Established, wants_activity: bool) -> Result<(Response, Established), ProbeError> {
    let mut requests = Vec::from(ADMIN_REQUESTS);
    requests.extend(wants_activity.then_some(AdminRequest::Activity(SPAN_MS_MAX)));

    let mut encoded = Ok(());
    established.connection.queue(|out| {
        encoded = encode_request(STATUS_ID, &Request::Status, out)
            .and_then(|()| (STATUS_ID + 1..).zip(&requests).try_for_each(|(id, request)| encode_admin_request(id, request, out)));
    });
    encoded?;

    let mut reply = None;
    let mut impairments = Impairments::default();
    let mut round_trips = RoundTrips::new();
    let mut options = SharedOptions::new();
    let mut counters = None;
    let mut activity = None;
    let mut warnings = Vec::new();
    for _ in 0..=requests.len() {
        let frame = established.round_trip().await?;
        if frame.id() == STATUS_ID {
            reply = Some(decode_reply(&frame)?);
            continue;
        }
        match decode_admin_reply(&frame) {
            Ok(AdminReply::Report(report)) => impairments = report.impairments(),
            Ok(AdminReply::RoundTrips(measured)) => round_trips = measured,
            Ok(AdminReply::Options(reported)) => options = reported,
            Ok(AdminReply::Counters(reported)) => counters = Some(reported),
            Ok(AdminReply::Activity(reported)) => activity = Some(*reported),
            Ok(AdminReply::Warnings(reported)) => warnings = reported,
            _ => {}
        }
    }

    match reply {
        Some(Reply::Status(status)) => {
            let counters = counters.ok_or(ProbeError::UnexpectedResponse)?;
            Ok((Response { status: *status, impairments, round_trips, options, counters, activity, warnings }, established))
        }
        Some(Reply::Failed(failure)) => Err(ProbeError::Failed { message: failure.message }),
        _ => Err(ProbeError::UnexpectedResponse),
    }
}
