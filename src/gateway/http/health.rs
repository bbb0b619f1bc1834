//! `/healthz` and `/readyz`: liveness and readiness probes.

use super::diagnostics::{fetch_ring, fetch_status};
use super::problem::{Kind, Problem};
use super::query::Query;
use super::routes::HandlerResult;
use super::state::AppState;
use crate::message::{RingTable, Status, ViewState};
use crate::ring::MemberId;
use axum::extract::{Request, State};
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use std::collections::BTreeSet;

/// Liveness: succeeds whenever the process can respond.
pub(super) async fn alive(request: Request) -> HandlerResult {
    Query::parse(request.uri().query(), &[])?;
    Ok(text_response("ok\n"))
}

/// Readiness: succeeds if this peer can reach a majority of every partition's owners.
pub(super) async fn ready(State(state): State<AppState>, request: Request) -> HandlerResult {
    Query::parse(request.uri().query(), &[])?;
    if state.is_stopping().await {
        return Err(Problem::new(Kind::NotReady, "the peer is stopping").retry_after(1));
    }
    let status = fetch_status(&state).await?;
    if status.member.cluster.is_none() {
        return Err(Problem::new(Kind::NotFormed, "the peer is waiting for the cluster to be formed").retry_after(1));
    }
    match unavailable_partitions(&status, &fetch_ring(&state).await?) {
        0 => Ok(text_response("ready\n")),
        unavailable => {
            let detail = format!("{unavailable} partitions have no majority of owners that this peer can reach");
            Err(Problem::new(Kind::NotReady, detail).retry_after(1))
        }
    }
}

/// Counts the partitions without a reachable majority of owners. As for the coordinator, reachable means linked and not declared
/// dead: gossip alone presumes every member alive after a restart.
fn unavailable_partitions(status: &Status, table: &RingTable) -> usize {
    let is_dead = |state: ViewState| state == ViewState::Dead;
    let dead = status.gossip.others.iter().filter(|view| is_dead(view.state)).map(|view| view.member);
    let unlinked = status.links.iter().filter(|link| !link.up).map(|link| link.member);
    let unreachable: BTreeSet<MemberId> = dead.chain(unlinked).collect();
    let is_reachable =
        |owner: &&u16| table.members.get(usize::from(**owner)).is_some_and(|founder| !unreachable.contains(&founder.member));
    table.owners.iter().filter(|owners| 2 * owners.iter().filter(is_reachable).count() <= owners.len()).count()
}

fn text_response(text: &'static str) -> Response {
    let headers = [
        (CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8")),
        (CACHE_CONTROL, HeaderValue::from_static("no-store")),
    ];
    (StatusCode::OK, headers, text).into_response()
}
