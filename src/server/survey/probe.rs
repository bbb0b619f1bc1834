//! Status requests to one member, over a client connection that is reused.

use crate::limits::SURVEY_TIMEOUT_MS;
use crate::message::{Reply, Request, Status};
use crate::ring::MemberInfo;
use crate::server::handshake::{Credentials, Established, dial_as_client};
use crate::wire::{decode_reply, encode_request};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

/// One member's connection and latest response. Dropping it cancels the request and closes the connection.
#[derive(Default)]
pub(super) struct Probe {
    /// The connection, between requests.
    idle: Option<Established>,
    /// At most one request, which may outlast the survey that started it.
    in_flight: JoinSet<Result<(Status, Established), String>>,
    latest: Option<Result<Status, String>>,
    /// False for a member that failed or was late last time. Waiting for it again would delay every survey.
    is_prompt: bool,
}

impl Probe {
    /// Starts a request, unless one is in flight.
    pub(super) fn ask(&mut self, member: &MemberInfo, credentials: &Credentials) {
        self.collect();
        self.is_prompt = self.in_flight.is_empty() && !matches!(self.latest, Some(Err(_)));
        if self.in_flight.is_empty() {
            let request = fetch_status(self.idle.take(), member.clone(), credentials.clone());
            self.in_flight.spawn_local(async {
                let timed_out = |_| format!("no response within {} s", SURVEY_TIMEOUT_MS / 1_000);
                timeout(Duration::from_millis(SURVEY_TIMEOUT_MS), request).await.map_err(timed_out)?
            });
        }
    }

    /// The response to the request in flight if it arrives by `deadline`, otherwise the one before.
    pub(super) async fn latest(&mut self, deadline: Instant) -> Result<Status, String> {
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

    fn record(&mut self, result: Result<(Status, Established), String>) {
        self.latest = Some(result.map(|(status, connection)| {
            self.idle = Some(connection);
            status
        }));
    }
}

async fn fetch_status(
    idle: Option<Established>,
    member: MemberInfo,
    credentials: Credentials,
) -> Result<(Status, Established), String> {
    // A member that has restarted since the last request has closed the connection, but is not down.
    if let Some(connection) = idle
        && let Ok(response) = request_status(connection).await
    {
        return Ok(response);
    }
    let (remote, connection) = dial_as_client(&member.address, &credentials).await?;
    if remote.member != member.member {
        return Err(format!("a different peer listens at {}", member.address));
    }
    request_status(connection).await
}

async fn request_status(mut established: Established) -> Result<(Status, Established), String> {
    let mut encoded = Ok(());
    established.connection.queue(|out| encoded = encode_request(0, &Request::Status, out));
    encoded.map_err(|error| error.to_string())?;
    match decode_reply(&established.round_trip().await?).map_err(|error| error.to_string())? {
        Reply::Status(status) => Ok((*status, established)),
        Reply::Failed(failure) => Err(failure.message),
        _ => Err("unexpected response to a status request".into()),
    }
}
