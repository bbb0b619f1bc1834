//! The web console (docs/operate/console.md): static files at `/` and `/console/`, and the survey at `/overview` that it polls.
//!
//! The files in `assets/` are plain ES modules and CSS, served as they are.

use super::problem::{Kind, Problem};
use super::query::Query;
use super::read::json_response;
use super::routes::HandlerResult;
use super::state::AppState;
use crate::auth::Rights;
use crate::gateway::json::{KeyJson, overview_json};
use crate::message::DatabaseId;
use axum::extract::{Extension, Request};
use axum::http::StatusCode;
use axum::http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY};
use axum::response::IntoResponse;
use serde_json::json;

/// The directory of the page's files. They hold no data and need no token.
pub(super) const ASSET_PREFIX: &str = "/console/";

/// Only the console's own files run. With Trusted Types required and no policy allowed, no string can be parsed as markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
     base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";

macro_rules! assets {
    ($($name:literal)*) => { &[$(($name, include_str!(concat!("assets/", $name)))),*] };
}

/// Names and contents.
const ASSETS: &[(&str, &str)] = assets![
    "icon.svg" "activity.css" "base.css" "cluster.css" "keys.css" "ring.css" "serial.css"
    "main.js" "api.js" "dialog.js" "dom.js" "format.js" "theme.js" "token.js"
    "activity.js" "activity-tables.js"
    "change.js" "chart.js" "cluster.js" "events.js" "health.js" "history.js" "peers.js" "serial.js" "zones.js"
    "ring.js" "ring-flows.js" "ring-layout.js" "ring-peers.js" "ring-tracks.js"
    "bytes.js" "database.js" "editor.js" "entry.js" "json.js" "key-list.js" "key-view.js" "replicas.js" "siblings.js" "store.js"
    "sorted-set.js" "transfer.js" "value.js"
    "shortcuts.js" "serial-keys.js" "serial-queues.js" "serial-store.js" "serial-value.js"
];

pub(super) async fn page() -> HandlerResult {
    serve("text/html; charset=utf-8", include_str!("assets/index.html"))
}

pub(super) async fn asset(request: Request) -> HandlerResult {
    let path = request.uri().path();
    let found = ASSETS.iter().find(|(name, _)| path.strip_prefix(ASSET_PREFIX) == Some(name));
    let (name, text) = found.ok_or_else(|| Problem::new(Kind::UnknownRoute, format!("the console has no file {path}")))?;
    let content_type = match name.rsplit('.').next() {
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    serve(content_type, text)
}

pub(super) async fn overview(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    Query::parse(request.uri().query(), &[])?;
    let survey = state.survey().await?;
    let viewer = state.principal();
    let body = survey.rendered[usize::from(viewer.may_see_alarms())]
        .get_or_init(|| format!("{}\n", overview_json(&survey, viewer)).into());
    Ok(([(CONTENT_TYPE, "application/json")], body.clone()).into_response())
}

/// Reports the rights and prefixes of the request's token, so that the console offers nothing else.
pub(super) async fn grant(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    Query::parse(request.uri().query(), &[])?;
    let grant = state.principal().grant();
    let rights = grant.map_or(Rights::Admin, |grant| grant.rights);
    let prefixes = grant.iter().flat_map(|grant| &grant.prefixes).map(|prefix| {
        let (database, name) = DatabaseId::split(prefix);
        json!({ "db": database.index(), "prefix": KeyJson::new(name) })
    });
    Ok(json_response(StatusCode::OK, &json!({ "rights": rights.to_string(), "prefixes": Vec::from_iter(prefixes) })))
}

/// Ignores any query, which proxies with a login and chat programs add to links.
fn serve(content_type: &'static str, text: &'static str) -> HandlerResult {
    Ok(([(CONTENT_TYPE, content_type), (CONTENT_SECURITY_POLICY, POLICY), (REFERRER_POLICY, "no-referrer")], text).into_response())
}
