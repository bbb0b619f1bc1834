//! `/healthz` and `/readyz`: liveness and readiness probes.

use super::diagnostics::{ask_ring, ask_status};
use super::problem::{Kind, Problem};
use super::query::Query;
use super::routes::Answer;
use super::state::Serving;
use crate::message::{RingTable, Status, ViewState};
use crate::ring::MemberId;
use axum::extract::{Request, State};
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use std::collections::BTreeSet;

/// Liveness: succeeds whenever the process can respond.
pub(super) async fn alive(request: Request) -> Answer {
    Query::read(request.uri().query(), &[])?;
    Ok(said("ok\n"))
}

/// Readiness: succeeds if this peer can reach a majority of every partition's owners.
pub(super) async fn ready(State(serving): State<Serving>, request: Request) -> Answer {
    Query::read(request.uri().query(), &[])?;
    if serving.is_stopping().await {
        return Err(Problem::new(Kind::NotReady, "the peer is stopping").retry_after(1));
    }
    let status = ask_status(&serving).await?;
    if status.member.cluster.is_none() {
        return Err(Problem::new(Kind::NotFormed, "the peer is waiting for the cluster to be formed").retry_after(1));
    }
    match short_partitions(&status, &ask_ring(&serving).await?) {
        0 => Ok(said("ready\n")),
        short => {
            let detail = format!("{short} partitions have no majority of owners that this peer can reach");
            Err(Problem::new(Kind::NotReady, detail).retry_after(1))
        }
    }
}

/// Counts the partitions without a reachable majority of owners. As for the coordinator, reachable means linked and not declared
/// dead: gossip alone presumes every member alive after a restart.
fn short_partitions(status: &Status, table: &RingTable) -> usize {
    let is_dead = |state: ViewState| state == ViewState::Dead;
    let dead = status.gossip.others.iter().filter(|view| is_dead(view.state)).map(|view| view.member);
    let unlinked = status.links.iter().filter(|link| !link.up).map(|link| link.member);
    let unreachable: BTreeSet<MemberId> = dead.chain(unlinked).collect();
    let is_there =
        |owner: &&u16| table.members.get(usize::from(**owner)).is_some_and(|founder| !unreachable.contains(&founder.member));
    table.owners.iter().filter(|owners| 2 * owners.iter().filter(is_there).count() <= owners.len()).count()
}

fn said(text: &'static str) -> Response {
    let headers = [
        (CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8")),
        (CACHE_CONTROL, HeaderValue::from_static("no-store")),
    ];
    (StatusCode::OK, headers, text).into_response()
}
