//! `/healthz` and `/readyz`: liveness and readiness probes.

use super::diagnostics::{fetch_ring, fetch_status};
use super::problem::{Kind, Problem};
use super::query::Query;
use super::routes::HandlerResult;
use super::state::AppState;
use crate::membership::{Phase, RingConfig};
use crate::message::{Quorum, RingTable, Status, ViewState};
use crate::ring::MemberId;
use axum::extract::{Extension, Request};
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use std::collections::BTreeSet;

/// Liveness: succeeds whenever the process can respond.
pub(super) async fn alive(request: Request) -> HandlerResult {
    Query::parse(request.uri().query(), &[])?;
    Ok(text_response("ok\n"))
}

/// Readiness: succeeds if this peer can reach `r` owners of every partition, by default a majority, and its clock is right.
pub(super) async fn ready(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    let r = Query::parse(request.uri().query(), &["r"])?.quorum("r")?;
    if state.is_stopping().await {
        return Err(Problem::new(Kind::NotReady, "the peer is stopping").retry_after(1));
    }
    let report = state.ring_report().await?;
    if report.ring.is_some_and(|ring| is_departing(&ring.config, report.me.member)) {
        return Err(Problem::new(Kind::NotReady, "the peer is leaving the cluster").retry_after(1));
    }
    let status = fetch_status(&state).await?;
    if status.member.cluster.is_none() {
        return Err(Problem::new(Kind::NotFormed, "the peer is waiting for a cluster to be formed or joined").retry_after(1));
    }
    if status.gossip.has_wrong_clock() {
        return Err(Problem::new(Kind::NotReady, status.gossip.clock_trouble.unwrap_or_default()).retry_after(1));
    }
    match unavailable_partitions(&status, &fetch_ring(&state).await?, r) {
        0 => Ok(text_response("ready\n")),
        unavailable => {
            let lack = if r == Quorum::Default { "no majority of" } else { "too few" };
            let detail = format!("{unavailable} partitions have {lack} owners that this peer can reach");
            Err(Problem::new(Kind::NotReady, detail).retry_after(1))
        }
    }
}

/// True once a member's departure is certain: two phases before it refuses requests, to give load balancers some notice.
fn is_departing(config: &RingConfig, member: MemberId) -> bool {
    !config.is_participant(member) || (config.is_leaving(member) && config.phase() >= Some(Phase::Switch))
}

/// Counts the partitions with fewer than R reachable owners. As for the coordinator, reachable means linked and not declared
/// dead: gossip alone presumes every member alive after a restart.
fn unavailable_partitions(status: &Status, table: &RingTable, r: Quorum) -> usize {
    let dead: BTreeSet<MemberId> =
        status.gossip.others.iter().filter(|view| view.state == ViewState::Dead).map(|view| view.member).collect();
    let linked = status.links.iter().filter(|link| link.up && !dead.contains(&link.member)).map(|link| link.member);
    let reachable: BTreeSet<MemberId> = linked.chain([status.member.member]).collect();
    let is_reachable =
        |owner: &&u16| table.members.get(usize::from(**owner)).is_some_and(|founder| reachable.contains(&founder.member));
    table.owners.iter().filter(|owners| owners.iter().filter(is_reachable).count() < r.capped_size(owners.len())).count()
}

fn text_response(text: &'static str) -> Response {
    let headers = [
        (CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8")),
        (CACHE_CONTROL, HeaderValue::from_static("no-store")),
    ];
    (StatusCode::OK, headers, text).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::Command;
    use crate::ring::Founder;

    #[test]
    fn a_leaver_is_ready_only_while_its_departure_can_be_cancelled() {
        let members = [1, 2].map(|id| Founder {
            member: MemberId(id),
            name: String::new(),
            address: String::new(),
            zone: String::new(),
            weight: 1,
        });
        let stable = RingConfig {
            epoch: 0,
            protocol: 2,
            members: members.to_vec(),
            transition: None,
            evicted: BTreeSet::new(),
            replicas: None,
        };
        let leaving = stable.after(&Command::Reshape(members[..1].to_vec())).unwrap();
        for config in std::iter::successors(Some(leaving), RingConfig::advanced) {
            assert!(!is_departing(&config, MemberId(1)));
            assert_eq!(is_departing(&config, MemberId(2)), config.after(&Command::Cancel).is_err());
        }
    }
}
